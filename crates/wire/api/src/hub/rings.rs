//! Failure detection: reports of nodes about their ring, and the verdicts of the control plane.

use acp_base::Uid;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`ReportRing`](super::ReportRing).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReportRingRequest {
    /// Number of the ring, from 1. Every node computes the same rings from the list of members.
    pub ring: u64,
    /// Number of the reporting service's start, which increases. Reports of earlier starts are ignored.
    pub incarnation: u64,
    /// State of all other members of the ring, at most 63. Replaces the previous report.
    pub states: Vec<RingState>,
}

/// State of one member of a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct RingState {
    /// Id of the member.
    pub node: Uid,
    /// Its state.
    pub state: RingStateKind,
}

/// State of a node according to failure detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum RingStateKind {
    /// The member responds.
    Alive,
    /// The member does not respond, and still has time to refute the suspicion.
    Suspect,
    /// The member has not refuted the suspicion in time.
    Down,
}

/// Verdict of the leader about a member, based on its session, the reports of its ring, and a direct call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Liveness {
    /// The state of the member.
    pub state: MemberLiveness,
    /// Duration of this state in milliseconds.
    pub for_ms: u64,
    /// The evidence, as a sentence.
    pub evidence: String,
}

/// State of a member according to the leader. Whether its systems may start elsewhere depends only on leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MemberLiveness {
    /// The member has a session with the control plane.
    Online,
    /// The member has a session and responds, but the other nodes cannot reach it.
    Isolated,
    /// The member has no session, but it is alive or its death is not proven.
    Unmanaged,
    /// The member has no session, no contact to other nodes, and does not respond.
    Down,
    /// The leader does not know, or this version does not know the state.
    #[serde(other)]
    Unknown,
}

impl MemberLiveness {
    /// The name in JSON and text.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Isolated => "isolated",
            Self::Unmanaged => "unmanaged",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}
