//! Snapshots: frozen layers with the same label, one for each disk of a system.

use acp_io_daemon::PreparedCall;
use acp_wire_api::plan::Plan;
use std::{
    collections::{BTreeMap, BTreeSet},
    os::fd::OwnedFd,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid, WallTime};
use acp_core_storage::{LayerId, PoolFile};
use acp_io_daemon::Call;
use acp_wire_api::{
    Empty,
    cluster::ListRequest,
    storage::{
        DeleteSnapshot, DeleteSnapshotRequest, EndMerge, EndMergeRequest, FindMerge, FindMergeReply, FreezeVolume,
        KeepLayer, OpenMemory, OpenMemoryRequest, OpenVolumeReply, PACK_MAX, VolumeRequest,
    },
    worker::{self as worker_api, FileInfo, FileRef},
};
use acp_wire_model::{
    Kind, Object,
    deletion::is_reserved_name,
    job::{Job, SYSTEM_MOVE},
    snapshot::{Consistency, FrozenVolume, Label, SnapshotStatus},
    system::{SystemSpec, SystemStatus},
};

use crate::{
    api::{Api, volume_file},
    identity::snapshot_uid,
    view::{PoolView, View},
};

/// Time limit for labelling all disks of a snapshot. It takes only a moment per disk, and long copies renew their labels.
const LABELLING_MAX: Duration = Duration::from_secs(600);

/// Problem of a snapshot that does not contain all disks of its restore point.
const PARTIAL: &str = "some of its disks are missing, because its deletion or restore was interrupted: delete it, then repeat the \
     operation";

/// Problem of a snapshot with unlabelled disks.
const UNFINISHED: &str =
    "it is incomplete: either it is still being taken, or it was interrupted and is deleted after 10 minutes";

/// Freezes a volume, or reverts it to a snapshot.
pub(crate) async fn freeze(api: Api, call: Call<FreezeVolume>) -> Result<(OpenVolumeReply, Vec<OwnedFd>), Failure> {
    let request = call.request;
    let pool = api.fresh_pool(&request.pool).await?;
    let system = request.label.as_ref().map(|label| label.system);
    let name = api.pool_name(&request.pool);
    let onto = request.revert_to.as_ref().map(|snapshot| find(&pool, &name, &request.volume, snapshot, system));
    let order = worker_api::FreezeRequest {
        volume: request.volume.to_string(),
        layer: request.layer,
        onto: onto.transpose()?.map(|layer| layer.0),
        label: request.label,
        layers_free: request.layers_free,
        is_running: request.is_running,
        memory_bytes: request.memory_bytes,
        until_ms: request.until_ms,
    };
    let worker = api.worker(&request.pool);
    if request.has_files {
        api.await_reply(&request.pool, worker.deadline(PACK_MAX).call::<worker_api::FreezeFiles>(order)).await?;
        api.changed(&request.pool).await;
        return Ok((OpenVolumeReply { bases: Vec::new(), layers: Vec::new() }, Vec::new()));
    }
    let (opened, fds) =
        api.await_reply(&request.pool, worker.call_fds::<worker_api::Freeze>(order, Vec::new())).await?;
    api.changed(&request.pool).await;
    Ok((OpenVolumeReply { bases: opened.bases, layers: opened.layers }, fds))
}

/// Finds the frozen layer of a volume that belongs to a snapshot, of the given system if there is one.
fn find(
    pool: &PoolView,
    pool_name: &Name,
    volume: &Name,
    snapshot: &Name,
    system: Option<Uid>,
) -> Result<LayerId, Failure> {
    let missing = || Failure::not_found(format!("snapshot {snapshot} has no volume {pool_name}/{volume}"));
    frozen(pool.status.files(), volume, snapshot, system).ok_or_else(missing)
}

/// Chooses the layer. A volume that was the disk of another system before may have two snapshots of the same name. Without a system, the
/// newest one counts.
fn frozen(files: &[FileInfo], volume: &Name, snapshot: &Name, system: Option<Uid>) -> Option<LayerId> {
    let labelled = files.iter().filter_map(|info| Some((info.label.as_ref()?, layer(info)?)));
    let its = labelled.filter(|(label, (frozen, _id))| label.snapshot.as_ref() == Some(snapshot) && frozen == volume);
    let its = its.filter(|(label, _layer)| label.replica.is_none());
    let of_system = its.filter(|(label, _layer)| system.is_none_or(|system| label.system == system));
    let meant = of_system.max_by_key(|(label, _layer)| label.taken_ms);
    meant.map(|(_label, (_frozen, id))| id)
}

