//! Transfer of the memory that a snapshot has saved.

use std::{fs::File, io};

use acp_base::{ByteSize, Failure, Name};
use acp_core_system::convergence::silent_work_max;
use acp_wire_api::{
    hypervisor::{FreezePartRequest, FreezePartWithMemory},
    storage::{OpenMemory, OpenMemoryRequest},
};
use acp_wire_model::snapshot::Label;
use tokio::{
    io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _},
    time::timeout,
};

use super::OutgoingMigration;
use crate::operations::migration_stream::forward;

fn snapshot_of(label: &Label) -> Result<&Name, Failure> {
    label.snapshot.as_ref().ok_or_else(|| Failure::internal("a snapshot with memory has no name"))
}

impl OutgoingMigration {
    /// Opens the memory that a snapshot has saved next to a disk.
    pub(super) async fn open_memory(&self, disk: &Name, label: &Label) -> Result<File, Failure> {
        let place = self.journey.system.spec.disks.0.get(disk).and_then(|disk| disk.place());
        let (pool, volume) = place.ok_or_else(|| crate::names::incomplete(disk))?;
        let (pool, volume, snapshot) = (pool.clone(), volume.clone(), snapshot_of(label)?.clone());
        let open = OpenMemoryRequest { pool, volume, snapshot, system: self.journey.system.uid };
        let (_reply, mut fds) =
            self.journey.context.client.service("storage").call_fds::<OpenMemory>(open, Vec::new()).await?;
        fds.pop().map(File::from).ok_or_else(|| Failure::internal("storage returned no descriptor for the memory"))
    }

    /// Makes the target create a snapshot from the data that it has received, and sends the snapshot's memory.
    pub(super) async fn freeze_with_memory(&self, request: FreezePartRequest) -> Result<(), Failure> {
        let snapshot = snapshot_of(&request.label)?.clone();
        let to = &self.journey.to;
        self.job.step(&format!("copying the memory of snapshot {snapshot} to {to}"), None);
        let failed = |error: io::Error| {
            Failure::unavailable(format!(
                "cannot copy the memory of snapshot {snapshot} to {to}, which may lack space: {error}"
            ))
        };
        let mut file = tokio::fs::File::from_std(self.open_memory(&request.disk, &request.label).await?);
        let bytes = file.seek(io::SeekFrom::End(0)).await.map_err(failed)?;
        file.rewind().await.map_err(failed)?;
        let (_empty, mut stream) = self.journey.there().bulk().upgrade::<FreezePartWithMemory>(request).await?;
        self.traffic.note();
        tokio::select! {
            sent = async { stream.write_u64(bytes).await?; forward(file, &mut stream, &self.traffic).await } => sent.map_err(failed)?,
            failure = self.traffic.stalled() => return Err(failure),
        }
        let stored = timeout(silent_work_max(ByteSize(bytes)), stream.read_u8()).await;
        self.traffic.note();
        stored.unwrap_or_else(|elapsed| Err(elapsed.into())).map(drop).map_err(failed)
    }
}
