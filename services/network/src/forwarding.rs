//! Record of the IP versions for which this service has switched forwarding on. The kernel does not tell who did.

use std::path::{Path, PathBuf};

use acp_core_network::{DesiredState, ObservedState, OwnForwarding};

const FILE: &str = "forwarding.json";
const VERSION: u64 = 1;

/// The record, in memory and in the state directory.
#[derive(Debug)]
pub(crate) struct ForwardingRecord {
    path: PathBuf,
    is_router: bool,
    current: Option<OwnForwarding>,
    stored: Option<OwnForwarding>,
}

impl ForwardingRecord {
    /// Reads the record. An unreadable one counts as missing.
    pub(crate) fn open(state: &Path, is_router: bool) -> Self {
        let path = state.join(FILE);
        let stored = acp_io_state_file::read(&path, VERSION)
            .inspect_err(|error| tracing::warn!(%error, "cannot read who has switched forwarding on"))
            .unwrap_or_default();
        Self { path, is_router, current: stored, stored }
    }

    /// Returns the IP versions that must not be routed between the host's cards. Call it before a plan changes the sysctls.
    pub(crate) fn update(&mut self, desired: &DesiredState, observed: &ObservedState) -> OwnForwarding {
        let next = OwnForwarding::next(self.current, desired, observed);
        self.current = Some(next);
        if self.stored != self.current {
            match acp_io_state_file::write(&self.path, VERSION, &next) {
                Ok(()) => self.stored = self.current,
                Err(error) => tracing::warn!(%error, "cannot record who has switched forwarding on"),
            }
        }
        if self.is_router { OwnForwarding::default() } else { next }
    }
}
