//! Lists the recycle bin, and decides which entry is purged next.

use acp_base::{ByteSize, Code, Name, Uid, WallTime};
use acp_wire_model::{
    Kind,
    deletion::{Deletion, DeletionChange, VolumeKey},
    entry::Action,
};

use super::{Record, State};
use crate::{Refusal, Spec};

/// Minimum length of the end of an ID that selects an entry.
const ID_DIGITS_MIN: usize = 6;

/// A system or a volume in the recycle bin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashEntry {
    /// ID of the system, or of the record of the volume.
    pub uid: Uid,
    /// Name of the system, or `POOL/VOLUME`.
    pub name: String,
    /// Its node; `None` for a volume in a shared pool.
    pub node: Option<Name>,
    /// IDs of the pools with its data.
    pub pools: Vec<Uid>,
    /// The volume, if it is not a system.
    pub volume: Option<VolumeKey>,
    /// Size of the disks of a system, as its guest sees them.
    pub size_bytes: Option<u64>,
    /// The deletion.
    pub deletion: Deletion,
}

impl TrashEntry {
    /// Returns the log entry that makes this change.
    pub fn action(&self, change: DeletionChange) -> Action {
        match self.volume.clone().zip(self.pools.first()) {
            Some((volume, pool)) => Action::Deletion { kind: Kind::Pool, uid: *pool, volume: Some(volume), change },
            None => Action::Deletion { kind: Kind::System, uid: self.uid, volume: None, change },
        }
    }

    /// Returns the log entry that begins its purge.
    pub fn purge(&self) -> Action {
        self.action(DeletionChange::Purge { full_pool: None, is_from_bin: true })
    }
}

impl State {
    /// Lists the recycle bin, the oldest entry first.
    pub fn trash(&self) -> Vec<TrashEntry> {
        let records = self.all_objects(Kind::System).chain(self.objects(Kind::Pool));
        let mut entries: Vec<_> = records.flat_map(|record| self.trash_of(record)).collect();
        entries.sort_by_key(|entry| (entry.deletion.at_ms, entry.uid));
        entries
    }

    /// Lists the entries in a record: the system itself, or the volumes of a pool.
    pub fn trash_of(&self, record: &Record) -> Vec<TrashEntry> {
        if let (Spec::System(spec), Some(deletion)) = (&record.spec, &record.runtime.deleted) {
            let disks = spec.disks.0.values().filter(|disk| disk.is_own());
            let pools = disks.clone().filter_map(|disk| disk.place());
            return vec![TrashEntry {
                uid: record.uid,
                name: deletion.name.to_string(),
                node: Some(spec.node.clone()),
                pools: pools.filter_map(|(pool, _volume)| Some(self.objects.named(Kind::Pool, pool)?.uid)).collect(),
                volume: None,
                size_bytes: disks.map(|disk| disk.size_bytes.map(|size| size.0)).sum(),
                deletion: deletion.clone(),
            }];
        }
        let volumes = record.runtime.volumes.iter().filter_map(|one| {
            Some(TrashEntry {
                deletion: one.deleted.clone()?,
                uid: one.uid,
                name: format!("{}/{}", record.name, one.volume.name),
                node: one.volume.node.and_then(|node| Some(self.get(node)?.name.clone())),
                pools: vec![record.uid],
                volume: Some(one.volume.clone()),
                size_bytes: None,
            })
        });
        volumes.collect()
    }

    /// Refuses a new entry while the bin holds more of its project than the disk quota. No entry is purged to make room.
    ///
    /// # Errors
    /// `FailedPrecondition`, with the commands that make room.
    pub fn check_room_in_bin(&self, entry: &TrashEntry) -> Result<(), Refusal> {
        let project = match entry.volume {
            Some(_) => self.project_names().find(|project| self.reserved_bytes(project, &entry.name) > 0),
            None => Some(self.project_of(&entry.name)),
        };
        let Some(project) = project.filter(|_project| !entry.deletion.is_purging) else { return Ok(()) };
        let held = ByteSize(self.usage(project).deleted_bytes);
        match self.project(project).and_then(|spec| spec.disk_bytes).filter(|quota| held > *quota) {
            None => Ok(()),
            Some(quota) => Err(Refusal::precondition(format!(
                "cannot move {} to the recycle bin: it holds {held} of project {project}, whose quota is {quota}; an admin can \
                 make room (acpctl trash purge NAME), or delete the data with --purge",
                entry.name
            ))),
        }
    }

    /// Returns the newest entry with this name, or the entry whose ID ends with this text.
    ///
    /// # Errors
    /// `NotFound`, or `InvalidArgument` if several IDs end like this.
    pub fn find_in_trash(&self, text: &str) -> Result<TrashEntry, Refusal> {
        let mut entries = self.trash();
        let named = entries.iter().filter(|entry| entry.name == text);
        if let Some(newest) = named.max_by_key(|entry| !entry.deletion.is_purging) {
            return Ok(newest.clone());
        }
        entries.retain(|entry| text.len() >= ID_DIGITS_MIN && entry.uid.to_string().ends_with(text));
        match (entries.pop(), entries.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_one), false) => Err(Refusal::invalid(format!("several IDs end with {text}: give the whole ID"))),
            (None, _) => {
                Err(Refusal::new(Code::NotFound, format!("{text:?} is not in the recycle bin; see: acpctl trash list")))
            }
        }
    }
}

/// Returns the purge of the first entry whose time is over. A lack of space purges nothing, because the user was told that time.
pub fn next_purge(entries: &[TrashEntry], now: WallTime, may_expire: bool) -> Option<Action> {
    let is_over = |entry: &&TrashEntry| !entry.deletion.is_purging && entry.deletion.until_ms <= now.0;
    entries.iter().find(is_over).filter(|_entry| may_expire).map(TrashEntry::purge)
}
