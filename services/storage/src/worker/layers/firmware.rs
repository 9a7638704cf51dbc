//! UEFI variables and TPM state. A volume has up to three files, which QEMU and swtpm write. A frozen layer has one file
//! with a copy of them.
//!
//! **Invariant**: the state of a new volume or layer is durable before the volume or layer appears.

use std::{
    fs::{File, Permissions},
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
};

use acp_base::BootInstant;
use acp_core_storage::PoolFile;
use acp_wire_api::{
    Empty,
    storage::{
        FIRMWARE_FILE_BYTES_MAX, FirmwareContent, FirmwareFile, OpenFirmwareRequest, ReadFirmwareReply,
        ReadFirmwareRequest, WriteFirmwareRequest,
    },
    worker::FileRef,
};
use rustix::{fs::OFlags, io::Errno};

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::{Directory, if_exists},
    inventory::{self, Inventory},
    sidecar::beside,
    staged::{StagedFile, check_until},
    store::{Folder, is_device},
    volume::check_free,
};

/// Extension of the file of a layer.
pub(crate) const OF_LAYER: &str = "firmware";

/// Maximum size of that file: three files in base64, with JSON around them.
const LAYER_BYTES_MAX: usize = 5 * FIRMWARE_FILE_BYTES_MAX;

/// Maximum number of attempts to read a file twice with the same result, while a guest may be writing to it.
const READS_MAX: u32 = 50;

/// swtpm opens its descriptor again, as the user of its system. Nobody else reaches the file, because only the storage
/// service may enter its directory.
const TPM_MODE: u32 = 0o666;

/// Beginning of a file of swtpm, and the size of its header. A file of at most that size has no keys.
const TPM_MAGIC: &[u8] = b"nilmptws";
const TPM_HEADER_BYTES: usize = 192;
/// Size of the beginning of that header, and of each entry after it.
const TPM_ENTRY_BYTES: usize = 12;

/// Returns the extension of a file of a volume.
pub(crate) const fn ending(file: FirmwareFile) -> &'static str {
    match file {
        FirmwareFile::Uefi => "uefi",
        FirmwareFile::SecureBoot => "secure-boot",
        FirmwareFile::Tpm => "tpm",
    }
}

/// New firmware state of a volume that is on disk, but not in place yet.
pub(crate) struct StagedFirmware(Vec<(FirmwareFile, Option<StagedFile>)>);

impl StagedFirmware {
    /// Writes the files. Blocks.
    pub(crate) fn new(directory: &Directory, firmware: &[FirmwareContent]) -> Result<Self, WorkerError> {
        let staged = FirmwareFile::ALL.into_iter().map(|file| {
            let content = firmware.iter().find(|content| content.file == file);
            Ok((file, content.map(|content| stage(directory, content)).transpose()?))
        });
        staged.collect::<Result<_, _>>().map(Self)
    }

    /// Replaces all files of a volume, unless the time `until` has passed. Blocks.
    pub(crate) fn put(
        self,
        directory: &Directory,
        volume: &PoolFile,
        until: Option<BootInstant>,
    ) -> Result<(), WorkerError> {
        for (file, staged) in self.0 {
            let name = beside(volume, ending(file));
            if staged.is_none() && matches!(if_exists(directory.store().inspect((Folder::Volumes, &name), 0)), Ok(None))
            {
                continue;
            }
            check_until(until, volume)?;
            match staged {
                Some(staged) => staged.put_over(volume, &name)?,
                None => directory.remove_beside(volume, ending(file))?,
            }
        }
        Ok(())
    }
}

fn stage(directory: &Directory, content: &FirmwareContent) -> Result<StagedFile, WorkerError> {
    let invalid =
        || WorkerError::Invalid(format!("the {} file of the disk is invalid or too large", ending(content.file)));
    let room_bytes = if content.file == FirmwareFile::Tpm { FIRMWARE_FILE_BYTES_MAX } else { 0 };
    let staged = StagedFile::with_content(directory, &content.bytes().ok_or_else(invalid)?, room_bytes)?;
    if content.file == FirmwareFile::Tpm {
        if !directory.is_private().map_err(WorkerError::errno("read the mode of the pool's directories"))? {
            let reason = "cannot store a TPM, because other users could read it: give the pool's directories mode 0700";
            return Err(WorkerError::Invalid(reason.to_owned()));
        }
        staged
            .file()
            .set_permissions(Permissions::from_mode(TPM_MODE))
            .map_err(WorkerError::io("share the TPM's file"))?;
    }
    staged.sync().map(|()| staged)
}

