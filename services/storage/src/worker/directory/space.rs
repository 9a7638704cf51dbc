//! Free and used space of a pool.

use std::sync::atomic::Ordering;

use acp_core_storage::{is_full, is_out_of_inodes, used_percent};

use super::{Directory, WorkerError};

/// Free and used space of the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct Space {
    pub(in crate::worker) capacity_bytes: u64,
    pub(in crate::worker) free_bytes: u64,
    /// Total number of inodes, or 0 if it is not limited.
    files: u64,
    files_free: u64,
    reserve_bytes: u64,
    pub(in crate::worker) is_read_only: bool,
}

impl Space {
    /// Returns the space available for new files.
    pub(in crate::worker) const fn usable_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns the used part of the space or of the inodes, whichever is higher, in percent.
    pub(in crate::worker) fn used_percent(&self) -> u32 {
        used_percent(self.capacity_bytes, self.free_bytes).max(used_percent(self.files, self.files_free))
    }

    /// Returns whether systems whose disks grow in this pool have to be paused.
    pub(in crate::worker) fn is_full(&self, was_full: bool) -> bool {
        is_full(self.free_bytes, self.reserve_bytes, was_full)
    }

    /// Returns whether no new files can be created, even if there is free space.
    pub(in crate::worker) const fn is_out_of_inodes(&self) -> bool {
        is_out_of_inodes(self.files, self.files_free)
    }
}

impl Directory {
    /// Returns the space of the file system. As in `df`, blocks that are reserved for root count neither as used nor as free.
    pub(in crate::worker) fn space(&self) -> Result<Space, WorkerError> {
        let reserve_bytes = self.0.reserve_bytes.bytes();
        if let Some((capacity_bytes, free_bytes)) = self.block().map(|block| block.space()) {
            return Ok(Space {
                capacity_bytes,
                free_bytes,
                files: 0,
                files_free: 0,
                reserve_bytes,
                is_read_only: false,
            });
        }
        let figures = rustix::fs::fstatvfs(&self.0.root).map_err(WorkerError::errno("ask for the pool's space"))?;
        let bytes = |blocks: u64| blocks.saturating_mul(figures.f_frsize);
        Ok(Space {
            capacity_bytes: bytes(figures.f_blocks.saturating_sub(figures.f_bfree).saturating_add(figures.f_bavail)),
            free_bytes: bytes(figures.f_bavail).saturating_sub(self.0.unbacked_bytes.load(Ordering::Relaxed)),
            files: figures.f_files,
            files_free: figures.f_ffree,
            reserve_bytes,
            is_read_only: figures.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) || self.has_given_up(),
        })
    }

    /// Returns whether ext4 refuses all writes after an error. Since Linux 6.15, only its options say so.
    fn has_given_up(&self) -> bool {
        let Ok(root) = rustix::fs::fstat(&self.0.root) else { return false };
        let device = format!("{}:{}", rustix::fs::major(root.st_dev), rustix::fs::minor(root.st_dev));
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let own = mounts.lines().find(|line| line.split(' ').nth(2) == Some(&device));
        let options = own.and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
        options.split(',').any(|option| matches!(option, "emergency_ro" | "shutdown"))
    }

    /// Records how much of the free space a thin pool below the file system cannot provide, and returns the space.
    pub(in crate::worker) fn limit_space(&self, thin_free_bytes: Option<u64>) -> Result<Space, WorkerError> {
        if let Some(thin_free_bytes) = thin_free_bytes {
            let figures = rustix::fs::fstatvfs(&self.0.root).map_err(WorkerError::errno("ask for the pool's space"))?;
            let unbacked_bytes = figures.f_bavail.saturating_mul(figures.f_frsize).saturating_sub(thin_free_bytes);
            self.0.unbacked_bytes.store(unbacked_bytes, Ordering::Relaxed);
        }
        self.space()
    }
}
