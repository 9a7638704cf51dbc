//! Measurements of the host, read from `/proc`, and its time zones.

pub(crate) mod accelerator;
pub(crate) mod cpu_models;
pub(crate) mod passthrough;

use std::{io, sync::LazyLock};

use acp_base::{ByteSize, Failure};
use acp_core_system::{
    command_line::Accelerator,
    limits::HostMemory,
    memory::{HUGE_PAGES_DIRECTORY, HugePages},
};
use acp_wire_model::system::SystemSpec;

/// Measurements at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct HostSample {
    /// `MemTotal`.
    pub(crate) memory_total: ByteSize,
    /// `MemAvailable`, and what the ZFS cache can release.
    pub(crate) memory_available: ByteSize,
    /// Part of the available memory that is kept for the ZFS cache.
    cache_reserve: ByteSize,
    /// Load average over one minute.
    pub(crate) load_1: f64,
    /// Seconds since boot.
    pub(crate) uptime_s: u64,
    /// Ticks of all processors since boot: busy, and total.
    pub(crate) ticks: (u64, u64),
}

impl HostSample {
    /// Reads all values.
    pub(crate) fn take() -> io::Result<Self> {
        let text = |name: &str| std::fs::read_to_string(format!("/proc/{name}"));
        let memory = text("meminfo")?;
        let cache = ZfsCache::read();
        Ok(Self {
            memory_total: memory_line(&memory, "MemTotal:"),
            memory_available: ByteSize(memory_line(&memory, "MemAvailable:").0 + cache.releasable),
            cache_reserve: ByteSize(cache.reserved),
            load_1: first_number(&text("loadavg")?),
            uptime_s: whole_seconds(&text("uptime")?),
            ticks: ticks(&text("stat")?),
        })
    }

    /// Returns the available memory, and the part of it that systems may not use.
    /// With `overcommit_percent` above 100, that much more counts as available.
    pub(crate) fn memory(&self, host_reserve_bytes: Option<u64>, overcommit_percent: u32) -> HostMemory {
        let own = host_reserve_bytes.unwrap_or_else(|| acp_core_system::limits::host_reserve(self.memory_total).0);
        let more = self.memory_total.0 / 100 * u64::from(overcommit_percent.saturating_sub(100));
        HostMemory {
            available: ByteSize(self.memory_available.0 + more),
            reserve: ByteSize(own.saturating_add(self.cache_reserve.0)),
        }
    }

    /// Returns the busy time of all processors since boot. `/proc/stat` counts 100 ticks per second (`USER_HZ`).
    pub(crate) const fn cpu_ms(&self) -> u64 {
        self.ticks.0 * 10
    }

    /// Returns the CPU usage since an earlier measurement, 0 to 100.
    pub(crate) fn cpu_percent_since(&self, earlier: &Self) -> f64 {
        let busy = self.ticks.0.saturating_sub(earlier.ticks.0);
        let all = self.ticks.1.saturating_sub(earlier.ticks.1);
        if all == 0 { 0.0 } else { percent(busy, all) }
    }
}

/// Counts the huge pages of the host, of which systems have `committed`. A kernel without huge pages has none.
pub(crate) fn huge_pages(committed: ByteSize) -> HugePages {
    let bytes = |name: &str| {
        let count = std::fs::read_to_string(format!("{HUGE_PAGES_DIRECTORY}/{name}_hugepages")).unwrap_or_default();
        count.trim().parse().unwrap_or(0_u64) * SystemSpec::HUGE_PAGE.0
    };
    // A page that is mapped but not yet touched counts as both free and reserved.
    let unmapped = ByteSize(bytes("free").saturating_sub(bytes("resv")));
    HugePages { total: ByteSize(bytes("nr")), unmapped, committed }
}

/// The ZFS cache (ARC), which the kernel counts as used memory. Both sizes are bytes above its minimum, and 0 without ZFS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ZfsCache {
    /// Its current size.
    releasable: u64,
    /// Its configured limit, or 0 without one.
    reserved: u64,
}

