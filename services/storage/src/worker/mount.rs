//! Pools on a device or a server. This process mounts their file system for itself only.
//!
//! The mount is not attached to any directory, and is accessible only through its file descriptor. No other process sees it, so none can
//! hang on a dead server. It is unmounted when the last descriptor is closed, including those of guests.
//!
//! **Invariant**: only one thread has the capability to mount, until it has done so. All other threads are started after the main thread
//! has dropped its capabilities.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
    os::fd::OwnedFd,
    path::Path,
    process::ExitCode,
    sync::{
        OnceLock,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
};

use acp_io_process::{Command, Output, ProcessError};
use acp_wire_model::pool::PoolDriver;
use rustix::{
    fs::{IFlags, Mode, OFlags},
    io::Errno,
    mount::{FsMountFlags, FsOpenFlags, MountAttrFlags},
    thread::{CapabilitySet, CapabilitySets},
};

use super::{Pool, StorageWorker, WorkerError, directory::CONFINED};

/// A pool to mount, and the channel for the result.
type MountRequest = (Pool, SyncSender<Result<OwnedFd, WorkerError>>);

/// Channel to the thread that can mount. It exists in workers of the template `storage-mount`.
static MOUNTER: OnceLock<SyncSender<MountRequest>> = OnceLock::new();

/// Port of NFS 4.
const NFS_PORT: u16 = 2049;

/// Directory of the pool in a file system on a device, because the root directory belongs to root.
const DIRECTORY: &str = "acp";

/// Exit status of `blkid` when it recognises nothing.
const FOUND_NOTHING: i32 = 2;

/// Entry point of the worker.
pub fn main() -> ExitCode {
    if let Err(error) = split() {
        eprintln!("acp-storage-worker: the right to mount cannot be kept apart: {error}");
        return ExitCode::FAILURE;
    }
    acp_io_daemon::main::<StorageWorker>()
}

/// Keeps the capabilities only in one thread, which does nothing but mount.
fn split() -> io::Result<()> {
    if rustix::thread::capabilities(None)?.effective.is_empty() {
        return Ok(());
    }
    let (orders, incoming) = sync_channel(1);
    std::thread::Builder::new().name("mounter".to_owned()).spawn(move || mount_once(&incoming))?;
    // This cannot fail, because this function runs only once.
    drop(MOUNTER.set(orders));
    rustix::thread::clear_ambient_capability_set()?;
    let none = CapabilitySet::empty();
    let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
    Ok(rustix::thread::set_capabilities(None, sets)?)
}

/// Mounts on request until it has succeeded. Then the thread exits, and its capabilities are gone.
fn mount_once(incoming: &Receiver<MountRequest>) {
    while let Ok((pool, reply)) = incoming.recv() {
        let mounted = match pool.driver {
            PoolDriver::Nfs => nfs(&pool),
            PoolDriver::Btrfs | PoolDriver::Directory => btrfs(&pool),
        };
        let is_done = mounted.is_ok();
        if reply.send(mounted).is_err() || is_done {
            return;
        }
    }
}

/// Mounts the pool's file system and returns its root directory. Blocks while a server does not answer.
pub(super) fn mount(pool: &Pool) -> Result<OwnedFd, WorkerError> {
    let gone = || WorkerError::Defect("the thread that may mount is gone".to_owned());
    let (reply, answer) = sync_channel(1);
    MOUNTER.get().ok_or_else(gone)?.send((pool.clone(), reply)).map_err(|_ended| gone())?;
    answer.recv().map_err(|_ended| gone())?
}

/// Mounts an exported directory with NFS 4.2, without the option `soft`: operations on a server that does not answer wait until it is back.
fn nfs(pool: &Pool) -> Result<OwnedFd, WorkerError> {
    let source = pool.path.to_string_lossy();
    let refused = |why: &str| WorkerError::Mount(format!("{source} cannot be mounted: {why}"));
    let (server, _directory) = source.split_once(":/").ok_or_else(|| refused("it contains no server name"))?;
    let address = address(server).map_err(|error| refused(&format!("cannot resolve {server}: {error}")))?;
    let own = own_address(address).map_err(|error| refused(&format!("cannot connect to {server}: {error}")))?;
    let transport = if address.is_ipv4() { "tcp" } else { "tcp6" };
    let (address, own) = (address.ip().to_string(), own.to_string());
    let options =
        [("source", &*source), ("vers", "4.2"), ("proto", transport), ("addr", &address), ("clientaddr", &own)];
    attach("nfs", &options).map_err(|errno| {
        let why = match errno {
            Errno::NODEV => "this node's kernel has no NFS client: boot the distribution's kernel".to_owned(),
            Errno::CONNREFUSED => format!("{server} runs no NFS server: start it on {server}"),
            Errno::NOENT => format!("{server} does not export this directory: add it to the exports"),
            Errno::ACCESS | Errno::PERM => format!("{server} refuses this node: add {own} to its exports"),
            Errno::PROTONOSUPPORT => format!("{server} does not support NFS 4.2: enable it on the server"),
            other => other.to_string(),
        };
        refused(&why)
    })
}

