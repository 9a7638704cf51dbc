//! Leases: the exclusive right of a node to run a system, from the points of view of the leader, the node, and the
//! dead-man timer of a system.
//!
//! Grants, releases and revocations are log entries; they are decided when the log is applied, not here. This crate
//! manages the state in memory: when the leader heard from each node ([`Sessions`]), until when a node may run a system
//! ([`Claims`]), and when a machine is paused and killed ([`DeadMan`]). Times are values of each host's own
//! `CLOCK_BOOTTIME`; times of different hosts are never compared.
//!
//! ```text
//!  node    S sent ───────────── pause S+3 s ── kill S+4.5 s
//!               ╲                                         ╲ reserve for killing the guest and for clock drift
//!  leader        R received ─────────────────────────────── R+6 s: may be revoked, then granted to another node
//! ```
//!
//! **Invariant**: two nodes never run the same system at the same time. It depends on six rules:
//!
//! 1. The node counts from the time at which it sent the request. The leader counts from the time at which the request
//!    arrived, which is later.
//! 2. A leader only answers if it was still the leader after the request had arrived. It asks a majority to confirm
//!    that ([`Sessions::renew`]). So a deposed leader that does not know it yet cannot extend leases.
//! 3. A new leader revokes nothing for the full lifetime of a lease. By rule 2, all extensions by earlier leaders were
//!    requested before its election.
//! 4. A lease that is being revoked is not renewed until the log has decided.
//! 5. A node that requests a lease which it does not hold gets a new term, even if it is the holder according to the
//!    log. So a release of the earlier term that is still in transit has no effect.
//! 6. Only a request that names the lease extends it. So a lease that its holder has forgotten expires.

mod claims;
mod deadman;
mod failover;
mod sessions;
mod timing;

pub use claims::{Claims, LeaseEvent};
pub use deadman::{DeadMan, DeadManAction, Deadlines, OldTerm};
pub use failover::{Failover, UnleasedSystem};
pub use sessions::{Fact, FailoverPause, LEASES_MAX, RenewError, Renewal, Sessions};
pub use timing::{Timing, TimingError};