impl ZfsCache {
    fn read() -> Self {
        let text = |path| std::fs::read_to_string(path).unwrap_or_default();
        Self::parse(&text("/proc/spl/kstat/zfs/arcstats"), &text("/sys/module/zfs/parameters/zfs_arc_max"))
    }

    fn parse(statistics: &str, limit: &str) -> Self {
        let last_number =
            |line: &str| line.split_whitespace().next_back().and_then(|word| word.parse().ok()).unwrap_or(0_u64);
        let value = |key| statistics.lines().find(|line| line.split(' ').next() == Some(key)).map_or(0, last_number);
        Self {
            releasable: value("size").saturating_sub(value("c_min")),
            reserved: last_number(limit).min(value("c_max")).saturating_sub(value("c_min")),
        }
    }
}

/// CPU usage of a unit, computed from its CPU time. The framework updates the CPU time less often than it is queried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuUsage {
    cpu_ms: u64,
    /// Time at which the CPU time changed last.
    at_ms: u64,
    /// Percentage of one processor.
    pub(crate) percent: f64,
}

impl CpuUsage {
    /// If the CPU time has not changed for this long, the unit is idle, and not just waiting for an update.
    const IDLE_MS: u64 = 15_000;

    /// Computes the usage at the time `at_ms` from the previous value.
    pub(crate) fn after(earlier: Option<Self>, cpu_ms: u64, at_ms: u64) -> Self {
        let Some(earlier) = earlier else { return Self { cpu_ms, at_ms, percent: 0.0 } };
        let passed = at_ms.saturating_sub(earlier.at_ms);
        if passed == 0 || (cpu_ms == earlier.cpu_ms && passed < Self::IDLE_MS) {
            return earlier;
        }
        Self { cpu_ms, at_ms, percent: percent(cpu_ms.saturating_sub(earlier.cpu_ms), passed) }
    }
}

/// Returns `part` of `whole` in percent, with one decimal.
fn percent(part: u64, whole: u64) -> f64 {
    let tenths = u128::from(part) * 1000 / u128::from(whole.max(1));
    f64::from(u32::try_from(tenths).unwrap_or(u32::MAX)) / 10.0
}

/// Returns the kernel's boot ID, which changes with each boot of the host.
pub(crate) fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns the time in a time zone, in the format of QEMU.
pub(crate) fn local_time(zone: &str, now: jiff::Timestamp) -> Result<String, Failure> {
    let local = now.in_tz(zone).map_err(|_unknown| {
        Failure::precondition(format!(
            "its node does not know the time zone {zone}: install or update the package tzdata there"
        ))
    })?;
    Ok(local.strftime("%Y-%m-%dT%H:%M:%S").to_string())
}

/// Returns the model name of the processors.
pub(crate) fn cpu_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        cpu_line(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default(), "model name").to_owned()
    });
    &NAME
}

/// Returns the feature flags of the processors, as the kernel lists them.
pub(crate) fn cpu_flags() -> String {
    cpu_line(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default(), "flags").to_owned()
}

/// Returns the memory that the kernel saves by merging equal pages, if any.
pub(crate) fn merged_bytes() -> Option<u64> {
    let pages: u64 = std::fs::read_to_string("/sys/kernel/mm/ksm/pages_sharing").ok()?.trim().parse().ok()?;
    (pages > 0).then_some(pages << 12)
}

/// Returns the maker of the processors as they report it, like `GenuineIntel`.
pub(crate) fn vendor_id() -> &'static str {
    static VENDOR: LazyLock<String> = LazyLock::new(|| {
        cpu_line(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default(), "vendor_id").to_owned()
    });
    &VENDOR
}

/// Returns whether the processors support virtualization.
pub(crate) fn has_virtualization() -> bool {
    let text = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    cpu_line(&text, "flags").split(' ').any(|flag| flag == "vmx" || flag == "svm")
}

fn cpu_line<'a>(text: &'a str, key: &str) -> &'a str {
    let line = text.lines().find(|line| line.split(':').next().is_some_and(|found| found.trim() == key));
    line.and_then(|line| line.split_once(':')).map_or("", |(_key, value)| value.trim())
}

