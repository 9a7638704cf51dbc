//! State of the daemon, as a consistent copy for handlers and jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Name, Uid};
use acp_wire_api::worker::{FileInfo, ScanReply};
use acp_wire_model::{Kind, image::ImageSpec, mirror::CopyStatus, pool::PoolDriver};

use crate::{
    mirrors::{CopyReport, DeclaredMirror},
    pool_monitor::PoolMonitorHandle,
    worker::Pool,
};

/// Scan interval for pools that are almost full, and for new shared pools while reports of the other nodes are missing.
pub(crate) const SHORT_INTERVAL: Duration = Duration::from_secs(2);

/// The pools and images of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// Whether all declared pools have been received once.
    pub(crate) is_synced: bool,
    /// Name of this node in the specs.
    pub(crate) here: Option<Name>,
    pub(crate) pools: Pools,
    pub(crate) images: BTreeMap<Uid, ImageView>,
    /// Names of the systems of this node. They are shared, because each change of any system copies the view.
    pub(crate) systems: Arc<BTreeMap<Uid, Name>>,
    /// Systems by the pools and names of their volumes that are still being restored from a backup.
    pub(crate) restoring: BTreeMap<(Name, Name), Uid>,
    /// Pools and names of the volumes with reserved space, by system.
    pub(crate) reserved: BTreeMap<Uid, Vec<(Name, Name)>>,
    /// All schedules.
    pub(crate) schedules: BTreeSet<Uid>,
    /// Whether the systems of all nodes have been received once.
    pub(crate) knows_all_systems: bool,
    /// The systems of all nodes that have a mirror, by its ID.
    pub(crate) mirrors: BTreeMap<Uid, Arc<DeclaredMirror>>,
    /// Reports about the copies of this node's mirrors, by mirror and node.
    pub(crate) remote_copies: BTreeMap<Uid, BTreeMap<String, CopyStatus>>,
}

/// The pools of this node by their current names.
///
/// Requests of other services and stored records refer to a pool by its uid, which a rename does not change. So wherever a pool is looked
/// up, the [`Name`] can also be a uid.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pools(BTreeMap<Name, PoolView>);

impl Deref for Pools {
    type Target = BTreeMap<Name, PoolView>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Pools {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Returns the uid of a pool in the form in which requests contain it.
pub(crate) fn id(pool: Uid) -> Name {
    pool.to_string().parse().expect("a uid has the form of a name")
}

impl Pools {
    /// Returns the pool with this name or uid.
    pub(crate) fn get(&self, pool: &Name) -> Option<&PoolView> {
        self.entry_of(pool).map(|(_name, pool)| pool)
    }

    /// Returns the current name of a pool, or the argument if this node does not have the pool.
    pub(crate) fn name(&self, pool: &Name) -> Name {
        self.entry_of(pool).map_or(pool, |(name, _pool)| name).clone()
    }

    /// Returns the uid of a pool for a record, or the argument if this node does not have the pool.
    pub(crate) fn id(&self, pool: &Name) -> Name {
        self.get(pool).map_or_else(|| pool.clone(), |pool| id(pool.uid))
    }

    fn entry_of(&self, pool: &Name) -> Option<(&Name, &PoolView)> {
        self.0.get_key_value(pool).or_else(|| {
            let uid: Uid = pool.as_str().parse().ok()?;
            self.0.iter().find(|(_name, pool)| pool.uid == uid)
        })
    }
}

/// A pool of this node.
#[derive(Clone, Debug)]
pub(crate) struct PoolView {
    pub(crate) uid: Uid,
    /// Version of the pool's spec.
    pub(crate) version: u64,
    /// Configuration of the pool's worker.
    pub(crate) kept: Pool,
    pub(crate) status: Status,
    /// Volumes that have grown since the last scan. Empty unless the pool is full.
    pub(crate) growing: Vec<Name>,
    /// Identity of the directory that the other nodes of a shared pool see, by node name.
    pub(crate) elsewhere: BTreeMap<String, String>,
    /// Time of the first successful scan. The other nodes of a shared pool need a moment to report what they see.
    pub(crate) since: Option<Instant>,
    pub(crate) monitor: PoolMonitorHandle,
    /// Its volumes on this node that are protected, or have their own place in the recycle bin.
    pub(crate) records: Vec<acp_wire_model::deletion::VolumeRecord>,
    pub(crate) deleted: DeletedVolumes,
    /// For a mirror: its copy on this node.
    pub(crate) copy: Option<CopyReport>,
}

/// The volumes of a pool that are in the recycle bin, alone or with their systems.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeletedVolumes {
    pub(crate) volumes: BTreeSet<Name>,
    /// Their allocated space, including snapshots.
    pub(crate) bytes: u64,
}

/// State of a pool.
#[derive(Clone, Debug)]
pub(crate) enum Status {
    /// The pool has not been scanned yet.
    Starting,
    /// The worker answers.
    Ready(Arc<ScanReply>),
    /// The pool cannot be used. `last` is the last successful scan.
    Failed { reason: String, last: Option<Arc<ScanReply>> },
}

/// A declared image.
#[derive(Clone, Debug)]
pub(crate) struct ImageView {
    pub(crate) name: Name,
    /// Version of the image's spec.
    pub(crate) version: u64,
    pub(crate) spec: ImageSpec,
}

/// The file of an image in a pool.
#[derive(Clone, Debug)]
pub(crate) struct ImageFile {
    pub(crate) uid: Uid,
    pub(crate) pool: Name,
    /// Whether other nodes use the same file.
    pub(crate) is_shared: bool,
    /// Whether volumes depend on the file.
    pub(crate) is_used: bool,
}

impl View {
    /// Lists the volumes of a pool whose space is reserved.
    pub(crate) fn reserved_in(&self, uid: Uid) -> Vec<Name> {
        let is_it = |pool: &Name| self.pools.get(pool).is_some_and(|pool| pool.uid == uid);
        self.reserved.values().flatten().filter(|(pool, _)| is_it(pool)).map(|(_, volume)| volume.clone()).collect()
    }

