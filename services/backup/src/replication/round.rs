//! One transfer to a replica: freezes the disks, and sends each labelled layer that the other node lacks.
//!
//! **Invariants**: nothing records the last transfer; each one compares the layers of both nodes. The base of the previous
//! state is released only when the other node has confirmed the new one.

use std::{io, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::work::Work;
use acp_io_daemon::{new_uid, wall_now};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{Client, ServiceClient};
use acp_io_sparse_transfer::{Pacer, deliver, send_changes};
use acp_wire_api::{
    hypervisor::TakeRestorePointRequest,
    storage::{
        CompleteReplica, CompleteReplicaRequest, FrozenLayer, ListLayers, ListLayersRequest, OPEN_LAYER_MAX, OpenLayer,
        OpenLayerRequest, SetBase, SetBaseRequest, TrimReplica, TrimReplicaRequest, WriteLayer, WriteLayerRequest,
        WriteVolumeEnd,
    },
};
use acp_wire_model::{Kind, Object, replica::ReplicaPart, snapshot::Label, system::SystemSpec};

use super::Pair;
use crate::{
    api::Api,
    firmware, freezing,
    parents::{Disk, has_layer},
};

/// Maximum time without progress of a transfer.
const SILENCE: Duration = Duration::from_secs(120);

/// Time limit for the other node to write a layer to its disk.
const END_LIMIT: Duration = Duration::from_secs(3_600);

/// Updates the replica of a system. Returns the amount of data that was sent.
pub(super) async fn perform(
    api: &Api,
    pair: Pair,
    (system, disks): (&Object, &[Disk]),
    (target, pacer): (&Name, &Pacer),
    job: Option<&JobHandle>,
) -> Result<ByteSize, Failure> {
    check(api, system, disks, target).await?;
    let name = system.name.parse().map_err(|error| Failure::internal(format!("{}: {error}", system.name)))?;
    let round = Round { api, pair, disks, job, target, pacer, there: api.client().on(Some(target)) };
    let (theirs, base) = round.compare().await.map_err(|failure| failure.context(target))?;
    // An interrupted transfer may have left another base.
    round.set_base(base).await?;
    round.step("freezing the disks", None);
    let (new_point, begun_ms) = (new_uid(), wall_now().0);
    let request =
        TakeRestorePointRequest { name, restore_point: new_point, base_for: pair.node, is_scheduled: job.is_none() };
    let (mut hold, restore_point) = freezing::freeze(api, request).await?;
    let sent = tokio::select! {
        sent = round.send(restore_point, &theirs) => sent,
        failure = freezing::ended(&mut hold) => Err(match failure.code {
            Code::Conflict => failure.busy_with(Work::Leave.name()),
            _ => failure,
        }),
    };
    let (sent, mut labels) = match sent {
        Ok(sent) => sent,
        Err(failure) => return round.set_base(base).await.and(Err(failure)),
    };
    // An earlier restore point is still the present state, so the replica is as young as this transfer.
    for label in labels.iter_mut().filter(|label| label.restore_point == restore_point && restore_point != new_point) {
        label.taken_ms = begun_ms;
    }
    point("backup.replica.sent")?;
    super::note(api, pair, true).await?;
    // If the reply is lost, both bases stay until the next transfer finds out which one the other node has.
    let request = CompleteReplicaRequest { system: pair.system, restore_point, labels };
    round.storage_there().call::<CompleteReplica>(request).await.map_err(|failure| failure.context(target))?;
    point("backup.replica.completed")?;
    round.set_base(Some(restore_point)).await?;
    // This node may have had a replica before the system came here.
    api.service("storage").call::<TrimReplica>(TrimReplicaRequest { system: pair.system, keep: None }).await?;
    Ok(sent)
}

/// Checks that a system can have a replica on this node, and could run there.
async fn check(api: &Api, system: &Object, disks: &[Disk], target: &Name) -> Result<(), Failure> {
    let name = &system.name;
    if *target == api.context.node() {
        return Err(Failure::invalid(format!("system {name} is on {target}: choose another node for its replica")));
    }
    if system.spec_as::<SystemSpec>().is_ok_and(|spec| spec.is_container()) {
        return Err(Failure::precondition(format!(
            "{name} is a container, and cannot have replicas; back it up instead"
        )));
    }
    for disk in disks {
        let Some(pool) = api.find(Kind::Pool, disk.pool.as_str()).await? else { continue };
        let lacks = |nodes: &Vec<serde_json::Value>| !nodes.iter().any(|node| node == target.as_str());
        let reason = if pool.spec["shared"] == true {
            "which is shared: make the system floating instead".to_owned()
        } else if pool.spec["driver"] == "mirror" {
            "which is a mirror, and cannot have replicas: back the system up instead".to_owned()
        } else if pool.spec["nodes"].as_array().is_some_and(lacks) {
            format!("which {target} does not have: add the node to the pool")
        } else {
            continue;
        };
        return Err(Failure::precondition(format!("disk {} is in pool {}, {reason}", disk.name, pool.name)));
    }
    Ok(())
}

struct Round<'a> {
    api: &'a Api,
    pair: Pair,
    disks: &'a [Disk],
    job: Option<&'a JobHandle>,
    target: &'a Name,
    pacer: &'a Pacer,
    /// Client for the services of the other node.
    there: Client,
}