/// Returns the frozen file of a volume in a snapshot.
pub(crate) async fn file(api: &Api, pool: &Name, frozen: &FrozenVolume) -> Result<FileRef, Failure> {
    let layer = find(&api.fresh_pool(pool).await?, &api.pool_name(pool), &frozen.volume, &frozen.snapshot, None)?;
    Ok(FileRef { kind: Kind::Volume, name: format!("{}@{layer}", frozen.volume) })
}

/// Returns the frozen file of a volume in a restore point of a replica.
pub(crate) async fn of_replica(api: &Api, pool: &Name, volume: &Name, restore_point: Uid) -> Result<FileInfo, Failure> {
    let found = api.fresh_pool(pool).await?;
    let is_it = |info: &&FileInfo| {
        info.label.as_ref().is_some_and(|label| label.restore_point == restore_point)
            && layer(info).is_some_and(|(frozen, _id)| frozen == *volume)
    };
    let missing = || Failure::precondition(format!("the replica of {}/{volume} was deleted", api.pool_name(pool)));
    found.status.files().iter().find(is_it).cloned().ok_or_else(missing)
}

/// Lists the snapshots that contain layers of a volume. They would be deleted together with the volume.
pub(crate) fn of_volume(pool: &PoolView, volume: &Name) -> Vec<String> {
    let own = pool.status.files().iter().filter(|info| layer(info).is_some_and(|(frozen, _)| frozen == *volume));
    let labels = own.filter_map(|info| info.label.as_ref()).filter(|label| label.replica.is_none());
    labels.filter_map(|label| Some(format!("{}/{}", label.system_name, label.snapshot.as_ref()?))).collect()
}

/// Opens the guest memory that a snapshot has stored with this volume.
pub(crate) async fn open_memory(api: Api, call: Call<OpenMemory>) -> Result<(Empty, Vec<OwnedFd>), Failure> {
    let OpenMemoryRequest { pool, volume, snapshot, system } = call.request;
    let has_memory = |label: &Label| {
        let its = (label.snapshot.as_ref(), label.system, label.consistency);
        its == (Some(&snapshot), system, Consistency::Memory)
    };
    let found = api.fresh_pool(&pool).await?;
    let mut layers = found.status.files().iter().filter(|info| info.label.as_ref().is_some_and(has_memory));
    let layer = layers.find(|info| layer(info).is_some_and(|(frozen, _)| frozen == volume));
    let layer =
        layer.ok_or_else(|| Failure::not_found(format!("snapshot {snapshot} has no memory for {pool}/{volume}")))?;
    let order = worker_api::FileRequest { file: layer.file.clone() };
    api.await_reply(&pool, api.worker(&pool).call_fds::<worker_api::OpenMemory>(order, Vec::new())).await
}

/// Sets or removes the label of a layer, which says for which snapshot it is kept.
pub(crate) async fn keep(api: Api, call: Call<KeepLayer>) -> Result<Empty, Failure> {
    let request = call.request;
    api.ready_pool(&request.pool).await?;
    let order = worker_api::KeepRequest {
        volume: request.volume.to_string(),
        layer: request.layer,
        label: request.label,
        if_label: None,
    };
    let worker = api.worker(&request.pool);
    api.await_reply(&request.pool, worker.call::<worker_api::Keep>(order)).await?;
    api.changed(&request.pool).await;
    Ok(Empty {})
}

/// Changes the label of a layer, unless it is no longer the one that was read.
pub(crate) async fn relabel(
    api: &Api,
    pool: &Name,
    (volume, layer): (&Name, LayerId),
    if_label: &Label,
    label: Option<Label>,
) -> Result<(), Failure> {
    let if_label = Some(if_label.clone());
    let order = worker_api::KeepRequest { volume: volume.to_string(), layer: layer.0, label, if_label };
    api.await_reply(pool, api.worker(pool).call::<worker_api::Keep>(order)).await.map(drop)
}

