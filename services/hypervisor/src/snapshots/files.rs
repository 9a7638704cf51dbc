//! Snapshots of containers. A running container is paused while storage copies its volumes, or while its layered disks get
//! new layers.

use acp_base::Failure;
use acp_wire_api::{Empty, vmm::Quiesce};
use acp_wire_model::snapshot::{Consistency, Label};

use super::{DiskChains, FREEZE_DEADLINE};
use crate::effects::VMM;

impl DiskChains {
    pub(super) async fn freeze_files(&self, label: Label) -> Result<(), Failure> {
        if !self.is_running {
            return self.freeze(&label, None).await;
        }
        self.while_paused(self.freeze(&Label { consistency: Consistency::Files, ..label }, None)).await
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