    /// Returns the images that this node should have, but that are missing in a pool that is ready.
    pub(crate) fn missing_images(&self) -> BTreeMap<Uid, ImageView> {
        let is_missing = |(uid, image): &(&Uid, &ImageView)| {
            let pool = self.pools.get(&image.spec.pool).filter(|pool| matches!(pool.status, Status::Ready(_)));
            pool.is_some_and(|pool| pool.image(**uid).is_none())
        };
        self.images.iter().filter(is_missing).map(|(uid, image)| (*uid, image.clone())).collect()
    }

    /// Lists the files of images in the pools of this node.
    pub(crate) fn image_files(&self) -> Vec<ImageFile> {
        let files =
            self.pools.iter().flat_map(|(name, pool)| pool.status.files().iter().map(move |info| (name, pool, info)));
        let images = files.filter(|(.., info)| info.file.kind == Kind::Image);
        let image = |(pool, view, info): (&Name, &PoolView, &FileInfo)| {
            let uid = info.file.name.parse().ok()?;
            let is_used = !view.above_image(uid).is_empty();
            Some(ImageFile { uid, pool: pool.clone(), is_shared: view.kept.shared, is_used })
        };
        images.filter_map(image).collect()
    }
}

impl Status {
    /// Returns the files of the last successful scan, even if the pool has failed since.
    pub(crate) fn files(&self) -> &[FileInfo] {
        match self {
            Self::Ready(scan) | Self::Failed { last: Some(scan), .. } => &scan.files,
            Self::Starting | Self::Failed { last: None, .. } => &[],
        }
    }
}

/// Checks that a node sees the directory that was marked first. Otherwise returns the name of a node that sees it. This way, a new node
/// that has not mounted the file system yet does not affect the others. If directories were marked at the same time, the first node by name
/// counts.
fn strays<'a>(elsewhere: &'a BTreeMap<String, String>, node: &str, identity: &str) -> Result<(), &'a str> {
    let first = elsewhere.iter().map(|(node, seen)| (marked(seen), node.as_str(), seen.as_str())).min();
    match first {
        Some((when, first, seen)) if (when, first) < (marked(identity), node) && seen != identity => Err(first),
        _ => Ok(()),
    }
}

/// Returns the time at which a directory was marked, in seconds and nanoseconds. It is the last part of the identity.
fn marked(identity: &str) -> Option<(u64, u64)> {
    let (rest, nanoseconds) = identity.rsplit_once('-')?;
    let (_number, seconds) = rest.rsplit_once('-')?;
    let number = |text| u64::from_str_radix(text, 16).ok();
    Some((number(seconds)?, number(nanoseconds)?))
}

