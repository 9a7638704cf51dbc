//! Sparse transfer of disk files between processes: files are sent in pieces, without their holes.
//!
//! Each piece is preceded by its length and the number of all-zero pieces before it. All pieces except the last one
//! have [`PIECE_BYTES`] bytes, and an empty one marks the end. So an interrupted transfer can be continued. The storage
//! service manages the files and verifies their content.
//!
//! Differences between two versions of a disk have their own format: each [`ChangeHeader`] says where its data belongs.

mod changes;
mod file;
mod header;
mod pacer;
mod pass;
mod plain;

pub use changes::{CHANGE_BYTES_MAX, ChangeHeader, pass_changes, read_change, send_changes};
pub use file::{next_data, send, send_part, take};
pub use header::{PIECE_BYTES, PieceHeader, read_piece};
pub use pacer::{PACED_BYTES, Pacer};
pub use pass::{TransferError, deliver, pass};
pub use plain::{PlainReader, cut};
