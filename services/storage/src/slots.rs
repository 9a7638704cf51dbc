//! Published status of pools, volumes, images and snapshots.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Name, Uid};
use acp_core_storage::PoolFile;
use acp_io_rpc::Reporter;
use acp_wire_api::worker::{FileInfo, ScanReply};
use acp_wire_model::{
    Kind,
    image::ImageStatus,
    object::Facet,
    pool::{FULL, PoolDriver, PoolState, PoolStatus},
    replica::{ReplicaStatus, replica_uid},
    snapshot::SnapshotStatus,
    volume::{BackingFile, VolumeStatus},
};

use crate::{
    identity::volume_uid,
    thin_pool::ThinPool,
    users::Users,
    view::{DeletedVolumes, ImageView, PoolView, Status},
    worker::OUT_OF_INODES,
};

/// Keeps the published slots in line with the view.
#[derive(Debug)]
pub(crate) struct Slots {
    reporter: Reporter,
    pub(crate) users: Users,
    volumes: BTreeMap<Uid, BTreeSet<Uid>>,
    snapshots: BTreeSet<Uid>,
    replicas: BTreeSet<Uid>,
    /// Images whose files have been on this node since the daemon started.
    had: BTreeSet<Uid>,
}

impl Slots {
    pub(crate) fn new(reporter: Reporter, users: Users) -> Self {
        let (volumes, snapshots, replicas, had) = Default::default();
        Self { reporter, users, volumes, snapshots, replicas, had }
    }

    /// Finds the volumes of a pool that are in the recycle bin.
    pub(crate) fn deleted_volumes(&self, name: &Name, pool: &PoolView, node: &Name) -> DeletedVolumes {
        let records = pool.records.iter().filter(|record| record.deleted.is_some());
        let mut deleted =
            DeletedVolumes { volumes: records.map(|record| record.volume.name.clone()).collect(), bytes: 0 };
        for info in pool.status.files().iter().filter(|info| info.file.kind == Kind::Volume) {
            let of_layer = || PoolFile::of_volume(&info.file.name)?.volume_name().cloned();
            let Some(volume) = info.file.name.parse::<Name>().ok().or_else(of_layer) else { continue };
            let place = (name.clone(), volume);
            if deleted.volumes.contains(&place.1) || self.users.is_deleted(&place, (!pool.kept.shared).then_some(node))
            {
                deleted.bytes += info.allocated_bytes.bytes();
                deleted.volumes.insert(place.1);
            }
        }
        deleted
    }

    /// Publishes the status of a pool with its volumes and images.
    pub(crate) fn publish(&mut self, name: &Name, pool: &PoolView, images: &BTreeMap<Uid, ImageView>, node: &Name) {
        let reason = match &pool.status {
            Status::Starting if pool.copy.is_none() => return,
            Status::Starting => {
                self.reporter.withdraw(Kind::Pool, pool.uid, Facet::Stats);
                String::new()
            }
            Status::Ready(scan) => {
                self.reporter.put(
                    Kind::Pool,
                    pool.uid,
                    None,
                    Facet::Stats,
                    &acp_wire_model::pool::PoolStats { trash_bytes: pool.deleted.bytes, ..scan.stats.clone() },
                );
                String::new()
            }
            Status::Failed { reason, .. } => reason.clone(),
        };
        self.reporter.put(Kind::Pool, pool.uid, None, Facet::Status, &pool_status(pool));
        let failed = if reason.is_empty() {
            reason
        } else {
            format!("its pool {name:?} has failed: {reason}", name = name.as_str())
        };
        self.publish_volumes(name, pool, images, node, &failed);
        self.publish_images(name, pool, images, &failed);
    }

    /// Publishes the status of all snapshots, and removes the slots of deleted ones.
    pub(crate) fn publish_snapshots(&mut self, snapshots: &BTreeMap<Uid, SnapshotStatus>) {
        for (uid, status) in snapshots {
            let name = format!("{}/{}", status.system, status.snapshot);
            self.reporter.put(Kind::Snapshot, *uid, Some(name), Facet::Status, status);
        }
        let present = snapshots.keys().copied().collect();
        for gone in std::mem::replace(&mut self.snapshots, present) {
            if !snapshots.contains_key(&gone) {
                self.reporter.remove(Kind::Snapshot, gone);
            }
        }
    }

