//! Sessions and leases: a node reports that it is alive, and learns which systems it may run.

use acp_base::Uid;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// A lease that the node claims to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct HeldLease {
    /// The system.
    pub system: Uid,
    /// Term of the lease.
    pub term: u64,
}

/// See [`RenewSession`](super::RenewSession).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RenewSessionRequest {
    /// Number of the hypervisor's start, which increases.
    pub incarnation: u64,
    /// Leases that it holds and still needs; at most 10,000.
    pub held: Vec<HeldLease>,
    /// Systems that it wants to run. It gets a lease if no other node has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wanted: Vec<Uid>,
    /// Held leases whose guests keep running without a renewal, because failover is disabled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrenewed: Vec<Uid>,
    /// Leases that it returns, because their systems no longer run here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<HeldLease>,
}

/// Reply for one system of [`RenewSessionRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct LeaseAnswer {
    /// The system.
    pub system: Uid,
    /// Term of the lease; absent: the node may not run the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// Why not, as a sentence; empty if it may.
    #[serde(default)]
    pub reason: String,
}

/// See [`RenewSession`](super::RenewSession).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RenewSessionReply {
    /// Lifetime of the session in milliseconds. The node counts from the time of its request, the hub from its reply.
    pub ttl_ms: u64,
    /// Time in milliseconds after which the node pauses its floating systems.
    pub pause_ms: u64,
    /// Time in milliseconds after which the node kills them.
    pub kill_ms: u64,
    /// One result per held or requested system.
    pub leases: Vec<LeaseAnswer>,
}
