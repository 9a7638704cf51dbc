//! Messages between voters, in MessagePack with field names, so that newer versions can add fields.
//!
//! **Invariant**: each message contains the group of its sender. Messages from another group are rejected, for example
//! from a voter that was offline during a recovery.

use acp_base::Uid;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, SnapshotMeta, Types, Vote, Voter, blob};

/// Request to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// Group of the sender.
    pub(crate) group: Uid,
    pub(crate) body: RequestBody,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    /// Entries from the leader; without entries, it is a heartbeat.
    Append {
        entries: AppendEntriesRequest<Types>,
        /// Whether the receiver is a learner of the group. Only a learner may join without a log.
        learner: bool,
        /// Time since a majority last answered the leader, in milliseconds.
        quorum_age_ms: Option<u64>,
    },
    /// Request of a candidate for a vote.
    Vote(VoteRequest<Voter>),
    /// Part of a snapshot from the leader.
    Snapshot { piece: Piece, learner: bool },
    /// Pre-vote: asks whether the receiver would vote for the sender, whose log ends at `last`. Does not change any
    /// state.
    Poll { last: Option<LogId> },
    /// The leader transfers its leadership: the receiver must start an election now.
    Stand,
}

/// Part of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) offset: u64,
    #[serde(with = "blob")]
    pub(crate) data: Vec<u8>,
    pub(crate) done: bool,
}

/// Reply to a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(AppendEntriesResponse<Voter>),
    Vote(VoteResponse<Voter>),
    /// The part was accepted, or the receiver has a newer vote.
    Snapshot(Vote),
    /// The part does not follow the previous one. The sender must start again.
    Mismatch(openraft::error::SnapshotMismatch),
    /// The receiver would vote for the sender.
    Poll,
    Stand,
    /// The receiver rejects the request for this reason.
    Refused(String),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    rmp_serde::to_vec_named(value).map_err(|error| error.to_string())
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    rmp_serde::from_slice(bytes).map_err(|error| format!("the frame cannot be read: {error}"))
}
