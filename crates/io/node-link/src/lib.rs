//! Connections between nodes: mutual TLS 1.3, with HTTP/2 streams for calls and raw streams for bulk data.
//!
//! A [`Conversation`] is a stream of bytes in both directions, like a local socket. Many conversations share a
//! [`Link`], which is a TLS connection of one [`Class`]. Each bulk transfer (migration, disks) has its own TLS
//! connection, so that it cannot delay anything else. Either side of a connection can open conversations: with
//! [`Class::Reverse`], it is the node that has accepted the connection. This is how nodes are reached to which others
//! cannot connect.
//!
//! This crate does not interpret conversations. The agent checks permissions, and the control plane knows the addresses
//! of the nodes.
//!
//! **Invariants**: nothing is delivered before the peer's certificate was verified, except for the separate classes of
//! new nodes and of certificate renewals. All handshakes, headers, streams and idle links are limited ([`limits`]).
//! Both directions of a conversation end together. An interrupted conversation is distinguished from one that has ended
//! normally.

mod bulk;
mod class;
mod conversation;
mod conversation_header;
mod dial;
mod error;
mod first_read;
mod gate;
pub mod limits;
mod link;
mod serve;
mod socket;
mod splice;

pub use bulk::{accept_bulk, open_bulk};
pub use class::Class;
pub use conversation::Conversation;
pub use conversation_header::ConversationHeader;
pub use dial::{Dialer, dial_to_ask, dial_to_join};
pub use error::{CertificateRejection, LinkError};
pub use gate::{AcceptedConnection, Gate};
pub use link::Link;
pub use serve::{Handler, serve};
pub use socket::{Socket, prepare_for_bulk};
pub use splice::{SpliceTotals, splice};
