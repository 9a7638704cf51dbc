//! Volumes of a system's disks: finds out which are missing, and creates, expands and deletes them.
//!
//! The owner task decides when this happens, and stores which volumes were created.
//!
//! **Invariant**: a volume that existed before the system is never written unless the spec asks for it, and never
//! deleted with the system.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{ByteSize, Change, Code, Failure, Name, Retry, Uid};
use acp_io_failpoint::point;
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest, GetStatus},
    storage::{
        CreateVolume, CreateVolumeRequest, DeleteVolume, DeleteVolumeRequest, ExpandVolume, ExpandVolumeRequest,
        OpenVolume, OpenVolumeRequest, PACK_MAX,
    },
    vmm::{Apply, ApplyRequest, Inspect},
};
use acp_wire_model::{
    Kind,
    system::{DiskSpec, SystemSpec},
};

use crate::{names::name_of, persist::CreatedVolumes};

/// Time limit for creating or deleting one volume. A linked clone takes milliseconds; a pool on a slow file system
/// takes longer.
const VOLUME_DEADLINE: Duration = Duration::from_secs(120);

/// Results of creating volumes, with their sizes. `None`: a volume of this name exists and belongs to somebody else.
pub(crate) type CreationResults = Vec<(String, Option<ByteSize>)>;

/// Operation that a disk needs before it can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Check that the volume exists. It was not created for this system.
    Find,
    /// Create the volume. It must not exist yet.
    Make,
    /// Continue to create the volume after an interruption.
    GoOn,
    /// Expand the volume.
    Grow,
    /// Expand the volume if it is too small. Another node created it, so its size is unknown here.
    Fit,
    /// Reuse the existing volume, and expand it if it is too small. It belonged to this disk before the disk was
    /// removed from the spec and added again.
    Take,
}

/// Disk that cannot be used yet.
#[derive(Clone, Debug)]
pub(crate) struct MissingDisk {
    pub(crate) name: Name,
    pub(crate) disk: DiskSpec,
    pub(crate) task: Task,
}

/// Returns the `POOL/VOLUME` of a disk, with the pool's ID.
pub(crate) fn key(disk: &DiskSpec) -> Option<String> {
    disk.place().map(|(pool, volume)| format!("{pool}/{volume}"))
}

/// Forgets volumes that are no longer disks of the system. They are not deleted, and by the time the disk is added
/// again, another system may have created a volume of the same name.
pub(crate) fn give_up(spec: &SystemSpec, made: &mut CreatedVolumes) {
    let disks: BTreeSet<String> = spec.disks.0.values().filter_map(key).collect();
    made.retain(|volume, _size| disks.contains(volume));
}

/// Records the results of creating volumes. A volume that belongs to somebody else is forgotten, so that it is not
/// deleted with the system. A volume that was removed from the spec in the meantime stays forgotten: another system may
/// use it by now.
pub(crate) fn note(made: &mut CreatedVolumes, news: CreationResults) {
    for (volume, size) in news {
        if size.is_none() {
            made.remove(&volume);
        } else if let Some(known) = made.get_mut(&volume) {
            *known = size;
        }
    }
}

/// Lists the disks whose volumes need an operation. Volumes are only expanded if the system `is_off`. Volumes in
/// `found` are known to exist.
pub(crate) fn missing(spec: &SystemSpec, made: &CreatedVolumes, found: &[String], is_off: bool) -> Vec<MissingDisk> {
    let look = |(name, disk): (&Name, &DiskSpec)| {
        let key = key(disk)?;
        let task = match (disk.size_bytes, made.get(&key)) {
            (None, None) if disk.snapshot.is_some() => Task::Make,
            (None, None) if found.contains(&key) => return None,
            (None, None) => Task::Find,
            (Some(_), None) => Task::Make,
            (_, Some(None)) => Task::GoOn,
            (Some(size), Some(Some(ByteSize(0)))) if size > ByteSize(0) && is_off => Task::Fit,
            (Some(size), Some(Some(has))) if size > *has && is_off => Task::Grow,
            (_, Some(Some(_))) => return None,
        };
        Some(MissingDisk { name: name.clone(), disk: disk.clone(), task })
    };
    spec.disks.0.iter().filter_map(look).collect()
}

