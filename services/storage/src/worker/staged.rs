//! Incomplete files in the staging directory.

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd,
    os::fd::OwnedFd,
};

use acp_base::BootInstant;
use acp_core_storage::PoolFile;
use acp_io_daemon::boot_now;
use acp_io_failpoint::point;
use acp_wire_api::storage::FirmwareContent;
use acp_wire_model::{image::DiskFormat, system::VolumeOwner};
use rustix::{
    fs::{AtFlags, Mode, OFlags, RenameFlags, ResolveFlags},
    io::Errno,
};

use super::{WorkerError, directory::Directory};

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
    pub(super) fn new(directory: &Directory) -> Result<Self, WorkerError> {
        let name = acp_io_daemon::new_uid().simple();
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let confined = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
        let opened = rustix::fs::openat2(directory.staging(), &name, flags, Mode::RUSR | Mode::WUSR, confined);
        let file = File::from(opened.map_err(WorkerError::errno("make a file in the pool's staging area"))?);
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

    /// Creates a small file. Blocks.
    pub(super) fn with_content(directory: &Directory, bytes: &[u8]) -> Result<Self, WorkerError> {
        let staged = Self::new(directory)?;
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
        self.directory.prepare_owner(place, self.owner.as_ref())?;
        self.directory.set_firmware(place, &self.firmware)?;
        let target = self.directory.of(place);
        match move_anew(self.directory.staging(), &self.name, target, &place.file_name(format)) {
            Ok(()) => {}
            Err(Errno::EXIST) => {
                let difference = "it was created meanwhile".to_owned();
                return Err(WorkerError::Exists { place: place.clone(), difference });
            }
            Err(errno) => return Err(WorkerError::errno(format!("move {place} into place"))(errno)),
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
    pub(super) fn put_over(self, place: &PoolFile, name: &str) -> Result<(), WorkerError> {
        let directory = self.directory.clone();
        if self.until.is_some() {
            // Sync before checking the time, because a slow disk may take long.
            self.sync()?;
            check_until(self.until, place)?;
        }
        self.put_into(directory.of(place), name)
    }

    /// Syncs the file and moves it to any directory of the pool. Replaces an existing file. Blocks.
    pub(super) fn put_into(mut self, target: &OwnedFd, name: &str) -> Result<(), WorkerError> {
        self.sync()?;
        rustix::fs::renameat(self.directory.staging(), &self.name, target, name)
            .map_err(WorkerError::errno(format!("replace {name}")))?;
        self.is_in_place = true;
        self.make_durable(target).map_err(WorkerError::io(format!("make {name} durable")))
    }

    /// Gives the current file of a volume a second name, that of a frozen layer, and takes over its first name. If the process dies in
    /// between, the volume is unchanged: its name always refers to a file with the same content. A raw file loses its first name, because
    /// this file has another format. Blocks.
    pub(super) fn put_above(self, volume: &PoolFile, frozen: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        let directory = self.directory.of(volume);
        check_until(self.until, volume)?;
        self.directory.set_firmware(frozen, &self.directory.firmware(volume)?)?;
        let (present, kept) = (volume.file_name(format), frozen.file_name(format));
        rustix::fs::linkat(directory, &present, directory, &kept, AtFlags::empty())
            .and_then(|()| rustix::fs::fsync(directory))
            .map_err(WorkerError::errno(format!("keep {volume} as {frozen}")))?;
        point("storage-worker.freeze.linked")?;
        let pool = self.directory.clone();
        self.put_over(volume, &volume.file_name(DiskFormat::Qcow2))?;
        if format == DiskFormat::Qcow2 { Ok(()) } else { pool.remove_raw(volume) }
    }

    fn make_durable(&self, target: &OwnedFd) -> io::Result<()> {
        point("storage-worker.put.renamed")?;
        rustix::fs::fsync(target)?;
        Ok(rustix::fs::fsync(self.directory.staging())?)
    }
}

impl Directory {
    /// Makes the frozen layer below a volume the file of the volume again, durably. Nobody has written to the volume since.
    pub(super) fn unfreeze(&self, layer: &PoolFile, volume: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        if format == DiskFormat::Qcow2 {
            return self.replace(layer, volume, format);
        }
        // The volume has a file at any time. Until its new file is gone, it counts as frozen.
        let directory = self.of(volume);
        let name = volume.file_name(DiskFormat::Qcow2);
        let linked = rustix::fs::linkat(
            directory,
            layer.file_name(format),
            directory,
            volume.file_name(format),
            AtFlags::empty(),
        );
        let linked = linked.or_else(|errno| if errno == Errno::EXIST { Ok(()) } else { Err(errno) });
        linked
            .and_then(|()| rustix::fs::fsync(directory))
            .and_then(|()| rustix::fs::unlinkat(directory, name, AtFlags::empty()))
            .and_then(|()| rustix::fs::fsync(directory))
            .map_err(WorkerError::errno(format!("replace {volume}")))
    }

    /// Removes the raw file of a volume that is a frozen layer by now, durably.
    pub(super) fn remove_raw(&self, volume: &PoolFile) -> Result<(), WorkerError> {
        let directory = self.of(volume);
        rustix::fs::unlinkat(directory, volume.file_name(DiskFormat::Raw), AtFlags::empty())
            .and_then(|()| rustix::fs::fsync(directory))
            .map_err(WorkerError::errno(format!("remove the first name of {volume}")))
    }
}

/// Returns an error if this node may no longer change the file.
pub(super) fn check_until(until: Option<BootInstant>, place: &PoolFile) -> Result<(), WorkerError> {
    if until.is_none_or(|until| boot_now() < until) { Ok(()) } else { Err(WorkerError::Late(place.clone())) }
}

/// Renames a file without replacing another one. File systems that do not support this, like NFS, use a hard link instead.
pub(super) fn move_anew(from: impl AsFd, name: &str, to: impl AsFd, new: &str) -> Result<(), Errno> {
    match rustix::fs::renameat_with(&from, name, &to, new, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS) => {
            rustix::fs::linkat(&from, name, &to, new, AtFlags::empty())?;
            rustix::fs::unlinkat(&from, name, AtFlags::empty())
        }
        result => result,
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if self.is_in_place {
            return;
        }
        if let Err(error) = rustix::fs::unlinkat(self.directory.staging(), &self.name, AtFlags::empty()) {
            tracing::warn!(name = self.name, %error, "cannot remove an incomplete file; the next worker will remove it");
        }
    }
}