/// Returns the part of a volume that swtpm would have in a file: up to the end of its last section. Each entry of the header has the
/// offset, the length of the data and the length of the section, with 32 bits each.
fn used_part_of_tpm(volume: &[u8]) -> &[u8] {
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte));
    let entries = volume.get(TPM_ENTRY_BYTES..TPM_HEADER_BYTES).unwrap_or_default().chunks(TPM_ENTRY_BYTES);
    let sections = entries.map(|entry| number(&entry[..4]) + number(&entry[8..]));
    let data = volume.iter().rposition(|byte| *byte != 0).map_or(0, |last| (last + 1).max(TPM_HEADER_BYTES));
    &volume[..sections.fold(data, usize::max).min(volume.len())]
}

impl Directory {
    /// Reads the firmware state of a volume or layer. Blocks.
    pub(crate) fn firmware(&self, place: &PoolFile) -> Result<Vec<FirmwareContent>, WorkerError> {
        if matches!(place, PoolFile::Volume(_)) {
            return FirmwareFile::ALL
                .into_iter()
                .filter_map(|file| self.read_stable(place, file).transpose())
                .collect();
        }
        let Some(text) = self.read_beside(place, OF_LAYER, LAYER_BYTES_MAX)? else { return Ok(Vec::new()) };
        // A copy between pools may end with the rest of a sector.
        serde_json::from_slice(text.split(|byte| *byte == 0).next().unwrap_or_default())
            .map_err(|error| WorkerError::io(format!("read the firmware state of {place}"))(error.into()))
    }

    fn read_stable(&self, volume: &PoolFile, file: FirmwareFile) -> Result<Option<FirmwareContent>, WorkerError> {
        let read = || self.read_beside(volume, ending(file), FIRMWARE_FILE_BYTES_MAX);
        for _attempt in 0..READS_MAX {
            let Some(bytes) = read()? else { return Ok(None) };
            if read()?.as_ref() == Some(&bytes) {
                let is_padded = file == FirmwareFile::Tpm && self.block().is_some();
                return Ok(Some(FirmwareContent::new(file, if is_padded { used_part_of_tpm(&bytes) } else { &bytes })));
            }
        }
        Err(WorkerError::errno(format!("copy the {} file of {volume} while its guest writes to it", ending(file)))(
            Errno::BUSY,
        ))
    }

    /// Returns whether these bytes are from a volume that stands for an empty file.
    fn is_blank(&self, bytes: &[u8]) -> bool {
        self.block().is_some() && bytes.iter().all(|byte| *byte == 0)
    }

    /// Replaces the firmware state of a volume or layer, durably. Blocks.
    pub(crate) fn set_firmware(&self, place: &PoolFile, firmware: &[FirmwareContent]) -> Result<(), WorkerError> {
        if matches!(place, PoolFile::Volume(_)) {
            return StagedFirmware::new(self, firmware)?.put(self, place, None);
        }
        if firmware.is_empty() {
            return self.remove_beside(place, OF_LAYER);
        }
        let text = serde_json::to_vec(firmware).map_err(|error| WorkerError::Defect(error.to_string()))?;
        self.write_beside(place, OF_LAYER, &text)
    }

    /// Removes the state of layers that were merged, or have never appeared. Blocks.
    pub(crate) fn sweep_firmware(&self, inventory: &Inventory) -> Result<(), WorkerError> {
        let names = self.names(Folder::Volumes)?;
        let places =
            names.iter().filter_map(|name| PoolFile::of_volume(name.strip_suffix(OF_LAYER)?.strip_suffix('.')?));
        let mut gone = places.filter(|layer| inventory.files.get(layer).is_none() && !inventory.is_kept(layer));
        gone.try_for_each(|layer| self.remove_beside(&layer, OF_LAYER))
    }