    /// Does the same for the replicas on this node.
    pub(crate) fn publish_replicas(&mut self, node: Uid, replicas: &BTreeMap<Uid, ReplicaStatus>) {
        for (system, status) in replicas {
            let name = format!("{}/{}", status.node, status.system);
            self.reporter.put(Kind::Replica, replica_uid(node, *system), Some(name), Facet::Status, status);
        }
        let before = std::mem::replace(&mut self.replicas, replicas.keys().copied().collect());
        for gone in before.difference(&self.replicas) {
            self.reporter.remove(Kind::Replica, replica_uid(node, *gone));
        }
    }

    /// Removes the slots of a pool and its volumes.
    pub(crate) fn withdraw(&mut self, pool: Uid) {
        self.reporter.remove(Kind::Pool, pool);
        for volume in self.volumes.remove(&pool).unwrap_or_default() {
            self.reporter.remove(Kind::Volume, volume);
        }
    }

    /// Removes the slot of an image.
    pub(crate) fn withdraw_image(&mut self, image: Uid) {
        self.had.remove(&image);
        self.reporter.remove(Kind::Image, image);
    }

    /// Reports the file of an image that this node should no longer have. Returns whether the file may still exist.
    pub(crate) fn publish_leaving(&mut self, image: Uid, pool: Option<&PoolView>) -> bool {
        // In a shared pool, the file belongs to all nodes.
        let is_here = pool.is_some_and(|pool| !pool.kept.shared && pool.image(image).is_some());
        if is_here {
            let status = ImageStatus { present: true, reason: String::new(), observed: 0 };
            self.reporter.put(Kind::Image, image, None, Facet::Status, &status);
        }
        let is_gone = !is_here && pool.is_none_or(|pool| matches!(pool.status, Status::Ready(_)));
        if is_gone {
            self.withdraw_image(image);
        }
        !is_gone
    }

    fn publish_volumes(
        &mut self,
        name: &Name,
        pool: &PoolView,
        images: &BTreeMap<Uid, ImageView>,
        node: &Name,
        failed: &str,
    ) {
        let node = (!pool.kept.shared).then_some(node);
        let mut present = BTreeSet::new();
        let below = taken_below(pool.status.files());
        let first_made = first_made(pool.status.files());
        for info in pool.status.files().iter().filter(|info| info.file.kind == Kind::Volume) {
            let Ok(volume) = info.file.name.parse::<Name>() else { continue };
            let uid = volume_uid(pool.uid, &volume, identity(pool, info));
            let mut status = volume_status(name, &volume, info, images, failed);
            status.allocated_bytes.0 += below.get(&volume).copied().unwrap_or_default();
            status.created_ms = first_made.get(&volume).copied().into_iter().chain(status.created_ms).min();
            let user = self.users.of(uid, &(name.clone(), volume.clone()), node);
            (status.node, status.unused_ms) = (node.cloned(), user.as_ref().and_then(|user| user.until_ms));
            (status.system, status.is_deleted) = (user.map(|user| user.system), pool.deleted.volumes.contains(&volume));
            self.reporter.put(Kind::Volume, uid, Some(format!("{name}/{volume}")), Facet::Status, &status);
            present.insert(uid);
        }
        let before = self.volumes.insert(pool.uid, present.clone()).unwrap_or_default();
        for gone in before.difference(&present) {
            self.users.forget(*gone);
            self.reporter.remove(Kind::Volume, *gone);
        }
    }

    fn publish_images(&mut self, name: &Name, pool: &PoolView, images: &BTreeMap<Uid, ImageView>, failed: &str) {
        for (uid, image) in images.iter().filter(|(_, image)| image.spec.pool == *name) {
            let is_here = pool.image(*uid).is_some();
            if is_here {
                self.had.insert(*uid);
            }
            let is_missing = failed.is_empty() && !is_here;
            let is_incoming = is_missing && is_elsewhere(image);
            let reason = match failed {
                "" if is_incoming => "its copy has not arrived from another node yet".to_owned(),
                "" => image_problem(*uid, image, pool),
                failed => failed.to_owned(),
            };
            // A copy that was never here may still come from a node that is no longer in the image's list of nodes.
            let is_awaited = is_incoming || is_missing && !self.had.contains(uid);
            let observed = if is_awaited { 0 } else { image.version };
            let status = ImageStatus { present: reason.is_empty(), reason, observed };
            self.reporter.put(Kind::Image, *uid, None, Facet::Status, &status);
        }
    }
}

