//! Handlers for volumes: create, clone, copy, expand, delete, open.

use std::os::fd::OwnedFd;

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::{Call, Caller, PreparedCall, Sink};
use acp_wire_api::{
    Access, Empty, Scope,
    cluster::{ListRequest, Trash, TrashRequest},
    jobs::StartedJob,
    plan::Plan,
    storage::{
        CloneVolume, CopyLayers, CopyLayersRequest, CopyVolume, CopyVolumeRequest, CreateVolume, CreateVolumeRequest,
        DeleteVolume, ExpandVolume, OpenVolume, OpenVolumeReply, OpenVolumeRequest, PACK_MAX, ReadFirmwareRequest,
        VolumeReply, VolumeRequest,
    },
    worker::{self as worker_api, CopyReply, FileInfo, FileRef, FileRequest},
};
use acp_wire_model::{
    Kind,
    image::DiskFormat,
    system::{SystemSpec, VolumeOwner},
};

use crate::{
    api::{Api, image_file, volume_file},
    firmware, images,
    jobs::{self, CloneDetail, CopyDetail},
    snapshots, trash,
};

/// Time for which a deletion waits until this node reports it.
const DELETED_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Creates a volume: empty, or as a linked clone of an image or of a disk in a snapshot.
pub(crate) async fn create(api: Api, call: Call<CreateVolume>) -> Result<VolumeReply, Failure> {
    let mut request = call.request;
    api.ready_pool(&request.pool).await?;
    // The log checks the disks of systems.
    if !is_hypervisor(&call.caller) {
        api.check_not_mirror(&request.pool)?;
        trash::check_present(&api, &request.pool, &request.volume)?;
    }
    let backing = backing(&api, &mut request).await?;
    let owner = |system| VolumeOwner::new(system, request.image.as_ref(), request.snapshot.as_ref());
    // A volume without a system gets an owner only for this mark.
    let system = request.system.or(request.has_files.then_some(Uid::from_u128(0)));
    let owner = system.map(|system| VolumeOwner { has_files: request.has_files, ..owner(system) });
    let order = worker_api::CreateRequest {
        name: request.volume.to_string(),
        format: request.format.unwrap_or(if request.has_files { DiskFormat::Raw } else { DiskFormat::Qcow2 }),
        has_files: request.has_files,
        reserve: request.reserve,
        is_restoring: is_restoring(&api, &request).await?,
        size_bytes: request.size_bytes,
        backing,
        owner,
    };
    let worker = api.worker(&request.pool);
    let worker = if order.has_files && order.backing.is_some() { worker.deadline(PACK_MAX) } else { worker };
    let info = api.await_reply(&request.pool, worker.call::<worker_api::Create>(order)).await?;
    api.changed(&request.pool).await;
    Ok(reply(&info))
}

/// Returns whether a new volume is a disk of an instant restore. Asks the cluster service, because the view may lack a new system.
async fn is_restoring(api: &Api, request: &CreateVolumeRequest) -> Result<bool, Failure> {
    let Some(system) = request.system else { return Ok(false) };
    let spec = api.find_uid(Kind::System, system).await?.and_then(|system| system.spec_as::<SystemSpec>().ok());
    let mut disks = spec.iter().flat_map(|spec| spec.disks.0.values());
    Ok(disks.any(|disk| disk.is_restoring() && disk.volume.as_ref() == Some(&request.volume)))
}

async fn backing(api: &Api, request: &mut CreateVolumeRequest) -> Result<Option<FileRef>, Failure> {
    if let Some((frozen, restore_point)) =
        request.snapshot.as_ref().and_then(|frozen| Some((frozen, frozen.replica()?)))
    {
        let found = snapshots::of_replica(api, &request.pool, &frozen.volume, restore_point).await?;
        // An operator may have enlarged the volume beyond the size in the spec.
        request.size_bytes = request.size_bytes.max(Some(found.virtual_size_bytes));
        return Ok(Some(found.file));
    }
    if let Some(frozen) = &request.snapshot {
        return snapshots::file(api, &request.pool, frozen).await.map(Some);
    }
    let Some(name) = &request.image else { return Ok(None) };
    let image = images::ensure_local(api, name, Some(&request.pool)).await?;
    Ok(Some(image_file(image.uid)))
}