    fn open_firmware(&self, volume: &PoolFile, initial: &FirmwareContent) -> Result<File, WorkerError> {
        // swtpm would replace a file that it does not recognise with a new TPM, without a warning.
        if initial.file == FirmwareFile::Tpm
            && let Some(start) = self.read_beside(volume, ending(initial.file), TPM_HEADER_BYTES + 1)?
            && start.len() > TPM_HEADER_BYTES
            && !start.starts_with(TPM_MAGIC)
            && !self.is_blank(&start)
        {
            return Err(WorkerError::Invalid(format!(
                "the TPM of {volume} is damaged: revert to a snapshot or restore a backup; to start without its keys: \
                 acpctl volume reset-tpm POOL/VOLUME"
            )));
        }
        let name = beside(volume, ending(initial.file));
        let mut opened = self.open_named(volume, &name, OFlags::RDWR);
        if opened.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            stage(self, initial)?.put_over(volume, &name)?;
            opened = self.open_named(volume, &name, OFlags::RDWR);
        }
        let file = opened.map_err(WorkerError::io(format!("open {name}")))?;
        if initial.file == FirmwareFile::Tpm && is_device(&file) {
            // The mode of a device node lasts only while this node uses the volume.
            file.set_permissions(Permissions::from_mode(TPM_MODE)).map_err(WorkerError::io("share the TPM's file"))?;
        }
        Ok(file)
    }
}

/// Reads the firmware state of a volume or layer.
pub(crate) async fn read(directory: &Directory, place: &PoolFile) -> Result<Vec<FirmwareContent>, WorkerError> {
    let (directory, place) = (directory.clone(), place.clone());
    blocking(move || directory.firmware(&place)).await
}

impl Worker {
    pub(crate) async fn open_firmware(
        self,
        request: OpenFirmwareRequest,
    ) -> Result<(Empty, Vec<OwnedFd>), WorkerError> {
        let (volume, _changing) = (PoolFile::Volume(request.volume), self.change().await?);
        let directory = self.directory().await?;
        self.inventory(&directory).await?.info(&volume)?;
        let file = blocking(move || directory.open_firmware(&volume, &request.initial)).await?;
        Ok((Empty {}, vec![file.into()]))
    }

    pub(crate) async fn read_firmware(self, request: ReadFirmwareRequest) -> Result<ReadFirmwareReply, WorkerError> {
        let (_changing, directory) = (self.change().await?, self.directory().await?);
        let inventory = self.inventory(&directory).await?;
        let place = match request.restore_point {
            Some(point) => inventory.restore_point(&request.volume, point)?.clone(),
            None => PoolFile::Volume(request.volume),
        };
        inventory.info(&place)?;
        Ok(ReadFirmwareReply { firmware: read(&directory, &place).await? })
    }

    pub(crate) async fn reset_tpm(self, file: FileRef) -> Result<Empty, WorkerError> {
        let (volume, changing) = (inventory::place(&file)?, self.change().await?);
        let (_using, directory) = (self.use_files().await?, self.directory().await?);
        let inventory = self.inventory(&directory).await?;
        check_free(&directory, &inventory, &volume, inventory.info(&volume)?.format).await?;
        blocking(move || {
            let (_changing, tpm) = (changing, ending(FirmwareFile::Tpm));
            let missing = || {
                WorkerError::Invalid(format!("{volume} has no TPM: name the boot disk of a system that has used one"))
            };
            directory.read_beside(&volume, tpm, 0)?.ok_or_else(missing)?;
            directory.remove_beside(&volume, tpm).map(|()| Empty {})
        })
        .await
    }

    pub(crate) async fn write_firmware(self, request: WriteFirmwareRequest) -> Result<Empty, WorkerError> {
        let (volume, changing) = (PoolFile::Volume(request.volume), self.change().await?);
        let directory = self.directory().await?;
        self.inventory(&directory).await?.info(&volume)?;
        blocking(move || directory.set_firmware(&volume, &request.firmware).map(|()| drop(changing))).await?;
        Ok(Empty {})
    }
}