fn pool_status(pool: &PoolView) -> PoolStatus {
    let (state, reason, identity) = match &pool.status {
        Status::Failed { reason, .. } => (PoolState::Failed, reason.clone(), String::new()),
        Status::Ready(scan) if scan.is_read_only => (PoolState::Failed, read_only(&scan.path), scan.identity.clone()),
        Status::Ready(scan) if scan.is_full => (PoolState::Full, full(pool), scan.identity.clone()),
        Status::Ready(scan) if scan.is_out_of_inodes => {
            let reason = format!("no new disk, image or snapshot can be made there: {OUT_OF_INODES}");
            (PoolState::Ready, reason, scan.identity.clone())
        }
        Status::Ready(scan) => (PoolState::Ready, scan.warning.clone(), scan.identity.clone()),
        Status::Starting => (PoolState::Ready, String::new(), String::new()),
    };
    // A shared pool counts as checked only after the comparison with the other nodes.
    let is_decided = state == PoolState::Failed || pool.is_compared();
    let observed = if is_decided { pool.version } else { 0 };
    // The free space of a scan is the part above the reserve.
    let is_low = ready_scan(&pool.status)
        .is_some_and(|scan| scan.stats.free_bytes <= pool.kept.reserve_bytes.0 && !scan.is_read_only);
    let of_copy = pool.copy.as_ref().map(|copy| copy.reason.clone());
    let reason = if reason.is_empty() { of_copy.unwrap_or_default() } else { reason };
    let mirror = pool.copy.as_ref().map(|copy| copy.status.clone());
    PoolStatus { state, reason, is_low, observed, path: pool.path(), identity, growing: pool.growing.clone(), mirror }
}

/// Describes the problem of a read-only pool.
fn read_only(path: &str) -> String {
    format!(
        "its file system is read-only, so its systems cannot write. After an error of the disk (see `dmesg`), stop them with --force, \
         and run: {{ read -r disk at < <(findmnt -no SOURCE,TARGET -T {path}); umount $at && {{ fsck -y $disk; mount $disk $at; }}; }}"
    )
}

/// Describes the problem of a full pool.
pub(crate) fn full(pool: &PoolView) -> String {
    let storage = match pool.kept.driver {
        PoolDriver::LvmThin => format!("its thin pool: lvextend --size +10G {}", ThinPool::of(&pool.kept)),
        PoolDriver::Lvm => "its LUN, and rescan that on each node".to_owned(),
        PoolDriver::Rbd => "its pool in Ceph, or the quota there".to_owned(),
        PoolDriver::Mirror => "the local pool that stores it".to_owned(),
        _ => "its file system".to_owned(),
    };
    let warning = ready_scan(&pool.status).map(|scan| scan.warning.clone()).filter(|warning| !warning.is_empty());
    let remedy = warning.unwrap_or_else(|| format!("delete volumes or images, or enlarge {storage}"));
    let (reserve, hint) = (pool.kept.reserve_bytes, crate::trash::space_hint(pool.deleted.bytes));
    format!("{FULL}systems whose disks grow there are paused until {reserve} are free; {remedy}{hint}")
}

/// Returns the part of a file's identity that distinguishes it from earlier files of the same volume. In a shared pool this is only the
/// inode number, because not every node learns the creation time.
fn identity<'a>(pool: &PoolView, info: &'a FileInfo) -> &'a str {
    let number = info.identity.split_once('-').map(|(number, _born)| number);
    number.filter(|_| pool.kept.shared).unwrap_or(&info.identity)
}

/// Returns the creation time of a file, which is the last part of its identity.
fn created_ms(identity: &str) -> Option<u64> {
    let (_number, born) = identity.split_once('-')?;
    u128::from_str_radix(born, 16).ok().and_then(|born| u64::try_from(born / 1_000_000).ok()).filter(|born| *born > 0)
}

