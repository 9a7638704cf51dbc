//! Jobs: operations that continue after the call that has started them, and after a restart of their daemon.
//!
//! [`Jobs`] stores each job in its own file. After a crash, the daemon finds its interrupted jobs, and resumes or
//! reverts them. Jobs are published as objects of the kind `job`, and are available through the interface `acp.jobs`.
//! The services implement the operations. [`steps`] runs those that are lists of steps.
//!
//! **Invariants**: a job is on disk before its start is confirmed and before its end is reported. At most one job works
//! on an object at a time. A job does not change after its end.

mod file;
mod handle;
mod registry;
mod routes;
pub mod steps;
mod visibility;

pub use handle::JobHandle;
pub use registry::{InterruptedJob, Jobs};
pub use routes::{queries, routes};
