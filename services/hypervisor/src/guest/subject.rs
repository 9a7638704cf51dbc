//! The data of a system that steps and operations need.

use std::path::PathBuf;

use acp_base::{Failure, Name, Uid};
use acp_wire_model::system::SystemSpec;
use tokio::sync::watch;

use crate::{host::accelerator::Verdict, persist::CreatedVolumes};

/// System on which a step operates.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    /// Whether a container starts without its program.
    pub(crate) is_held: bool,
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    pub(crate) spec: SystemSpec,
    pub(crate) made: CreatedVolumes,
    /// The value in the log. This node may have a higher one; see [`super::identity`].
    pub(crate) disk_generation: u64,
    /// File that names the memory snapshot with which the system continues. It exists only if there is one.
    pub(crate) memory: PathBuf,
    /// See [`crate::persist::Record::reverts`].
    pub(crate) reverts: Option<Name>,
    /// See [`crate::persist::Record::replicas`].
    pub(crate) replicas: Vec<Uid>,
    pub(crate) verdict: watch::Receiver<Option<Verdict>>,
}

impl Subject {
    /// Refuses a system after an interrupted revert: its disks may be from two different times.
    pub(crate) fn check_reverted(&self) -> Result<(), Failure> {
        let Some(snapshot) = &self.reverts else { return Ok(()) };
        let name = &self.name;
        Err(Failure::precondition(format!(
            "a revert to snapshot {snapshot} was interrupted, and only some disks of {name} may have been reverted; \
             to repeat it for all disks: acpctl snapshot restore {name} {snapshot}"
        )))
    }
}