/// Finds two layers below a volume that its running system can merge.
pub(crate) async fn find_merge(api: Api, call: Call<FindMerge>) -> Result<(FindMergeReply, Vec<OwnedFd>), Failure> {
    let VolumeRequest { pool, volume } = call.request;
    api.ready_pool(&pool).await?;
    let order = worker_api::FileRequest { file: volume_file(&volume) };
    api.await_reply(&pool, api.worker(&pool).call_fds::<worker_api::FindMerge>(order, Vec::new())).await
}

/// Completes a merge: the lower layer replaces the upper one.
pub(crate) async fn end_merge(api: Api, call: Call<EndMerge>) -> Result<Empty, Failure> {
    let EndMergeRequest { pool, upper, lower, until_ms } = call.request;
    api.ready_pool(&pool).await?;
    let order = worker_api::MergedRequest { upper, lower, until_ms };
    api.await_reply(&pool, api.worker(&pool).call::<worker_api::EndMerge>(order)).await?;
    api.changed(&pool).await;
    Ok(Empty {})
}

/// Returns the volume and id of a frozen layer, or `None` for other files.
fn layer(info: &FileInfo) -> Option<(Name, LayerId)> {
    match PoolFile::of_volume(&info.file.name).filter(|_| info.file.kind == Kind::Volume)? {
        PoolFile::Layer(volume, id) => Some((volume, id)),
        PoolFile::Image(_) | PoolFile::Volume(_) => None,
    }
}

/// Deletes a snapshot. Its layers are merged or removed later.
pub(crate) async fn delete(api: Api, call: Call<DeleteSnapshot>) -> Result<PreparedCall<Empty>, Failure> {
    let DeleteSnapshotRequest { mut system, snapshot } = call.request;
    let declared = api.find_here(Kind::System, &system).await?;
    if let Some(name) = declared.as_ref().and_then(|system| system.name.parse().ok()) {
        // The request may contain the uid.
        system = name;
    }
    refuse_during_migration(&api, &system, declared.as_ref()).await?;
    let spec = declared.and_then(|found| found.spec_as::<SystemSpec>().ok());
    if spec.iter().flat_map(|spec| spec.disks.0.values()).any(|disk| disk.moving_to.is_some()) {
        let text = format!("system {system} is moving a disk with its snapshots: delete the snapshot afterwards");
        return Err(Failure::new(Code::Conflict, text));
    }
    let has_disk_in =
        |pool: &Name| spec.iter().flat_map(|spec| spec.disks.0.values()).any(|disk| disk.pool.as_ref() == Some(pool));
    let view = api.synced_view().await?;
    let is_its = |label: &Label| {
        label.replica.is_none() && label.snapshot.as_ref() == Some(&snapshot) && *system_of(&view, label) == system
    };
    let is_part = |info: &FileInfo| info.label.as_ref().is_some_and(is_its);
    for (pool, found) in view.pools.iter().filter(|(name, pool)| !pool.is_unmounted_mirror() || has_disk_in(name)) {
        // A pool that cannot be used matters only if it may contain a part of the snapshot.
        if let Err(failure) = api.fresh_pool(pool).await
            && (has_disk_in(pool) || found.status.files().iter().any(is_part))
        {
            return Err(failure);
        }
    }
    let view = api.view();
    let is_its = |label: &Label| {
        label.replica.is_none() && label.snapshot.as_ref() == Some(&snapshot) && *system_of(&view, label) == system
    };
    let mut parts = Vec::new();
    for (pool, found) in view.pools.iter() {
        for info in found.status.files() {
            let part = info.label.clone().filter(is_its).zip(layer(info));
            parts.extend(part.map(|(label, (volume, layer))| (pool.clone(), volume, layer, label)));
        }
    }
    if parts.is_empty() {
        return Err(Failure::not_found(format!(
            "there is no snapshot {system}/{snapshot} here; to list all: acpctl snapshot list"
        )));
    }
    Ok(PreparedCall::new(Plan::effect(format!("snapshot {system}/{snapshot} is deleted")), async move {
        for of_pool in parts.chunk_by(|one, other| one.0 == other.0) {
            for (pool, volume, layer, label) in of_pool {
                relabel(&api, pool, (volume, *layer), label, label.without_snapshot()).await?;
            }
            api.changed(&of_pool[0].0).await;
        }
        Ok(Empty {})
    }))
}

