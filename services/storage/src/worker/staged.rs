//! Incomplete files in the staging directory.

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd,
    os::fd::OwnedFd,
};

use super::{
    WorkerError,
    directory::Directory,
    store::{Folder, Room},
};
use acp_base::BootInstant;
use acp_core_storage::PoolFile;
use acp_io_daemon::boot_now;
use acp_io_failpoint::point;
use acp_wire_api::storage::FirmwareContent;
use acp_wire_model::{image::DiskFormat, system::VolumeOwner};

/// A file in the staging directory. It is removed when this value is dropped, unless it was moved into place.
#[derive(Debug)]
pub(super) struct StagedFile {
    directory: Directory,
    name: String,
    file: File,
    /// System for which the volume is created.
    owner: Option<VolumeOwner>,
    firmware: Vec<FirmwareContent>,
    /// Time until which the file may replace another one.
    until: Option<BootInstant>,
    is_in_place: bool,
}

impl StagedFile {
    /// Creates an empty file that only its owner can access. Blocks.
    pub(super) fn new(directory: &Directory, room: Room) -> Result<Self, WorkerError> {
        let directory = if matches!(room, Room::Unknown) { directory.with_files() } else { directory };
        let name = acp_io_daemon::new_uid().simple();
        let file =
            directory.store().create(&name, room).map_err(WorkerError::io("make a file in the pool's staging area"))?;
        Ok(Self {
            directory: directory.clone(),
            name,
            file,
            owner: None,
            firmware: Vec::new(),
            until: None,
            is_in_place: false,
        })
    }

    /// Creates a small file. On block storage, where it cannot grow later, it has at least `room_bytes`. Blocks.
    pub(super) fn with_content(directory: &Directory, bytes: &[u8], room_bytes: usize) -> Result<Self, WorkerError> {
        let staged = Self::new(directory, Room::Exact(bytes.len().max(room_bytes) as u64))?;
        staged.file().write_all(bytes).map_err(WorkerError::io("write a file in the pool's staging area"))?;
        Ok(staged)
    }

    /// Sets the firmware state of the new volume or layer.
    pub(super) fn set_firmware(&mut self, firmware: Vec<FirmwareContent>) {
        self.firmware = firmware;
    }

    /// Sets the system for which the volume is created.
    pub(super) fn set_owner(&mut self, owner: Option<VolumeOwner>) {
        self.owner = owner;
    }

    /// Returns the system for which the volume is created.
    pub(super) const fn owner(&self) -> Option<&VolumeOwner> {
        self.owner.as_ref()
    }

    /// Sets the time limit for replacing a volume. Afterwards another node may use the volume.
    pub(super) const fn set_until(&mut self, until: Option<BootInstant>) {
        self.until = until;
    }

    /// Makes the file at least this long. Blocks.
    pub(super) fn grow(self, bytes: u64) -> Result<Self, WorkerError> {
        let grown = self.directory.store().grow((Folder::Staging, &self.name), &self.file, bytes);
        grown.map_err(WorkerError::io("set the disk's size")).map(|()| self)
    }

    /// Returns the pool, or the directory on the node's own disk, that contains the file.
    pub(super) const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the file.
    pub(super) fn file(&self) -> &File {
        &self.file
    }

    /// Returns a descriptor that a tool can inherit.
    pub(super) fn descriptor(&self) -> Result<OwnedFd, WorkerError> {
        self.file.as_fd().try_clone_to_owned().map_err(WorkerError::io("duplicate a descriptor"))
    }

    /// Syncs the content of the file. Blocks.
    pub(super) fn sync(&self) -> Result<(), WorkerError> {
        self.file.sync_all().map_err(WorkerError::io("write the file to its disk"))
    }