impl PoolView {
    /// Returns whether it is a mirror whose files are on its other node, or not available yet. It stays `Starting` meanwhile.
    pub(crate) fn is_unmounted_mirror(&self) -> bool {
        self.kept.driver == PoolDriver::Mirror && self.copy.as_ref().is_none_or(|copy| !copy.is_mounted)
    }

    /// Returns the path of the pool for messages.
    pub(crate) fn path(&self) -> String {
        self.kept.path.display().to_string()
    }

    /// Returns whether the other nodes have had time to report which directory they see.
    pub(crate) fn is_compared(&self) -> bool {
        // The second scan follows one interval after the first, but `since` is set slightly later than that. Half an interval allows for
        // the difference.
        !self.kept.shared || self.since.is_some_and(|since| since.elapsed() >= SHORT_INTERVAL / 2)
    }

    /// Returns a failure if this node sees another directory than the other nodes of a shared pool.
    pub(crate) fn strays(&self, node: &str, scan: &ScanReply) -> Result<(), String> {
        strays(&self.elsewhere, node, &scan.identity).map_err(|first| {
            let path = self.path();
            format!("{node} has another directory than {first}: mount the same file system at {path} on both")
        })
    }

    /// Lists the volumes that have grown since the last scan, if the pool is full.
    pub(crate) fn grown(&self, scan: &ScanReply) -> Vec<Name> {
        let before = |info: &FileInfo| self.status.files().iter().find(|before| before.file == info.file);
        let has_grown = |info: &&FileInfo| before(info).is_some_and(|old| old.allocated_bytes < info.allocated_bytes);
        let files = scan.files.iter().filter(|info| scan.is_full && info.file.kind == Kind::Volume);
        files.filter(has_grown).filter_map(|info| info.file.name.parse().ok()).collect()
    }

    /// Returns the file of a volume.
    pub(crate) fn volume(&self, name: &Name) -> Option<&FileInfo> {
        self.status.files().iter().find(|info| info.file.kind == Kind::Volume && info.file.name == name.as_str())
    }

    /// Returns the file of an image.
    pub(crate) fn image(&self, uid: Uid) -> Option<&FileInfo> {
        let uid = uid.to_string();
        self.status.files().iter().find(|info| info.file.kind == Kind::Image && info.file.name == uid)
    }

    /// Returns whether the file of an image exists and has not changed since the import.
    pub(crate) fn has_image(&self, uid: Uid, spec: &ImageSpec) -> bool {
        self.image(uid).is_some_and(|info| info.reason.is_empty() && info.file_bytes == spec.size_bytes)
    }

    /// Lists the volumes that depend directly on an image.
    pub(crate) fn above_image(&self, uid: Uid) -> Vec<String> {
        let uid = uid.to_string();
        let above =
            self.status.files().iter().filter(|info| {
                info.backing.as_ref().is_some_and(|below| below.kind == Kind::Image && below.name == uid)
            });
        above.map(|info| info.file.name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_that_was_marked_first_is_the_pool() {
        let seen = |nodes: &[(&str, &str)]| -> BTreeMap<String, String> {
            nodes.iter().map(|(node, identity)| ((*node).to_owned(), (*identity).to_owned())).collect()
        };
        assert_eq!(strays(&seen(&[]), "n3", "a"), Ok(()), "nobody has said anything yet");
        assert_eq!(strays(&seen(&[("n1", "a"), ("n2", "b")]), "n3", "a"), Ok(()), "it is n2 that sees another one");
        assert_eq!(strays(&seen(&[("n1", "a"), ("n2", "a")]), "n3", "b"), Err("n1"));
        assert_eq!(strays(&seen(&[("n2", "a"), ("n3", "a")]), "n1", "b"), Ok(()), "the others find that they stray");
        let (old, new) = ("7-65000000-1", "9-66000000-0");
        assert_eq!(strays(&seen(&[("n1", new), ("n2", old)]), "n3", old), Ok(()), "n1 came later");
        assert_eq!(strays(&seen(&[("n2", old), ("n3", old)]), "n1", new), Err("n2"));
    }
}
