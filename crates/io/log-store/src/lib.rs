//! Stores the log and its newest snapshot in SQLite, in WAL mode. Each append is synced to disk before it returns.
//!
//! The store does not interpret entries and does not order them. The function that computes the hash chain is a
//! parameter. The store returns exactly the bytes that were stored, or an error that names the invalid entry.
//!
//! **Invariants**: [`Store::append`] returns only after the whole batch is on stable storage (`synchronous=FULL`, with
//! one transaction and one sync of the write-ahead log per batch). A batch is stored completely or not at all. Indexes
//! have no gaps. Data returned by [`Store::open`] is on stable storage and verified: all entries since the newest
//! snapshot form an unbroken hash chain, and no synced entry is missing at the end. After a failed write, the store
//! continues as if the write had not been tried, and accepts the next one as soon as the disk works.
//!
//! One thread writes and one reads, each with its own connection, so that neither a slow disk nor a long read blocks
//! the caller's runtime. A third thread writes the witness. The service `cluster` uses this crate.

mod compact;
mod error;
mod free_space;
mod reader;
mod recover;
mod reserve;
mod rows;
mod schema;
mod store;
mod wal;
mod witness;
mod writer;

pub use error::StoreError;
pub use free_space::{full_percent, has_room};
pub use reserve::reserve as reserve_write_ahead_log;
pub use rows::{Anchor, Chain, Page, RecoveredState, Retention, Row, Snapshot, VerifyReport};
pub use schema::keep_private;
pub use store::{PendingAppend, Store};
pub use wal::inspect as inspect_write_ahead_log;
