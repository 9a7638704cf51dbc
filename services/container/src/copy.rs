//! Copies files into the container and out of it, as a tar archive. The image needs no program for this.
//!
//! **Invariant**: the files are accessed by a thread whose root directory is the container's. So neither links nor paths
//! in the archive can lead outside.

mod attributes;

use std::{
    env,
    fs::Permissions,
    io::{self, BufWriter, Read, Write},
    os::unix::{
        fs::{PermissionsExt as _, chroot, lchown},
        net::UnixStream,
    },
    path::{Component, Path, PathBuf},
    thread,
    time::Duration,
};

use acp_wire_model::program::{FileCopy, Frame};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tar::{Archive, Builder, Entry, EntryType};

use self::attributes::Attributes;
use crate::{
    disks,
    exec::{CHUNK_BYTES, RunningContainer},
};

/// Limits for a client that does not close the connection after the result.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);
const REST_BYTES_MAX: u64 = 1 << 30;

/// Copies files for the client at the other end of `way`. Uploaded files are on the disks when this returns.
pub(crate) fn run(container: &RunningContainer, copy: &FileCopy, way: &UnixStream) -> io::Result<()> {
    let inside = || {
        enter(Path::new(&format!("/proc/{}/root", container.first.as_raw_nonzero())))?;
        let path = Path::new("/").join(&copy.path);
        match copy.is_upload {
            true => {
                if copy.replaces {
                    empty(&path)?;
                }
                unpack(Input::new(way), &path, (!copy.keeps_owners).then_some(container.owner))
            }
            false => pack(&path, way),
        }
    };
    let copied = thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, inside).map(|thread| thread.join()))?;
    let copied = copied.map_err(|_panic| io::Error::other("the copy has crashed"))?;
    copied.map_err(|error| io::Error::other(format!("{}: {}", copy.path, with_causes(&error))))?;
    disks::sync()
}

/// Reads until the client closes the connection, which it does when it has the result. Closing a socket with unread data
/// would reset the connection, and the result could be lost.
pub(crate) fn discard_rest(way: &UnixStream) {
    let rest = way.set_read_timeout(Some(CLOSE_LIMIT));
    drop(rest.and_then(|()| io::copy(&mut way.take(REST_BYTES_MAX), &mut io::sink())));
}

fn with_causes(error: &io::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Makes a directory the root directory of this thread.
fn enter(root: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_FS)?;
    chroot(root)?;
    env::set_current_dir("/")
}

/// Unpacks an archive with its owners in a directory that others may change meanwhile. No link leads out of it, and the
/// directory itself stays as it is.
pub(crate) fn unpack_confined(input: impl Read + Send, directory: &Path) -> io::Result<()> {
    let inside = || {
        enter(directory)?;
        let mut archive = Archive::new(input);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(true);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let target = Path::new("/").join(entry.path()?);
            if target.parent().is_some() {
                entry.unpack(&target)?;
            }
        }
        // The writer fails if the padding at the end is not read.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
    };
    let copied = thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, inside).map(|thread| thread.join()))?;
    copied.map_err(|_panic| io::Error::other("the copy has crashed"))?
}

/// Deletes the content of a directory.
fn empty(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())
        } else {
            std::fs::remove_file(entry.path())
        }?;
    }
    Ok(())
}

fn pack(path: &Path, way: &UnixStream) -> io::Result<()> {
    let is_directory = path.metadata()?.is_dir();
    let mut archive = Builder::new(BufWriter::with_capacity(CHUNK_BYTES, Output(way)));
    let name = path.file_name().unwrap_or(".".as_ref());
    archive.follow_symlinks(!is_directory);
    if is_directory {
        archive.append_dir_all(name, path)?;
    } else {
        archive.append_path_with_name(path, name)?;
    }
    archive.into_inner()?.flush()
}

/// Unpacks an archive in the directory `path`. If there is no such directory, the top entry gets this path.
fn unpack(input: impl Read, path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    let is_directory = path.is_dir();
    if !is_directory && path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(io::Error::other("there is no such directory"));
    }
    let place = |name: &Path| {
        let below: PathBuf = name.components().skip(usize::from(!is_directory)).collect();
        let is_top = below.components().all(|part| part == Component::CurDir);
        if is_top { path.to_owned() } else { path.join(below) }
    };
    let mut directories = Vec::new();
    let mut archive = Archive::new(input);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(owner.is_none());
    for entry in archive.entries()? {
        // The library quotes the bytes that it cannot parse.
        let mut entry = entry.map_err(|error| match error.kind() {
            io::ErrorKind::Other => io::Error::other("the input is not a tar archive, or is incomplete"),
            _ => error,
        })?;
        let target = place(&entry.path()?);
        let is_existing = entry.header().entry_type().is_dir() && target.is_dir();
        // An existing directory only changes if the owners are copied too, and if it belongs to the container: the top
        // directory of a share does not.
        if is_existing && (owner.is_some() || check_own(&target).is_err()) {
            continue;
        }
        create(&mut entry, &target, place)?;
        if let Some((uid, gid)) = owner {
            lchown(&target, Some(uid), Some(gid))?;
            continue;
        }
        if entry.header().entry_type().is_fifo() {
            let (uid, gid) = (entry.header().uid()?, entry.header().gid()?);
            lchown(&target, uid.try_into().ok(), gid.try_into().ok())?;
        }
        let attributes = Attributes::of(&mut entry)?;
        if !entry.header().entry_type().is_dir() {
            attributes.set(&target)?;
        } else if !attributes.is_empty() {
            directories.push((target, attributes));
        }
    }
    // Directories come last, because new files would inherit their default ACLs.
    directories.iter().try_for_each(|(target, attributes)| attributes.set(target))
}

