//! Checks the free space of a file system. This is done before a change is accepted, because a rejected change is
//! better than one that cannot be stored.

use std::path::Path;

/// Minimum free space for accepting changes: the pages of several batches in the write-ahead log.
const ROOM_MIN: u64 = 256 << 10;

/// Returns whether the file system of this directory has enough free space. Returns true if the free space is unknown.
pub fn has_room(directory: &Path) -> bool {
    free_bytes(directory) >= ROOM_MIN
}

/// Returns the free space of this directory's file system for normal users; `u64::MAX` if it is unknown.
pub(crate) fn free_bytes(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// A file system is almost full if it has reached this usage and has less free space than this limit. The stored data
/// grows slowly.
const FULL_PERCENT: u64 = 95;
const FULL_LEFT: u64 = 1 << 30;

/// Returns the usage in percent if the file system of this directory is almost full, so that an operator can free some
/// space before an error occurs.
pub fn full_percent(directory: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(directory).ok()?;
    let used = stat.f_blocks.saturating_sub(stat.f_bfree);
    // Compute the usage like `df`: blocks that are reserved for root do not count as free.
    let percent = (used * 100).checked_div(used + stat.f_bavail)?;
    (percent >= FULL_PERCENT && free_bytes(directory) < FULL_LEFT).then_some(percent)
}
