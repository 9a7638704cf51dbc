//! Choice of the node for a system.

pub(crate) mod balance;
mod cpu_models;
mod priority;
pub(crate) mod spread;
