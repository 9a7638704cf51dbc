//! The pool as a directory, with the operations that the storage worker and its tools use.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::File,
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acp_base::Mutex;
use fuser::{
    BsdFileFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyLock, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SessionACL, TimeOrNow, WriteFlags,
};
use nix::libc;
use rustix::io::Errno;

use crate::{
    BlockPool,
    catalog::{FILES_MAX, Lock},
    device::{BLOCK, index},
};

/// Number of requests that are served at a time, and the maximum size of one. Each thread keeps a buffer of this size.
const THREADS: usize = 16;
const REQUEST_BYTES_MAX: u32 = 256 << 10;

/// The kernel does not cache the names and attributes of files, because other nodes change them.
const UNCACHED: &Duration = &Duration::ZERO;

/// Entries of a directory when it was opened: name, inode, and whether it is a directory.
type Entries = Vec<(String, u64, bool)>;

struct Server {
    pool: Arc<BlockPool>,
    owner: u32,
    directories: Mutex<BTreeMap<u64, Entries>>,
}

/// Mounts the pool without a mount point, and serves it.
pub(crate) fn mount(pool: Arc<BlockPool>, owner: u32) -> io::Result<OwnedFd> {
    let channel = File::options().read(true).write(true).open("/dev/fuse")?;
    let number = channel.as_raw_fd().to_string();
    let options = [("fd", number.as_str()), ("rootmode", "40000"), ("user_id", "0"), ("group_id", "0")];
    let root = acp_io_linux::mount::attach(
        "fuse",
        &[&options[..], &[("allow_other", ""), ("default_permissions", "")]].concat(),
    )?;
    let mut config = fuser::Config::default();
    config.n_threads = Some(THREADS);
    let server = Server { pool, owner, directories: Mutex::default() };
    let session = fuser::Session::from_fd(server, channel.into(), SessionACL::All, config)?;
    std::thread::Builder::new().name("fuse".to_owned()).spawn(move || session.run()).map(|_thread| root)
}

/// Sends a result. The kernel passes on only error numbers, so other errors go to the pool's health.
macro_rules! answer {
    ($server:expr, $reply:ident, $result:expr) => {
        answer!($server, $reply, $result, () => $reply.ok())
    };
    ($server:expr, $reply:ident, $result:expr, $value:pat => $send:expr) => {
        match $result {
            Ok($value) => $send,
            Err(error) => {
                $server.pool.report(&error);
                $reply.error(fuser::Errno::from_i32(error.raw_os_error().unwrap_or(libc::EIO)));
            }
        }
    };
}

impl Server {
    fn attributes(&self, number: u64) -> io::Result<FileAttr> {
        let inode = self.pool.inode(&self.pool.file(number))?;
        let time = UNIX_EPOCH + Duration::from_nanos(inode.modified_ns);
        // A copy of a layer whose size is unknown must not end early.
        let is_abandoned = self.pool.session.catalog.lock().is_abandoned(number);
        Ok(FileAttr {
            ino: INodeNo(number),
            size: if is_abandoned { inode.capacity } else { inode.size },
            blocks: inode.valid.max(BLOCK).div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: kind(inode.is_directory),
            perm: inode.mode,
            nlink: inode.links,
            uid: self.owner,
            gid: 0,
            rdev: 0,
            blksize: REQUEST_BYTES_MAX,
            flags: 0,
        })
    }

    fn entry(&self, reply: ReplyEntry, number: io::Result<u64>) {
        answer!(self, reply, number.and_then(|number| self.attributes(number)), found => reply.entry(lifetime(&found), &found, Generation(0)));
    }

    fn create_file(&self, parent: u64, name: &str, mode: u32, flags: i32) -> io::Result<(FileAttr, u64)> {
        let number = match self.pool.session.create(parent, name, permissions(mode), false) {
            // Another node has created it since the kernel has looked.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && flags & libc::O_EXCL == 0 => {
                return Err(Errno::STALE.into());
            }
            created => created?,
        };
        Ok((self.attributes(number)?, self.pool.open(number, true)?))
    }

    fn set_attributes(&self, number: u64, mode: Option<u32>, size: Option<u64>) -> io::Result<FileAttr> {
        if let Some(mode) = mode {
            self.pool.session.lock()?.update(number, |inode| inode.mode = permissions(mode))?;
        }
        size.map_or(Ok(()), |size| self.pool.resize(number, size, false))?;
        self.attributes(number)
    }

    fn allocate(&self, number: u64, start: u64, end: u64, mode: i32) -> io::Result<()> {
        match mode & !libc::FALLOC_FL_KEEP_SIZE {
            0 => self.pool.allocate(number, end)?,
            libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE => self.pool.zero(number, start, end)?,
            _ => return Err(Errno::OPNOTSUPP.into()),
        }
        let grows = mode & libc::FALLOC_FL_KEEP_SIZE == 0 && end > self.attributes(number)?.size;
        if grows { self.pool.resize(number, end, true) } else { Ok(()) }
    }
}

/// Returns the time for which the kernel may cache attributes. It checks those of a directory for each file in it.
fn lifetime(found: &FileAttr) -> &'static Duration {
    const DIRECTORY: &Duration = &Duration::from_secs(1);
    if found.kind == FileType::Directory { DIRECTORY } else { UNCACHED }
}

