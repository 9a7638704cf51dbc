//! Notices local storage that no longer completes writes. Scans do not, because they read from the kernel's cache.
//!
//! No scan waits for the check, so a disk that is merely busy does not get its worker replaced. A pool without a volume in
//! use is not checked, so that its disks can sleep.

use std::{
    fs::File,
    io,
    sync::Arc,
    time::{Duration, SystemTime},
};

use acp_base::Mutex;
use acp_core_storage::PoolFile;
use acp_wire_api::worker::FileInfo;
use rustix::{fs::OFlags, io::Errno};
use tokio::time::Instant;

use crate::worker::{directory::Directory, inventory::place, lock};

/// Shortest interval between two checks. A write that takes longer is reported. Scans come every 30 s.
const INTERVAL: Duration = Duration::from_secs(25);

/// The periodic write of a pool. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteCheck(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    begun: Option<Instant>,
    is_pending: bool,
    has_failed: bool,
}

impl WriteCheck {
    /// Begins a check if one is due. Returns the problem that the previous one has found.
    pub(crate) fn update(&self, directory: &Directory, files: &[FileInfo]) -> Option<String> {
        let mut state = self.0.lock();
        let is_due = state.begun.get_or_insert_with(Instant::now).elapsed() >= INTERVAL && !directory.is_shared();
        if is_due && state.is_pending {
            let seconds = INTERVAL.as_secs();
            return Some(format!(
                "its storage has not completed a write for over {seconds} s, and guests wait for it: check its disks with `dmesg`"
            ));
        }
        if is_due {
            (state.begun, state.is_pending) = (Some(Instant::now()), true);
            let (check, directory, files) = (self.clone(), directory.clone(), files.to_vec());
            tokio::task::spawn_blocking(move || check.run(&directory, &files));
        }
        state.has_failed.then(|| "a write to its storage has failed: check its disks with `dmesg`".to_owned())
    }

    fn run(&self, directory: &Directory, files: &[FileInfo]) {
        let is_used = files.iter().any(|file| is_volume_in_use(directory, file));
        // Scans report a pool that is full or read-only.
        let has_failed =
            is_used && write(directory).is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::IO));
        let mut state = self.0.lock();
        (state.is_pending, state.has_failed) = (false, has_failed);
    }
}

fn is_volume_in_use(directory: &Directory, info: &FileInfo) -> bool {
    let Ok(volume @ PoolFile::Volume(_)) = place(&info.file) else { return false };
    directory.open(&volume, info.format, OFlags::RDONLY).is_ok_and(|file| lock::seems_in_use(&file).unwrap_or(false))
}

/// Changes a time stamp durably, which needs no free space.
fn write(directory: &Directory) -> io::Result<()> {
    let staging = File::from(directory.staging().try_clone()?);
    staging.set_modified(SystemTime::now()).and_then(|()| staging.sync_all())
}
