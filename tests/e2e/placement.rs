//! Choice of the node for a system.

pub(crate) mod balance;
mod cpu_models;
mod priority;
mod qemu_versions;
pub(crate) mod spread;