/// Clones a volume: a linked clone immediately, a full clone with a job.
pub(crate) async fn clone(api: Api, call: Call<CloneVolume>) -> Result<PreparedCall<StartedJob>, Failure> {
    let mut request = call.request;
    api.check_not_mirror(&request.pool)?;
    let pool = api.fresh_pool(&request.pool).await?;
    request.pool = api.pool_name(&request.pool);
    if pool.volume(&request.volume).is_none() {
        return Err(no_volume(&api, &request.pool, &request.volume));
    }
    check_restored(&api, &request.pool, &request.volume)?;
    trash::check_present(&api, &request.pool, &request.volume)?;
    trash::check_present(&api, &request.pool, &request.target)?;
    if pool.volume(&request.target).is_some() {
        let text = format!("volume {} already exists in pool {}: choose another name", request.target, request.pool);
        return Err(Failure::new(Code::AlreadyExists, text));
    }
    let plan =
        Plan::effect(format!("volume {0}/{1} is cloned to {0}/{2}", request.pool, request.volume, request.target));
    Ok(PreparedCall::new(
        plan.without_checking("whether a guest writes to it, and the free space of the pool"),
        async move {
            if request.linked {
                let order = worker_api::CreateRequest {
                    name: request.target.to_string(),
                    format: DiskFormat::Qcow2,
                    size_bytes: None,
                    backing: Some(volume_file(&request.volume)),
                    owner: None,
                    has_files: false,
                    reserve: false,
                    is_restoring: false,
                };
                let worker = api.worker(&request.pool);
                api.await_reply(&request.pool, worker.call::<worker_api::Create>(order)).await?;
                api.changed(&request.pool).await;
                return Ok(StartedJob::default());
            }
            let detail =
                CloneDetail { pool: api.pool_id(&request.pool), source: request.volume, target: request.target };
            jobs::start_clone(&api, detail)
        },
    ))
}

/// Starts a job that copies or moves a volume to another pool or node.
pub(crate) async fn copy(api: Api, call: Call<CopyVolume>) -> Result<PreparedCall<StartedJob>, Failure> {
    let CopyVolumeRequest { pool, volume, to, target_pool, target, is_moved } = call.request;
    let found = api.fresh_pool(&pool).await?;
    let (pool, target_pool) = (api.pool_name(&pool), api.pool_name(&target_pool));
    if found.volume(&volume).is_none() {
        return Err(no_volume(&api, &pool, &volume));
    }
    check_restored(&api, &pool, &volume)?;
    trash::check_present(&api, &pool, &volume)?;
    let here = api.node();
    let to = to.unwrap_or_else(|| here.clone());
    if (&to, &target_pool, &target) == (&here, &pool, &volume) {
        return Err(Failure::invalid(format!("{pool}/{volume} already exists: choose another volume, pool or node")));
    }
    if is_moved {
        trash::check_unrecorded(&api, &pool, &volume)?;
        check_unused(&api, &pool, &volume).await?;
        let kept = snapshots::of_volume(&found, &volume);
        if !kept.is_empty() {
            let text = format!(
                "volume {pool}/{volume} has snapshots, which cannot be moved: delete {} first, or copy the volume",
                kept.join(", ")
            );
            return Err(Failure::precondition(text));
        }
    }
    api.jobs.admit(Kind::Volume, &format!("{pool}/{volume}"))?;
    let plan = Plan::effect(format!(
        "volume {pool}/{volume} is {} to {target_pool}/{target} on {to}",
        if is_moved { "moved" } else { "copied" }
    ));
    let (pool, target_pool) = (api.pool_id(&pool), api.pool_id(&target_pool));
    let detail = CopyDetail { pool, volume, to, target_pool, target, is_moved, is_there: false };
    Ok(PreparedCall::new(plan.without_checking("whether the target can store it under this name"), async move {
        jobs::start_copy(&api, detail)
    }))
}