/// Rejects the deletion while the system moves to another node. The move transfers the snapshots that existed when it began, so the deleted
/// one would reappear there.
async fn refuse_during_migration(api: &Api, system: &Name, declared: Option<&Object>) -> Result<(), Failure> {
    let status = declared.and_then(Object::status_as::<SystemStatus>);
    let Some(id) = status.and_then(|status| status.job) else { return Ok(()) };
    let job = api.find_uid(Kind::Job, id).await?.and_then(|job| job.status_as::<Job>());
    if job.is_none_or(|job| job.verb != SYSTEM_MOVE) {
        return Ok(());
    }
    let text = format!(
        "system {system} is being migrated to another node with its snapshots: delete the snapshot there afterwards, \
         or cancel the migration first: acpctl job cancel {id}"
    );
    Err(Failure::new(Code::Conflict, text))
}

/// Refuses to delete an image to which the snapshot of a container returns.
pub(crate) async fn check_image_unused(api: &Api, name: &Name, image: Uid) -> Result<(), Failure> {
    let request =
        ListRequest { kind: Some(Kind::Snapshot), selectors: Vec::new(), min_index: None, local: Some(false) };
    let is_remote = |snapshot: &&Object| snapshot.slots.iter().all(|slot| slot.node() != Some(api.node().as_str()));
    let reported = api.cluster().list(request).await?;
    // The view of this node's own snapshots is newer than their published status.
    let own = api.look(all).into_values();
    let (snapshots, mut users) =
        (reported.iter().filter(is_remote).filter_map(Object::status_as).chain(own), BTreeSet::new());
    for snapshot in snapshots.filter(|one: &SnapshotStatus| one.image == Some(image)) {
        // The snapshots of a deleted system can still be reported.
        let system = api.find_uid(Kind::System, snapshot.system_uid).await?;
        let system = system.filter(|system| !is_reserved_name(&system.name));
        users.extend(system.map(|system| format!("{}/{}", system.name, snapshot.snapshot)));
    }
    let users = Vec::from_iter(users);
    match users.first() {
        None => Ok(()),
        Some(first) => Err(Failure::precondition(format!(
            "cannot delete image {name}: these snapshots need it: {}; delete them first: acpctl snapshot delete {first}",
            users.join(", ")
        ))),
    }
}

/// Returns the current name of the system to which a snapshot belongs.
fn system_of<'a>(view: &'a View, label: &'a Label) -> &'a Name {
    view.systems.get(&label.system).unwrap_or(&label.system_name)
}

/// Iterates over all labelled layers on this node, with their pools and volumes.
pub(crate) fn labelled(view: &View) -> impl Iterator<Item = (&Name, &FileInfo, &Label, (Name, LayerId))> {
    let files = view.pools.iter().flat_map(|(pool, found)| found.status.files().iter().map(move |info| (pool, info)));
    files.filter_map(|(pool, info)| Some((pool, info, info.label.as_ref()?, layer(info)?)))
}

/// Returns the complete snapshots. No label lacks `started_ms` before all disks have one.
fn whole<'a>(labels: impl Iterator<Item = &'a Label>) -> BTreeSet<Uid> {
    labels.filter(|label| label.started_ms.is_none()).map(snapshot_uid).collect()
}

/// Decides about a provisional label, which was written before all disks of the snapshot had one, after the labelling was interrupted: it
/// becomes final if the snapshot is complete, otherwise it is removed. Returns `None` if nothing has to change.
fn settled(label: &Label, whole: &BTreeSet<Uid>, now: WallTime) -> Option<Option<Label>> {
    let age = now.0.saturating_sub(label.started_ms?);
    let is_over = Duration::from_millis(age) >= LABELLING_MAX;
    is_over.then(|| whole.contains(&snapshot_uid(label)).then(|| Label { started_ms: None, ..label.clone() }))
}

/// Returns the requests that complete or undo interrupted snapshots, with their pools.
pub(crate) fn settle(view: &View, now: WallTime) -> Vec<(Name, worker_api::KeepRequest)> {
    let whole = whole(labelled(view).map(|(_, _, label, _)| label));
    let order = |(pool, _, label, (volume, layer)): (&Name, &FileInfo, &Label, (Name, LayerId))| {
        let (label, if_label) = (settled(label, &whole, now)?, Some(label.clone()));
        Some((pool.clone(), worker_api::KeepRequest { volume: volume.to_string(), layer: layer.0, label, if_label }))
    };
    labelled(view).filter_map(order).collect()
}

