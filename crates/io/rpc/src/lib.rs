//! Client for the services of ACP, on this node and on other nodes.
//!
//! [`Client`] connects to a service at its socket. To reach a service on another node, it connects to the agent, which
//! then forwards the connection ([`acp_wire_api::routing`] defines the target). The client waits until the service is
//! available or the deadline has passed, reuses idle connections, and converts every error to an [`acp_base::Failure`].
//!
//! [`Reporter`] publishes the slots of a service. [`Mirror`] keeps a copy of declared objects. Both survive restarts of
//! the cluster service. [`Unit`] keeps a unit of the framework running. [`until`] and [`Backoff`] repeat attempts.
//!
//! Connections between nodes and permissions are the task of the agent. Typed operations are in `acp-client`.
//!
//! **Invariants**: a call is sent again only if it was certainly not executed, or if it changes nothing
//! ([`acp_wire_api::Scope::Read`]). The secret of an API key is sent only to the agent, and never appears in logs or
//! messages.

mod backoff;
mod client;
mod conversation;
mod declared;
mod helper;
mod idle;
pub mod key_file;
mod mirror;
mod open;
mod pair;
pub mod remote;
mod replies;
mod reporter;
mod route;
mod service;
mod trace;
mod unit;
mod verb;

pub use acp_io_varlink::{Trace, UpgradedStream, current_request};
pub use backoff::{Backoff, persistently, until, while_passing};
pub use client::Client;
pub use conversation::Conversation;
pub use declared::find_declared;
pub use helper::{Helper, HelperChannel};
pub use mirror::{Change, Mirror};
pub use pair::socket_pair;
pub use replies::Replies;
pub use reporter::Reporter;
pub use service::{DEADLINE_DEFAULT, ServiceClient, default_deadline};
pub use trace::CallTrace;
pub use unit::Unit;