/// Copies a volume with its snapshots to another pool. Fails if the source worker ends, because its successor may merge
/// the layers.
pub(crate) async fn copy_layers(
    api: Api,
    request: CopyLayersRequest,
    sink: Sink<CopyLayers>,
) -> Result<CopyReply, Failure> {
    let CopyLayersRequest { pool, volume, to, owner, is_running } = request;
    let ended = || Failure::unavailable("its worker ended during the copy: try again");
    api.ready_pool(&to).await?;
    let order = worker_api::ExportLayersRequest { volume: volume.to_string(), is_running };
    let request = ReadFirmwareRequest { pool: pool.clone(), volume, restore_point: None };
    let firmware = firmware::read(api.clone(), request).await?.firmware;
    let mut export = api.worker(&pool).stream::<worker_api::ExportLayers>(order).await?;
    let (exported, fds) = api.check_reply(&pool, export.next_fds().await.unwrap_or_else(|| Err(ended())))?;
    let order = worker_api::ImportLayersRequest { layers: exported.layers, owner, firmware, is_running };
    let import = async {
        let mut replies = api.worker(&to).stream_fds::<worker_api::ImportLayers>(order, fds).await?;
        loop {
            match replies.next().await.ok_or_else(ended)?? {
                reply if reply.done.is_some() => return Ok(reply),
                progress => sink.send(progress).await?,
            }
        }
    };
    let copied = tokio::select! {
        biased;
        _end = export.next() => api.check_reply(&pool, Err(ended())),
        imported = import => api.check_reply(&to, imported),
    };
    api.changed(&to).await;
    copied
}

/// Enlarges a volume.
pub(crate) async fn expand(api: Api, call: Call<ExpandVolume>) -> Result<VolumeReply, Failure> {
    let request = call.request;
    api.ready_pool(&request.pool).await?;
    if !is_hypervisor(&call.caller) {
        trash::check_present(&api, &request.pool, &request.volume)?;
    }
    let order = worker_api::ExpandRequest {
        name: request.volume.to_string(),
        size_bytes: request.size_bytes,
        is_running: false,
    };
    let worker = api.worker(&request.pool);
    let info = api.await_reply(&request.pool, worker.call::<worker_api::Expand>(order)).await?;
    api.changed(&request.pool).await;
    Ok(reply(&info))
}

/// Makes room for a guest that enlarges its disk itself.
pub(crate) async fn prepare_expansion(
    api: Api,
    request: acp_wire_api::storage::ExpandVolumeRequest,
) -> Result<Empty, Failure> {
    api.ready_pool(&request.pool).await?;
    let order = worker_api::ExpandRequest {
        name: request.volume.to_string(),
        size_bytes: request.size_bytes,
        is_running: true,
    };
    api.await_reply(&request.pool, api.worker(&request.pool).call::<worker_api::Expand>(order))
        .await
        .map(|_info| Empty {})
}

