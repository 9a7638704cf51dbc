//! Restore points: the frozen layers of a system as backups, restores and replicas use them.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_storage::{CHAIN_LAYERS_MAX, LayerId};
use acp_io_daemon::{Call, new_uid};
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::{deliver, pass_changes};
use acp_wire_api::{
    Empty,
    storage::{
        FrozenLayer, ListLayers, ListLayersReply, NameSnapshot, NameSnapshotReply, NameSnapshotRequest, OPEN_LAYER_MAX,
        OpenLayer, OpenLayerReply, OpenUnusedVolume, SetBase, SetBaseRequest, WriteLayer, WriteVolumeEnd,
    },
    worker::{self as worker_api, FileInfo, FileRef},
};
use acp_wire_model::snapshot::{Consistency, Label};

use crate::{
    api::{Api, volume_file},
    jobs::send_result,
    replicas,
    sending::TransferFuture,
    snapshots::{labelled, relabel},
    view::View,
};

/// Maximum number of repositories and nodes that have the same base.
const BASES_MAX: usize = 64;

/// Maximum time that the sender of a layer may send nothing, for example because its repository does not respond.
const SILENCE_MAX: Duration = Duration::from_secs(900);

/// Time limit for writing a complete layer to its disk.
const COMMIT_MAX: Duration = Duration::from_secs(3_600);

/// A labelled layer of a system.
#[derive(Clone, Debug)]
pub(crate) struct LabelledLayer {
    /// Name of the pool.
    pub(crate) pool: Name,
    pub(crate) volume: Name,
    pub(crate) layer: LayerId,
    pub(crate) label: Label,
    /// See [`FrozenLayer::depth`].
    pub(crate) depth: Option<u32>,
}

/// Returns the view after a new scan of all pools. Pools that cannot be used have the layers of their last scan.
pub(crate) async fn fresh_view(api: &Api) -> Result<View, Failure> {
    for (pool, _found) in api.synced_view().await?.pools.iter().filter(|(_name, pool)| !pool.is_unmounted_mirror()) {
        if let Err(failure) = api.fresh_pool(pool).await {
            tracing::info!(%pool, reason = %failure, "cannot look for new restore points in a pool");
        }
    }
    Ok(api.view())
}

/// Returns a random ID for a new layer.
pub(crate) fn new_layer_id() -> LayerId {
    LayerId(u32::try_from(new_uid().as_u128() & u128::from(u32::MAX)).unwrap_or_default())
}

/// Returns the labelled layers of a system.
pub(crate) fn layers_of(view: &View, system: Uid) -> Vec<LabelledLayer> {
    let own = labelled(view).filter(|(_, _, label, _)| label.system == system);
    let found = own.map(|(pool, info, label, (volume, layer))| LabelledLayer {
        depth: depth(view.pools[pool].status.files(), &volume, info),
        pool: pool.clone(),
        volume,
        layer,
        label: label.clone(),
    });
    found.collect()
}

/// Returns the number of files above a layer, up to its volume, if the volume depends on the layer.
fn depth(files: &[FileInfo], volume: &Name, layer: &FileInfo) -> Option<u32> {
    let below = |file: &FileRef| files.iter().find(|info| info.file == *file)?.backing.clone();
    let chain = std::iter::successors(Some(volume_file(volume)), below).take(CHAIN_LAYERS_MAX);
    chain.zip(0..).find_map(|(file, depth)| (file == layer.file).then_some(depth))
}

/// Lists the labelled layers of a system.
pub(crate) async fn list(api: Api, call: Call<ListLayers>) -> Result<ListLayersReply, Failure> {
    let view = fresh_view(&api).await?;
    let own = labelled(&view).filter(|(_, _, label, _)| label.system == call.request.system);
    let layers = own.map(|(pool, info, label, (volume, _layer))| FrozenLayer {
        depth: depth(view.pools[pool].status.files(), &volume, info),
        pool: view.pools[pool].uid,
        volume,
        size_bytes: info.virtual_size_bytes,
        label: label.clone(),
    });
    Ok(ListLayersReply { layers: layers.collect() })
}

/// Opens a frozen layer for reading.
pub(crate) async fn open(api: Api, call: Call<OpenLayer>) -> Result<(OpenLayerReply, Vec<OwnedFd>), Failure> {
    let request = call.request;
    api.ready_pool(&request.pool).await?;
    let order = worker_api::OpenLayerRequest {
        volume: request.volume.to_string(),
        restore_point: request.restore_point,
        since: request.since,
    };
    let worker = api.worker(&request.pool).deadline(OPEN_LAYER_MAX);
    api.await_reply(&request.pool, worker.call_fds::<worker_api::OpenLayer>(order, Vec::new())).await
}

/// Opens a volume that no system has for reading.
pub(crate) async fn open_unused(
    api: Api,
    call: Call<OpenUnusedVolume>,
) -> Result<(OpenLayerReply, Vec<OwnedFd>), Failure> {
    let (pool, volume) = (call.request.pool, call.request.volume);
    api.ready_pool(&pool).await?;
    crate::volumes::check_unused(&api, &pool, &volume).await?;
    let (worker, order) =
        (api.worker(&pool).deadline(OPEN_LAYER_MAX), worker_api::FileRequest { file: volume_file(&volume) });
    api.await_reply(&pool, worker.call_fds::<worker_api::OpenUnused>(order, Vec::new())).await
}

