//! Reads the files of a virtual machine of another platform, and converts its disks to qcow2. `acpctl` does this for local
//! files, and the program `acp-import` for uploads.
//!
//! **Invariant**: the files are not trusted. This crate never talks to the cluster.

mod convert;
mod drivers;
mod files;
mod guest;
mod reading;
mod source;
mod unit;
mod vsphere;
mod vzdump;

pub use files::Scratch;
pub use reading::OpenMachine;
pub use unit::main;
pub use vsphere::{RemoteMachine, Vsphere};

/// Receives the progress of long steps.
pub trait Progress: std::fmt::Debug + Sync {
    /// Shows a step without a known length.
    fn say(&self, text: &str);
    /// Shows how much of a step is done.
    fn count(&self, step: &str, done: u64, total: u64);
}
