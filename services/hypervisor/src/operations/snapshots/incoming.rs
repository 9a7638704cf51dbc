//! Snapshots of disks that QEMU receives during a migration. They are the same as those on the source.

use std::{fs::File, io, os::fd::OwnedFd};

use acp_base::{ByteSize, Failure};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::storage::FreezeVolumeRequest;
use acp_wire_model::snapshot::Label;
use tokio::io::AsyncReadExt as _;

use super::{DiskChains, new_layer};
use crate::operations::migration_stream::{Traffic, forward};

impl DiskChains {
    /// Freezes the only disk of this value. With `memory`, reads the saved memory of the snapshot from there.
    pub(crate) async fn freeze_coming(
        &self,
        label: &Label,
        mut memory: Option<&mut UpgradedStream>,
    ) -> Result<(), Failure> {
        let broken =
            |error: io::Error| Failure::unavailable(format!("cannot receive the memory of a snapshot: {error}"));
        let (layer, disk @ (_slot, pool, volume)) = (new_layer(), &self.disks[0]);
        let memory_bytes = match &mut memory {
            Some(stream) => Some(ByteSize(stream.read_u64().await.map_err(broken)?)),
            None => None,
        };
        let (pool, volume) = (pool.clone(), volume.clone());
        let request = FreezeVolumeRequest {
            pool,
            volume,
            layer,
            revert_to: None,
            label: None,
            layers_free: 0,
            is_running: true,
            has_files: false,
            memory_bytes,
            until_ms: None,
        };
        let mut fds = self.freeze_volume(request).await?;
        if let Some((stream, bytes)) = memory.zip(memory_bytes) {
            let file = fds.pop().ok_or_else(|| Failure::internal("storage returned no descriptor for the memory"))?;
            store(stream, file, bytes).await.map_err(broken)?;
        }
        self.while_guest_runs(self.switch(Vec::new(), fds)).await?;
        self.keep(disk, layer, Some(label.clone())).await
    }
}

async fn store(stream: &mut UpgradedStream, file: OwnedFd, bytes: ByteSize) -> io::Result<()> {
    let (mut file, mut rest) = (tokio::fs::File::from_std(File::from(file)), stream.take(bytes.0));
    forward(&mut rest, &mut file, &Traffic::new()).await?;
    if rest.limit() > 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { file.sync_all().await }
}