/// Checks whether the volumes exist as each disk requires, and returns the disks with updated tasks. A volume that was
/// created for this `system`, or was its disk before, is reused.
pub(crate) async fn look(
    client: &Client,
    system: Option<Uid>,
    disks: &[MissingDisk],
) -> Result<Vec<MissingDisk>, Failure> {
    let mut looked = disks.to_vec();
    for MissingDisk { name, disk, task } in &mut looked {
        let (Task::Find | Task::Make, Some((pool, volume))) = (*task, disk.place()) else { continue };
        let created_for = system.filter(|_| *task == Task::Make).map(|system| disk.owner(system));
        let is_own = created_for.is_some();
        // Other containers may have it mounted. The start decides whether that is allowed.
        let (is_incoming, owner) = (disk.mount.is_some(), None);
        let request = OpenVolumeRequest { pool: pool.clone(), volume: volume.clone(), is_incoming, created_for, owner };
        let opened = client.service("storage").call_fds::<OpenVolume>(request, Vec::new()).await;
        match (*task, opened) {
            (Task::Make, Err(failure)) if failure.code == Code::NotFound => {}
            (Task::Make, Ok(_)) if is_own => *task = Task::Take,
            (Task::Find, Ok(_)) => {}
            (_, Err(failure))
                if matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::DataLoss) =>
            {
                return Err(failure.context(format!("disk {name}")));
            }
            (Task::Find, Err(failure)) => {
                let text = format!("disk {name}: {}; to create the volume, give a size", failure.message);
                return Err(Failure { message: text, ..failure });
            }
            // The volume exists, possibly without being a disk.
            _ => {
                let pool = name_of(client, Kind::Pool, pool).await;
                return Err(Failure::new(
                    Code::AlreadyExists,
                    format!(
                        "disk {name}: volume {pool}/{volume} exists already and does not belong to this system; detach the disk \
                         (--unset disk.{name}), then attach that volume without a size \
                         (--disk {name},pool={pool},volume={volume}) or use another volume name"
                    ),
                ));
            }
        }
    }
    Ok(looked)
}

/// Performs the tasks of the missing disks, one after the other, until one fails. Returns the results so far and the
/// failure.
pub(crate) async fn make(
    client: &Client,
    system: Option<Uid>,
    disks: &[MissingDisk],
) -> (CreationResults, Result<(), Failure>) {
    let mut made = Vec::new();
    for missing in disks.iter().filter(|missing| missing.task != Task::Find) {
        match make_one(client, system, missing).await {
            Ok(size) => made.extend(key(&missing.disk).map(|key| (key, Some(size)))),
            Err(failure) => {
                let is_others = failure.code == Code::AlreadyExists;
                made.extend(key(&missing.disk).filter(|_| is_others).map(|key| (key, None)));
                return (made, Err(failure.context(format!("disk {}", missing.name))));
            }
        }
    }
    (made, Ok(()))
}

