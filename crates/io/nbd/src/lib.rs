//! Client and read-only server for NBD, the protocol over which QEMU's tools serve disks. A disk can also be
//! attached to a block device of the kernel.
//!
//! The socket is already connected when the client gets it, so that neither side needs a path or permissions for it.
//! Calls block their thread. Deliberately not here: TLS, and structured replies in the client.
//!
//! **Invariants**: the server cannot make the client allocate more than it has asked for. After an error of the
//! connection or the protocol, every later request fails, so that a late reply is never taken for another one.

mod client;
mod device;
mod error;
mod handshake;
mod server;

pub use client::{Client, REQUEST_BYTES_MAX};
pub use device::attach;
pub use error::NbdError;
pub use handshake::request_default_disk;
pub use server::{ReadError, ServedDisk, serve};
