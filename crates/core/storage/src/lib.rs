//! Rules for the files in a pool: image headers, file names, backing chains, sizes and sources.
//!
//! This crate contains only pure functions. The storage service and its workers read the files, run processes and use the network
//! (`services/storage`). Access rights are checked elsewhere (`acp-wire-api`).
//!
//! **Invariants**: [`inspect`] accepts any sequence of bytes and never panics. Every [`PoolFile`] names a file directly below `images/` or
//! `volumes/` of its own pool, so neither names nor headers can refer to files outside the pool. A [`Chain`] has an end, contains each file
//! once, and has at most [`CHAIN_LAYERS_MAX`] files.

mod archive;
mod block_volume;
mod boot;
mod chain;
mod checksum;
mod extents;
mod foreign;
mod header;
mod inspect;
mod layer_cleanup;
pub mod mirror;
mod pool;
mod pool_file;
mod raw;
mod reference;
mod size;
mod source;
mod sums;
mod tables;
mod truncation;

pub use archive::Archive;
pub use block_volume::{RECORD_KEY, VolumeRecord, qcow2_capacity, qcow2_length, qcow2_spare_bytes, resolve_names};
pub use boot::{TABLE_BYTES, firmware};
pub use chain::{CHAIN_LAYERS_MAX, Chain, ChainError, FileProperties, Inventory, has_room};
pub use checksum::{Algorithm, Checksum, ChecksumError};
pub use extents::{EXTENTS_MAX, Extents, split};
pub use foreign::unpacker;
pub use header::{HeaderError, Qcow2};
pub use inspect::{Content, HEAD_BYTES, InspectError, inspect};
pub use layer_cleanup::{CleanupStep, above_layer, spare_bases, tidy, tidy_open};
pub use pool::{
    PATH_BYTES_MAX, PathError, Verdict, check_path, is_full, is_out_of_inodes, judge, overlap, used_percent,
};
pub use pool_file::{LayerId, PoolFile, PoolFileError};
pub use raw::RawKind;
pub use reference::{Reference, image_pool};
pub use size::{DISK_BYTES_MAX, DISK_BYTES_MIN, SECTOR_BYTES, SizeError, check_expansion, check_size};
pub use source::{Source, SourceError, URL_BYTES_MAX, is_outside, is_public};
pub use sums::listed;
pub use tables::{MappedRange, TABLES_BYTES_MAX, Tables, covered};
pub use truncation::check_extent;
