//! Snapshots of containers. A running container is paused while storage copies its volumes, or while its layered disks get
//! new layers.

use acp_base::Failure;
use acp_wire_api::{
    Empty,
    storage::{OpenVolume, OpenVolumeRequest},
    vmm::Quiesce,
};
use acp_wire_model::snapshot::{Consistency, Label};

use super::{Disk, DiskChains, FREEZE_DEADLINE};
use crate::names::VMM;

impl DiskChains {
    pub(super) async fn freeze_files(&self, label: Label) -> Result<(), Failure> {
        if !self.is_running {
            return self.freeze(&label, None).await;
        }
        self.while_paused(self.freeze(&Label { consistency: Consistency::Files, ..label }, None)).await
    }

    /// Refuses a volume that the container could not start with. A restore trusts the disks in the backup of a container.
    pub(super) async fn check_files(&self, (_, pool, volume): &Disk) -> Result<(), Failure> {
        let mut disks = self.system.spec.disks.0.values().filter(|disk| disk.mount.is_some() && !self.is_running);
        let Some(disk) = disks.find(|disk| disk.place() == Some((pool, volume))) else { return Ok(()) };
        let (pool, volume, owner) = (pool.clone(), volume.clone(), Some(disk.owner(self.uid)));
        let request = OpenVolumeRequest { pool, volume, is_incoming: true, created_for: None, owner };
        self.storage().call_fds::<OpenVolume>(request, Vec::new()).await.map(drop)
    }

    /// Performs work while the container is paused and its files are written to its disks.
    pub(super) async fn while_paused<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let ended =
            || Failure::unavailable(format!("container {} was not paused until its snapshot was complete", self.name));
        let mut paused = self.client.instance(VMM, &self.uid.simple()).stream::<Quiesce>(Empty {}).await?;
        let reply = tokio::time::timeout(FREEZE_DEADLINE, paused.next()).await;
        reply.ok().flatten().ok_or_else(ended)??;
        tokio::select! {
            done = work => done,
            // The disks that are not frozen yet would be from a later time.
            _reply = paused.next() => Err(ended()),
        }
    }
}
