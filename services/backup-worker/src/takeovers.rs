//! Records of takeovers. Each is a snapshot of its own, because two nodes that amend the report at once lose a change.

use std::sync::Arc;

use acp_wire_api::backup::worker::Takeover;
use rustic_core::repofile::SnapshotFile;

use crate::{
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
};

/// Tag of the snapshots.
const TAG: &str = "acp-takeover";

/// Returns the takeover that a snapshot records.
pub(crate) fn read(file: &SnapshotFile) -> Option<Takeover> {
    serde_json::from_str(file.description.as_deref().filter(|_text| file.tags.contains(TAG))?).ok()
}

/// Stores a takeover in place of the earlier ones of its system.
pub(crate) fn record(access: &Arc<Access>, new: &Takeover) -> Result<(), WorkerError> {
    let _lock = Lock::take(access, Purpose::Use)?;
    let files = access.snapshots()?;
    let is_earlier = |old: Takeover| old.system == new.system && old.version <= new.version;
    access.store_note(TAG, new, files.iter().filter(|file| read(file).is_some_and(is_earlier)))
}
