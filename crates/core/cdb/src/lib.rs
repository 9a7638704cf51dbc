//! The cluster database as a state machine without I/O. Its input is log entries; its output is objects, allocated
//! addresses and rejections.
//!
//! [`Database`] combines three parts with one invariant each:
//!
//! - [`State`] is the state of the log: declared objects, members, leases, the epoch and the feature level.
//!   **Invariant**: it depends only on the log. All replicas that have applied the same entries have the same state and
//!   the same hash. Every name, MAC address, IP address and volume has at most one holder, and so has the lease of a
//!   floating system.
//! - [`Slots`] contains the status from reporters. **Invariant**: only its reporter writes a slot, and only a newer
//!   publication replaces it. A reported object exists exactly as long as it has slots.
//! - [`Journal`] contains recent changes. **Invariant**: the state at a position plus the changes after it is the
//!   current state, or the journal reports that it no longer contains that position.
//!
//! Not part of this crate: order and durability of the log (Raft and the store), clocks, random IDs and sockets. The
//! time is a parameter. In the service `cluster`, a single task owns the database.

mod admit;
mod checkpoint;
mod claims;
mod codec;
mod cursor;
mod database;
mod event;
mod hash;
mod journal;
mod json;
mod lenient;
pub mod limits;
mod mac;
mod patch;
mod refusal;
mod selector;
mod slots;
mod snapshot;
mod spec;
mod state;
mod view;

pub use checkpoint::checkpoint_message;
pub use codec::{Stall, decode, encode};
pub use cursor::{Cursor, CursorError};
pub use database::{Changes, Database, Event, Key, WatchFilter};
pub use event::DescribedEntry;
pub use hash::Hash;
pub use journal::Journal;
pub use json::Json;
pub use lenient::{check_patch_keys, check_spec_keys};
pub use refusal::Refusal;
pub use selector::{Comparison, Selector};
pub use slots::{PendingSlots, Publication, RemoteSlot, RemoteValue, SlotId, SlotReport, Slots};
pub use snapshot::{Image, SnapshotError};
pub use spec::{Nodes, Spec};
pub use state::{
    Effect, EntryEffects, FailoverState, GUEST_NOTE, Identity, LeaseRecord, NewSite, Outcome, PastChange, Preview,
    Record, Reservation, Reversal, State, TrashEntry, WriterLimits, caller_of, check_keep, next_purge, volume_suffixes,
};
pub use view::{RenderedView, SlotRecord, SlotView, View};