/// Creates the file of an entry. `place` maps a name in the archive to its path.
fn create(entry: &mut Entry<'_, impl Read>, target: &Path, place: impl Fn(&Path) -> PathBuf) -> io::Result<()> {
    // The library replaces no file by a hard link, and makes a regular file of a pipe.
    let make_room = || match std::fs::remove_file(target) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    };
    match entry.header().entry_type() {
        EntryType::Link => match place(&entry.link_name()?.unwrap_or_default()) {
            first if first == target => Ok(()),
            first => make_room().and_then(|()| std::fs::hard_link(first, target)),
        },
        EntryType::Fifo => {
            make_room()?;
            mknodat(CWD, target, FileType::Fifo, Mode::empty(), 0)?;
            std::fs::set_permissions(target, Permissions::from_mode(entry.header().mode()?))
        }
        _ => entry.unpack(target).map(drop),
    }
}

/// Fails if this thread cannot change the permissions of a file.
fn check_own(path: &Path) -> io::Result<()> {
    std::fs::set_permissions(path, path.metadata()?.permissions())
}

/// Reads the data of the client's frames.
pub(crate) struct Input<'a> {
    way: &'a UnixStream,
    frames: Vec<u8>,
    data: io::Cursor<Vec<u8>>,
}

impl<'a> Input<'a> {
    pub(crate) fn new(way: &'a UnixStream) -> Self {
        Self { way, frames: Vec::new(), data: io::Cursor::default() }
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let count @ 1.. = self.data.read(buffer)? {
                return Ok(count);
            }
            match Frame::take(&mut self.frames).map_err(io::Error::other)? {
                Some(Frame::Bytes(bytes)) => self.data = io::Cursor::new(bytes),
                // A complete archive ends with blocks of zeros, after which nothing is read.
                Some(_) => return Err(io::Error::other("the archive is incomplete")),
                None => {
                    let mut chunk = [0; CHUNK_BYTES];
                    match self.way.read(&mut chunk)? {
                        0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                        count => self.frames.extend_from_slice(&chunk[..count]),
                    }
                }
            }
        }
    }
}

/// Writes data as frames.
struct Output<'a>(&'a UnixStream);

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.0.write_all(&Frame::Bytes(part.to_vec()).encode()).map(|()| part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

    use super::*;

    #[test]
    fn hard_links_pipes_and_attributes_arrive_also_in_a_repeated_copy() {
        let directory = tempfile::tempdir().expect("a directory");
        let header = |kind| {
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&directory.path().metadata().expect("there"));
            header.set_entry_type(kind);
            header.set_size(0);
            header
        };
        let mut builder = Builder::new(Vec::new());
        builder.append_data(&mut header(EntryType::Directory), ".", io::empty()).expect("added");
        let records = [("ACP.xattr.757365722e6964", &b"0a00"[..]), ("SCHILY.xattr.user.tag", &b"x"[..])];
        builder.append_pax_extensions(records).expect("added");
        builder.append_data(&mut header(EntryType::Regular), "./a", io::empty()).expect("added");
        builder.append_link(&mut header(EntryType::Link), "./b", "./a").expect("added");
        builder.append_data(&mut header(EntryType::Fifo), "./pipe", io::empty()).expect("added");
        let archive = builder.into_inner().expect("complete");
        for _attempt in 0..2 {
            unpack(&archive[..], directory.path(), None).expect("unpacked");
            let found = |name: &str| directory.path().join(name).metadata().expect("there");
            assert_eq!(found("a").ino(), found("b").ino());
            assert!(found("pipe").file_type().is_fifo());
            for (name, expected) in [("user.id", &b"\n\0"[..]), ("user.tag", &b"x"[..])] {
                let mut value = [0; 8];
                let length = rustix::fs::getxattr(directory.path().join("b"), name, &mut value).expect(name);
                assert_eq!(&value[..length], expected);
            }
        }
    }
}