async fn make_one(
    client: &Client,
    system: Option<Uid>,
    MissingDisk { disk, task, .. }: &MissingDisk,
) -> Result<ByteSize, Failure> {
    let storage = client.service("storage").deadline(VOLUME_DEADLINE);
    let (pool, volume) = disk.place().ok_or_else(|| Failure::internal("the spec has no volume for the disk"))?;
    let (pool, volume) = (pool.clone(), volume.clone());
    let size = match (task, disk.size_bytes) {
        // The spec does not ask for a size.
        (Task::Take, None) => ByteSize(0),
        (Task::Grow | Task::Fit | Task::Take, Some(size_bytes)) => {
            match storage.call::<ExpandVolume>(ExpandVolumeRequest { pool, volume, size_bytes }).await {
                Ok(reply) => reply.size_bytes,
                // The volume is larger already: an operator may have expanded it.
                Err(failure) if *task != Task::Grow && failure.code == Code::InvalidArgument => size_bytes,
                Err(failure) => return Err(failure),
            }
        }
        (_, size_bytes) => {
            let (image, snapshot) = (disk.image.clone(), disk.snapshot.clone());
            let (format, has_files) = (None, disk.mount.is_some());
            let request = CreateVolumeRequest {
                pool,
                volume,
                size_bytes,
                image,
                snapshot,
                format,
                system,
                has_files,
                reserve: disk.reserve,
            };
            // For a container, the snapshot is copied.
            let storage = if has_files && request.snapshot.is_some() { storage.deadline(PACK_MAX) } else { storage };
            storage.call::<CreateVolume>(request).await?.size_bytes
        }
    };
    point("hypervisor.create.volume-made")?;
    Ok(size)
}

/// Sets the limits of the disks in a new QEMU.
pub(crate) async fn limit(vmm: &ServiceClient, spec: &SystemSpec) -> Result<(), Failure> {
    if spec.has_disk_limits() {
        let steps = acp_core_system::change::limit_disks(spec, &vmm.call::<Inspect>(Empty {}).await?, None);
        vmm.call::<Apply>(ApplyRequest { steps }).await?;
    }
    Ok(())
}

/// Returns the failure of a start whose disks cannot be opened. A floating system is started until they can: the node
/// on which it ran before may keep them open until the file system notices that the node is gone.
pub(crate) fn not_open(is_floating: bool, failure: Failure) -> Failure {
    if is_floating { Failure { retry: Retry::Later, ..failure } } else { failure }
}