const fn kind(is_directory: bool) -> FileType {
    if is_directory { FileType::Directory } else { FileType::RegularFile }
}

const fn permissions(mode: u32) -> u16 {
    (mode & 0o777) as u16
}

/// The worker opens files with `O_NONBLOCK`, also when it only scans them.
const fn is_quick(flags: OpenFlags) -> bool {
    flags.0 & libc::O_NONBLOCK != 0
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let is_set = config.add_capabilities(InitFlags::FUSE_POSIX_LOCKS).is_ok()
            && config.set_max_write(REQUEST_BYTES_MAX).is_ok();
        if is_set { Ok(()) } else { Err(Errno::NOSYS.into()) }
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, self.pool.session.lookup(parent.0, &name.to_string_lossy()));
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        answer!(self, reply, self.attributes(inode.0), found => reply.attr(lifetime(&found), &found));
    }

    fn setattr(
        &self,
        _: &Request,
        inode: INodeNo,
        mode: Option<u32>,
        _: Option<u32>,
        _: Option<u32>,
        size: Option<u64>,
        _: Option<TimeOrNow>,
        _: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        answer!(self, reply, self.set_attributes(inode.0, mode, size), found => reply.attr(UNCACHED, &found));
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, _: u32, _: Owner, reply: ReplyEntry) {
        self.entry(reply, self.pool.session.create(parent.0, &name.to_string_lossy(), permissions(mode), true));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        _: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        let created = self.create_file(parent.0, &name.to_string_lossy(), mode, flags);
        answer!(self, reply, created, (file, handle) => reply.created(UNCACHED, &file, Generation(0), FileHandle(handle), FopenFlags::empty()));
    }

    fn link(&self, _: &Request, inode: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, self.pool.session.link(inode.0, parent.0, &name.to_string_lossy()).map(|()| inode.0));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer!(self, reply, self.pool.session.unlink(parent.0, &name.to_string_lossy()));
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, parent, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let (old, new) = (old.to_string_lossy(), new.to_string_lossy());
        answer!(self, reply, self.pool.session.rename((from.0, &old), (to.0, &new), flags.is_empty()));
    }

    fn open(&self, _: &Request, inode: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        // Reading ahead would attach the volume of each header. Writers need the page cache, because swtpm maps its file.
        let is_reader = flags.0 & libc::O_ACCMODE == libc::O_RDONLY;
        let cache = if is_reader { FopenFlags::FOPEN_DIRECT_IO } else { FopenFlags::empty() };
        answer!(self, reply, self.pool.open(inode.0, is_reader && is_quick(flags)), handle => reply.opened(FileHandle(handle), cache));
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: u32,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let is_scan = is_quick(flags) && flags.0 & (libc::O_ACCMODE | libc::O_DIRECT) == libc::O_RDONLY;
        answer!(self, reply, self.pool.read(inode.0, offset, bytes.into(), is_scan), data => reply.data(&data));
    }

    fn write(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let bytes = u32::try_from(data.len()).expect("the size of a request is limited");
        answer!(self, reply, self.pool.write(inode.0, offset, data), () => reply.written(bytes));
    }

    fn fallocate(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        answer!(self, reply, self.allocate(inode.0, offset, offset + bytes, mode));
    }

    fn fsync(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        answer!(self, reply, self.pool.sync(inode.0));
    }

    fn release(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        answer!(self, reply, self.pool.close(inode.0, handle.0));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.pool.next_handle.fetch_add(1, Ordering::Relaxed)), FopenFlags::empty());
    }

    fn readdir(&self, _: &Request, inode: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        answer!(self, reply, (offset == 0).then(|| self.pool.session.list(inode.0)).transpose(), listed => {
            let mut directories = self.directories.lock();
            directories.extend(listed.map(|entries| (handle.0, entries)));
            for (next, (name, inode, is_directory)) in (1..).zip(directories.entry(handle.0).or_default()).skip(index(offset)) {
                if reply.add(INodeNo(*inode), next, kind(*is_directory), name) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.directories.lock().remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let blocks = self.pool.space.lock().capacity_bytes / BLOCK;
        let (free, files_free) = (self.pool.free_bytes() / BLOCK, self.pool.session.catalog.lock().files_free());
        reply.statfs(blocks, free, free, FILES_MAX, files_free, 4096, 255, 4096);
    }

    fn getlk(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        _: u32,
        reply: ReplyLock,
    ) {
        answer!(self, reply, self.pool.conflict(inode.0, handle.0, Lock(first, last, kind == libc::F_WRLCK)), other => match other {
            Some(Lock(first, last, true)) => reply.locked(first, last, libc::F_WRLCK, 0),
            Some(Lock(first, last, false)) => reply.locked(first, last, libc::F_RDLCK, 0),
            None => reply.locked(0, 0, libc::F_UNLCK, 0),
        });
    }

    fn setlk(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let change = if kind == libc::F_UNLCK { BlockPool::unlock } else { BlockPool::lock };
        answer!(self, reply, change(&self.pool, inode.0, handle.0, Lock(first, last, kind == libc::F_WRLCK)));
    }
}
