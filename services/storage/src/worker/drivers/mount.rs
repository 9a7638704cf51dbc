//! Pools on a device, a thin volume, a ZFS dataset or a server. This process mounts their file system for itself only, with [`acp_io_linux::mount`].

use std::{
    fs::File,
    io::{Seek as _, SeekFrom},
    os::fd::OwnedFd,
    path::Path,
    process::ExitCode,
};

use acp_base::{ByteSize, Uid};
use acp_io_command::{Command, Output, ProcessError};
use acp_wire_model::pool::PoolDriver;
use rustix::{
    fs::{IFlags, Mode, OFlags},
    io::Errno,
};

use super::{ceph, claim, zfs};
use crate::{
    thin_pool::ThinPool,
    worker::{Pool, StorageWorker, WorkerError, directory::CONFINED},
};

/// Directory of the pool on a device or a dataset, because the root directory belongs to root.
const DIRECTORY: &str = "acp";

/// Exit status of `blkid` when it recognises nothing.
const FOUND_NOTHING: i32 = 2;

/// Smallest device for btrfs. Windows reserves partitions of up to 128 MiB that look empty.
const BTRFS_SIZE_MIN: ByteSize = ByteSize::mib(160);

/// Entry point of the worker.
pub fn main() -> ExitCode {
    if let Err(error) = acp_io_linux::mount::start() {
        eprintln!("acp-storage-worker: the right to mount cannot be kept apart: {error}");
        return ExitCode::FAILURE;
    }
    acp_io_daemon::main::<StorageWorker>()
}

/// Mounts the pool's file system and returns its root directory. Blocks while a server does not answer.
pub(crate) fn mount(pool: &Pool, node: Option<Uid>) -> Result<OwnedFd, WorkerError> {
    let pool = pool.clone();
    let mounted = acp_io_linux::mount::once(move || match pool.driver {
        PoolDriver::Nfs => acp_io_linux::mount::nfs(&pool.path.to_string_lossy()).map_err(WorkerError::Mount),
        PoolDriver::Zfs => zfs::mount(&pool),
        PoolDriver::Cephfs => ceph::mount(&pool),
        PoolDriver::LvmThin => xfs(&ThinPool::of(&pool).device()),
        PoolDriver::Lvm | PoolDriver::Rbd | PoolDriver::Mirror => {
            Err(WorkerError::Defect("this pool is not mounted by its worker".to_owned()))
        }
        PoolDriver::Btrfs | PoolDriver::Directory => btrfs(&pool, node),
    });
    mounted.ok_or_else(|| WorkerError::Defect("the thread that may mount is gone".to_owned()))?
}

/// Returns how an operator removes a file from the pool's directory, which the host may not have mounted.
pub(crate) fn how_to_remove(pool: &Pool, file: &str) -> String {
    let is_thin = pool.driver == PoolDriver::LvmThin;
    let source = if is_thin { ThinPool::of(pool).device() } else { pool.path.display().to_string() };
    match pool.driver {
        PoolDriver::Directory | PoolDriver::Mirror | PoolDriver::Nfs | PoolDriver::Lvm | PoolDriver::Rbd => {
            format!("remove {source}/{file}")
        }
        PoolDriver::Btrfs | PoolDriver::LvmThin => {
            format!("run: mount {source} /mnt && rm /mnt/{DIRECTORY}/{file} && umount /mnt")
        }
        PoolDriver::Cephfs => format!("mount {source} on a client of Ceph, and remove {DIRECTORY}/{file}"),
        // Without `-i`, the helper of ZFS refuses datasets that have their own mount point.
        PoolDriver::Zfs => format!("run: mount -i -t zfs {source} /mnt && rm /mnt/{DIRECTORY}/{file} && umount /mnt"),
    }
}

/// Mounts a thin volume, so that deleted data returns to its thin pool.
fn xfs(device: &str) -> Result<OwnedFd, WorkerError> {
    let failed = |errno: Errno| WorkerError::Mount(format!("{device} cannot be mounted: {errno}; see `dmesg`"));
    let root = acp_io_linux::mount::attach("xfs", &[("source", device), ("discard", "")]).map_err(failed)?;
    own_directory(&root, device, failed)
}

/// Mounts a device. Creates btrfs first if the device is empty. The UUID of the file system is the pool's uid, so it is found even if the
/// name of the device changes.
fn btrfs(pool: &Pool, node: Option<Uid>) -> Result<OwnedFd, WorkerError> {
    let node = node.ok_or_else(|| WorkerError::Mount("this node does not know its ID yet".to_owned()))?;
    let (source, own) = (pool.path.to_string_lossy(), pool.uid.to_string());
    let given = source.strip_prefix("UUID=");
    let uuid = given.unwrap_or(&own);
    let device = match probe(&["--uuid", uuid])? {
        Some(device) => device,
        None if given.is_some() || pool.is_prepared => {
            return Err(WorkerError::Gone(format!(
                "no device of this node has the pool's file system, UUID={uuid}: attach it"
            )));
        }
        None => prepare(&source, pool.uid, node).map(|()| source.to_string())?,
    };
    let label = probe(&["--probe", "--output=value", "--match-tag=LABEL", &device])?.unwrap_or_default();
    claim::check_label(&device, &label, node)?;
    let failed = |errno: Errno| WorkerError::Mount(format!("{device} cannot be mounted: {errno}"));
    let root = acp_io_linux::mount::attach("btrfs", &[("source", &device)]).map_err(failed)?;
    without_copy_on_write(own_directory(&root, &device, failed)?).map_err(failed)
}

