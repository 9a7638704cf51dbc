//! Storage that consists of volumes.

mod lvm;
mod rbd;
mod reservation;

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::sentence;
use acp_io_command::{Command, Output};
use rustix::io::Errno;

pub use lvm::Lvm;
pub use rbd::{CephAccess, Rbd};

/// Number of the volume with the catalog. Other volumes have the inode numbers of their files.
pub const CATALOG: u64 = 0;

/// Size of that volume: the largest object of an RBD image.
pub const CATALOG_BYTES: u64 = 32 << 20;

/// Sizes of volumes are multiples of this.
pub(crate) const EXTENT_BYTES: u64 = 4 << 20;

/// Time limit of a tool. The removal of a large RBD image takes the longest.
const TOOL_LIMIT: Duration = Duration::from_secs(3_600);

/// Space of a store, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    /// Space for volumes, without the catalog.
    pub capacity_bytes: u64,
    /// Free space of a store that allocates on write. `None` if each volume takes its whole size.
    pub thin_free_bytes: Option<u64>,
    /// Size of the device below the store as this node sees it, or 0.
    pub device_bytes: u64,
    /// Whether that device has space that the store does not use yet.
    pub can_expand: bool,
}

/// Access of one session of a node to a store. All calls block, and can be repeated after a crash. Errors are sentences
/// for operators.
pub trait Store: fmt::Debug + Send + Sync {
    /// Checks that the store belongs to the pool, and gets write access. With `may_create`, prepares an empty store.
    fn join(&self, may_create: bool) -> io::Result<()>;
    /// Returns the key with which other nodes fence this session. The catalog must be attached.
    fn key(&self) -> io::Result<String>;
    /// Returns when no write of the session with this key can succeed any more.
    fn fence(&self, key: &str) -> io::Result<()>;
    /// Restores write access after an error. Nothing is written to volumes unless `check` succeeds afterwards.
    fn renew(&self, check: &dyn Fn() -> io::Result<()>) -> io::Result<()>;
    /// Returns whether write access needs a renewal although no write has failed.
    fn needs_renewal(&self) -> bool {
        false
    }
    /// Detaches all volumes. Devices that are still open fail from now on.
    fn leave(&self) -> io::Result<()>;
    /// Creates a volume, or enlarges it to at least this size. The caller has the pool's lock.
    fn allocate(&self, volume: u64, bytes: u64, is_new: bool) -> io::Result<()>;
    /// Shortens the device of a volume, and then the volume. The caller has the pool's lock, and no other node uses the volume.
    fn shrink(&self, _volume: u64, _bytes: u64) -> io::Result<()> {
        Ok(())
    }
    /// Removes a volume, if it exists. The caller has the pool's lock, unless the store allocates on write.
    fn remove(&self, volume: u64) -> io::Result<()>;
    /// Returns the device of a volume, and creates the device if necessary. `NotFound`: the volume does not exist.
    fn attach(&self, volume: u64) -> io::Result<PathBuf>;
    /// Gives the device of a volume its current size.
    fn refresh(&self, volume: u64) -> io::Result<()>;
    /// Removes the device of a volume, if it exists. Fails while the device is open.
    fn detach(&self, volume: u64) -> io::Result<()>;
    /// Lists the volumes that have a device.
    fn attached(&self) -> io::Result<Vec<u64>>;
    /// Measures the space.
    fn space(&self) -> io::Result<Space>;
    /// Uses the whole device. The caller has the pool's lock.
    fn expand(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the error of a session that other nodes have ended.
pub fn evicted() -> io::Error {
    Errno::OWNERDEAD.into()
}

/// Returns whether this is the error [`evicted`].
pub fn is_evicted(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::OWNERDEAD)
}

/// Returns the name of a volume in its store.
pub(crate) fn volume_name(volume: u64) -> String {
    format!("acp.{volume}")
}

fn failure<T>(sentence: String) -> io::Result<T> {
    Err(io::Error::other(sentence))
}

fn require(tool: &str, package: &str) -> io::Result<()> {
    let exists = ["/usr/sbin", "/usr/bin"].iter().any(|directory| Path::new(directory).join(tool).exists());
    if exists { Ok(()) } else { failure(format!("this node lacks {tool}: apt install {package}")) }
}

/// Runs a tool, whatever its exit status is.
fn run(command: Command) -> io::Result<Output> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(command.time_limit(TOOL_LIMIT).run()).map_err(|error| io::Error::other(sentence(&error)))
}

/// Returns the standard output of a tool that has succeeded.
fn stdout(tool: &str, output: &Output) -> io::Result<String> {
    if output.status.success() {
        return Ok(output.text());
    }
    let lines = output.stderr.lines().filter(|line| !line.contains("WARNING: Activation disabled"));
    failure(format!("{tool} has failed: {}", lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")))
}

/// Lists a directory of sysfs, sorted. A missing directory is empty.
fn entries(directory: impl AsRef<Path>) -> io::Result<Vec<String>> {
    let listed = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?,
    };
    let mut names =
        listed.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Reads a file of sysfs. That of a device which has just disappeared is empty.
fn attribute(path: String) -> io::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV | Errno::INVAL)) => {
            Ok(String::new())
        }
        read => read.map(|text| text.trim().to_owned()),
    }
}
