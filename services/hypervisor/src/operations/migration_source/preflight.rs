//! Checks whether a system can be migrated, on the source and on the target.

use std::time::Duration;

use acp_base::{ByteSize, Failure, Uid};
use acp_io_rpc::{Client, Replies, ServiceClient};
use acp_wire_api::{
    cluster::ListRequest,
    hypervisor::{CheckMoveReply, ReceiveSystem, ReceiveSystemReply, ReceiveSystemRequest},
    storage::{OpenVolume, OpenVolumeRequest},
};
use acp_wire_model::{
    Kind, Object,
    resource::Named,
    snapshot::{Consistency, Label, SnapshotStatus},
    system::DiskSpec,
};
use tokio::time::timeout;

use super::MigrationPlan;
use crate::host::{accelerator, passthrough::migration_obstacles};

/// Time limit for the target to prepare: it creates a volume for each disk, and starts a QEMU.
const READY_MAX: Duration = Duration::from_secs(120);

/// Open call to the target. The target keeps the transferred data as long as the call is open.
pub(super) type ReceiveCall = Replies<ReceiveSystem>;

impl MigrationPlan {
    /// Lists all obstacles of a migration, in addition to those that the state machine has found.
    pub(crate) async fn plan(&self, mut obstacles: Vec<String>) -> Result<CheckMoveReply, Failure> {
        if !self.system.spec.is_container() || obstacles.is_empty() {
            obstacles.extend(self.obstacles().await?);
        }
        let disks = self.system.spec.disks.0.values().filter(|_disk| !self.system.spec.floating);
        let disks = disks.filter_map(|disk| disk.size_bytes);
        let disk_bytes = ByteSize(disks.map(ByteSize::bytes).sum());
        Ok(CheckMoveReply { obstacles, is_running: self.is_running, disk_bytes })
    }

    pub(super) async fn obstacles(&self) -> Result<Vec<String>, Failure> {
        // The target uses disks in shared pools where they are.
        let is_local = !self.system.spec.floating;
        let staying = if is_local { self.staying_snapshots().await? } else { Vec::new() };
        let kept = (!staying.is_empty()).then(|| {
            format!(
                "snapshots with memory, and those that a revert has left behind, cannot be migrated; delete them first: \
                 acpctl snapshot delete {}",
                staying.join(" ")
            )
        });
        let (_call, mut reply) = self.ask(None, false, None, Vec::new()).await?;
        if self.is_running {
            reply
                .obstacles
                .extend(migration_obstacles(&self.context.client, &self.system.name, &self.system.spec).await?);
        }
        let halfway = self.system.check_reverted().err().map(|failure| failure.message);
        Ok(kept.into_iter().chain(halfway).chain(reply.obstacles).collect())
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
        let machine = if self.is_running {
            Some(accelerator::machine_host(&self.system.verdict, &self.system.spec).await?)
        } else {
            None
        };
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

    /// Lists the snapshots that cannot be migrated: those that are not layers below the current disks, and those with
    /// memory.
    async fn staying_snapshots(&self) -> Result<Vec<String>, Failure> {
        let request =
            ListRequest { kind: Some(Kind::Snapshot), selectors: Vec::new(), min_index: None, local: Some(true) };
        let snapshots = self.context.client.service("cluster").list(request).await?;
        let mut found: Vec<SnapshotStatus> = snapshots.iter().filter_map(Object::status_as).collect();
        found.retain(|status| status.system_uid == self.system.uid);
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let mut labels = Vec::new();
        for disk in self.system.spec.disks.0.values() {
            labels.extend(self.frozen(disk).await?.into_iter().flatten());
        }
        let goes = |status: &SnapshotStatus| {
            let mut its = labels.iter().filter(|label| label.snapshot.as_ref() == Some(&status.snapshot)).peekable();
            its.peek().is_some() && its.all(|label| label.consistency != Consistency::Memory)
        };
        found.retain(|status| !goes(status));
        Ok(found.into_iter().map(|status| format!("{}/{}", status.system, status.snapshot)).collect())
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
