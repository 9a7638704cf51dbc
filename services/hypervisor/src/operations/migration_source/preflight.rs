//! Checks whether a system can be migrated, on the source and on the target.

use std::time::Duration;

use acp_base::{ByteSize, Failure, Uid};
use acp_core_system::{
    convergence::{Convergence, Workload},
    migrate,
};
use acp_io_rpc::{Backoff, Client, Replies, ServiceClient};
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest, ListRequest},
    hypervisor::{CheckMoveReply, MeasureLink, ReceiveSystem, ReceiveSystemReply, ReceiveSystemRequest},
    storage::{OpenVolume, OpenVolumeRequest},
    vmm::{Inspect, MeasureDirtyRate},
};
use acp_wire_model::{
    Kind, Object,
    resource::Named,
    snapshot::{Label, SnapshotStatus},
    system::DiskSpec,
    volume::VolumeStatus,
};
use tokio::time::timeout;

use super::MigrationPlan;
use crate::{
    guest::disks,
    host::{accelerator, passthrough::migration_obstacles},
    names::VMM,
    operations::migration_stream,
};

/// Time limit for the target to prepare: it creates a volume for each disk, and starts a QEMU. Neither takes longer for a large guest.
const READY_MAX: Duration = Duration::from_secs(120);

/// Time for which a migration waits while the target removes the data of an earlier attempt.
const REMOVAL_MAX: Duration = Duration::from_secs(10);

/// Open call to the target. The target keeps the transferred data as long as the call is open.
pub(super) type ReceiveCall = Replies<ReceiveSystem>;

impl MigrationPlan {
    /// Lists all obstacles of a migration, in addition to those that the state machine has found.
    pub(crate) async fn plan(&self, mut obstacles: Vec<String>, predicts: bool) -> Result<CheckMoveReply, Failure> {
        if !self.system.spec.is_container() || obstacles.is_empty() {
            obstacles.extend(self.obstacles().await?);
        }
        let disks = self.system.spec.disks.0.values().filter(|_disk| !self.system.spec.floating);
        let disks = disks.filter_map(|disk| disk.size_bytes);
        let disk_bytes = ByteSize(disks.map(ByteSize::bytes).sum());
        let mut reply =
            CheckMoveReply { obstacles, is_running: self.is_running, disk_bytes, duration_ms: None, pause_ms: None };
        if predicts && reply.obstacles.is_empty() {
            match self.workload().await.map(|workload| workload.predict()) {
                Ok((duration, pause)) => {
                    reply.duration_ms = u64::try_from(duration.as_millis()).ok();
                    reply.pause_ms = u64::try_from(pause.as_millis()).ok().filter(|_| self.is_running);
                }
                Err(failure) => tracing::info!(system = %self.system.name, %failure, "cannot predict a migration"),
            }
        }
        Ok(reply)
    }

