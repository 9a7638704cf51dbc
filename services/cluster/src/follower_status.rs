//! Status of the follower, for the rest of the daemon.

use std::sync::Arc;

use acp_base::{Failure, Mutex};
use acp_io_daemon::Health;
use tokio::{sync::watch, time::Instant};

use crate::source::Source;

/// Status of the follower. Cheap to clone; all clones share the same status.
#[derive(Clone, Debug)]
pub(crate) struct FollowerHandle {
    shared: Arc<Mutex<FollowerStatus>>,
    /// Reason why this replica does not apply new entries, for callers that wait for them. Empty if there is no
    /// problem.
    problem: watch::Sender<String>,
    /// Whether this replica has once had all entries of this node's own hub.
    is_level: watch::Sender<bool>,
    health: Health,
}

/// Status of the followed log.
#[derive(Clone, Debug, Default)]
pub(crate) struct FollowerStatus {
    /// Source that is followed.
    pub(crate) source: Option<Source>,
    /// Time of the last message from a source that could know the newest entry.
    pub(crate) heard: Option<Instant>,
    /// Reason why nothing can be changed, or why nothing is received.
    pub(crate) degraded: String,
    /// Reason why writes are rejected here at the moment.
    pub(crate) closed: Option<Failure>,
    /// Message if the disk with this node's state is almost full.
    filling: String,
}

impl FollowerHandle {
    /// Creates the status of a follower without a source.
    pub(crate) fn new(health: Health) -> Self {
        Self { shared: Arc::default(), problem: watch::Sender::default(), is_level: watch::Sender::default(), health }
    }

    /// Returns the current status.
    pub(crate) fn status(&self) -> FollowerStatus {
        self.shared.lock().clone()
    }

    /// Records a message of this source. `degraded` is the reason why nothing can be changed there. `is_current` means
    /// that the source could know the newest entry.
    pub(crate) fn heard(&self, source: &Source, degraded: String, is_current: bool) {
        {
            let mut told = self.shared.lock();
            told.source = Some(source.clone());
            told.heard = if is_current { Some(Instant::now()) } else { told.heard };
            told.degraded = degraded;
        }
        self.review();
    }

    /// Records that this replica has all entries of this node's own hub.
    pub(crate) fn caught_up(&self) {
        self.is_level.send_if_modified(|is_level| !std::mem::replace(is_level, true));
    }

    /// Waits until [`Self::caught_up`] has been called once.
    pub(crate) async fn is_level(&self) {
        // The sender lives as long as `self`.
        drop(self.is_level.subscribe().wait_for(|is_level| *is_level).await);
    }

    /// Records that no source is followed, and the reason.
    pub(crate) fn lost(&self, reason: String) {
        {
            let mut told = self.shared.lock();
            told.source = None;
            told.degraded = reason;
        }
        self.review();
    }

    /// Rejects writes for this reason, or accepts them again.
    pub(crate) fn close(&self, reason: Option<Failure>) {
        self.shared.lock().closed = reason;
    }

    /// Records that the disk with this node's state is almost full. An empty text means that it has space again.
    pub(crate) fn filling(&self, reason: String) {
        let is_news = {
            let mut told = self.shared.lock();
            std::mem::replace(&mut told.filling, reason.clone()) != reason
        };
        if is_news {
            self.review();
        }
    }

    /// Records why new entries cannot be applied. An empty text means that the problem is over.
    pub(crate) fn problem(&self, reason: String) {
        let is_news = self.problem.send_if_modified(|problem| {
            let is_news = *problem != reason;
            *problem = reason;
            is_news
        });
        if is_news {
            self.review();
        }
    }

    /// Waits until a problem prevents this replica from applying entries, and returns the reason.
    pub(crate) async fn troubled(&self) -> String {
        let mut problem = self.problem.subscribe();
        let troubled = problem.wait_for(|problem| !problem.is_empty()).await;
        troubled.map(|problem| problem.clone()).unwrap_or_default()
    }

    /// Updates the health of the daemon. Problems of this replica come before those of the control plane.
    fn review(&self) {
        let problem = self.problem.borrow().clone();
        let told = self.status();
        let reason = [problem, told.degraded, told.filling].into_iter().find(|reason| !reason.is_empty());
        let reason = reason.unwrap_or_default();
        if reason != self.health.reason() {
            self.health.degrade(reason);
        }
    }
}
