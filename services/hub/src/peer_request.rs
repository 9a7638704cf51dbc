//! Requests between hubs. The sender is a controller and has already checked the permissions of its own caller.

use acp_base::{Code, Failure, Uid, WallTime};
use acp_core_cdb::Refusal;
use acp_wire_api::hub::{
    ListNodesReply, Proposal, ProposalResult, ProposeReply, ProposeRequest, RenewSessionReply, RenewSessionRequest,
    ReportRingRequest,
};
use serde::{Deserialize, Serialize};

use crate::{keys::KeyBundle, log::Decision, orders::Draft};

/// Request to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerRequest {
    /// Append entries to the log.
    Propose(ProposeRequest),
    /// Return an index that includes all confirmed writes.
    ReadIndex,
    /// List the nodes that are online.
    Nodes,
    /// Renew a node's session.
    Session {
        /// ID of the node.
        node: Uid,
        /// Request of the node.
        request: RenewSessionRequest,
    },
    /// Pass the renewal of a session on to the leader, which the sender cannot reach. Every voter accepts this.
    RelaySession {
        /// ID of the node.
        node: Uid,
        /// Request of the node.
        request: RenewSessionRequest,
    },
    /// Transfer the leadership to another voter.
    Transfer {
        /// Next leader. Without it, the voter that is least behind.
        to: Option<Uid>,
    },
    /// Return the current time according to a majority of the voters.
    Time,
    /// Return the stored datagram keys. Hubs other than the leader answer this too.
    Keys,
    /// Confirm that this hub reaches all other voters. Hubs other than the leader answer this too.
    Reach,
    /// Return the datagram keys for a member.
    SyncKeys {
        /// ID of the member.
        node: Uid,
        /// Number of the newest key that the member has.
        installed: Option<u32>,
    },
    /// Process the failure detection report of a node.
    Ring {
        /// ID of the node.
        node: Uid,
        /// Report of the node.
        request: ReportRingRequest,
    },
}

/// Answer of the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerReply {
    /// Answer to [`PeerRequest::Propose`].
    Proposed(ProposeReply),
    /// Answer to [`PeerRequest::ReadIndex`].
    Index(u64),
    /// Answer to [`PeerRequest::Nodes`].
    Nodes(ListNodesReply),
    /// Answer to [`PeerRequest::Session`] and [`PeerRequest::RelaySession`].
    Session(RenewSessionReply),
    /// Answer to [`PeerRequest::Transfer`], [`PeerRequest::Reach`] and [`PeerRequest::Ring`].
    Done,
    /// Answer to [`PeerRequest::Time`].
    Time(WallTime),
    /// Answer to [`PeerRequest::Keys`] and [`PeerRequest::SyncKeys`].
    Keys(KeyBundle),
}

/// Converts a decision to the form that is sent to other hubs and callers.
pub(crate) fn proposed(decision: Decision) -> ProposalResult {
    let (code, refused) = match decision.refused {
        Some(Refusal { code, message, .. }) => (Some(code.name().to_owned()), Some(message)),
        None => (None, None),
    };
    ProposalResult { index: decision.index, code, refused }
}

/// Converts an entry that another hub has forwarded.
pub(crate) fn draft(proposal: Proposal) -> Result<Draft, Failure> {
    let Proposal { actor, request, action } = proposal;
    let action = serde_json::from_value(action).map_err(|error| Failure::invalid(format!("action: {error}")))?;
    Ok(Draft::new(&actor, &request, action))
}

/// Converts the decisions of another hub.
pub(crate) fn decisions(reply: ProposeReply) -> Result<Vec<Decision>, Failure> {
    reply.outcomes.into_iter().map(decision).collect()
}

fn decision(outcome: ProposalResult) -> Result<Decision, Failure> {
    let Some(message) = outcome.refused else { return Ok(Decision { index: outcome.index, refused: None }) };
    let code = outcome.code.as_deref().and_then(Code::from_name).unwrap_or(Code::FailedPrecondition);
    if outcome.index == 0 {
        return Err(Failure::new(code, message));
    }
    Ok(Decision { index: outcome.index, refused: Some(Refusal::new(code, message)) })
}