impl Round<'_> {
    fn step(&self, step: &str, percent: Option<u32>) {
        self.job.inspect(|job| job.step(step, percent));
    }

    fn storage_there(&self) -> ServiceClient {
        self.there.service("storage")
    }

    async fn layers(&self, storage: ServiceClient) -> Result<Vec<FrozenLayer>, Failure> {
        storage.call::<ListLayers>(ListLayersRequest { system: self.pair.system }).await.map(|reply| reply.layers)
    }

    async fn set_base(&self, restore_point: Option<Uid>) -> Result<(), Failure> {
        let request = SetBaseRequest { system: self.pair.system, base_for: self.pair.node, restore_point };
        self.api.service("storage").call::<SetBase>(request).await.map(drop)
    }

    /// Deletes the useless remains of interrupted transfers. Returns the layers of the replica, and its state if this node
    /// still has that too.
    async fn compare(&self) -> Result<(Vec<FrozenLayer>, Option<Uid>), Failure> {
        self.step(&format!("waiting for {} to list its replica", self.target), None);
        let own = self.layers(self.api.service("storage")).await?;
        let point = |layer: &FrozenLayer| layer.label.restore_point;
        let keep = Some(own.iter().filter(|layer| layer.label.snapshot.is_some()).map(point).collect());
        self.storage_there().call::<TrimReplica>(TrimReplicaRequest { system: self.pair.system, keep }).await?;
        let mut theirs = self.layers(self.storage_there()).await?;
        theirs.retain(|layer| layer.label.replica.is_some());
        let newest = theirs.iter().filter(|layer| layer.label.replica == Some(ReplicaPart::Newest));
        let common = newest.filter(|layer| own.iter().any(|own| point(own) == point(layer)));
        let base = common.max_by_key(|layer| layer.label.taken_ms).map(point);
        Ok((theirs, base))
    }

    /// Sends the layers up to this restore point, from the lowest one. Returns the amount of data and their labels.
    async fn send(&self, restore_point: Uid, theirs: &[FrozenLayer]) -> Result<(ByteSize, Vec<Label>), Failure> {
        let own = self.layers(self.api.service("storage")).await?;
        let (mut sent, mut labels) = (0, Vec::<Label>::new());
        for disk in self.disks {
            let chain = below(disk, &own, restore_point);
            let missing =
                || Failure::new(Code::Conflict, format!("disk {} was changed meanwhile: try again", disk.name));
            chain.last().ok_or_else(missing)?;
            let mut previous = None;
            for layer in chain {
                let label = &layer.label;
                if !has_layer(disk, theirs, label.restore_point) {
                    match self.send_layer(disk, label, previous).await {
                        Ok(bytes) => sent += bytes,
                        // A snapshot or the base of a backup was deleted meanwhile.
                        Err(failure) if failure.code == Code::NotFound && label.restore_point != restore_point => {
                            continue;
                        }
                        Err(failure) => return Err(failure),
                    }
                    point("backup.replica.layer-sent")?;
                }
                previous = Some(label.restore_point);
                if !labels.iter().any(|known| known.restore_point == label.restore_point) {
                    labels.push(label.clone());
                }
            }
        }
        Ok((ByteSize(sent), labels))
    }

    /// Sends the differences between a layer and an earlier one, or all its data.
    async fn send_layer(&self, disk: &Disk, label: &Label, since: Option<Uid>) -> Result<u64, Failure> {
        let (pool, volume) = (disk.pool.clone(), disk.volume.clone());
        let request =
            OpenLayerRequest { pool: pool.clone(), volume: volume.clone(), restore_point: label.restore_point, since };
        let storage = self.api.service("storage").deadline(OPEN_LAYER_MAX);
        let (opened, mut fds) = storage.call_fds::<OpenLayer>(request, Vec::new()).await?;
        let socket = fds.pop().ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?;
        let failed = |error| Failure::unavailable(format!("disk {} was not sent completely: {error}", disk.name));
        let source = blocking(move || acp_io_nbd::Client::new(socket, SILENCE)).await.map_err(failed)?;
        let label = Label { replica: Some(ReplicaPart::Incomplete), ..label.clone() };
        let firmware = firmware::of_layer(self.api, disk, label.restore_point).await?;
        let request = WriteLayerRequest {
            firmware,
            pool,
            volume,
            label,
            has_files: false,
            backing: since,
            size_bytes: opened.size_bytes,
        };
        let (_empty, layer) = self.storage_there().bulk().upgrade::<WriteLayer>(request).await?;
        let total: u64 = opened.extents.iter().filter(|extent| !extent.is_zero).map(|extent| extent.bytes).sum();
        let (step, mut done) = (format!("sending disk {}", disk.name), 0);
        let say = |bytes: u64| {
            done += bytes;
            self.step(&step, u32::try_from(done * 100 / total.max(1)).ok());
        };
        let read = move |offset, data: &mut [u8]| source.read(offset, data).map_err(io::Error::other);
        let parts = opened.extents.iter().map(|part| (part.offset..part.offset + part.bytes, part.is_zero)).collect();
        let said = deliver(layer, END_LIMIT, |to| send_changes(read, parts, (to, self.pacer, SILENCE), say)).await;
        WriteVolumeEnd::read(&said.map_err(failed)?).map(|()| total).map_err(|failure| failure.context(self.target))
    }
}

/// Returns the complete layers of a disk up to a restore point, from the lowest one.
fn below<'a>(disk: &Disk, layers: &'a [FrozenLayer], restore_point: Uid) -> Vec<&'a FrozenLayer> {
    let mut chain: Vec<_> = layers.iter().filter(|layer| disk.has(layer) && layer.depth.is_some()).collect();
    chain.sort_by_key(|layer| std::cmp::Reverse(layer.depth));
    chain.truncate(chain.iter().position(|layer| layer.label.restore_point == restore_point).map_or(0, |at| at + 1));
    chain.retain(|layer| layer.label.started_ms.is_none() || layer.label.restore_point == restore_point);
    chain
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, acp_io_nbd::NbdError> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?.map_err(io::Error::other)
}