fn memory_line(text: &str, key: &str) -> ByteSize {
    let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
    ByteSize(line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) << 10)
}

fn first_number(text: &str) -> f64 {
    text.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0.0)
}

fn whole_seconds(text: &str) -> u64 {
    text.split('.').next().and_then(|word| word.trim().parse().ok()).unwrap_or(0)
}

/// Parses the first line of `/proc/stat`: user nice system idle iowait irq softirq steal, then guest times, which are
/// already part of user.
fn ticks(text: &str) -> (u64, u64) {
    let line = text.lines().next().unwrap_or_default();
    let fields: Vec<u64> = line.split_whitespace().skip(1).take(8).filter_map(|word| word.parse().ok()).collect();
    let all: u64 = fields.iter().sum();
    let idle: u64 = fields.iter().skip(3).take(2).sum();
    (all - idle, all)
}

/// Device with which the kernel moves the packets of guests.
pub(crate) const VHOST_NET: &str = "/dev/vhost-net";

/// Returns whether a guest can use vhost-net. Opening the device loads its module.
pub(crate) fn has_vhost_net(accelerator: Accelerator) -> bool {
    accelerator == Accelerator::Kvm && std::fs::File::options().read(true).write(true).open(VHOST_NET).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_is_read() {
        let look = HostSample::take().expect("/proc is mounted");
        assert!(look.memory_total >= look.memory_available && look.memory_available.0 > 0, "{look:?}");
        assert!(look.ticks.1 > 0 && look.uptime_s > 0, "{look:?}");
        assert_eq!(boot_id().expect("a boot id").len(), 36);
    }

    #[test]
    fn only_a_configured_limit_of_the_zfs_cache_is_reserved() {
        let statistics = "name type data\nc_min   4   100\nc_max   4   900\nl2_size 4   7\nsize    4   600\n";
        assert_eq!(ZfsCache::parse(statistics, "0\n"), ZfsCache { releasable: 500, reserved: 0 });
        assert_eq!(ZfsCache::parse(statistics, "900\n"), ZfsCache { releasable: 500, reserved: 800 });
        assert_eq!(ZfsCache::parse("", ""), ZfsCache { releasable: 0, reserved: 0 });
    }

    #[test]
    #[ignore = "needs the time zone database; run `cargo xtask test`"]
    fn local_time_follows_daylight_saving_time() {
        let at = |zone, time: &str| local_time(zone, time.parse().expect("a time"));
        assert_eq!(at("Europe/Oslo", "2026-03-29T00:59:59.5Z").expect("known"), "2026-03-29T01:59:59");
        assert_eq!(at("Europe/Oslo", "2026-03-29T01:00:00Z").expect("known"), "2026-03-29T03:00:00");
        assert!(at("../../../etc/localtime", "2026-03-29T01:00:00Z").is_err());
    }

    #[test]
    fn usage_is_measured_between_two_samples() {
        let earlier = HostSample { ticks: ticks("cpu  10 0 10 70 10 0 0 0 5 0\ncpu0 1"), ..HostSample::default() };
        assert_eq!(earlier.ticks, (20, 100));
        let later = HostSample { ticks: (70, 200), ..HostSample::default() };
        assert!((later.cpu_percent_since(&earlier) - 50.0).abs() < f64::EPSILON);
        assert!(later.cpu_percent_since(&later).abs() < f64::EPSILON);
    }

    #[test]
    fn repeated_queries_return_the_same_usage() {
        // Updated every 10 s, queried every 5 s.
        let counts =
            [(1_000, 0), (1_000, 5), (6_000, 10), (6_000, 15), (11_000, 20), (11_000, 25), (11_000, 30), (11_000, 35)];
        let mut busy = None;
        let percents = counts.map(|(cpu_ms, at_s)| {
            let now = CpuUsage::after(busy, cpu_ms, at_s * 1_000);
            busy = Some(now);
            now.percent
        });
        let expected = [0.0, 0.0, 50.0, 50.0, 50.0, 50.0, 50.0, 0.0];
        assert!(percents.iter().zip(expected).all(|(is, ought)| (is - ought).abs() < f64::EPSILON), "{percents:?}");
    }
}
