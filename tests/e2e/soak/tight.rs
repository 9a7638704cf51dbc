//! Pool that becomes full. It has its own small file system, which is filled and emptied outside the pool's directory.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::PathBuf,
    process::Command,
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, bail, ensure};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use serde_json::json;

use super::ask::must;
use crate::fixtures::world::{LIMIT, World};

/// Name of the pool.
pub(super) const POOL: &str = "soak-tight";
/// Size of the file system in MiB. A pool reserves 256 MiB, and the rest is enough for some volumes of this test.
const SIZE_MIB: u64 = 288;

/// File system, which is unmounted when this is dropped.
#[derive(Debug)]
pub(super) struct SmallFileSystem {
    mount: PathBuf,
}

impl SmallFileSystem {
    /// Mounts the file system and creates the pool on it.
    pub(super) fn make(world: &World) -> Result<Self> {
        let mount = world.scratch("soak")?.join("tight");
        fs::create_dir_all(&mount)?;
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={SIZE_MIB}m"), "soak"]).arg(&mount))?;
        let tight = Self { mount };
        let pool = tight.mount.join("pool");
        fs::create_dir(&pool)?;
        let owner = fs::metadata(world.node.layout().state().join("storage"))?;
        chown(&pool, Some(owner.uid()), Some(owner.gid()))?;
        let path = pool.to_str().context("a path without strange characters")?;
        must(world.node.layout(), &["pool", "create", POOL, "--source", path].map(str::to_owned))?;
        Ok(tight)
    }

    /// Fills the file system. If another process takes space meanwhile, the remaining space is used.
    pub(super) fn fill(&self) -> Result<()> {
        let file = fs::File::create(self.mount.join("fill"))?;
        wait_for("the file system to be full", LIMIT, || {
            let free = fstatvfs(&file)?;
            let bytes = free.f_bavail * free.f_frsize;
            if bytes == 0 { Ok(()) } else { fallocate(&file, FallocateFlags::empty(), 0, bytes) }
        })
    }

    /// Frees the space.
    pub(super) fn empty(&self) -> Result<()> {
        fs::remove_file(self.mount.join("fill")).context("cannot empty the file system")
    }

    /// Deletes the pool.
    pub(super) fn end(world: &World) -> Result<()> {
        let pool = world.call("cluster", "acp.cluster.Get", json!({ "kind": "pool", "name": POOL }))?;
        let uid = pool["object"]["uid"].clone();
        world.call("cluster", "acp.cluster.Delete", json!({ "kind": "pool", "uid": uid })).map(drop)
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        // A lazy unmount also works while a worker still uses the file system.
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(&self.mount)) {
            eprintln!("the tight file system stays: {error:#}");
        }
    }
}

fn run(command: &mut Command) -> Result<()> {
    let out = command.output().context("cannot run mount")?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr).trim_end());
    if out.stderr.is_empty() { Ok(()) } else { bail!("{}", String::from_utf8_lossy(&out.stderr).trim_end()) }
}