/// Sums up the space of layers without a label for each volume. They remain after a snapshot was deleted while other files depend on them.
fn taken_below(files: &[FileInfo]) -> BTreeMap<Name, u64> {
    let mut taken = BTreeMap::new();
    for info in files.iter().filter(|info| info.file.kind == Kind::Volume && info.label.is_none()) {
        if let Some(PoolFile::Layer(volume, _)) = PoolFile::of_volume(&info.file.name) {
            *taken.entry(volume).or_default() += info.allocated_bytes.bytes();
        }
    }
    taken
}

/// Returns the creation time of the oldest layer of each volume. A snapshot gives the volume a new file, which is younger than the volume.
fn first_made(files: &[FileInfo]) -> BTreeMap<Name, u64> {
    let mut first = BTreeMap::new();
    for info in files.iter().filter(|info| info.file.kind == Kind::Volume) {
        if let (Some(PoolFile::Layer(volume, _)), Some(made)) =
            (PoolFile::of_volume(&info.file.name), created_ms(&info.identity))
        {
            first.entry(volume).and_modify(|first: &mut u64| *first = made.min(*first)).or_insert(made);
        }
    }
    first
}

fn volume_status(
    pool: &Name,
    volume: &Name,
    info: &FileInfo,
    images: &BTreeMap<Uid, ImageView>,
    failed: &str,
) -> VolumeStatus {
    VolumeStatus {
        pool: pool.clone(),
        volume: volume.clone(),
        format: info.format,
        size_bytes: info.virtual_size_bytes,
        allocated_bytes: info.allocated_bytes,
        backing: info
            .backing
            .as_ref()
            .map(|below| BackingFile { kind: below.kind, name: image_name(below.kind, &below.name, images) }),
        node: None,
        system: None,
        unused_ms: None,
        is_deleted: false,
        created_ms: created_ms(&info.identity),
        reason: if failed.is_empty() { info.reason.clone() } else { failed.to_owned() },
    }
}

/// Returns the name of an image if its uid is known, otherwise the uid.
fn image_name(kind: Kind, name: &str, images: &BTreeMap<Uid, ImageView>) -> String {
    let uid = (kind == Kind::Image).then(|| name.parse::<Uid>().ok()).flatten();
    let image = uid.and_then(|uid| images.get(&uid));
    image.map_or_else(|| name.to_owned(), |image| image.name.to_string())
}

/// Returns whether another node should have a copy too.
fn is_elsewhere(image: &ImageView) -> bool {
    image.spec.nodes.as_ref().is_none_or(|nodes| nodes.len() > 1)
}

fn image_problem(uid: Uid, image: &ImageView, pool: &PoolView) -> String {
    match pool.image(uid) {
        None => "its file is missing".to_owned(),
        Some(info) if !info.reason.is_empty() => info.reason.clone(),
        Some(info) if info.file_bytes != image.spec.size_bytes => format!(
            "its file has {} bytes, but {} were imported",
            info.file_bytes.bytes(),
            image.spec.size_bytes.bytes()
        ),
        Some(_) => String::new(),
    }
}

/// Returns the last scan of a pool if the pool is ready.
pub(crate) fn ready_scan(status: &Status) -> Option<&ScanReply> {
    match status {
        Status::Ready(scan) => Some(scan),
        Status::Starting | Status::Failed { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use acp_base::ByteSize;
    use acp_wire_api::worker::FileRef;
    use acp_wire_model::image::DiskFormat;

    use super::*;

    #[test]
    fn a_volume_is_as_old_as_its_oldest_layer() {
        let file = |name: &str, created_ms: u64| FileInfo {
            file: FileRef { kind: Kind::Volume, name: name.to_owned() },
            format: DiskFormat::Qcow2,
            virtual_size_bytes: ByteSize(0),
            allocated_bytes: ByteSize(0),
            file_bytes: ByteSize(0),
            backing: None,
            identity: format!("7-{:x}", u128::from(created_ms) * 1_000_000),
            label: None,
            reason: String::new(),
        };
        let files = [file("web", 30), file("web@00000002", 20), file("web@00000001", 10), file("db", 5)];
        let web: Name = "web".parse().expect("a name");
        assert_eq!(first_made(&files), BTreeMap::from([(web, 10)]));
    }
}
