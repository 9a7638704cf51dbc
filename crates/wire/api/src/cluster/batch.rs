//! Types for the rights on single objects, and for changes that are made together: an undo, or a proposal.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

use super::ObjectPlan;
use crate::principal::Principal;

/// See [`Authorize`](super::Authorize).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct AuthorizeRequest {
    /// The caller.
    pub principal: Principal,
    /// Full name of the method.
    pub method: String,
    /// Its parameters. For a method about jobs, the list of these jobs.
    pub parameters: Value,
    /// ID of the system to whose `vmm` the caller connects. That daemon cannot ask, so the agent does, for all its methods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Whether the call has no effect, because it is a plan or has begun already. Nothing is then reserved or proposed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_check: bool,
}

/// See [`Authorize`](super::Authorize).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct AuthorizeReply {
    /// IDs of the jobs that the caller can see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<Uid>,
    /// For an instance: the scope of the caller on its system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<crate::Scope>,
}

/// See [`PlanBatch`](super::PlanBatch) and [`ApplyBatch`](super::ApplyBatch). It has either a proposal or `by`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BatchRequest {
    /// The proposal to approve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposal: Option<Name>,
    /// The key or the user whose changes are reversed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Time of the first such change, in milliseconds since 1970.
    #[serde(default)]
    pub from_ms: u64,
    /// Index of the last one; absent: the end of the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Whether to leave out the changes with conflicts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Whether disks return to their snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub data: bool,
}

/// The result that an undo or an approval would have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchPlan {
    /// Index of the log for which it was made.
    pub index: u64,
    /// The objects that change. For a proposal, the new values include secrets.
    pub changes: Vec<ObjectPlan>,
    /// The other changes, as sentences.
    pub effects: Vec<String>,
    /// Changes that cannot be reversed because of a later one, as sentences.
    pub conflicts: Vec<String>,
    /// Changes that an undo never reverses, as sentences.
    pub irreversible: Vec<String>,
    /// Whether the log gets an entry.
    pub has_entry: bool,
    /// IDs of the systems that stop first.
    pub stop: Vec<Uid>,
    /// The systems whose disks return to a snapshot.
    pub revert: Vec<SystemSnapshot>,
    /// Names of the systems that start at the end.
    pub start: Vec<Name>,
}

/// A snapshot of a system.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SystemSnapshot {
    /// ID of the system.
    pub system: Uid,
    /// Name of the snapshot.
    pub snapshot: Name,
}

/// See [`UndoChanges`](crate::orchestrator::UndoChanges).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UndoChangesRequest {
    /// The API key, or the user with all their keys, or `root`. If both have the name, write `key/NAME` or `user/NAME`.
    pub by: String,
    /// How far to go back, in milliseconds.
    pub since_ms: u64,
    /// Whether to leave out the changes that somebody else has changed again. Otherwise they refuse the undo.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Whether disks return to the snapshots from before an undoable key went into their guests. Later writes of all users are lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub data: bool,
}

/// See [`ApproveProposal`](crate::orchestrator::ApproveProposal).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApproveProposalRequest {
    /// The proposal.
    pub name: Name,
}
