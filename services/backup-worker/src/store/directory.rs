//! Files of a repository in a directory, in restic's layout.
//!
//! **Invariant**: a file appears under its final name complete and durable, or not at all. Restic ignores the temporary
//! names.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use acp_io_daemon::new_uid;
use bytes::Bytes;

use super::{Accesses, Kind, PacedReader, is_id, present};

/// Mark in the names of temporary files, as restic has it.
const TEMPORARY: &str = "-tmp-";

/// Free part of the file system, in percent, below which the repository is short of space.
const SHORT_PERCENT: u64 = 10;

/// Part of the file system, in percent, that backups leave free. Without any space, no backup could be deleted.
const RESERVE_PERCENT: u64 = 1;

/// Maximum of this part.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// Directory with a repository.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    accesses: Arc<Accesses>,
}

impl Directory {
    pub(super) const fn new(path: PathBuf, accesses: Arc<Accesses>) -> Self {
        Self { path, accesses }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the folders of a repository.
    pub(crate) fn create(&self) -> io::Result<()> {
        let make = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
        Kind::FOLDERS.iter().try_for_each(|kind| make(&self.path.join(kind.folder())))?;
        (0..=255_u8).try_for_each(|first| make(&self.path.join(Kind::Pack.folder()).join(format!("{first:02x}"))))?;
        sync(&self.path)
    }

    /// Lists files with their sizes.
    pub(crate) fn list(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        let mut found = Vec::new();
        for folder in self.folders(kind)? {
            let _access = self.accesses.begin();
            for entry in entries(&folder)? {
                let name = entry.file_name().to_string_lossy().into_owned();
                let is_wanted = if kind == Kind::Config { name == "config" } else { is_id(&name) };
                if is_wanted && let Some(metadata) = present(entry.metadata())? {
                    found.push((name, metadata.len()));
                }
            }
        }
        Ok(found)
    }

    pub(crate) fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        let _access = self.accesses.begin();
        fs::read(self.file(kind, name))
    }

    pub(crate) fn open(&self, kind: Kind, name: &str) -> io::Result<File> {
        File::open(self.file(kind, name))
    }

    pub(crate) fn read_part(&self, kind: Kind, name: &str, offset: u32, length: u32) -> io::Result<Vec<u8>> {
        let _access = self.accesses.begin();
        let mut file = self.open(kind, name)?;
        file.seek(SeekFrom::Start(offset.into()))?;
        let mut part = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact(&mut part)?;
        Ok(part)
    }

    /// Writes a file. The configuration is never replaced, so that two nodes can create a repository at the same time.
    pub(crate) fn write(&self, kind: Kind, name: &str, content: &[Bytes]) -> io::Result<()> {
        let _access = self.accesses.begin();
        let target = self.file(kind, name);
        let folder = target.parent().unwrap_or(&self.path).to_owned();
        let name = target.file_name().unwrap_or_default().to_string_lossy();
        let temporary = folder.join(format!("{name}{TEMPORARY}{}", new_uid().simple()));
        let paced = Some(&*self.accesses).filter(|accesses| kind == Kind::Pack && accesses.pacer.rate_bytes() > 0);
        let written = write_new(&temporary, content, paced).and_then(|()| match kind {
            Kind::Config => fs::hard_link(&temporary, &target).and_then(|()| fs::remove_file(&temporary)),
            _ => fs::rename(&temporary, &target),
        });
        if let Err(error) = written {
            drop(fs::remove_file(&temporary));
            return Err(error);
        }
        sync(&folder)
    }

    /// Returns the time by the clock of the file system, which all nodes share.
    pub(crate) fn now(&self) -> io::Result<SystemTime> {
        let _access = self.accesses.begin();
        let path = self.path.join(format!("now{TEMPORARY}{}", new_uid().simple()));
        write_new(&path, &[], None)?;
        let now = fs::metadata(&path).and_then(|metadata| metadata.modified());
        fs::remove_file(path)?;
        now
    }

    /// Returns the time at which a file was written, by the same clock.
    pub(crate) fn modified(&self, kind: Kind, name: &str) -> io::Result<SystemTime> {
        fs::metadata(self.file(kind, name))?.modified()
    }