/// Creates btrfs on an empty device.
fn prepare(device: &str, pool: Uid, node: Uid) -> Result<(), WorkerError> {
    if !Path::new(device).exists() {
        return Err(WorkerError::Mount(format!("{device} does not exist: attach it, or choose another device")));
    }
    let Some(found) = probe(&["--probe", "--no-part-details", "--output", "export", device])? else {
        check_size(device, BTRFS_SIZE_MIN).map_err(WorkerError::Mount)?;
        claim::claim_empty(device, pool, node)?;
        tracing::info!(device, "creating btrfs on an empty device");
        let (uuid, label) = (pool.to_string(), claim::label(node));
        // A discard would erase the claim.
        let made = run(Command::new("mkfs.btrfs").args([
            "--quiet",
            "--nodiscard",
            "--uuid",
            &uuid,
            "--label",
            &label,
            device,
        ]))?;
        return made.success().map(drop).map_err(|source| WorkerError::Tool { doing: "making btrfs", source });
    };
    let value = |key: &str| found.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    // The advice to erase the device would destroy the pool of another node.
    if let Some(label) = value("LABEL").filter(|label| claim::is_assigned(label)) {
        claim::check_label(device, label, node)?;
    }
    let what = match (value("TYPE"), value("PTTYPE")) {
        (Some(kind), _) => kind.to_owned(),
        (None, Some(table)) => format!("partitions ({table})"),
        (None, None) => "something".to_owned(),
    };
    Err(WorkerError::Holds { device: device.to_owned(), what })
}

/// Refuses a small device before anything is written to it. The partition of a boot loader looks empty.
pub(crate) fn check_size(device: &str, size_min: ByteSize) -> Result<(), String> {
    let size = File::open(device).and_then(|mut file| file.seek(SeekFrom::End(0)));
    match ByteSize(size.map_err(|error| format!("cannot read the size of {device}: {error}"))?) {
        size if size < size_min => {
            Err(format!("{device} has {size}, and a pool needs {size_min}: choose another device"))
        }
        _ => Ok(()),
    }
}

/// Returns the output of `blkid`, or `None` if it finds nothing.
fn probe(arguments: &[&str]) -> Result<Option<String>, WorkerError> {
    let said = run(Command::new("blkid").args(arguments))?;
    if finds_nothing(&said) {
        return Ok(None);
    }
    let said = said.success().map_err(|source| WorkerError::Tool { doing: "looking at the device", source })?;
    Ok(Some(said.text().trim().to_owned()))
}

/// Returns whether `blkid` has found nothing. If it cannot read the device, it has the same exit status, and an error message.
pub(crate) fn finds_nothing(blkid: &Output) -> bool {
    blkid.status.code() == Some(FOUND_NOTHING) && blkid.stderr.is_empty()
}

/// Runs a tool from this thread, so that it inherits the capabilities.
pub(crate) fn run(command: Command) -> Result<Output, WorkerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(WorkerError::io("run a tool"))?;
    runtime
        .block_on(command.run())
        .map_err(|source: ProcessError| WorkerError::Tool { doing: "preparing the pool", source })
}

/// Opens the pool's directory in the file system `source`, and creates it if necessary.
///
/// Rejects a directory that another user owns or can write to. That user could replace the disks of guests.
pub(crate) fn own_directory(
    root: &OwnedFd,
    source: &str,
    failed: impl Fn(Errno) -> WorkerError,
) -> Result<OwnedFd, WorkerError> {
    match rustix::fs::mkdirat(root, DIRECTORY, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(errno) => return Err(failed(errno)),
    }
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
    let directory = rustix::fs::openat2(root, DIRECTORY, flags, Mode::empty(), CONFINED).map_err(&failed)?;
    let status = rustix::fs::fstat(&directory).map_err(&failed)?;
    let (owner, uid) = (status.st_uid, rustix::process::geteuid().as_raw());
    if owner != uid {
        return Err(WorkerError::Mount(format!(
            "the directory `{DIRECTORY}` in {source} belongs to user ID {owner}, not to the storage service: rename it, \
             or, if you trust its contents, run `chown -R {uid}` on it"
        )));
    }
    if Mode::from_raw_mode(status.st_mode).intersects(Mode::WGRP | Mode::WOTH) {
        return Err(WorkerError::Mount(format!(
            "other users can write to the directory `{DIRECTORY}` in {source}: if you trust its contents, run `chmod 700` on it"
        )));
    }
    Ok(directory)
}

/// Turns off copy-on-write for new files, because random writes of a guest would fragment its disk on btrfs.
fn without_copy_on_write(directory: OwnedFd) -> Result<OwnedFd, Errno> {
    let present = rustix::fs::ioctl_getflags(&directory)?;
    if !present.contains(IFlags::NOCOW) {
        rustix::fs::ioctl_setflags(&directory, present | IFlags::NOCOW)?;
    }
    Ok(directory)
}
