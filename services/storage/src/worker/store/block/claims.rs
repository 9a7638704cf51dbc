//! Locks between the nodes of a pool on block storage. File locks show only the processes of this node.
//!
//! A node has a shared lock on each volume that it has open. So a node that gets the exclusive lock is the only user.

use std::{fs::File, io, sync::Arc, time::Duration};

use acp_core_storage::VolumeRecord;
use acp_wire_api::block_store::Access;

use super::{BlockStore, PoolLock, StorePath};
use crate::{
    block_store::{POOL_VOLUME, POOL_VOLUME_BYTES, WANTED_KEY},
    polling::poll,
};

/// Time for which a claim waits. Other nodes need a few seconds to release a volume after its last use.
const CLAIM_LIMIT: Duration = Duration::from_secs(8);

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// Way to get the exclusive lock of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Claim {
    /// One attempt.
    Quick,
    /// Waits for a node that has just stopped using the volume.
    Patient,
    /// The same, for a system that the cluster has assigned to this node. Fences a node that does not answer.
    Takeover,
}

impl BlockStore {
    /// Waits for the lock of the pool, and lists the volumes. Returns `None` if other nodes keep it for too long.
    pub(in crate::worker) fn lock_pool(&self) -> io::Result<Option<PoolLock>> {
        let open = || self.open_volume(POOL_VOLUME, POOL_VOLUME_BYTES, Access::Exclusive);
        let Some(lock) = poll(self.lock_limit, PAUSE, open)?.map(Arc::new) else { return Ok(None) };
        self.listing.lock().is_current = false;
        *self.pool_lock.lock() = Arc::downgrade(&lock);
        self.list().map(|()| Some(lock))
    }

    /// Opens a file with its exclusive lock. Returns `None` if another node uses it.
    pub(in crate::worker) fn claim(&self, path: StorePath<'_>, claim: Claim) -> io::Result<Option<File>> {
        let (volume, record) = self.find(path)?;
        let access = if claim == Claim::Takeover { Access::Takeover } else { Access::Exclusive };
        let limit = if claim == Claim::Quick { Duration::ZERO } else { CLAIM_LIMIT };
        poll(limit, PAUSE, || self.open_volume(&volume, record.size_bytes, access))
    }

    /// Returns whether a guest of another node may be writing to a frozen layer.
    pub(in crate::worker) fn is_written_elsewhere(&self, path: StorePath<'_>, claim: Claim) -> io::Result<bool> {
        Ok(self.find(path)?.1.writer.is_some_and(|node| node != self.node) && self.claim(path, claim)?.is_none())
    }

    /// Prepares a layer for a merge that adds up to this many bytes. Returns it with its exclusive lock, unless another node uses it.
    pub(in crate::worker) fn begin_merge(&self, path: StorePath<'_>, more_bytes: u64) -> io::Result<Option<File>> {
        let Some(file) = self.claim(path, Claim::Quick)? else { return Ok(None) };
        let (volume, record) = self.find(path)?;
        let size_bytes = record.size_bytes.max(self.merged_size(&file, more_bytes)?);
        self.set_entry(&volume, WANTED_KEY, None, false)?;
        // The record comes first, so that the space returns after a crash.
        let record = VolumeRecord { writer: Some(self.node), has_spare_space: true, ..record };
        self.set_record(&volume, &record)?;
        self.resize(&volume, size_bytes)?;
        self.set_record(&volume, &VolumeRecord { size_bytes, ..record }).map(|()| Some(file))
    }

    /// Returns whether another node waits for the end of the merge into this layer.
    pub(in crate::worker) fn is_wanted(&self, path: StorePath<'_>) -> io::Result<bool> {
        self.list()?;
        let volume = self.find(path)?.0;
        Ok(self.listing.lock().entry(&volume, WANTED_KEY).is_some())
    }

    /// Opens a volume with a shared lock. Stops a merge of another node.
    pub(super) fn open_shared(&self, volume: &str, size_bytes: u64, is_writable: bool) -> io::Result<File> {
        let open = || {
            let file = self.open_volume(volume, size_bytes, if is_writable { Access::Write } else { Access::Read })?;
            if file.is_none() && self.listing.lock().records.get(volume).is_some_and(|record| record.writer.is_some()) {
                self.set_entry(volume, WANTED_KEY, Some("yes".to_owned()), false)?;
            }
            io::Result::Ok(file)
        };
        let busy = || io::Error::new(io::ErrorKind::ResourceBusy, "another node has locked it: try again");
        poll(self.lock_limit, PAUSE, open)?.ok_or_else(busy)
    }
}