/// Returns whether the memory of a guest arrives before the changes of a new layer. Replicas have no memory.
pub(crate) fn has_memory(label: &Label) -> bool {
    label.consistency == Consistency::Memory && label.replica.is_none()
}

/// Creates a frozen layer from changes.
pub(crate) async fn write(
    api: Api,
    call: Call<WriteLayer>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let request = call.request;
    api.ready_pool(&request.pool).await?;
    if call.caller.node().is_some() {
        replicas::check_layer(&api, &call.caller, &request).await?;
    }
    let has_memory = has_memory(&request.label);
    let order = worker_api::WriteLayerRequest {
        volume: request.volume.to_string(),
        layer: new_layer_id().0,
        label: request.label,
        // Containers have no replicas.
        has_files: request.has_files && call.caller.node().is_none(),
        backing: request.backing,
        firmware: request.firmware,
        size_bytes: request.size_bytes,
    };
    let worker = api.worker(&request.pool);
    let (_empty, layer) = api.await_reply(&request.pool, worker.upgrade::<worker_api::WriteLayer>(order)).await?;
    let rest = move |mut stream: UpgradedStream| -> TransferFuture {
        Box::pin(async move {
            let from = &mut stream;
            let pass = move |mut to| async move {
                if has_memory {
                    pass_changes(&mut *from, &mut to, SILENCE_MAX).await?;
                }
                pass_changes(from, to, SILENCE_MAX).await
            };
            let said = deliver(layer, COMMIT_MAX, pass).await;
            let lost = |error| Failure::unavailable(format!("the layer has not been written completely: {error}"));
            let written = said.map_err(lost).and_then(|said| WriteVolumeEnd::read(&said));
            api.changed(&request.pool).await;
            send_result(written, stream).await;
        })
    };
    Ok((Empty {}, rest))
}

/// Makes a restore point the only base of a repository or node.
pub(crate) async fn set_base(api: Api, call: Call<SetBase>) -> Result<Empty, Failure> {
    let SetBaseRequest { system, base_for, restore_point } = call.request;
    let layers = layers_of(&fresh_view(&api).await?, system);
    let (new, old): (Vec<&LabelledLayer>, Vec<&LabelledLayer>) =
        layers.iter().partition(|found| Some(found.label.restore_point) == restore_point);
    if let Some(restore_point) = restore_point.filter(|_| new.is_empty()) {
        return Err(no_restore_point(restore_point));
    }
    // Mark the new base first, so that there is one at any time.
    for (found, is_base) in new.into_iter().map(|new| (new, true)).chain(old.into_iter().map(|old| (old, false))) {
        if found.label.base_for.contains(&base_for) == is_base {
            continue;
        }
        if is_base && found.label.base_for.len() >= BASES_MAX {
            let text = format!("a restore point is the base of at most {BASES_MAX} repositories and nodes");
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        found.relabel(&api, found.label.with_base(base_for, is_base)).await?;
    }
    publish(&api, &layers).await;
    Ok(Empty {})
}

/// Makes a restore point a snapshot.
pub(crate) async fn name(api: Api, call: Call<NameSnapshot>) -> Result<NameSnapshotReply, Failure> {
    let NameSnapshotRequest { system, restore_point, snapshot, until_ms } = call.request;
    let layers = layers_of(&fresh_view(&api).await?, system);
    let (own, others): (Vec<&LabelledLayer>, Vec<&LabelledLayer>) =
        layers.iter().partition(|found| found.label.restore_point == restore_point);
    if own.is_empty() {
        return Err(no_restore_point(restore_point));
    }
    // An earlier call may have been interrupted when only some of the disks had the name.
    let present = own.iter().find_map(|found| found.label.snapshot.clone());
    let snapshot = present.unwrap_or(snapshot);
    if let Some(other) = others.iter().find(|found| found.label.snapshot.as_ref() == Some(&snapshot)) {
        let text = format!("snapshot {}/{snapshot} already exists: choose another name", other.label.system_name);
        return Err(Failure::new(Code::AlreadyExists, text));
    }
    for found in own.iter().filter(|found| found.label.snapshot.is_none()) {
        let label = Label { snapshot: Some(snapshot.clone()), until_ms, ..found.label.clone() };
        found.relabel(&api, Some(label)).await?;
    }
    publish(&api, &layers).await;
    Ok(NameSnapshotReply { snapshot })
}

impl LabelledLayer {
    pub(crate) async fn relabel(&self, api: &Api, label: Option<Label>) -> Result<(), Failure> {
        relabel(api, &self.pool, (&self.volume, self.layer), &self.label, label).await
    }
}

/// Publishes the snapshots in the pools of these layers.
pub(crate) async fn publish(api: &Api, layers: &[LabelledLayer]) {
    let pools: std::collections::BTreeSet<&Name> = layers.iter().map(|found| &found.pool).collect();
    for pool in pools {
        api.changed(pool).await;
    }
}

pub(crate) fn no_restore_point(restore_point: Uid) -> Failure {
    Failure::not_found(format!("the system has no restore point {restore_point} on this node"))
}
