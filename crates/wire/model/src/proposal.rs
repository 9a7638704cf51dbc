//! A proposal: changes that an API key has asked for, and that a person has to approve.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStats, Resource, Secret},
};

/// Time for which a proposal can be approved, and is listed, in milliseconds: seven days.
pub const LIFETIME_MS: u64 = 7 * 24 * 3_600_000;

/// Maximum number of proposals of one key that are not approved.
pub const OPEN_MAX: usize = 20;

/// Spec of a proposal. Only ACP writes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProposalSpec {
    /// Name of the key.
    pub key: String,
    /// The changes in a few words.
    pub summary: String,
    /// The changes, in JSON. The plan of the approval shows them.
    pub changes: Secret,
    /// Versions that the objects must still have, by their IDs.
    #[serde(default)]
    pub versions: BTreeMap<String, u64>,
    /// End time in milliseconds since 1970.
    pub until_ms: u64,
    /// The person who has approved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
}

/// State of a proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum ProposalState {
    /// Waits for a person.
    #[default]
    Pending,
    /// One of its objects has changed since, so it cannot be approved.
    Stale,
    /// Its changes were made.
    Approved,
}

/// Status of a proposal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProposalStatus {
    /// State of the proposal.
    pub state: ProposalState,
}

impl Resource for ProposalSpec {
    const KIND: Kind = Kind::Proposal;
    // No daemon has this name, and nothing waits for a status.
    const OWNER: &'static str = "acpctl";
    type Status = ProposalStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("STATE", "/status/state"), ("KEY", "/spec/key"), ("CHANGES", "/spec/summary")];
    const SECRETS: &'static [&'static str] = &["changes"];
}
