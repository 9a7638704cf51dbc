//! Snapshots of containers. Storage copies their volumes, and a running container is paused meanwhile.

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
        let ended =
            || Failure::unavailable(format!("container {} was not paused until its disks were copied", self.name));
        let mut paused = self.client.instance(VMM, &self.uid.simple()).stream::<Quiesce>(Empty {}).await?;
        let reply = tokio::time::timeout(FREEZE_DEADLINE, paused.next()).await;
        reply.ok().flatten().ok_or_else(ended)??;
        let label = Label { consistency: Consistency::Files, ..label };
        tokio::select! {
            frozen = self.freeze(&label, None) => frozen,
            // The disks that are not copied yet would be from a later time.
            _reply = paused.next() => Err(ended()),
        }
    }
}
