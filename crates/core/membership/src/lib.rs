//! Membership of the cluster and its access control: members, tokens and API keys. This crate makes the decisions and
//! has no I/O.
//!
//! [`State`] is replicated. [`State::apply`] decides a [`Command`]: it either changes the state, or returns a
//! [`Rejection`] and changes nothing. Time, IDs and digests of secrets are parameters, so that every replica reaches
//! the same decision: the commands are in the log, and every replica of the database applies them to its own copy.
//! [`voters::plan`] decides which members vote. Not part of this crate: certificates and authorisation (the hub and the
//! chassis), and which nodes are online (an observation, not a decision).
//!
//! **Invariants**, checked by [`State::verify`]:
//!
//! - Two members never have the same ID, name, address or public key.
//! - Two API keys never have the same name or secret.
//! - A removed node can only return with its old ID and key, by [`Command::Rejoin`] or an approved [`Command::Ask`].
//! - A cluster has at least one controller.
//! - Secrets are only stored as SHA-256 digests.
//! - Every list has a maximum length ([`limits`]).
//!
//! The revision increases by one with each change of the [directory](State::directory), and only then.

mod admission;
mod apply;
mod command;
mod delegations;
mod digest;
mod disaster_restore;
mod filter;
pub mod limits;
mod members;
mod rejection;
mod requests;
pub mod roles;
mod state;
mod verify;
pub mod voters;

pub use admission::Plan;
pub use command::{Command, NewKey, NewNode, NewToken, Outcome, RootKey};
pub use digest::Digest;
pub use filter::{Filter, FilterError};
pub use rejection::Rejection;
pub use state::{ClusterIdentity, Key, Member, RemovedNode, Request, State, Token, root_key_name};
pub use verify::Inconsistency;
