//! Sockets of vhost-user interfaces. QEMU must create its socket itself, so it inherits a directory with a lock on it. The
//! directory is deleted when the lock is gone.
//!
//! **Invariant**: a port is added only after its directory was closed to QEMU, and QEMU starts its guest only when the switch has
//! connected. So a guest that takes over its QEMU cannot redirect the switch to another socket.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use acp_wire_api::network::VHOST_SOCKET;

/// Mode of a directory while QEMU creates its socket. Other users cannot pass its parent.
const OPEN: u32 = 0o777;
const CLOSED: u32 = 0o700;

/// The directories of all sockets, which are named like taps.
#[derive(Debug)]
pub(crate) struct VhostSockets(PathBuf);

impl VhostSockets {
    pub(crate) fn new(state: &Path) -> Self {
        Self(state.join("vhost"))
    }

    pub(crate) fn socket(&self, link: &str) -> PathBuf {
        self.0.join(link).join(VHOST_SOCKET)
    }

    /// Creates a directory and locks it. Fails with `AlreadyExists` while an earlier QEMU has it.
    pub(crate) fn open(&self, link: &str) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(CLOSED).create(&self.0)?;
        fs::create_dir(self.0.join(link))?;
        let directory = File::open(self.0.join(link))?;
        directory.try_lock()?;
        directory.set_permissions(Permissions::from_mode(OPEN))?;
        Ok(directory)
    }

    /// Deletes the unused directories. Returns for each other one whether the switch can connect.
    pub(crate) fn sweep(&self) -> BTreeMap<String, bool> {
        let links = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let links = links.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let check = |link: String| {
            let checked =
                self.check(&link).inspect_err(|error| tracing::warn!(link, %error, "cannot check a vhost-user socket"));
            Some((link, checked.ok()??))
        };
        links.filter_map(check).collect()
    }

    fn check(&self, link: &str) -> io::Result<Option<bool>> {
        let directory = File::open(self.0.join(link))?;
        if directory.try_lock().is_ok() {
            return fs::remove_dir_all(self.0.join(link)).map(|()| None);
        }
        let is_socket = || fs::symlink_metadata(self.socket(link)).is_ok_and(|found| found.file_type().is_socket());
        let is_open = directory.metadata()?.permissions().mode() & OPEN != CLOSED;
        match (is_open, is_socket()) {
            (true, true) => directory.set_permissions(Permissions::from_mode(CLOSED)).map(|()| Some(is_socket())),
            (_, has_socket) => Ok(Some(has_socket)),
        }
    }
}
