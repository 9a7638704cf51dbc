//! Maintenance of a node: decides which requests are accepted, which systems leave, and which step comes next.
//! The module [`upgrade`] decides which node has its turn in a rolling upgrade. [`OpenWindows`] decides what the
//! cluster does by itself.
//!
//! All progress is in the node's spec in the cluster log. The node changes it only on condition that the spec still has
//! the version that it has read. So it continues correctly after a crash, and a replica that lags causes no harm.
//!
//! **Invariants**: one request reboots a host at most once. Without `force`, a voter goes down only if the other voters
//! keep the quorum, or if no system depends on it. Every maintenance that has migrated or stopped a system ends with the
//! step `Restore`, also if it fails or is cancelled. The host is told to go down only while all its guests are off.

mod plan;
mod procedure;
mod request;
pub mod upgrade;
mod window;

pub use plan::{leaves, quorum_obstacle};
pub use procedure::{Facts, Guests, Installation, Next, advance, fail, finish, next};
pub use request::{begin, end, is_cancellation};
pub use window::{OpenWindows, automatic_upgrade};
