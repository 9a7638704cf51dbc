//! Nodes of one pool in this process.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::Uid;
use acp_io_blockpool::{BlockPool, Config, Store};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use tempfile::TempDir;

use crate::loop_store::{LoopStore, run};

pub(crate) struct Rig(pub(crate) TempDir);

pub(crate) struct Node {
    pub(crate) pool: Arc<BlockPool>,
    root: OwnedFd,
}

impl Rig {
    pub(crate) fn new() -> Self {
        // In memory, a sync takes no time.
        Self(tempfile::tempdir_in("/dev/shm").expect("a directory"))
    }

    fn store(&self, session: u64) -> Box<dyn Store> {
        Box::new(LoopStore { directory: self.0.path().into(), session, capacity_bytes: 400 << 20 })
    }

    pub(crate) fn start(&self, number: u128) -> io::Result<Node> {
        let (node, node_name) = (Uid::from_u128(number), format!("n{number}"));
        let state = self.0.path().join(&node_name);
        fs::create_dir_all(&state)?;
        let config = Config { node, node_name, state, heartbeat: Duration::from_millis(100), growth_bytes: 32 << 20 };
        let pool = BlockPool::start(config, &|session| self.store(session), true)?;
        Ok(Node { root: pool.mount(0)?, pool })
    }

    /// Starts nodes at the same time.
    pub(crate) fn nodes<const COUNT: usize>(&self) -> [Node; COUNT] {
        std::thread::scope(|scope| {
            let starts = std::array::from_fn(|at| scope.spawn(move || self.start(at as u128 + 1)));
            starts.map(|start| start.join().expect("no panic").expect("the node joins"))
        })
    }

    pub(crate) fn volume(&self, number: u64) -> PathBuf {
        self.0.path().join(format!("volume-{number}"))
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        let entries = fs::read_dir(self.0.path()).into_iter().flatten().flatten();
        let sessions = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        sessions.for_each(|session| drop(self.store(session).leave()));
    }
}

impl Node {
    /// Returns the path of a file, after this node has seen the changes of the others.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let root = path_of(&self.root);
        fs::read_dir(&root).expect("the pool is mounted").count();
        root.join(name)
    }

    pub(crate) fn open(&self, name: &str) -> io::Result<File> {
        File::options().read(true).write(true).create(true).truncate(false).open(self.path(name))
    }

    /// Creates the qcow2 file `disk`, and returns its inode and its device with QEMU's lock for writing.
    pub(crate) fn start_guest(&self) -> io::Result<(u64, File)> {
        run("qemu-img", &["create", "-f", "qcow2", "-o", "size=1G"], &self.path("disk"))?;
        let inode = self.path("disk").metadata()?.ino();
        let device = self.pool.open_device(inode, true)?;
        assert!(try_lock(&device, 101, libc::F_RDLCK));
        Ok((inode, device))
    }

    /// Returns whether the tools of this node may write to `disk`.
    pub(crate) fn is_disk_free(&self) -> bool {
        run("qemu-io", &["-c", "length"], &self.path("disk")).is_ok()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.pool.stop();
    }
}

fn path_of(fd: &impl std::os::fd::AsFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), fd.as_fd().as_raw_fd()).into()
}

/// Runs a command of `qemu-io` on a device, like its guest.
pub(crate) fn guest_io(device: &File, command: &str) -> io::Result<String> {
    let options =
        format!("driver=qcow2,file.driver=host_device,file.locking=off,file.filename={}", path_of(device).display());
    run("qemu-io", &["--nocache", "-c", command, "--image-opts"], Path::new(&options))
}

pub(crate) fn try_lock(file: &File, l_start: i64, kind: i32) -> bool {
    let l_type = kind.try_into().expect("a small number");
    fcntl(file, FcntlArg::F_OFD_SETLK(&libc::flock { l_type, l_whence: 0, l_start, l_len: 1, l_pid: 0 })).is_ok()
}

pub(crate) fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    acp_dev_wait::wait_for(what, Duration::from_secs(60), || condition().then_some(()).ok_or("not yet"))
        .expect("in time");
}
