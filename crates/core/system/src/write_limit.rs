//! Slows a guest that writes to its disks faster than a migration copies them. Otherwise the copy would never end, or leave
//! more and more data for the pause.

use std::time::Duration;

use acp_wire_api::vmm::BlockJob;

/// Time over which the rates are measured.
const WINDOW: Duration = Duration::from_secs(1);

/// Unit in which QEMU tracks and copies changes. A smaller write costs as much.
const GRANULE_BYTES: u64 = 64 << 10;

/// Lowest limit, at which a guest's requests do not time out yet.
const BYTES_PER_S_MIN: u64 = 256 << 10;

/// Limit for the writes to each disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteLimit {
    /// Bytes per second.
    pub bytes_per_s: u64,
    /// Requests per second.
    pub requests_per_s: u64,
}

/// Compares the guest's writes with the progress of the copies.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteWatch {
    /// Start of the window: the time, the number of copies, the copied bytes, and all bytes to copy.
    start: Option<(Duration, u64, u64, u64)>,
    bytes_per_s: Option<u64>,
}

impl WriteWatch {
    /// Processes the progress of the copies at the time `gone`. Returns a limit if it must be lower than before.
    pub fn step<'a>(&mut self, gone: Duration, copies: impl Iterator<Item = &'a BlockJob>) -> Option<WriteLimit> {
        // The total of a copy is unknown until it has copied something.
        let (disks, done, total) = copies
            .filter(|job| job.done_bytes > 0)
            .fold((0, 0, 0), |sum, job| (sum.0 + 1, sum.1 + job.done_bytes, sum.2 + job.total_bytes));
        if self.start.is_some_and(|(at, ..)| gone < at + WINDOW) {
            return None;
        }
        let (at, _disks, done_before, total_before) =
            self.start.replace((gone, disks, done, total)).filter(|start| start.1 == disks)?;
        let (copied, written) = (done.checked_sub(done_before)?, total.saturating_sub(total_before));
        let is_behind = total.saturating_sub(done) > (copied / 4).max(GRANULE_BYTES * 16);
        if !is_behind || written <= copied / 2 {
            return None;
        }
        // Each of the two limits allows a quarter of the copy's rate.
        let rate = copied * 1000 / u64::try_from((gone - at).as_millis()).ok()?;
        let bytes_per_s = rate.checked_div(4 * disks)?.max(BYTES_PER_S_MIN);
        if self.bytes_per_s.is_some_and(|before| before <= bytes_per_s) {
            return None;
        }
        self.bytes_per_s = Some(bytes_per_s);
        Some(WriteLimit { bytes_per_s, requests_per_s: bytes_per_s / GRANULE_BYTES })
    }

    /// Returns whether the guest is slowed.
    pub const fn is_limited(&self) -> bool {
        self.bytes_per_s.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_another_copy_does_not_count_as_writes() {
        let job = |done: u64, total: u64| BlockJob {
            done_bytes: done << 20,
            total_bytes: total << 20,
            ..BlockJob::default()
        };
        let mut watch = WriteWatch::default();
        for (second, next) in (0..).zip([job(0, 0), job(0, 900), job(10, 900), job(20, 900)]) {
            assert_eq!(watch.step(Duration::from_secs(second), [job(50, 50), next].iter()), None);
        }
    }

    #[test]
    fn the_copy_catches_up_and_only_a_fast_writer_is_slowed() {
        for link in [2 << 20, 100 << 20, 10 << 30] {
            for wanted in [0, link / 4, link, link * 50] {
                let (mut watch, mut job, mut writes) =
                    (WriteWatch::default(), BlockJob { total_bytes: 100 * link, ..BlockJob::default() }, wanted);
                for second in 0..600 {
                    job.total_bytes += writes;
                    job.done_bytes = job.total_bytes.min(job.done_bytes + link);
                    if let Some(limit) = watch.step(Duration::from_secs(second), [&job].into_iter()) {
                        writes = wanted.min(limit.bytes_per_s + limit.requests_per_s * GRANULE_BYTES);
                    }
                }
                assert_eq!((job.done_bytes, watch.is_limited()), (job.total_bytes, wanted >= link), "{link} {wanted}");
            }
        }
    }
}
