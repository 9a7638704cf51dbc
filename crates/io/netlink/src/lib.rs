//! Lists, changes and monitors the links (network interfaces) and routes of a network namespace, and creates taps.
//!
//! [`Netlink`] lists links with their addresses and counters, and performs single changes. [`Monitor`] notifies about
//! changes. [`open_tap`] creates a tap that exists as long as its file descriptor. All of them use the network
//! namespace of the thread that calls `open`.
//!
//! `acp-core-network` computes the desired state of links. The caller checks before each change whether a link belongs
//! to ACP.
//!
//! **Invariant**: if the kernel's description of a link cannot be parsed, the link is reported as [`Kind::Unknown`]. It
//! is never an error and never missing. So a newer kernel neither stops the service nor makes it assume that a link
//! does not exist.
//!
//! `services/network` uses this crate, and runs the [`Driver`]s as tasks.

mod decode;

mod link;
mod message;
mod monitor;
mod neighbours;
mod netlink;
mod overlay;
mod ruleset;
mod tap;

pub use link::{Kind, Link, Route, Stats, Vxlan};
pub use monitor::Monitor;
pub use netlink::{Driver, Netlink, NetlinkError};
pub use ruleset::ruleset_generation;
pub use tap::{TUN_DEVICE, TapError, open_tap, open_tap_queues};