    /// Deletes a file. A missing file is no error.
    pub(crate) fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        let _access = self.accesses.begin();
        present(fs::remove_file(self.file(kind, name))).map(drop)
    }

    /// Gives a damaged file a temporary name, so that it is not used any more. Prune deletes it.
    pub(crate) fn set_aside(&self, kind: Kind, name: &str) -> io::Result<()> {
        let file = self.file(kind, name);
        fs::rename(&file, file.with_file_name(format!("{name}{TEMPORARY}damaged")))?;
        sync(file.parent().unwrap_or(&self.path))
    }

    /// Deletes temporary files of processes that have crashed.
    pub(crate) fn remove_leftovers(&self, age: Duration) -> io::Result<()> {
        let oldest = SystemTime::now() - age;
        for kind in Kind::FOLDERS.into_iter().chain([Kind::Config]) {
            for folder in self.folders(kind)? {
                for entry in entries(&folder)? {
                    let is_old = || present(entry.metadata())?.map(|data| data.modified()).transpose();
                    if entry.file_name().to_string_lossy().contains(TEMPORARY)
                        && is_old()?.is_some_and(|modified| modified < oldest)
                    {
                        present(fs::remove_file(entry.path()))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the free space of the file system.
    pub(crate) fn space(&self) -> io::Result<Space> {
        let space = rustix::fs::statvfs(&self.path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
        // As in `df`, blocks that are reserved for others are neither used nor free.
        let all = space.f_blocks.saturating_sub(space.f_bfree).saturating_add(space.f_bavail);
        Ok(Space { free_bytes: bytes(space.f_bavail), all_bytes: bytes(all) })
    }

    fn folders(&self, kind: Kind) -> io::Result<Vec<PathBuf>> {
        let folder = self.path.join(kind.folder());
        match kind {
            Kind::Pack => Ok(entries(&folder)?.iter().map(fs::DirEntry::path).filter(|path| path.is_dir()).collect()),
            _ => Ok(vec![folder]),
        }
    }

    fn file(&self, kind: Kind, name: &str) -> PathBuf {
        self.path.join(kind.path(name))
    }

    /// Returns whether it is on a disk of this node, and not on NFS, SMB, Ceph or a FUSE file system.
    pub(crate) fn is_local(&self) -> bool {
        let remote = [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x6573_5546];
        rustix::fs::statfs(&self.path).is_ok_and(|found| !remote.contains(&found.f_type))
    }
}

/// Space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) free_bytes: u64,
    all_bytes: u64,
}

impl Space {
    /// Returns whether deleted data must not be kept any longer.
    pub(crate) const fn is_short(self) -> bool {
        self.free_bytes < self.all_bytes / 100 * SHORT_PERCENT
    }

    /// Returns whether a backup may write this amount of data.
    pub(crate) fn has_room(self, bytes: u64) -> bool {
        let reserve = (self.all_bytes / 100 * RESERVE_PERCENT).min(RESERVE_BYTES_MAX);
        self.free_bytes.saturating_sub(reserve) >= bytes
    }
}

fn entries(folder: &Path) -> io::Result<Vec<fs::DirEntry>> {
    present(fs::read_dir(folder))?.map_or_else(|| Ok(Vec::new()), Iterator::collect)
}

fn write_new(path: &Path, content: &[Bytes], paced: Option<&Accesses>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    for part in content {
        match paced {
            Some(accesses) => drop(io::copy(&mut PacedReader(part, accesses), &mut file)?),
            None => file.write_all(part)?,
        }
    }
    file.sync_all()
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> (tempfile::TempDir, Directory) {
        let place = tempfile::tempdir().expect("a temporary directory");
        let directory = Directory::new(place.path().join("repository"), Arc::default());
        directory.create().expect("created");
        (place, directory)
    }

    #[test]
    fn files_are_found_under_their_names_only() {
        let (_place, directory) = directory();
        let name = "ab".repeat(32);
        for kind in Kind::FOLDERS {
            directory.write(kind, &name, &[Bytes::from_static(b"12"), Bytes::from_static(b"345")]).expect("written");
            fs::write(directory.file(kind, &format!("{name}{TEMPORARY}1")), "half").expect("a leftover");
            assert_eq!(directory.list(kind).expect("listed"), [(name.clone(), 5)]);
            assert_eq!(directory.read_part(kind, &name, 1, 3).expect("read"), b"234");
            assert!(directory.read_part(kind, &name, 3, 3).is_err(), "it is too short");
            directory.remove(kind, &name).expect("removed");
            directory.remove(kind, &name).expect("a missing file is no error");
        }
        directory.remove_leftovers(Duration::ZERO).expect("cleaned up");
        assert_eq!(entries(&directory.path.join("keys")).expect("listed").len(), 0);
    }

    #[test]
    fn backups_leave_a_free_space_reserve() {
        let space = |free_bytes, all_bytes| Space { free_bytes, all_bytes };
        assert!(space(101, 10_000).has_room(1) && !space(101, 10_000).has_room(2));
        assert!(space(RESERVE_BYTES_MAX, u64::MAX).has_room(0) && !space(RESERVE_BYTES_MAX, u64::MAX).has_room(1));
        assert!(space(999, 10_000).is_short() && !space(1_000, 10_000).is_short());
    }

    #[test]
    fn repository_config_is_not_overwritten() {
        let (_place, directory) = directory();
        directory.write(Kind::Config, "", &[Bytes::from_static(b"1")]).expect("written");
        let second = directory.write(Kind::Config, "", &[Bytes::from_static(b"2")]).expect_err("there is one");
        assert_eq!(second.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(directory.read(Kind::Config, "").expect("read"), b"1");
        assert_eq!(directory.list(Kind::Config).expect("listed"), [("config".to_owned(), 1)]);
    }
}