    /// Syncs the file and moves it into place. The place must be free. Blocks.
    pub(super) fn put(mut self, place: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        self.sync()?;
        point("storage-worker.put.synced")?;
        self.fit(place, format)?;
        self.directory.prepare_owner(place, self.owner.as_ref())?;
        self.directory.set_firmware(place, &self.firmware)?;
        let target = Folder::of(place);
        match self.directory.store().rename((Folder::Staging, &self.name), (target, &place.file_name(format)), false) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let difference = "it was created meanwhile".to_owned();
                return Err(WorkerError::Exists { place: place.clone(), difference });
            }
            Err(error) => return Err(WorkerError::io(format!("move {place} into place"))(error)),
        }
        self.is_in_place = true;
        let durable = self.make_durable(target);
        if durable.is_err() {
            // The caller is told that the file does not exist, so it must not exist.
            self.directory.remove(place)?;
        }
        durable.map_err(WorkerError::io(format!("make {place} durable")))
    }

    /// Syncs the file and gives it this name in the directory of the place. Replaces an existing file. Blocks.
    pub(super) fn put_over(mut self, place: &PoolFile, name: &str) -> Result<(), WorkerError> {
        self.sync()?;
        if name == place.file_name(DiskFormat::Qcow2) {
            self.fit(place, DiskFormat::Qcow2)?;
        }
        // The time is checked last, because a slow disk may take long.
        check_until(self.until, place)?;
        let renamed = self.directory.store().rename((Folder::Staging, &self.name), (Folder::of(place), name), true);
        renamed.map_err(WorkerError::io(format!("replace {name}")))?;
        self.is_in_place = true;
        self.make_durable(Folder::of(place)).map_err(WorkerError::io(format!("make {name} durable")))
    }

    /// Syncs the file and moves it to another directory of a pool with files. Replaces an existing file. Blocks.
    pub(super) fn put_into(mut self, target: &OwnedFd, name: &str) -> Result<(), WorkerError> {
        self.sync()?;
        rustix::fs::renameat(self.directory.staging(), &self.name, target, name)
            .map_err(WorkerError::errno(format!("replace {name}")))?;
        self.is_in_place = true;
        let durable = self.make_durable(Folder::Staging).and_then(|()| Ok(rustix::fs::fsync(target)?));
        durable.map_err(WorkerError::io(format!("make {name} durable")))
    }

    /// On block storage, gives a qcow2 file the size for its place.
    fn fit(&self, place: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        let Some(block) = self.directory.block().filter(|_block| format == DiskFormat::Qcow2) else { return Ok(()) };
        block.fit(&self.name, &self.file, place).map_err(WorkerError::io(format!("set the size of {place}")))
    }

    /// Gives the current file of a volume a second name, that of a frozen layer, and takes over its first name. If the process dies in
    /// between, the volume is unchanged: its name always refers to a file with the same content. A raw file loses its first name, because
    /// this file has another format. Blocks.
    pub(super) fn put_above(self, volume: &PoolFile, frozen: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        let store = self.directory.store();
        check_until(self.until, volume)?;
        self.directory.set_firmware(frozen, &self.directory.firmware(volume)?)?;
        let (present, kept) = (volume.file_name(format), frozen.file_name(format));
        store
            .link(&present, &kept)
            .and_then(|()| store.sync(Folder::Volumes))
            .map_err(WorkerError::io(format!("keep {volume} as {frozen}")))?;
        point("storage-worker.freeze.linked")?;
        let pool = self.directory.clone();
        self.put_over(volume, &volume.file_name(DiskFormat::Qcow2))?;
        if format == DiskFormat::Qcow2 { Ok(()) } else { pool.remove_raw(volume) }
    }

    fn make_durable(&self, target: Folder) -> io::Result<()> {
        point("storage-worker.put.renamed")?;
        self.directory.store().sync(target)?;
        self.directory.store().sync(Folder::Staging)
    }
}

impl Directory {
    /// Makes the frozen layer below a volume the file of the volume again, durably. Nobody has written to the volume since.
    pub(super) fn unfreeze(&self, layer: &PoolFile, volume: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        if format == DiskFormat::Qcow2 {
            return self.replace(layer, volume, format);
        }
        // The volume has a file at any time. Until its new file is gone, it counts as frozen.
        let store = self.store();
        let linked = store.link(&layer.file_name(format), &volume.file_name(format));
        linked
            .or_else(|error| if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
            .and_then(|()| store.sync(Folder::Volumes))
            .and_then(|()| store.remove((Folder::Volumes, &volume.file_name(DiskFormat::Qcow2))))
            .and_then(|()| store.sync(Folder::Volumes))
            .map_err(WorkerError::io(format!("replace {volume}")))
    }

    /// Removes the raw file of a volume that is a frozen layer by now, durably.
    pub(super) fn remove_raw(&self, volume: &PoolFile) -> Result<(), WorkerError> {
        let store = self.store();
        store
            .remove((Folder::Volumes, &volume.file_name(DiskFormat::Raw)))
            .and_then(|()| store.sync(Folder::Volumes))
            .map_err(WorkerError::io(format!("remove the first name of {volume}")))
    }
}

/// Returns an error if this node may no longer change the file.
pub(super) fn check_until(until: Option<BootInstant>, place: &PoolFile) -> Result<(), WorkerError> {
    if until.is_none_or(|until| boot_now() < until) { Ok(()) } else { Err(WorkerError::Late(place.clone())) }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if self.is_in_place {
            return;
        }
        if let Err(error) = self.directory.store().discard(&self.name) {
            tracing::warn!(name = self.name, %error, "cannot remove an incomplete file; the next worker will remove it");
        }
    }
}