/// Deletes a volume that nothing depends on.
pub(crate) async fn delete(api: Api, call: Call<DeleteVolume>) -> Result<PreparedCall<Empty>, Failure> {
    let mut request = call.request;
    let pool = api.fresh_pool(&request.pool).await?;
    request.pool = api.pool_name(&request.pool);
    let exists = match (pool.volume(&request.volume), request.if_uploaded_for) {
        (Some(_volume), Some(system)) => {
            let (pool, volume, owner) =
                (&request.pool, &request.volume, VolumeOwner::new(system, request.from_image.as_ref(), None));
            has_owner(&api, pool, volume, owner.clone()).await?
                || has_owner(&api, pool, volume, VolumeOwner { has_files: true, ..owner }).await?
        }
        (volume, _) => volume.is_some(),
    };
    if !exists {
        return if request.if_exists {
            Ok(PreparedCall::unchanged(Empty {}))
        } else {
            Err(no_volume(&api, &request.pool, &request.volume))
        };
    }
    let name = format!("{}/{}", request.pool, request.volume);
    if let Some(job) = api.jobs.running_on(Kind::Volume, &name) {
        let text = format!("job {} is using volume {name}: cancel the job or wait for its end", job.id());
        return Err(Failure::precondition(text));
    }
    if !is_hypervisor(&call.caller) {
        check_unused(&api, &request.pool, &request.volume).await?;
    }
    let order = FileRequest { file: volume_file(&request.volume) };
    let worker = api.worker(&request.pool);
    // The hypervisor and jobs only delete the volumes that they have created. A name alone does not prove that.
    let is_own = call.caller.is_delegated() && request.if_uploaded_for.is_some();
    let is_direct = is_hypervisor(&call.caller) || is_own || request.only_check;
    if is_direct {
        trash::check_unrecorded(&api, &request.pool, &request.volume)?;
    }
    if !is_direct || request.only_check {
        api.await_reply(&request.pool, worker.call::<worker_api::CheckRemove>(order.clone())).await?;
    }
    if request.only_check {
        return Ok(PreparedCall::unchanged(Empty {}));
    }
    if !is_direct {
        return delete_through_log(api, &call.caller, pool.uid, request.volume, request.purge).await;
    }
    Ok(PreparedCall::new(Plan::effect(format!("volume {name} is deleted with its data")), async move {
        api.await_reply(&request.pool, worker.call::<worker_api::Remove>(order)).await?;
        api.changed(&request.pool).await;
        Ok(Empty {})
    }))
}

/// Moves a volume to the recycle bin, or purges it.
async fn delete_through_log(
    api: Api,
    caller: &Caller,
    pool: Uid,
    volume: Name,
    purge: bool,
) -> Result<PreparedCall<Empty>, Failure> {
    if purge {
        caller.check("a deletion without the recycle bin", Access { scope: Scope::Admin, callers: &[] })?;
    }
    let (cluster, request) = (
        api.cluster().by(&caller.actor()),
        TrashRequest { uid: pool, volume: Some(volume.clone()), purge, is_direct: false },
    );
    let plan = cluster.plan::<Trash>(request.clone()).await?;
    let is_purged = plan.details::<Trash>()?.keep_ms == 0;
    Ok(PreparedCall::new(plan, async move {
        cluster.call::<Trash>(request).await?;
        if is_purged {
            trash::purge(&api, pool, &volume).await.map_err(|failure| failure.changed(acp_base::Change::Partial))?;
        } else {
            api.wait_for(DELETED_WAIT, |view| {
                view.pools.get(&crate::view::id(pool)).is_none_or(|it| it.deleted.volumes.contains(&volume))
            })
            .await;
            api.changed(&crate::view::id(pool)).await;
        }
        Ok(Empty {})
    }))
}

/// Returns whether an existing volume was created for this owner.
pub(crate) async fn has_owner(api: &Api, pool: &Name, volume: &Name, owner: VolumeOwner) -> Result<bool, Failure> {
    let order = worker_api::OpenRequest {
        file: volume_file(volume),
        is_incoming: false,
        is_shared: false,
        created_for: Some(owner),
        owner: None,
    };
    match api.worker(pool).call_fds::<worker_api::Open>(order, Vec::new()).await {
        Err(failure) if failure.code == Code::AlreadyExists => Ok(false),
        opened => opened.map(|_files| true),
    }
}

