//! Records when this node last heard other nodes. Elections, the network code and the status use this data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::MutexGuard,
    time::Duration,
};

use acp_base::{Mutex, Uid};
use tokio::{sync::Notify, time::Instant};

/// Shared record of contacts with other nodes.
#[derive(Debug, Default)]
pub(crate) struct Links {
    heard: Mutex<ContactState>,
    /// Notified when a node was added to [`ContactState::waiting`].
    hurried: Notify,
}

/// State of this node's contacts with other nodes.
#[derive(Debug, Default)]
pub(crate) struct ContactState {
    /// Group of this node.
    pub(crate) group: Option<Uid>,
    /// Whether this node joined its group as a learner, and no leader has addressed it as a voter since. The log that
    /// it receives may contain an old membership in which it was a voter, or even the only one, before it lost its log.
    /// It must not vote or lead because of this old entry.
    pub(crate) learns: bool,
    /// Sets of voters. Each set needs a majority. There is one set, or two during a change of the voters.
    pub(crate) configs: Vec<BTreeSet<Uid>>,
    /// Learners of the group, as far as this node knows.
    pub(crate) learners: BTreeSet<Uid>,
    /// Time of the last answer from each other node.
    pub(crate) peers: BTreeMap<Uid, Instant>,
    /// Response time of each other node's last answer. For a request of the leader that timed out, the timeout.
    pub(crate) lags: BTreeMap<Uid, Duration>,
    /// Time of the last message from a leader.
    pub(crate) leader: Option<Instant>,
    /// Time at which a majority last answered this leader, as reported by the leader.
    pub(crate) quorum: Option<Instant>,
    /// Whether this node, as leader, has stopped sending, because it has no majority or is transferring its leadership.
    pub(crate) silent: bool,
    /// Whether it has stopped sending to transfer its leadership to another voter. It does not start again until that
    /// voter has had time to win.
    pub(crate) gives_way: bool,
    /// Only on the leader: nodes where a client waits for the latest commit index.
    waiting: BTreeSet<Uid>,
}

impl Links {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ContactState> {
        self.heard.lock()
    }

    /// Records that a client on this node waits for the latest commit index.
    pub(crate) fn hurry(&self, node: Uid) {
        self.lock().waiting.insert(node);
        self.hurried.notify_waiters();
    }

    /// Returns when a client on this node waits for the latest commit index. Cancel-safe.
    pub(crate) async fn hurried(&self, node: Uid) {
        loop {
            let mut hurried = std::pin::pin!(self.hurried.notified());
            hurried.as_mut().enable();
            if self.lock().waiting.remove(&node) {
                return;
            }
            hurried.await;
        }
    }
}

impl ContactState {
    /// Returns whether this node has heard a leader within the lease.
    pub(crate) fn hears_leader(&self, lease: Duration) -> bool {
        self.leader.is_some_and(|heard| heard.elapsed() < lease)
    }

    pub(crate) fn heard_leader(&mut self, quorum_age_ms: Option<u64>) {
        let now = Instant::now();
        self.leader = Some(now);
        let quorum = quorum_age_ms.and_then(|age| now.checked_sub(Duration::from_millis(age)));
        self.quorum = self.quorum.max(quorum);
    }

    /// Returns the time at which this node last heard a majority of the voters, including itself; `None` if never.
    pub(crate) fn majority(&self, me: Uid) -> Option<Instant> {
        let now = Instant::now();
        self.configs.iter().map(|voters| self.majority_of(me, voters, now)).min().flatten()
    }

    /// Returns whether these nodes are a majority of the voters.
    pub(crate) fn is_majority(&self, granted: &BTreeSet<Uid>) -> bool {
        let outvote = |voters: &BTreeSet<Uid>| voters.intersection(granted).count() > voters.len() / 2;
        !self.configs.is_empty() && self.configs.iter().all(outvote)
    }

    fn majority_of(&self, me: Uid, voters: &BTreeSet<Uid>, now: Instant) -> Option<Instant> {
        let heard = |voter: &Uid| if *voter == me { Some(now) } else { self.peers.get(voter).copied() };
        let mut heard: Vec<Option<Instant>> = voters.iter().map(heard).collect();
        heard.sort_unstable_by(|one, other| other.cmp(one));
        heard.get(voters.len() / 2).copied().flatten()
    }
}
