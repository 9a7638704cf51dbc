//! Status of a voter.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use openraft::ServerState;
use tokio::time::Instant;

use crate::{
    links::ContactState,
    types::{LogId, Metrics, Voter},
};

/// Role of a node in its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The node does not belong to a group: it has not created one, and no group has added it as a learner.
    #[default]
    Unfounded,
    /// The node receives the log but does not vote.
    Learner,
    /// The node votes, and follows a leader or waits for one.
    Follower,
    /// The node is a candidate in an election.
    Candidate,
    /// The node is the leader. Check [`Status::quorum_heard`]: it may have lost its majority.
    Leader,
    /// The store has failed for this reason. The node tries to open it until it works.
    Failed(String),
    /// The node was shut down.
    Ended,
}

/// State of another node in the group, as seen by the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Index of the last entry that the node is known to have.
    pub matched: u64,
    /// Time of its last answer.
    pub heard: Option<Instant>,
}

/// Status of a group, as seen by one of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// ID of the group, chosen when it was created. Nodes of different groups ignore each other.
    pub group: Option<Uid>,
    /// Role of this node.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// Current leader, as far as this node knows.
    pub leader: Option<Uid>,
    /// Index of the last entry in the log. Indexes are those of the Raft log and start at 1.
    pub last_index: u64,
    /// Index of the last entry that is known to be committed.
    pub committed: u64,
    /// Index of the last entry that the machine has applied.
    pub applied: u64,
    /// Index of the last entry that the snapshot contains.
    pub snapshot: u64,
    /// Nodes that vote.
    pub voters: BTreeSet<Uid>,
    /// Nodes that receive the log but do not vote.
    pub learners: BTreeSet<Uid>,
    /// Only on the leader: all other voters and learners.
    pub peers: BTreeMap<Uid, Peer>,
    /// Time at which a majority last answered the leader. Followers get this value from the leader. If it is old or
    /// `None`, the group has no quorum.
    pub quorum_heard: Option<Instant>,
}

impl Status {
    /// Returns whether this node is the leader and can order entries.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }
}

/// Creates the status from openraft's metrics and from the record of contacts.
pub(crate) fn status_of(metrics: &Metrics, heard: &ContactState, committed: Option<LogId>, me: Uid) -> Status {
    let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
    let membership = metrics.membership_config.membership();
    let leads = metrics.state == ServerState::Leader;
    let peer = |(voter, matched): (&Voter, &Option<LogId>)| {
        (voter.0, Peer { matched: index(*matched), heard: heard.peers.get(&voter.0).copied() })
    };
    let peers = metrics.replication.iter().flatten().filter(|(voter, _)| voter.0 != me).map(peer).collect();
    Status {
        group: heard.group,
        role: role_of(metrics, heard),
        term: metrics.current_term,
        // After a start, openraft reports the last known leader from disk, even if there is no leader.
        leader: metrics.current_leader.filter(|_| leads || heard.leader.is_some()).map(|leader| leader.0),
        last_index: metrics.last_log_index.unwrap_or(0),
        committed: index(committed).max(index(metrics.last_applied)),
        applied: index(metrics.last_applied),
        snapshot: index(metrics.snapshot),
        voters: membership.voter_ids().map(|voter| voter.0).collect(),
        learners: membership.learner_ids().map(|learner| learner.0).collect(),
        peers,
        quorum_heard: if leads { heard.majority(me) } else { heard.quorum },
    }
}

fn role_of(metrics: &Metrics, heard: &ContactState) -> Role {
    match metrics.state {
        _ if heard.group.is_none() => Role::Unfounded,
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Ended,
    }
}