/// Returns the status of all snapshots on this node.
pub(crate) fn all(view: &View) -> BTreeMap<Uid, SnapshotStatus> {
    let whole = whole(labelled(view).map(|(_, _, label, _)| label));
    let bases = labelled(view).filter(|(_, _, label, _)| label.is_only_base());
    let bases: BTreeSet<Uid> = bases.map(|(_, _, label, _)| snapshot_uid(label)).collect();
    let problem = |label: &Label| match snapshot_uid(label) {
        uid if !whole.contains(&uid) => UNFINISHED.to_owned(),
        uid if bases.contains(&uid) => PARTIAL.to_owned(),
        _complete => String::new(),
    };
    let is_orphan = |schedule: Uid| view.is_synced && !view.schedules.contains(&schedule);
    let mut all = BTreeMap::<Uid, SnapshotStatus>::new();
    for (pool, info, label, (volume, _)) in labelled(view) {
        let (system, Some(snapshot), None) = (system_of(view, label), &label.snapshot, label.replica) else { continue };
        let status = all.entry(snapshot_uid(label)).or_insert_with(|| SnapshotStatus {
            system: system.clone(),
            system_uid: label.system,
            snapshot: snapshot.clone(),
            taken_ms: label.taken_ms,
            until_ms: label.until_ms,
            consistency: label.consistency,
            volumes: Vec::new(),
            volume_ids: Vec::new(),
            schedule: label.schedule,
            is_orphaned: label.schedule.is_some_and(is_orphan),
            image: label.image,
            allocated_bytes: ByteSize(0),
            reason: problem(label),
        });
        status.consistency = status.consistency.max(label.consistency);
        status.volumes.push(format!("{pool}/{volume}"));
        status.volume_ids.push(format!("{}/{volume}", view.pools[pool].uid));
        status.allocated_bytes.0 += info.allocated_bytes.bytes();
        if status.reason.is_empty() {
            status.reason.clone_from(&info.reason);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use acp_wire_model::image::DiskFormat;

    use super::*;

    #[test]
    fn a_system_reverts_only_to_its_own_snapshots() {
        let name = |text: &str| -> Name { text.parse().expect("a name") };
        let file = |id: u32, system: u128, taken_ms: u64| FileInfo {
            file: FileRef { kind: Kind::Volume, name: format!("data@{id:08x}") },
            format: DiskFormat::Qcow2,
            virtual_size_bytes: ByteSize(0),
            allocated_bytes: ByteSize(0),
            file_bytes: ByteSize(0),
            backing: None,
            identity: String::new(),
            label: Some(Label { system: Uid::from_u128(system), taken_ms, ..Label::for_test("before") }),
            reason: String::new(),
        };
        let files = [file(1, 7, 20), file(2, 8, 10), file(3, 9, 30)];
        let of = |system: Option<u128>| {
            frozen(&files, &name("data"), &name("before"), system.map(Uid::from_u128)).map(|layer| layer.0)
        };
        assert_eq!([of(Some(7)), of(Some(8)), of(None)], [Some(1), Some(2), Some(3)]);
        assert_eq!(frozen(&files, &name("other"), &name("before"), None), None);
    }

    #[test]
    fn an_interrupted_snapshot_is_completed_if_whole_or_deleted() {
        let label = |snapshot: &str, started_ms: Option<u64>| Label { started_ms, ..Label::for_test(snapshot) };
        let files = [("a", "whole", None), ("b", "whole", Some(5)), ("a", "half", Some(5))];
        let labels: Vec<(String, Label)> = files
            .into_iter()
            .zip(1..)
            .map(|((volume, snapshot, started_ms), id)| (format!("{volume}@{id:08x}"), label(snapshot, started_ms)))
            .collect();
        let whole = whole(labels.iter().map(|(_file, label)| label));
        let late = WallTime(5 + u64::try_from(LABELLING_MAX.as_millis()).expect("minutes"));
        let end = |at: usize, now| settled(&labels[at].1, &whole, now);
        assert_eq!([0, 1, 2].map(|at| end(at, WallTime(6))), [None, None, None], "it may be at work");
        assert_eq!(end(0, late), None);
        assert_eq!(end(1, late), Some(Some(label("whole", None))));
        assert_eq!(end(2, late), Some(None));
    }
}
