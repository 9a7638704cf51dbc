//! Processes of units: starts them with a shim, records them, finds them again, monitors them and sends them signals.
//!
//! The shim uses [`launch`], [`record`], [`capability`], [`loop_device`], [`procfs`] and [`bind_notify`], which are
//! blocking code (without the feature `supervise`). The framework uses the other modules too.
//! `acp-core-supervisor` decides when a unit starts or restarts. `services/shim` implements the shim.
//!
//! **Invariant**: a process is always identified by its ID together with its start time. Signals are sent through a
//! pidfd that was opened while both matched. So a signal never reaches another process that has got the same ID.

pub mod capability;
pub mod guard;
mod inherited;
pub mod launch;
pub mod loop_device;
pub mod mount_attributes;
pub mod procfs;
pub mod record;
pub mod ungrown;

#[cfg(feature = "supervise")]
mod account;
#[cfg(feature = "supervise")]
mod directory;
#[cfg(feature = "supervise")]
mod listen;
mod notify;
#[cfg(feature = "supervise")]
mod process;
#[cfg(feature = "supervise")]
mod readiness;
#[cfg(feature = "supervise")]
mod spawn;

pub use inherited::close_on_exec;

#[cfg(feature = "supervise")]
pub use account::{User, group, user};
#[cfg(feature = "supervise")]
pub use directory::{Ownership, ensure_directory};
#[cfg(feature = "supervise")]
pub use listen::{ListenError, PATH_BYTES_MAX, bind, is_bound_to};
#[cfg(feature = "supervise")]
pub use notify::NotifySocket;
pub use notify::{Notification, bind_notify, receive_notification};
#[cfg(feature = "supervise")]
pub use process::{Process, wait_for_end, wait_for_record};
#[cfg(feature = "supervise")]
pub use spawn::{SpawnError, SpawnedUnit, spawn};
