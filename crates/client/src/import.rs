//! Sends the converted disks of an import to their pool. The job of the import deletes them if it fails.

use std::{fs::File, sync::Arc, time::Duration};

use acp_base::{ByteSize, Failure, Uid};
use acp_io_sparse_transfer::{TransferError, deliver, send};
use acp_wire_api::{
    orchestrator::import::ImportPlan,
    storage::{WriteVolume, WriteVolumeEnd, WriteVolumeRequest},
};
use acp_wire_model::image::DiskFormat;

use crate::Connection;

/// Time limit for the storage service to check a volume that has arrived.
const CHECK_MAX: Duration = Duration::from_secs(900);

/// Writes one qcow2 file into the volume of each disk that is not empty. `system` is the ID of the future system, and
/// `firmware` the state for its boot disk. `progress` gets the step, and the bytes that are done and in all.
pub async fn send_disks(
    acp: &Connection,
    plan: &ImportPlan,
    system: Uid,
    (files, mut firmware): (Vec<File>, Vec<acp_wire_api::storage::FirmwareContent>),
    progress: impl Fn(&str, u64, u64),
) -> Result<(), Failure> {
    let mut files = files.into_iter();
    for (index, disk) in plan.disks.iter().enumerate().filter(|(_index, disk)| !disk.is_empty) {
        let step = format!("upload {}/{}", plan.pool, disk.volume);
        let file = Arc::new(files.next().ok_or_else(|| Failure::internal("a disk was not converted"))?);
        let total = file.metadata().map_err(|error| Failure::internal(format!("{step}: {error}")))?.len();
        let request = WriteVolumeRequest {
            has_files: false,
            firmware: std::mem::take(&mut firmware),
            pool: plan.pool.clone(),
            volume: disk.volume.clone(),
            file_bytes: ByteSize(total),
            // Without a format, storage also checks that the partition table fits on the disk. That is not so for a data disk
            // that is a part of a RAID.
            format: (index > 0).then_some(DiskFormat::Qcow2),
            job: None,
            system: Some(system),
        };
        let (_empty, stream) = acp.service("storage")?.bulk().upgrade::<WriteVolume>(request).await?;
        let on_sent = |sent| {
            progress(&step, sent, total);
            Ok(())
        };
        let sending = |to| async move { send(&file, 0, to, on_sent).await.map_err(TransferError::Taker) };
        let end = deliver(stream, CHECK_MAX, sending).await.map_err(|error| Failure::unavailable(error.to_string()));
        end.and_then(|end| WriteVolumeEnd::read(&end)).map_err(|failure| failure.context(&step))?;
    }
    Ok(())
}