    /// Returns an obstacle if something else needs an attached volume, because the migration ends by deleting it here.
    async fn other_user(&self, key: &str) -> Result<Option<String>, Failure> {
        let cluster = self.context.client.service("cluster");
        let list = async |kind| {
            cluster
                .list(ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) })
                .await
        };
        let own =
            GetRequest { node: Some(self.context.node()), local: Some(true), ..GetRequest::named(Kind::Volume, key) };
        let name = cluster.call::<Get>(own).await?.object.name;
        let is_above = |object: &Object| {
            let below = |status: VolumeStatus| {
                status
                    .backing
                    .filter(|backing| backing.kind == Kind::Volume)
                    .map(|backing| format!("{}/{}", status.pool, backing.name))
            };
            object.status_as().and_then(below).as_ref() == Some(&name)
        };
        let is_of_it = |object: &Object| {
            object.status_as().is_some_and(|status: SnapshotStatus| {
                status.system_uid != self.system.uid && status.volumes.contains(&name)
            })
        };
        let (volumes, snapshots) = (list(Kind::Volume).await?, list(Kind::Snapshot).await?);
        let user = volumes.into_iter().find(is_above).or_else(|| snapshots.into_iter().find(is_of_it));
        Ok(user.map(|user| {
            format!("{} {} needs volume {name} on this node: delete it, or detach the disk", user.kind, user.name)
        }))
    }

    /// Measures the guest and the link to the target.
    async fn workload(&self) -> Result<Workload, Failure> {
        let (mut memory, mut changed_per_s, mut misses_writes) = (ByteSize(0), ByteSize(0), false);
        if self.is_running {
            memory = self.used_memory.max(self.system.spec.huge_memory()).min(self.system.spec.memory_bytes);
            changed_per_s = ByteSize(self.vmm().call::<MeasureDirtyRate>(Empty {}).await?.changed_bytes);
            misses_writes = self.misses_writes().await?;
        }
        let (_empty, stream) = self.there().bulk().upgrade::<MeasureLink>(Empty {}).await?;
        let link_per_s =
            migration_stream::measure(stream).await.map_err(|error| Failure::unavailable(error.to_string()))?;
        Ok(Workload { disks: self.stored_bytes().await?, memory, changed_per_s, link_per_s, misses_writes })
    }

    /// Returns the space that the disks to copy use, with their snapshots and images.
    async fn stored_bytes(&self) -> Result<ByteSize, Failure> {
        let (cluster, spec, mut bytes) = (self.context.client.service("cluster"), &self.system.spec, 0);
        let get = async |request| {
            cluster.call::<Get>(GetRequest { local: Some(true), ..request }).await.map(|reply| reply.object)
        };
        for disk in spec.disks.0.values().filter(|_disk| !spec.floating) {
            let Some(name) = disks::key(disk) else { continue };
            let volume =
                get(GetRequest { node: Some(self.context.node()), ..GetRequest::named(Kind::Volume, name) }).await?;
            bytes += volume.status().and_then(|status| status.data["allocated_bytes"].as_u64()).unwrap_or_default();
            if let Some(image) = &disk.image {
                bytes +=
                    get(GetRequest::named(Kind::Image, image)).await?.spec["size_bytes"].as_u64().unwrap_or_default();
            }
        }
        let snapshots = self.snapshots().await?.into_iter().filter(|_snapshot| !spec.floating);
        Ok(ByteSize(bytes + snapshots.map(|snapshot| snapshot.allocated_bytes.0).sum::<u64>()))
    }

    /// See [`migrate::misses_writes`].
    pub(super) async fn misses_writes(&self) -> Result<bool, Failure> {
        let host = accelerator::machine_host(&self.system.verdict, &self.system.spec).await?;
        Ok(migrate::misses_writes(&host.accelerator, &self.vmm().call::<Inspect>(Empty {}).await?.qemu))
    }

    pub(super) fn vmm(&self) -> ServiceClient {
        self.context.client.instance(VMM, &self.system.uid.simple()).deadline(super::STEPS_DEADLINE)
    }

    async fn snapshots(&self) -> Result<Vec<SnapshotStatus>, Failure> {
        let request =
            ListRequest { kind: Some(Kind::Snapshot), selectors: Vec::new(), min_index: None, local: Some(true) };
        let snapshots = self.context.client.service("cluster").list(request).await?;
        Ok(snapshots
            .iter()
            .filter_map(Object::status_as::<SnapshotStatus>)
            .filter(|status| status.system_uid == self.system.uid)
            .collect())
    }

    pub(super) async fn obstacles(&self) -> Result<Vec<String>, Failure> {
        let (deadline, mut pause) =
            (tokio::time::Instant::now() + REMOVAL_MAX, Backoff::new(super::DECIDE_PAUSE, super::DECIDE_PAUSE));
        let mut reply = loop {
            let (_call, reply) = self.ask(None, false, None, Vec::new()).await?;
            if !reply.obstacles.iter().any(|text| text.contains(migration_stream::REMOVING))
                || !pause.until(deadline).await
            {
                break reply;
            }
        };
        if self.is_running {
            reply
                .obstacles
                .extend(migration_obstacles(&self.context.client, &self.system.name, &self.system.spec).await?);
        }
        if self.is_running && self.pause_max.is_some() {
            reply.obstacles.extend(
                Convergence::new(self.pause_max, self.misses_writes().await?).err().map(|failure| failure.message),
            );
        }
        for volume in self.attached_volumes() {
            reply.obstacles.extend(self.other_user(&volume).await?);
        }
        reply.obstacles.extend(self.branch_obstacle().await?);
        let halfway = self.system.check_reverted().err().map(|failure| failure.message);
        Ok(halfway.into_iter().chain(reply.obstacles).collect())
    }

    /// Asks the target for obstacles. With `disks`, the target also prepares for the system, as long as the call is
    /// open.
    pub(super) async fn ask(
        &self,
        disks: Option<Named<ByteSize>>,
        has_snapshots: bool,
        bases: Option<Named<Uid>>,
        additions: Vec<String>,
    ) -> Result<(ReceiveCall, ReceiveSystemReply), Failure> {
        let machine = if self.is_running { Some(crate::guest::identity::of_guest(&self.system).await?) } else { None };
        let (system, version) = (self.system.uid, self.version);
        let replicas = crate::guest::replicas::after_migration(&self.system, self.context.node_uid(), self.target);
        let request = ReceiveSystemRequest {
            system,
            version,
            machine,
            disks,
            has_snapshots,
            bases,
            replicas,
            additions,
            observed_generation: self.observed_generation,
        };
        let mut receiving = self.there().stream::<ReceiveSystem>(request).await?;
        let late = || Failure::unavailable(format!("{} did not answer within {READY_MAX:?}", self.to));
        let reply = timeout(READY_MAX, receiving.next()).await.map_err(|_elapsed| late())?;
        let reply = reply.unwrap_or_else(|| Err(late()))?;
        Ok((receiving, reply))
    }

    /// Returns the snapshot label of each layer of a disk, from the top down.
    pub(super) async fn frozen(&self, disk: &DiskSpec) -> Result<Vec<Option<Label>>, Failure> {
        let Some((pool, volume)) = disk.place() else { return Ok(Vec::new()) };
        let (pool, volume) = (pool.clone(), volume.clone());
        let request = OpenVolumeRequest { pool, volume, is_incoming: true, created_for: None, owner: None };
        let storage = self.context.client.service("storage");
        let (opened, _fds) = storage.call_fds::<OpenVolume>(request, Vec::new()).await?;
        // The disk of a clone also has layers that belong to the original system.
        let is_own = |label: &Label| label.system == self.system.uid;
        Ok(opened.layers.into_iter().map(|layer| layer.label.filter(is_own)).collect())
    }

    pub(super) fn there(&self) -> ServiceClient {
        self.at_target().service("hypervisor")
    }

    /// Returns a client for the services of the target.
    pub(super) fn at_target(&self) -> Client {
        let id = self.target.and_then(|target| target.to_string().parse().ok());
        self.context.client.on(Some(id.as_ref().unwrap_or(&self.to)))
    }
}
