//! Slot replication: distributes the slots of each node to all nodes of its domain.
//!
//! An **origin** is one life of a node. It numbers its changes with sequences. A message lists all slots in a range of
//! sequences, so a receiver knows what is missing and requests it. The answer contains the newest values, never old
//! ones. Values are not merged, and clocks do not matter: of two values of a slot, the one with the higher incarnation
//! wins, then the one with the higher sequence.
//!
//! ```text
//!  publish ─▶ coalesce, rate limit ─▶ Delta ──▶ group (and unicast to nodes that it does not reach)
//!                                     Digest ─▶ group: newest sequence, count, hash
//!               gap: Nack ◀── after a random delay ── receiver
//!               Delta, repeated ─▶ group, or one node that lacks many slots
//!  Summary ─▶ one other node, in turn: received sequences of each origin ─▶ Delta, relayed, of unreachable origins
//! ```
//!
//! Relays receive the slots of nodes in other **domains** and forward them. They leave out measurements:
//!
//! ```text
//!  origin ─▶ its domain's group ─▶ any node there ── link ─▶ relay here ─▶ this domain's group
//! ```
//!
//! Not part of this crate: sockets, encryption and protection against replay (the caller of [`Sync::receive`] knows the
//! sender), the assignment of nodes to domains, the selection of relays, failure detection, and the meaning of values.
//! Slots are hints: leases, failover and authorisation never depend on them.
//!
//! **Invariants**:
//!
//! - Replicas that hear each other, or a common third node, finally hold the same slots.
//! - Deleted slots do not come back.
//! - Slots of a lower incarnation are never accepted.
//! - Without packet loss, the traffic of a node is proportional to its own changes and does not depend on the number of
//!   nodes.

mod counters;
pub mod limits;
mod links;
mod pack;
mod publisher;
mod random;
mod ranges;
mod relaying;
mod repeats;
mod replica;
mod slot;
mod sync;
pub mod wire;

pub use counters::Counters;
pub use limits::{Budget, Config};
pub use links::LinkId;
pub use publisher::PublishError;
pub use ranges::{Range, Ranges};
pub use repeats::Recipient;
pub use replica::{OriginState, Slot};
pub use slot::{Hash, Origin, RollingHash, SlotKey};
pub use sync::{Effect, Mode, ReceiveError, Sync};
