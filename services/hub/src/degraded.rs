//! Determines whether the cluster can be changed at the moment, and if not, why.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use acp_base::{Failure, Party, Uid};
use acp_io_daemon::{Health, every, wall_now};
use acp_io_raft::{Role, Status};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{commit_progress::CommitProgress, local_voter::LocalVoter, log::Replica};

/// Time without a leader or a majority after which this is reported. It is longer than an election.
const UNHEARD_MAX: Duration = Duration::from_secs(3);

/// Additional time that writes wait, because a slow election is no reason to reject them.
const PATIENCE: Duration = Duration::from_secs(2);

/// Maximum time since the last contact with a majority: a few heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Maximum time by which the log may be ahead of this node's clock without a warning. A smaller difference lets nothing
/// expire noticeably early.
const AHEAD_MAX: Duration = Duration::from_secs(3_600);

/// Interval of the checks.
const PERIOD: Duration = Duration::from_millis(250);

/// Reports whether the cluster can be changed. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DegradationMonitor {
    reason: watch::Sender<String>,
    /// Time at which the current problem was first reported.
    since: watch::Sender<Instant>,
}

impl DegradationMonitor {
    pub(crate) fn new() -> Self {
        Self { reason: watch::Sender::default(), since: watch::Sender::new(Instant::now()) }
    }

    /// Returns why the cluster cannot be changed. Empty if it can.
    pub(crate) fn reason(&self) -> String {
        self.reason.borrow().clone()
    }

    /// Returns the reason, and each change of it.
    pub(crate) fn watch(&self) -> watch::Receiver<String> {
        self.reason.subscribe()
    }

    /// Waits until the cluster cannot be changed and an election is no longer expected. Returns the failure for
    /// callers, immediately if this is already the case.
    pub(crate) async fn lasting(&self) -> Failure {
        let mut seen = self.reason.subscribe();
        loop {
            // The sender lives as long as `self`.
            drop(seen.wait_for(|reason| !reason.is_empty()).await);
            let over = *self.since.borrow() + PATIENCE;
            tokio::select! {
                () = sleep_until(over) => break,
                _well = seen.wait_for(String::is_empty) => {}
            }
        }
        let text = format!("{}: nothing was changed; see: acpctl cluster status", self.reason());
        Failure::unavailable(text).responsible(Party::Operator)
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(
        self,
        local_voter: Arc<LocalVoter>,
        replica: Replica,
        commit_progress: CommitProgress,
        health: Health,
        drain: CancellationToken,
    ) {
        let mut period = every(PERIOD);
        let mut well = Instant::now();
        let (mut seen, mut status) = (local_voter.status(), Status::default());
        loop {
            // A new log or a changed role is checked immediately.
            let other = |now: &Status| now.group != status.group || now.role != status.role;
            tokio::select! {
                () = drain.cancelled() => return,
                _tick = period.tick() => {}
                _other = seen.wait_for(other) => {}
            }
            status = seen.borrow_and_update().clone();
            let reason = match reason(&status, &replica) {
                None => {
                    well = Instant::now();
                    String::new()
                }
                // A failed disk is reported immediately.
                Some(reason) if matches!(status.role, Role::Failed(_)) || well.elapsed() > UNHEARD_MAX => reason,
                Some(_) => continue,
            };
            let ahead_ms = replica.position().borrow().time.0.saturating_sub(wall_now().0);
            health.degrade(lacking(&reason, &commit_progress.strayed(), Duration::from_millis(ahead_ms)));
            self.set_reason(reason);
        }
    }

    fn set_reason(&self, reason: String) {
        if self.reason.borrow().is_empty() {
            self.since.send_replace(Instant::now());
        }
        self.reason.send_if_modified(|before| {
            let is_new = *before != reason;
            if is_new {
                match reason.as_str() {
                    "" => tracing::info!("the control plane has a quorum"),
                    // Repeated warnings stay in the health for minutes. This state is part of it while it lasts.
                    reason => tracing::info!(reason, "the cluster cannot be changed"),
                }
                *before = reason;
            }
            is_new
        });
    }
}

fn lacking(reason: &str, strayed: &BTreeSet<Uid>, ahead: Duration) -> String {
    match strayed.first() {
        Some(voter) if reason.is_empty() => {
            format!("the state of voter {voter} differs, although it has applied the same log")
        }
        // Time in the log never goes back.
        None if reason.is_empty() && ahead > AHEAD_MAX => format!(
            "the newest entry of the cluster log is dated {} h ahead of this node's clock: either the clock of the \
             leader was wrong when the entry was written, or this node's clock is wrong now; until that time is \
             reached, tokens and keys expire according to the time in the log",
            ahead.as_secs() / 3_600
        ),
        _ => reason.to_owned(),
    }
}

fn reason(status: &Status, replica: &Replica) -> Option<String> {
    if let Some(stall) = replica.read(|state| state.stalled().map(ToString::to_string)) {
        return Some(format!("this hub has stopped applying the log: {stall}"));
    }
    // This hub was removed from the control plane. Entries that it does not receive are not a problem.
    if replica.snapshot().is_dismissed(status) {
        return None;
    }
    let unheard = || status.quorum_heard.is_none_or(|heard| heard.elapsed() > SILENCE_MAX);
    match &status.role {
        Role::Unfounded | Role::Ended => None,
        Role::Failed(reason) => Some(format!("the log of this hub cannot be used: {reason}")),
        Role::Learner if status.voters.len() == 1 && unheard() => {
            let snapshot = replica.snapshot();
            let name = |uid: Option<Uid>| Some(snapshot.state.members().get(&uid?)?.name.to_string());
            let [voter, here] =
                [status.voters.first().copied(), replica.here()].map(name).map(Option::unwrap_or_default);
            Some(format!(
                "the only voter, {voter}, does not answer (if it has failed, take over on {here}: \
                 acpctl recover node {voter}, or acpctl hub recover)"
            ))
        }
        _ if status.leader.is_none() => {
            Some(format!("there is no leader: a majority of the {} voters must be online", status.voters.len()))
        }
        Role::Leader if unheard() => {
            Some(format!("this hub is the leader, but cannot reach a majority of the {} voters", status.voters.len()))
        }
        Role::Follower | Role::Candidate | Role::Learner if unheard() => {
            Some("the leader cannot reach a majority of the voters".to_owned())
        }
        _ => None,
    }
}
