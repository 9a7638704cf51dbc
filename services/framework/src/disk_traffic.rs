//! Counts the bytes that the processes of a unit read from storage and write to it.
//!
//! The source is `/proc/PID/io`. Unlike the statistics of a cgroup, it also covers pools on NFS and ZFS.

use std::fs;

use acp_wire_model::unit::UnitStats;

/// Bytes read and written by the processes that existed at the last measurement, and by their ended children.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskTraffic {
    read_bytes: u64,
    written_bytes: u64,
}

impl DiskTraffic {
    pub(crate) fn of(processes: &[u32]) -> Self {
        let mut sum = Self::default();
        for text in processes.iter().filter_map(|pid| fs::read_to_string(format!("/proc/{pid}/io")).ok()) {
            let number = |key| text.lines().find_map(|line| line.strip_prefix(key)?.parse().ok()).unwrap_or(0_u64);
            sum.read_bytes += number("read_bytes: ");
            sum.written_bytes += number("write_bytes: ");
        }
        sum
    }

    /// Adds the growth since the last measurement to `stats`. The sums fall when a process ends whose parent is outside
    /// the unit, and counters must not.
    pub(crate) fn advance(&mut self, now: Self, stats: &mut UnitStats) {
        stats.disk_read_bytes += now.read_bytes.saturating_sub(self.read_bytes);
        stats.disk_written_bytes += now.written_bytes.saturating_sub(self.written_bytes);
        *self = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_do_not_fall_when_a_process_ends() {
        let (mut last, mut stats) = (DiskTraffic::default(), UnitStats::default());
        for bytes in [100, 30, 35] {
            last.advance(DiskTraffic { read_bytes: bytes, written_bytes: 2 * bytes }, &mut stats);
        }
        assert_eq!((stats.disk_read_bytes, stats.disk_written_bytes), (105, 210));
    }
}
