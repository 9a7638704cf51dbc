//! Encrypted datagrams between the nodes of a cluster, over multicast and unicast.
//!
//! A [`Sealer`] encrypts the datagrams that this process sends, and an [`Opener`] decrypts received ones. Both use the
//! keys of a [`KeyRing`]. An [`Endpoint`] has the sockets. [`selftest::SelfTest`] finds out which members multicast
//! reaches. The format, the reasons for which datagrams are rejected, and all limits are in `docs/datagrams.md`.
//!
//! This crate does not interpret the content of datagrams beyond their [`Channel`], does not distribute keys, and does
//! not manage the list of members.
//!
//! **Invariants**: only encrypted datagrams are sent, and no two of them have the same key and counter. Only datagrams
//! that were encrypted with a valid key of this cluster are delivered, and each only once. All others are dropped,
//! counted by reason, and use no memory.

mod batch;
mod group;
mod header;
mod key;
pub mod limits;
mod open;
mod path;
mod refusal;
mod ring;
mod seal;
pub mod selftest;
mod senders;
mod socket;
mod window;

pub use batch::Batch;
pub use group::group_address;
pub use key::{CryptoError, GroupKey, SECRET_BYTES};
pub use open::{Arrival, Opener, VerifiedDatagram};
pub use path::{Channel, Path};
pub use refusal::Refusal;
pub use ring::{KeyRing, RingError};
pub use seal::{Identity, SealError, Sealer};
pub use socket::{BindError, Endpoint, Loopback, SendError};
