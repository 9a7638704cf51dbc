//! Store in a directory.

use std::{
    fs::File,
    io::{self, Read as _},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    time::UNIX_EPOCH,
};

use rustix::{
    fs::{AtFlags, Mode, OFlags, RenameFlags, StatxFlags},
    io::Errno,
};

use super::{Folder, Properties, Room, Store, StorePath};
use crate::worker::{
    directory::{CONFINED, names},
    inventory::{BLOCK_BYTES, head},
    reservation::IS_RESERVED,
};

/// The open directories of a pool.
#[derive(Debug)]
pub(in crate::worker) struct FileStore {
    pub(in crate::worker) images: OwnedFd,
    pub(in crate::worker) volumes: OwnedFd,
    pub(in crate::worker) staging: OwnedFd,
    pub(in crate::worker) is_shared: bool,
}

impl FileStore {
    const fn of(&self, folder: Folder) -> &OwnedFd {
        match folder {
            Folder::Images => &self.images,
            Folder::Volumes => &self.volumes,
            Folder::Staging => &self.staging,
        }
    }
}

impl Store for FileStore {
    /// An NFS client caches names for up to a minute. If another node has frozen a volume since, the cached name would refer to the
    /// frozen layer, which would then be written to.
    fn refresh(&self) -> io::Result<()> {
        for directory in [&self.images, &self.volumes].into_iter().filter(|_directory| self.is_shared) {
            rustix::fs::statx(directory, "", AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC, StatxFlags::BASIC_STATS)?;
        }
        Ok(())
    }

    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        Ok(names(self.of(folder))?)
    }

    fn inspect(&self, path: StorePath<'_>, head_bytes: usize) -> io::Result<(Properties, Vec<u8>)> {
        let file = self.open(path, OFlags::RDONLY)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let birth = metadata.created().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH).unwrap_or_default();
        let properties = Properties {
            file_bytes: metadata.len(),
            allocated_bytes: metadata.blocks() * BLOCK_BYTES,
            is_reserved: metadata.mode() & IS_RESERVED.bits() != 0,
            modified: metadata.modified().ok(),
            identity: format!("{:x}-{:x}", metadata.ino(), birth.as_nanos()),
        };
        Ok((properties, head(&file, head_bytes)?))
    }

    /// Links are not followed, and opening a device or pipe does not block.
    fn open(&self, (folder, name): StorePath<'_>, access: OFlags) -> io::Result<File> {
        let flags = access | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
        Ok(rustix::fs::openat2(self.of(folder), name, flags, Mode::empty(), CONFINED)?.into())
    }

    fn open_for_locks(&self, path: StorePath<'_>) -> io::Result<Option<File>> {
        self.open(path, OFlags::RDONLY).map(Some)
    }

    fn read(&self, path: StorePath<'_>, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(path, OFlags::RDONLY)?.take(bytes_max as u64).read_to_end(&mut bytes).map(|_count| bytes)
    }

    fn create(&self, name: &str, _room: Room) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        Ok(rustix::fs::openat2(&self.staging, name, flags, Mode::RUSR | Mode::WUSR, CONFINED)?.into())
    }

    fn grow(&self, _path: StorePath<'_>, file: &File, bytes: u64) -> io::Result<()> {
        // If this node was suspended since its last look, another node may have enlarged the file further.
        if file.metadata()?.len() < bytes { file.set_len(bytes) } else { Ok(()) }
    }

    fn rename(&self, from: StorePath<'_>, to: StorePath<'_>, may_replace: bool) -> io::Result<()> {
        let (source, target) = (self.of(from.0), self.of(to.0));
        Ok(match may_replace {
            true => rustix::fs::renameat(source, from.1, target, to.1),
            false => move_anew(source, from.1, target, to.1),
        }?)
    }

    fn link(&self, name: &str, second: &str) -> io::Result<()> {
        Ok(rustix::fs::linkat(&self.volumes, name, &self.volumes, second, AtFlags::empty())?)
    }

    fn remove(&self, (folder, name): StorePath<'_>) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.of(folder), name, AtFlags::empty())?)
    }

    fn discard(&self, name: &str) -> io::Result<()> {
        self.remove((Folder::Staging, name))
    }

    fn sync(&self, folder: Folder) -> io::Result<()> {
        Ok(rustix::fs::fsync(self.of(folder))?)
    }
}

/// Renames a file without replacing another one. File systems that do not support this, like NFS, use a hard link instead.
pub(in crate::worker) fn move_anew(from: impl AsFd, name: &str, to: impl AsFd, new: &str) -> Result<(), Errno> {
    match rustix::fs::renameat_with(&from, name, &to, new, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS) => {
            rustix::fs::linkat(&from, name, &to, new, AtFlags::empty())?;
            rustix::fs::unlinkat(&from, name, AtFlags::empty())
        }
        result => result,
    }
}