/// Returns whether a floating system is on another node by now, or was deleted there. If so, this node must not delete
/// its volumes in shared pools, even if the deletion was requested here: the node may have been offline since.
pub(crate) async fn are_others(client: &Client, system: Uid) -> Result<bool, Failure> {
    let cluster = client.service("cluster");
    let here = cluster.call::<GetStatus>(Empty {}).await?.node_uid;
    let request = GetRequest { linearizable: true, local: Some(true), ..GetRequest::of(Kind::System, system) };
    match cluster.call::<Get>(request).await {
        Ok(reply) => Ok(reply.node != Some(here)),
        Err(failure) if failure.code == Code::NotFound => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// Deletes the volumes that were created for a system. Ignores volumes that no longer exist.
///
/// If something else still needs one of them, none is deleted. If that begins during the deletion, the failure of this
/// attempt and of all later ones says that disks are gone already.
/// `before` runs between the checks and the first deletion.
pub(crate) async fn delete(
    client: &Client,
    made: &CreatedVolumes,
    before: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut is_partial = false;
    let after = |is_partial, failure: Failure| if is_partial { failure.changed(Change::Partial) } else { failure };
    // An earlier attempt has deleted in the same order, so the volumes that are gone come first.
    for (key, size) in made {
        let exists = delete_one(client, key, true).await.map_err(|failure| after(is_partial, failure))?;
        // Without a size, the volume may never have been created.
        is_partial |= !exists && size.is_some();
    }
    before.await.map_err(|failure| after(is_partial, failure))?;
    for key in made.keys() {
        is_partial |= delete_one(client, key, false).await.map_err(|failure| after(is_partial, failure))?;
        point("hypervisor.delete.volume-deleted")?;
    }
    Ok(())
}

/// Deletes a volume, or only checks whether it can be deleted. Returns whether it existed.
pub(crate) async fn delete_one(client: &Client, key: &str, only_check: bool) -> Result<bool, Failure> {
    let Some((Ok(pool), Ok(volume))) = key.split_once('/').map(|(pool, volume)| (pool.parse(), volume.parse())) else {
        return Ok(false);
    };
    let storage = client.service("storage").deadline(VOLUME_DEADLINE);
    match storage
        .call::<DeleteVolume>(DeleteVolumeRequest {
            pool,
            volume,
            if_exists: false,
            only_check,
            if_uploaded_for: None,
            from_image: None,
            purge: true,
        })
        .await
    {
        Ok(_) => Ok(true),
        // The volume is gone, or its pool was deleted together with its volumes.
        Err(failure) if failure.code == Code::NotFound => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Deletes the second volume of a disk, if it exists and belongs to this disk.
pub(crate) async fn delete_copy(client: &Client, system: Uid, disk: &DiskSpec) -> Result<(), Failure> {
    let Some((pool, volume)) = disk.second_place() else { return Ok(()) };
    let created_for = Some(disk.owner(system));
    let request =
        OpenVolumeRequest { pool: pool.clone(), volume: volume.clone(), is_incoming: false, created_for, owner: None };
    match client.service("storage").call_fds::<OpenVolume>(request, Vec::new()).await {
        Ok(_own) => delete_one(client, &format!("{pool}/{volume}"), false).await.map(drop),
        Err(failure) if matches!(failure.code, Code::NotFound | Code::AlreadyExists) => Ok(()),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floating_system_waits_until_a_lost_node_releases_its_disks() {
        let in_use = || Failure::precondition("volume web is in use");
        assert_eq!([true, false].map(|floats| not_open(floats, in_use()).retry), [Retry::Later, Retry::Never]);
    }

    #[test]
    fn only_missing_disks_are_created() {
        let name = |text: &str| -> Name { text.parse().expect("a name") };
        let disk = |volume: &str, size: u64| DiskSpec {
            pool: Some(name("default")),
            volume: Some(name(volume)),
            size_bytes: (size > 0).then_some(ByteSize(size)),
            ..DiskSpec::default()
        };
        let disks = [("a", 0), ("b", 4), ("c", 4), ("d", 4), ("e", 8), ("f", 0), ("g", 8)];
        let disks = disks.into_iter().map(|(volume, size)| (name(volume), disk(volume, size))).collect();
        let spec = SystemSpec { disks, ..SystemSpec::on(name("n1")) };
        let made = [("c", None), ("d", Some(ByteSize(4))), ("e", Some(ByteSize(4))), ("g", Some(ByteSize(0)))];
        let made: CreatedVolumes = made.into_iter().map(|(volume, size)| (format!("default/{volume}"), size)).collect();
        let tasks = |is_off| {
            let missing = missing(&spec, &made, &["default/f".to_owned()], is_off);
            missing.into_iter().map(|missing| (missing.name.to_string(), missing.task)).collect::<Vec<_>>()
        };
        let task = |name: &str, task| (name.to_owned(), task);
        let running = [task("a", Task::Find), task("b", Task::Make), task("c", Task::GoOn)];
        assert_eq!(tasks(false), running, "a guest writes what would grow");
        assert_eq!(tasks(true), [&running[..], &[task("e", Task::Grow), task("g", Task::Fit)]].concat());
    }

    #[test]
    fn a_detached_volume_has_no_owner_even_if_the_disk_returns() {
        let name = |text: &str| -> Name { text.parse().expect("a name") };
        let disk = DiskSpec {
            pool: Some(name("default")),
            volume: Some(name("data")),
            size_bytes: Some(ByteSize(4)),
            ..DiskSpec::default()
        };
        let without = SystemSpec::on(name("n1"));
        let with = SystemSpec { disks: [(name("data"), disk)].into_iter().collect(), ..without.clone() };
        let mut made = CreatedVolumes::from([("default/data".to_owned(), Some(ByteSize(4)))]);
        give_up(&with, &mut made);
        assert_eq!(made.len(), 1, "it is still a disk");
        give_up(&without, &mut made);
        assert!(made.is_empty(), "it is not deleted with the system");
        give_up(&with, &mut made);
        let tasks: Vec<Task> = missing(&with, &made, &[], true).into_iter().map(|missing| missing.task).collect();
        assert_eq!(tasks, [Task::Make], "which takes a volume that is there only if it was this disk");
    }
}
