//! Content of the catalog, and its changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::device::{BLOCK, index};

/// Inode number of the root directory.
pub(crate) const ROOT: u64 = 1;

/// Maximum number of files. A file counts once more for each [`HEAD_BYTES_PER_FILE`] of its head. With their names and
/// users, they fit into one half of the log.
pub(crate) const FILES_MAX: u64 = 16_000;
const HEAD_BYTES_PER_FILE: usize = 400;

/// File or directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inode {
    pub(crate) is_directory: bool,
    pub(crate) mode: u16,
    pub(crate) links: u32,
    pub(crate) modified_ns: u64,
    pub(crate) size: u64,
    /// End of the data in the volume. The rest of the file is zeros, whatever the volume contains there.
    pub(crate) valid: u64,
    /// Size of the volume. 0 if `head` is the whole data.
    pub(crate) capacity: u64,
    pub(crate) volume: VolumeState,
    /// First block in base64, without trailing zeros. For a file in a volume, this is a copy of its qcow2 header, if any.
    pub(crate) head: String,
}

/// State of the volume of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum VolumeState {
    #[default]
    Absent,
    /// The volume exists, or a node has begun to create it.
    Present,
    /// QEMU may have written beyond `size`.
    Growing,
    /// Nobody may attach the volume any more.
    Removing,
}

impl Inode {
    pub(crate) fn head(&self) -> io::Result<Vec<u8>> {
        let mut block = BASE64_STANDARD.decode(&self.head).map_err(io::Error::other)?;
        block.resize(index(BLOCK), 0);
        Ok(block)
    }
}

pub(crate) fn encode_head(block: &[u8]) -> String {
    BASE64_STANDARD.encode(&block[..block.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)])
}

pub(crate) fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).ok().and_then(|time| time.as_nanos().try_into().ok()).unwrap_or(0)
}

/// Lock on bytes of a file: the first one, the last one, and whether it is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Lock(pub(crate) u64, pub(crate) u64, pub(crate) bool);

impl Lock {
    pub(crate) const fn overlaps(&self, other: &Self) -> bool {
        self.0 <= other.1 && other.0 <= self.1
    }

    pub(crate) const fn excludes(&self, other: &Self) -> bool {
        self.overlaps(other) && (self.2 || other.2)
    }
}

/// Use of a file by one node. The file stays while it has a use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Use {
    pub(crate) locks: BTreeSet<Lock>,
    /// Size of the device, if QEMU has it open for writing.
    pub(crate) writable_bytes: Option<u64>,
}

/// Change of the catalog. `None` removes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Directory, name, inode.
    Entry(u64, String, Option<u64>),
    Inode(u64, Option<Inode>),
    /// Inode, slot of the node, use.
    Use(u64, usize, Option<Use>),
    /// The sessions of a slot up to this epoch cannot write any more.
    Ended(usize, u64),
}

/// Files of a pool and their users.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) entries: BTreeMap<(u64, String), u64>,
    pub(crate) inodes: BTreeMap<u64, Inode>,
    pub(crate) uses: BTreeMap<(u64, usize), Use>,
    ended: BTreeMap<usize, u64>,
    /// Highest inode number so far. No number is used twice.
    pub(crate) last_inode: u64,
}

impl Catalog {
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Entry(parent, name, inode) => set(&mut self.entries, (parent, name), inode),
            Change::Inode(number, inode) => {
                self.last_inode = self.last_inode.max(number);
                set(&mut self.inodes, number, inode);
            }
            Change::Use(inode, slot, usage) => set(&mut self.uses, (inode, slot), usage),
            Change::Ended(slot, epoch) if self.has_ended(slot, epoch) => {}
            Change::Ended(slot, epoch) => {
                self.ended.insert(slot, epoch);
                self.uses.retain(|(_inode, user), _usage| *user != slot);
            }
        }
    }

    /// Returns the changes that result in this catalog.
    pub(crate) fn snapshot(&self) -> Vec<Change> {
        let mut changes = vec![Change::Inode(self.last_inode, None)];
        changes.extend(self.ended.iter().map(|(slot, epoch)| Change::Ended(*slot, *epoch)));
        changes.extend(self.inodes.iter().map(|(number, inode)| Change::Inode(*number, Some(inode.clone()))));
        changes.extend(
            self.entries.iter().map(|((parent, name), inode)| Change::Entry(*parent, name.clone(), Some(*inode))),
        );
        changes.extend(self.uses.iter().map(|((inode, slot), usage)| Change::Use(*inode, *slot, Some(usage.clone()))));
        changes
    }

    pub(crate) fn has_ended(&self, slot: usize, epoch: u64) -> bool {
        epoch <= self.ended.get(&slot).copied().unwrap_or(0)
    }

    pub(crate) fn inode(&self, number: u64) -> io::Result<Inode> {
        Ok(self.inodes.get(&number).filter(|inode| inode.volume != VolumeState::Removing).ok_or(Errno::STALE)?.clone())
    }

    pub(crate) fn find(&self, parent: u64, name: &str) -> Option<u64> {
        self.entries.get(&(parent, name.to_owned())).copied()
    }

    pub(crate) fn children(&self, parent: u64) -> impl Iterator<Item = (&str, u64)> {
        let entries = self.entries.range((parent, String::new())..(parent + 1, String::new()));
        entries.map(|((_parent, name), inode)| (name.as_str(), *inode))
    }

    /// Lists the uses of a file with the slots of their nodes.
    pub(crate) fn users(&self, inode: u64) -> impl Iterator<Item = (usize, &Use)> {
        self.uses.range((inode, 0)..=(inode, usize::MAX)).map(|((_inode, slot), usage)| (*slot, usage))
    }

    /// Returns whether the size of a file is unknown, because the node that wrote to it was lost.
    pub(crate) fn is_abandoned(&self, number: u64) -> bool {
        self.inodes.get(&number).is_some_and(|inode| inode.volume == VolumeState::Growing)
            && self.users(number).all(|(_slot, usage)| usage.writable_bytes.is_none())
    }

    pub(crate) fn files_free(&self) -> u64 {
        FILES_MAX
            .saturating_sub(self.inodes.values().map(|inode| 1 + (inode.head.len() / HEAD_BYTES_PER_FILE) as u64).sum())
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
