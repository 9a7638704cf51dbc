//! UEFI variables and TPM state in backups and replicas.

use acp_base::{Code, Failure, Uid};
use acp_wire_api::storage::{FirmwareContent, OpenFirmware, OpenFirmwareRequest, ReadFirmware, ReadFirmwareRequest};
use acp_wire_model::resource::Named;

use crate::{api::Api, files::from_file, new_system::read, parents::Disk, repository::Repository};

/// File of a backup with the firmware state by the names of the disks. It is absent if no disk has any.
pub(crate) const FILE: &str = "firmware.json";

/// Returns the state of a disk at a restore point.
pub(crate) async fn of_layer(api: &Api, disk: &Disk, restore_point: Uid) -> Result<Vec<FirmwareContent>, Failure> {
    let (pool, volume) = (disk.pool.clone(), disk.volume.clone());
    let request = ReadFirmwareRequest { pool, volume, restore_point: Some(restore_point) };
    Ok(api.service("storage").call::<ReadFirmware>(request).await?.firmware)
}

/// Returns the state of a disk in a backup.
pub(crate) async fn of_backup(
    repository: &Repository,
    backup: &str,
    disk: &Disk,
) -> Result<Vec<FirmwareContent>, Failure> {
    let mut all: Named<Vec<FirmwareContent>> = match read(repository, backup, FILE).await {
        Err(failure) if failure.code == Code::NotFound => return Ok(Vec::new()),
        file => from_file(FILE, file?)?,
    };
    Ok(all.0.remove(&disk.name).unwrap_or_default())
}

/// Gives the volume of an instant restore the files that it lacks. Existing files stay, because the guest may have changed them.
pub(crate) async fn restore_missing(
    api: &Api,
    repository: &Repository,
    backup: &str,
    disk: &Disk,
) -> Result<(), Failure> {
    for initial in of_backup(repository, backup, disk).await? {
        let request = OpenFirmwareRequest { pool: disk.pool.clone(), volume: disk.volume.clone(), initial };
        api.service("storage").call_fds::<OpenFirmware>(request, Vec::new()).await?;
    }
    Ok(())
}