/// Returns the system that has the volume in its spec.
pub(crate) async fn user_of(api: &Api, pool: &Name, volume: &Name) -> Result<Option<acp_wire_model::Object>, Failure> {
    let pool = &api.pool_name(pool);
    let shared = api.look(|view| view.pools.get(pool).filter(|pool| pool.kept.shared).map(|pool| pool.uid));
    let min_index = match shared {
        // In a shared pool, a system of any node may use the volume, and this node may not have received its spec yet.
        Some(uid) => {
            let unknown = |failure: Failure| failure.context(format!("whether a system has {pool}/{volume}"));
            Some(api.newest_index(Kind::Pool, uid).await.map_err(unknown)?)
        }
        None => None,
    };
    // This node may have been renamed since the daemon started.
    let here = api.node();
    let request = ListRequest { kind: Some(Kind::System), selectors: Vec::new(), min_index, local: Some(true) };
    for system in api.cluster().list(request).await? {
        let Ok(spec) = system.spec_as::<SystemSpec>() else { continue };
        let places = spec.disks.0.values().flat_map(|disk| disk.places());
        let uses = places.chain(system.runtime.stale_volumes(&spec)).any(|place| place == (pool, volume));
        if (shared.is_some() || spec.node == here) && uses {
            return Ok(Some(system));
        }
    }
    Ok(None)
}

/// Returns a failure if the volume is in the spec of a system.
pub(crate) async fn check_unused(api: &Api, pool: &Name, volume: &Name) -> Result<(), Failure> {
    let Some(system) = user_of(api, pool, volume).await? else { return Ok(()) };
    Err(Failure::precondition(format!(
        "volume {}/{volume} is a disk of system {}: detach it first with --unset disk.NAME, or delete the system",
        api.pool_name(pool),
        system.name
    )))
}

/// Returns a failure if a part of the volume's data is still only in a backup. A copy would lack that part.
pub(crate) fn check_restored(api: &Api, pool: &Name, volume: &Name) -> Result<(), Failure> {
    let pool = &api.pool_name(pool);
    let Some(system) = api.look(|view| {
        view.restoring.get(&(pool.clone(), volume.clone())).and_then(|uid| view.systems.get(uid).cloned())
    }) else {
        return Ok(());
    };
    Err(Failure::precondition(format!(
        "volume {pool}/{volume} is still being restored: let {system} run until that is done"
    )))
}

/// Opens a volume and its backing files.
pub(crate) async fn open(api: Api, call: Call<OpenVolume>) -> Result<(OpenVolumeReply, Vec<OwnedFd>), Failure> {
    let request = call.request;
    api.ready_pool(&request.pool).await?;
    let OpenVolumeRequest { is_incoming, created_for, owner, .. } = request;
    let is_shared = owner.as_ref().is_some_and(|owner| owner.has_files)
        && crate::shares::has_volume(&api, &request.pool, &request.volume).await?;
    let is_for_guest = owner.is_some() && !is_incoming;
    let order =
        worker_api::OpenRequest { file: volume_file(&request.volume), is_incoming, is_shared, created_for, owner };
    let worker = api.worker(&request.pool);
    let (opened, fds) =
        match api.await_reply(&request.pool, worker.call_fds::<worker_api::Open>(order, Vec::new())).await {
            Err(failure) if failure.code == Code::NotFound && is_for_guest => {
                return Err(crate::lost_pools::explain_lost_disk(&api, (&request.pool, &request.volume), failure).await);
            }
            opened => opened?,
        };
    Ok((OpenVolumeReply { bases: opened.bases, layers: opened.layers }, fds))
}

/// Allows containers to use a volume.
pub(crate) async fn trust(api: Api, request: VolumeRequest) -> Result<Empty, Failure> {
    api.ready_pool(&request.pool).await?;
    check_restored(&api, &api.pool_name(&request.pool), &request.volume)?;
    let order = FileRequest { file: volume_file(&request.volume) };
    api.await_reply(&request.pool, api.worker(&request.pool).call::<worker_api::Trust>(order)).await
}

/// Returns whether the caller is the hypervisor, which may delete volumes that are still in the specs of its systems.
fn is_hypervisor(caller: &Caller) -> bool {
    caller.daemon() == Some("hypervisor")
}

fn no_volume(api: &Api, pool: &Name, volume: &Name) -> Failure {
    Failure::not_found(format!(
        "there is no volume {volume} in pool {pool} on node {}; for a volume of another node, add --node NODE; to list all: \
         acpctl volume list",
        api.node()
    ))
}

fn reply(info: &FileInfo) -> VolumeReply {
    VolumeReply { format: info.format, size_bytes: info.virtual_size_bytes }
}
