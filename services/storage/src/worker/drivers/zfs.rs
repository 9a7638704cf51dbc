//! Pools on a ZFS dataset. Volumes are files, as in every other pool.
//!
//! **Invariants**: the properties of an existing dataset are not changed. A dataset that has disappeared is not created again.

use std::{fs, io, os::fd::OwnedFd, path::Path};

use acp_base::ByteSize;
use acp_io_command::Command;
use rustix::io::Errno;

use super::mount::{own_directory, run};
use crate::worker::{Pool, WorkerError};

/// Properties of a new dataset. The host does not mount it, and a record has the size of a qcow2 cluster.
const PROPERTIES: [&str; 3] = ["mountpoint=legacy", "recordsize=64k", "compression=lz4"];

/// Has a directory for each imported zpool.
const ZPOOLS: &str = "/proc/spl/kstat/zfs";

/// Limit of the cache (ARC) in bytes. With 0, the cache takes half of the memory or more.
const CACHE_LIMIT: &str = "/sys/module/zfs/parameters/zfs_arc_max";

/// Mounts the dataset, and returns the pool's directory in it. Creates the dataset of a new pool.
pub(crate) fn mount(pool: &Pool) -> Result<OwnedFd, WorkerError> {
    let dataset = pool.path.to_string_lossy();
    let attach = || acp_io_linux::mount::attach("zfs", &[("source", &dataset)]);
    let root = match attach() {
        Err(Errno::NOENT) if !pool.is_prepared && is_imported(&dataset) => create(&dataset).map(|()| attach())?,
        attached => attached,
    };
    let failed = |errno| explain(&dataset, errno);
    let directory = own_directory(&root.map_err(failed)?, &dataset, failed)?;
    if let Err(error) = limit_cache() {
        tracing::warn!(%error, "cannot limit the ZFS cache: set zfs_arc_max");
    }
    Ok(directory)
}

fn zpool(dataset: &str) -> &str {
    dataset.split('/').next().unwrap_or_default()
}

fn is_imported(dataset: &str) -> bool {
    Path::new(ZPOOLS).join(zpool(dataset)).is_dir()
}

fn create(dataset: &str) -> Result<(), WorkerError> {
    tracing::info!(dataset, "creating a ZFS dataset");
    let properties = PROPERTIES.into_iter().flat_map(|property| ["-o", property]);
    let output = run(Command::new("zfs").args(["create", "-u"]).args(properties).arg(dataset))?;
    output.success().map(drop).map_err(|error| WorkerError::Mount(error.to_string()))
}

fn explain(dataset: &str, errno: Errno) -> WorkerError {
    let zpool = zpool(dataset);
    let error = if errno == Errno::NOENT && is_imported(dataset) { WorkerError::Gone } else { WorkerError::Mount };
    error(match errno {
        Errno::NODEV => "ZFS is not loaded on this node: install linux-headers-amd64, zfs-dkms and zfsutils-linux, \
                         and run: modprobe zfs"
            .to_owned(),
        Errno::NOENT if !is_imported(dataset) => {
            format!("this node has no zpool {zpool}: create it, or run: zpool import {zpool}")
        }
        Errno::NOENT => format!("the dataset {dataset} no longer exists: restore it, or rename it back"),
        Errno::ACCESS => {
            format!("the dataset {dataset} is encrypted, and its key is not loaded: zfs load-key -r {zpool}")
        }
        Errno::INVAL => format!("{dataset} is not a file system: choose a dataset that is not a zvol"),
        other => format!("{dataset} cannot be mounted: {other}; check it with: zpool status {zpool}"),
    })
}

/// Limits the cache until the next boot, unless it has a limit. The cache may shrink too slowly when a guest needs the memory.
fn limit_cache() -> io::Result<()> {
    if fs::read_to_string(CACHE_LIMIT)?.trim() != "0" {
        return Ok(());
    }
    let host = rustix::system::sysinfo();
    let memory = host.totalram.saturating_mul(host.mem_unit.into());
    // ZFS ignores a limit that is not above its minimum, which is 1/32 of the memory.
    let limit = (memory / 10).min(ByteSize::gib(16).0).max(memory / 30);
    tracing::info!(limit = %ByteSize(limit), "limiting the ZFS cache");
    fs::write(CACHE_LIMIT, limit.to_string())
}
