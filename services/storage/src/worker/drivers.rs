//! Drivers of pools: how a file system is prepared, mounted, checked, and shared between nodes.

pub(super) mod block;
pub(super) mod ceph;
pub(super) mod claim;
pub(super) mod mount;
pub(super) mod prepared;
pub(super) mod shared;
pub(super) mod write_check;
pub(super) mod zfs;
