//! Pools on block storage that several nodes use: a volume group on a SAN, or Ceph RBD (ADR 0034).
//!
//! Each file of a pool is a volume of a [`Store`]. One more volume, the catalog, contains the names, sizes and locks of
//! the files, and the content of small ones. The storage worker sees all this as a directory, through FUSE. QEMU gets the
//! block devices of qcow2 layers.
//!
//! **Invariants**
//! - One node at a time changes the catalog or the store (`slots`, `session`).
//! - A node loses its locks only after the store rejects its writes. Its open devices never work again.
//! - A node records its use of a volume before it attaches the volume. Only unused volumes are removed.
//! - Bytes that were never written to a file read as zeros, whatever the volume contained before (`data`).

mod catalog;
mod data;
mod device;
mod files;
mod fuse;
mod guest;
mod log;
mod names;
mod pool;
mod session;
mod slots;
mod store;
mod upkeep;

pub use pool::{BlockPool, Config};
pub use store::{CATALOG, CATALOG_BYTES, CephAccess, Lvm, Rbd, Space, Store, evicted, is_evicted};
