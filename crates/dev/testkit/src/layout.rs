//! Paths of a node, and the names that are derived from its directory.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::namespace::Namespace;

/// Maximum length of a Unix socket path in the kernel, including the terminating zero.
const SOCKET_PATH_BYTES_MAX: usize = 108;
/// Maximum length of a socket path below the run directory: `/storage-worker/<pool of 32>.sock` and `/vmm/<32
/// digits>/console.sock` have 53 and 50 bytes; the rest is a reserve.
const SOCKET_TAIL_BYTES: usize = 60;

/// Paths of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    dir: PathBuf,
    bin: PathBuf,
    id: String,
}

impl Layout {
    /// Creates the paths for a node in `dir`, which is created if necessary, with the programs in `bin`.
    pub fn new(dir: &Path, bin: &Path) -> Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let dir = fs::canonicalize(dir).with_context(|| format!("cannot resolve {}", dir.display()))?;
        let bin = std::path::absolute(bin).with_context(|| format!("cannot resolve {}", bin.display()))?;
        let id = format!("{:08x}", fold(dir.as_os_str().as_encoded_bytes()));
        Ok(Self { dir, bin, id })
    }

    /// Returns the directory of the node.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the directory with the programs.
    pub fn bin(&self) -> &Path {
        &self.bin
    }

    /// Returns eight hexadecimal digits that identify the node on this machine.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the directory for sockets. If the path of the node's directory is too long for sockets, it is below
    /// /run, with a symbolic link to it.
    pub fn run(&self) -> PathBuf {
        let near = self.near_run();
        let bytes = near.as_os_str().len() + SOCKET_TAIL_BYTES;
        if bytes < SOCKET_PATH_BYTES_MAX { near } else { Path::new("/run").join(self.name()) }
    }

    /// Returns the path to the sockets for other programs, which is always below the node's directory.
    pub fn near_run(&self) -> PathBuf {
        self.dir.join("run")
    }

    /// Returns the directory for persistent data.
    pub fn state(&self) -> PathBuf {
        self.dir.join("state")
    }

    /// Returns the directory for logs.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Returns the directory for the configuration.
    pub fn etc(&self) -> PathBuf {
        self.dir.join("etc")
    }

    /// Returns the path of the [`crate::record::Record`].
    pub(crate) fn record(&self) -> PathBuf {
        self.dir.join("node.json")
    }

    /// Returns the name of the node's network namespace, and of its directory in the cgroup hierarchies.
    pub fn name(&self) -> String {
        format!("acp-{}", self.id)
    }

    /// Returns the node's network namespace, which may not exist.
    pub fn namespace(&self) -> Namespace {
        Namespace::named(&self.name())
    }

    /// Returns the socket of a daemon.
    pub fn socket(&self, noun: &str) -> PathBuf {
        self.near_run().join(format!("{noun}.sock"))
    }

    /// Creates the directories that the node needs for its start.
    pub(crate) fn prepare(&self) -> Result<()> {
        let run = self.run();
        for dir in [&run, &self.state(), &self.log(), &self.etc()] {
            fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        }
        // The users of the daemons must be able to access the subdirectories.
        fs::set_permissions(&self.dir, fs::Permissions::from_mode(0o755))
            .with_context(|| format!("cannot open {} to all users", self.dir.display()))?;
        let near = self.near_run();
        if near != run && fs::symlink_metadata(&near).is_err() {
            std::os::unix::fs::symlink(&run, &near).with_context(|| format!("cannot make {}", near.display()))?;
        }
        Ok(())
    }

    /// Deletes the data that are only valid while the node is running.
    pub(crate) fn remove_run(&self) -> Result<()> {
        let run = self.run();
        if run.exists() {
            fs::remove_dir_all(&run).with_context(|| format!("cannot remove {}", run.display()))?;
        }
        let near = self.near_run();
        if near != run && fs::symlink_metadata(&near).is_ok() {
            fs::remove_file(&near).with_context(|| format!("cannot remove {}", near.display()))?;
        }
        Ok(())
    }
}

/// FNV-1a, folded to 32 bits. It only distinguishes directories, has no security purpose, and is the same in every
/// build.
fn fold(bytes: &[u8]) -> u32 {
    let hash = bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3));
    u32::try_from((hash >> 32) ^ (hash & 0xffff_ffff)).expect("the upper half is zero")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_move_to_run_when_the_directory_path_is_long() {
        let root = std::env::temp_dir().join(format!("acp-layout-{}", std::process::id()));
        let near = Layout::new(&root.join("a"), Path::new("bin")).expect("a layout");
        assert_eq!(near.run(), near.dir().join("run"));
        let far = Layout::new(&root.join("x".repeat(80)), Path::new("bin")).expect("a layout");
        assert_eq!(far.run(), Path::new("/run").join(far.name()));
        assert_ne!(near.id(), far.id());
        fs::remove_dir_all(&root).expect("cleaned up");
    }
}