fn address(server: &str) -> io::Result<SocketAddr> {
    let server = server.trim_start_matches('[').trim_end_matches(']');
    let found = (server, NFS_PORT).to_socket_addrs()?.next();
    found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "it has no address"))
}

/// Returns the address from which this node reaches the server, for the option `clientaddr`. Sends nothing.
fn own_address(server: SocketAddr) -> io::Result<IpAddr> {
    let any = if server.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    Ok(socket.local_addr()?.ip())
}

/// Mounts a device. Creates btrfs first if the device is empty. The UUID of the file system is the pool's uid, so it is found even if the
/// name of the device changes.
fn btrfs(pool: &Pool) -> Result<OwnedFd, WorkerError> {
    let (source, own) = (pool.path.to_string_lossy(), pool.uid.to_string());
    let given = source.strip_prefix("UUID=");
    let uuid = given.unwrap_or(&own);
    let device = match probe(&["--uuid", uuid])? {
        Some(device) => device,
        None if given.is_some() || pool.is_prepared => {
            return Err(WorkerError::Mount(format!(
                "no device of this node has the pool's file system, UUID={uuid}: attach it"
            )));
        }
        None => prepare(&source, uuid).map(|()| source.to_string())?,
    };
    let failed = |errno: Errno| WorkerError::Mount(format!("{device} cannot be mounted: {errno}"));
    let root = attach("btrfs", &[("source", &device)]).map_err(failed)?;
    own_directory(&root).map_err(failed)
}

/// Creates btrfs on an empty device.
fn prepare(device: &str, uuid: &str) -> Result<(), WorkerError> {
    if !Path::new(device).exists() {
        return Err(WorkerError::Mount(format!("{device} does not exist: attach it, or choose another device")));
    }
    let Some(found) = probe(&["--probe", "--output", "export", device])? else {
        tracing::info!(device, "creating btrfs on an empty device");
        let made = run(Command::new("mkfs.btrfs").args(["--quiet", "--uuid", uuid, device]))?;
        return made.success().map(drop).map_err(|source| WorkerError::Tool { doing: "making btrfs", source });
    };
    let value = |key: &str| found.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let what = match (value("TYPE"), value("PTTYPE")) {
        (Some(kind), _) => kind.to_owned(),
        (None, Some(table)) => format!("partitions ({table})"),
        (None, None) => "something".to_owned(),
    };
    Err(WorkerError::Holds { device: device.to_owned(), what })
}

/// Returns the output of `blkid`, or `None` if it finds nothing.
fn probe(arguments: &[&str]) -> Result<Option<String>, WorkerError> {
    let said = run(Command::new("blkid").args(arguments))?;
    // The exit status is the same if the device cannot be read, but then there is an error message.
    if said.status.code() == Some(FOUND_NOTHING) && said.stderr.is_empty() {
        return Ok(None);
    }
    let said = said.success().map_err(|source| WorkerError::Tool { doing: "looking at the device", source })?;
    Ok(Some(said.text().trim().to_owned()))
}

/// Runs a tool from this thread, so that it inherits the capabilities.
fn run(command: Command) -> Result<Output, WorkerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(WorkerError::io("run a tool"))?;
    runtime
        .block_on(command.run())
        .map_err(|source: ProcessError| WorkerError::Tool { doing: "preparing the device", source })
}

/// Mounts a file system without attaching it to a directory.
fn attach(kind: &str, options: &[(&str, &str)]) -> Result<OwnedFd, Errno> {
    let context = rustix::mount::fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    for (key, value) in options {
        rustix::mount::fsconfig_set_string(&context, *key, *value)?;
    }
    rustix::mount::fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NOEXEC
        | MountAttrFlags::MOUNT_ATTR_NOATIME;
    rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)
}

/// Opens the pool's directory. Copy-on-write is turned off there, because random writes of a guest would fragment its disk.
fn own_directory(root: &OwnedFd) -> Result<OwnedFd, Errno> {
    match rustix::fs::mkdirat(root, DIRECTORY, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno),
    }
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
    let directory = rustix::fs::openat2(root, DIRECTORY, flags, Mode::empty(), CONFINED)?;
    let present = rustix::fs::ioctl_getflags(&directory)?;
    if !present.contains(IFlags::NOCOW) {
        rustix::fs::ioctl_setflags(&directory, present | IFlags::NOCOW)?;
    }
    Ok(directory)
}
