//! Converts the content of a log that no Raft has open.
//!
//! **Invariant**: the vote, the voters and the IDs of all entries stay. So the next election decides about the entries that
//! are not known to be committed, as it would have done without the conversion.

use std::path::Path;

use acp_base::Uid;
use openraft::EntryPayload;

use super::{Disk, SYSTEM_VFS, disk::encode_entry, schema};
use crate::{
    error::OpenError,
    types::{Entry, Membership, SnapshotMeta, Voter},
};

/// A log that is open for a conversion.
#[derive(Debug)]
pub struct OfflineLog {
    disk: Disk,
    group: Uid,
    image: Vec<u8>,
    /// Position of the last committed entry.
    meta: SnapshotMeta,
    committed: Vec<Entry>,
    tail: Vec<Entry>,
}

impl OfflineLog {
    /// Opens the log of this node. Returns `None` if there is none, or if it is empty. Blocks.
    ///
    /// # Errors
    /// Like [`crate::Raft::open`].
    pub fn open(directory: &Path, node: Uid) -> Result<Option<Self>, OpenError> {
        if !directory.join(schema::FILE).exists() {
            return Ok(None);
        }
        let (disk, recovered) = Disk::open(SYSTEM_VFS, directory, node)?;
        let (Some(group), Some((mut meta, image))) = (recovered.group, recovered.snapshot) else { return Ok(None) };
        let next = meta.last_log_id.map_or(0, |last| last.index + 1);
        let (mut committed, _is_all) = disk.entries(next, u64::MAX, usize::MAX)?;
        // A crash can leave entries that a received snapshot has made obsolete.
        committed.retain(|entry| Some(entry.log_id) > meta.last_log_id);
        let count = committed.partition_point(|entry| Some(entry.log_id) <= recovered.committed);
        let mut tail = committed.split_off(count);
        committed.iter().for_each(|entry| advance(&mut meta, entry));
        // The only voter is its own majority.
        let is_alone = meta.last_membership.voter_ids().eq([Voter(node)]);
        if is_alone && !tail.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_))) {
            tail.iter().for_each(|entry| advance(&mut meta, entry));
            committed.append(&mut tail);
        }
        Ok(Some(Self { disk, group, image, meta, committed, tail }))
    }

    /// Returns the snapshot of the machine.
    pub fn image(&self) -> &[u8] {
        &self.image
    }

    /// Returns the commands after the snapshot that are known to be committed.
    pub fn committed(&self) -> Vec<Vec<u8>> {
        commands(&self.committed)
    }

    /// Returns the commands after these.
    pub fn tail(&self) -> Vec<Vec<u8>> {
        commands(&self.tail)
    }

    /// Replaces the snapshot and the committed commands with `image`, and each command of the tail with its counterpart, in one
    /// transaction. Blocks.
    ///
    /// The group gets another ID, the same on each node. So converted nodes and the others ignore each other.
    ///
    /// # Errors
    /// Errors of the disk, or if `tail` has another length than [`Self::tail`].
    pub fn replace(mut self, image: &[u8], tail: Vec<Vec<u8>>) -> Result<(), OpenError> {
        let failed = |reason: String| OpenError::Store { doing: "convert the log", reason };
        if tail.len() != self.tail().len() {
            return Err(failed("the number of its commands has changed".to_owned()));
        }
        let old = self.tail.iter_mut().filter_map(|entry| match &mut entry.payload {
            EntryPayload::Normal(command) => Some(command),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        old.zip(tail).for_each(|(command, bytes)| command.bytes = bytes.into());
        let rows = self.tail.iter().map(|entry| Ok((entry.log_id.index, encode_entry(entry, self.meta.last_log_id)?)));
        let rows: Result<Vec<_>, rmp_serde::encode::Error> = rows.collect();
        let rows = rows.map_err(|error| failed(error.to_string()))?;
        self.disk.committed = self.meta.last_log_id;
        self.disk.begin_with(Uid::from_u128(!self.group.as_u128()), &self.meta, image, &rows)?;
        self.disk.close();
        Ok(())
    }
}

fn advance(meta: &mut SnapshotMeta, entry: &Entry) {
    meta.last_log_id = Some(entry.log_id);
    if let EntryPayload::Membership(membership) = &entry.payload {
        meta.last_membership = Membership::new(Some(entry.log_id), membership.clone());
    }
}

fn commands(entries: &[Entry]) -> Vec<Vec<u8>> {
    let commands = entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(command) => Some(command.bytes.to_vec()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    commands.collect()
}
