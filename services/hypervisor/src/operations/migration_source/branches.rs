//! Transfer of the snapshots that a revert has left behind. They are not below the disks, so storage reads them, not QEMU.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Seek as _},
    os::unix::fs::FileExt as _,
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{convergence::silent_work_max, migrate};
use acp_io_sparse_transfer::{deliver, send_changes};
use acp_wire_api::{
    Empty,
    daemon::GetHealth,
    hypervisor::{TransferSnapshot, TransferSnapshotRequest},
    storage::{
        FrozenLayer, ListLayers, ListLayersRequest, OPEN_LAYER_MAX, OpenLayer, OpenLayerRequest, ReadFirmware,
        ReadFirmwareRequest, WriteVolumeEnd,
    },
};
use acp_wire_model::{
    format::Format,
    snapshot::{Consistency, Label},
    system::DiskSpec,
};

use super::{MigrationPlan, OutgoingMigration};
use crate::operations::migration_stream::{SENT, percent};

/// Maximum time without progress of a transfer.
const SILENCE: Duration = Duration::from_secs(120);

impl MigrationPlan {
    /// Returns the labelled layers of the disks that are copied, each disk with its name.
    async fn layers(&self) -> Result<Vec<(&Name, &DiskSpec, Vec<FrozenLayer>)>, Failure> {
        if self.system.spec.floating {
            return Ok(Vec::new());
        }
        let request = ListLayersRequest { system: self.system.uid };
        let all = self.context.client.service("storage").call::<ListLayers>(request).await?.layers;
        let of_disk = |disk: &DiskSpec| {
            let is_its = |layer: &&FrozenLayer| {
                disk.place()
                    .is_some_and(|(pool, volume)| layer.volume == *volume && layer.pool.to_string() == pool.as_str())
            };
            all.iter().filter(is_its).cloned().collect()
        };
        Ok(self.system.spec.disks.0.iter().map(|(name, disk)| (name, disk, of_disk(disk))).collect())
    }

    /// Returns an obstacle if the system has such snapshots, and the target has format 2, which lacks `TransferSnapshot`.
    pub(super) async fn branch_obstacle(&self) -> Result<Option<String>, Failure> {
        let level = self.there().call::<GetHealth>(Empty {}).await?.feature_level;
        if Format::of_level(level) >= Format::Three {
            return Ok(None);
        }
        let (disks, to) = (self.layers().await?, &self.to);
        let branches = disks.iter().flat_map(|(_name, _disk, layers)| migrate::branches(layers.iter()));
        let snapshots = branches.filter_map(|(layer, _base)| layer.label.snapshot.as_ref());
        let snapshots: BTreeSet<String> =
            snapshots.map(|snapshot| format!("{}/{snapshot}", self.system.name)).collect();
        Ok((!snapshots.is_empty()).then(|| {
            format!(
                "node {to} runs an earlier version of ACP, which cannot receive snapshots that a revert has left behind; upgrade \
                 {to} first, or delete them: acpctl snapshot delete {}",
                Vec::from_iter(snapshots).join(" ")
            )
        }))
    }
}

impl OutgoingMigration {
    /// Sends these snapshots. The target must have those below the disks.
    pub(super) async fn copy_branches(&self) -> Result<(), Failure> {
        for (name, disk, layers) in self.journey.layers().await? {
            for (layer, base) in migrate::branches(layers.iter()) {
                match self.copy_branch((name, disk), &layer.label, base).await {
                    // The base has no room for another layer above it.
                    Err(failure) if failure.code == Code::FailedPrecondition && base.is_some() => {
                        self.copy_branch((name, disk), &layer.label, None).await?;
                    }
                    copied => copied?,
                }
            }
        }
        self.traffic.note();
        Ok(())
    }

    async fn copy_branch(
        &self,
        (name, disk): (&Name, &DiskSpec),
        label: &Label,
        base: Option<Uid>,
    ) -> Result<(), Failure> {
        let (pool, volume) = disk.place().ok_or_else(|| crate::names::incomplete(name))?;
        let (storage, to) = (self.journey.context.client.service("storage").deadline(OPEN_LAYER_MAX), &self.journey.to);
        let (pool, volume, restore_point) = (pool.clone(), volume.clone(), label.restore_point);
        let request = OpenLayerRequest { pool: pool.clone(), volume: volume.clone(), restore_point, since: base };
        let (opened, mut fds) = storage.call_fds::<OpenLayer>(request, Vec::new()).await?;
        let socket = fds.pop().ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?;
        let failed = |error| Failure::unavailable(format!("cannot copy a snapshot of disk {name} to {to}: {error}"));
        let connect = move || acp_io_nbd::Client::new(socket, SILENCE).map_err(io::Error::other);
        let source = tokio::task::spawn_blocking(connect).await.map_err(io::Error::from).flatten().map_err(failed)?;
        let request = ReadFirmwareRequest { pool, volume, restore_point: Some(restore_point) };
        let firmware = storage.call::<ReadFirmware>(request).await?.firmware;
        let memory = match label.consistency {
            Consistency::Memory => Some(with_length(self.open_memory(name, label).await?).map_err(failed)?),
            Consistency::Crash | Consistency::Files | Consistency::Off => None,
        };
        let (disk, label, size_bytes) = (name.clone(), label.clone(), opened.size_bytes);
        let request = TransferSnapshotRequest { disk, label, backing: base, size_bytes, firmware };
        let (_empty, stream) = self.journey.there().bulk().upgrade::<TransferSnapshot>(request).await?;
        let total: u64 = opened.extents.iter().filter(|part| !part.is_zero).map(|part| part.bytes).sum();
        let total = total + memory.as_ref().map_or(0, |(_file, bytes)| *bytes);
        let (step, mut done) = (format!("copying snapshots to {to}"), 0);
        let mut say = |bytes| {
            done += bytes;
            self.job.step(&step, percent(done, total));
        };
        let read = move |offset, data: &mut [u8]| source.read(offset, data).map_err(io::Error::other);
        let parts = opened.extents.iter().map(|part| (part.offset..part.offset + part.bytes, part.is_zero)).collect();
        let send = |mut to| async move {
            if let Some((file, bytes)) = memory {
                // Storage expects the memory first, and takes its length from the zeros.
                let read = move |offset, data: &mut [u8]| file.read_exact_at(data, offset);
                let parts = vec![(0..bytes, true), (0..bytes, false)];
                send_changes(read, parts, (&mut to, &SENT, SILENCE), &mut say).await?;
            }
            send_changes(read, parts, (to, &SENT, SILENCE), say).await
        };
        let answer = deliver(stream, silent_work_max(acp_base::ByteSize(total)), send).await.map_err(failed)?;
        WriteVolumeEnd::read(&answer).map(drop).map_err(|failure| failure.context(to))
    }
}

/// Adds the length of a file, which may be a block device.
fn with_length(mut file: File) -> io::Result<(File, u64)> {
    file.seek(io::SeekFrom::End(0)).map(|bytes| (file, bytes))
}
