//! Varlink messages over Unix sockets, for clients and servers.
//!
//! Framing, size limits and file descriptors are implemented here and not taken from zlink (see `docs/adr/0001`).
//! Dispatching of calls is in `acp-io-daemon`, connecting and retries are in `acp-io-rpc`.
//!
//! **Invariants**: a message larger than the limit of the reader is never completely in memory. The memory of all
//! connections of a daemon together is limited too ([`Budget`]). A message must be complete within a time limit.

mod budget;
mod frames;
mod message;
mod reader;
mod request_id;
mod socket;
#[cfg_attr(not(target_os = "linux"), path = "portable_stream.rs")]
mod stream;
mod upgraded;
mod writer;

pub use budget::{Account, Budget, HeldMax, Purpose};
pub use frames::weight;
pub use message::{
    CallContext, IncomingCall, IncomingReply, OutgoingCall, OutgoingReply, REASON_BYTES_MAX, Trace, shorten,
};
pub use reader::{ReadError, Reader};
pub use request_id::{current_request, for_request};
pub use socket::{connect, split};
pub use upgraded::UpgradedStream;
pub use writer::Writer;
#[cfg(target_os = "linux")]
pub use {socket::Peer, stream::Listener, writer::limit_send_buffer};
