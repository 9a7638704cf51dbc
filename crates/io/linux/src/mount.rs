//! Mounts a file system for one process only (ADR 0021).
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
    sync::{
        OnceLock,
        mpsc::{SyncSender, sync_channel},
    },
};

use rustix::{
    io::Errno,
    mount::{FsMountFlags, FsOpenFlags, MountAttrFlags},
    thread::{CapabilitySet, CapabilitySets},
};

/// An attempt to mount. Returns whether it has succeeded.
type Attempt = Box<dyn FnOnce() -> bool + Send>;

/// Channel to the thread that can mount. It exists in processes that were started with capabilities.
static MOUNTER: OnceLock<SyncSender<Attempt>> = OnceLock::new();

/// Port of NFS 4.
const NFS_PORT: u16 = 2049;

/// Keeps the capabilities only in one thread, which does nothing but mount. Call this before any other thread exists.
///
/// # Errors
/// The thread cannot be started, or the capabilities cannot be dropped.
pub fn start() -> io::Result<()> {
    if rustix::thread::capabilities(None)?.effective.is_empty() {
        return Ok(());
    }
    let (attempts, incoming) = sync_channel::<Attempt>(1);
    // After the first success the thread exits, and its capabilities are gone.
    std::thread::Builder::new().name("mounter".to_owned()).spawn(move || incoming.iter().any(|attempt| attempt()))?;
    // This cannot fail, because this function runs only once.
    drop(MOUNTER.set(attempts));
    rustix::thread::clear_ambient_capability_set()?;
    let none = CapabilitySet::empty();
    let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
    Ok(rustix::thread::set_capabilities(None, sets)?)
}

/// Runs `mount` on the thread that may mount. Blocks while a server does not answer. Returns `None` if the process has
/// no such thread, or has already mounted something.
pub fn once<E: Send + 'static>(
    mount: impl FnOnce() -> Result<OwnedFd, E> + Send + 'static,
) -> Option<Result<OwnedFd, E>> {
    let (reply, answer) = sync_channel(1);
    let attempt = move || {
        let mounted = mount();
        let is_done = mounted.is_ok();
        reply.send(mounted).is_err() || is_done
    };
    MOUNTER.get()?.send(Box::new(attempt)).ok()?;
    answer.recv().ok()
}

/// Mounts an exported directory with NFS 4.2, without the option `soft`: operations on a server that does not answer wait until it is back.
///
/// # Errors
/// A sentence with the reason and the remedy.
pub fn nfs(source: &str) -> Result<OwnedFd, String> {
    let refused = |reason: &str| format!("{source} cannot be mounted: {reason}");
    let (server, _directory) = source.split_once(":/").ok_or_else(|| refused("it contains no server name"))?;
    let address = address(server).map_err(|error| refused(&format!("cannot resolve {server}: {error}")))?;
    let own = own_address(address).map_err(|error| refused(&format!("cannot connect to {server}: {error}")))?;
    let transport = if address.is_ipv4() { "tcp" } else { "tcp6" };
    let (address, own) = (address.ip().to_string(), own.to_string());
    let options = [("source", source), ("vers", "4.2"), ("proto", transport), ("addr", &address), ("clientaddr", &own)];
    attach("nfs", &options).map_err(|errno| {
        let reason = match errno {
            Errno::NODEV => "this node's kernel has no NFS client: boot the distribution's kernel".to_owned(),
            Errno::CONNREFUSED => format!("{server} runs no NFS server: start it on {server}"),
            Errno::NOENT => format!("{server} does not export this directory: add it to the exports"),
            Errno::ACCESS | Errno::PERM => format!("{server} refuses this node: add {own} to its exports"),
            Errno::PROTONOSUPPORT => format!("{server} does not support NFS 4.2: enable it on the server"),
            other => other.to_string(),
        };
        refused(&reason)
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

/// Mounts a file system without attaching it to a directory. An option with an empty value is a flag.
///
/// # Errors
/// The error of the kernel.
pub fn attach(kind: &str, options: &[(&str, &str)]) -> Result<OwnedFd, Errno> {
    let context = rustix::mount::fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    for (key, value) in options {
        match *value {
            "" => rustix::mount::fsconfig_set_flag(&context, *key)?,
            value => rustix::mount::fsconfig_set_string(&context, *key, value)?,
        }
    }
    rustix::mount::fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NOEXEC
        | MountAttrFlags::MOUNT_ATTR_NOATIME;
    rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)
}
