//! Steps that start, observe and remove one guest, and the resources that it needs.

pub(crate) mod container;
pub(crate) mod disks;
pub(crate) mod effects;
pub(crate) mod firmware;
pub(crate) mod identity;
pub(crate) mod images;
pub(crate) mod lease;
pub(crate) mod memory;
pub(crate) mod observe;
pub(crate) mod opening;
pub(crate) mod replicas;
pub(crate) mod seed;
pub(crate) mod shared_network;
pub(crate) mod shares;
pub(crate) mod subject;
pub(crate) mod tpm;
