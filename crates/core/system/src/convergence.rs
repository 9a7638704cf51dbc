//! Makes every live migration end: chooses the pause in which the last part of a guest's memory is sent, and predicts it.
//!
//! QEMU sends the memory in passes, each with the pages that changed during the one before. It pauses the guest when the rest
//! fits into the allowed pause, and throttles a guest that writes faster than the link. If that does not help, only a longer
//! pause does.
//!
//! **Invariant**: the allowed pause never exceeds the operator's limit.

use std::time::Duration;

use acp_base::{ByteSize, Failure};
use acp_wire_api::vmm::Progress;

/// First limit of the pause. QEMU's default is 300 ms, which it uses even for a guest that has long been idle.
const PAUSE_FIRST: Duration = Duration::from_millis(10);

/// Limit of the pause as long as the passes become shorter.
pub(crate) const PAUSE_USUAL: Duration = Duration::from_millis(320);

/// Longest pause that QEMU accepts as a limit.
const PAUSE_LONGEST: Duration = Duration::from_secs(2_000);

/// Time after which the limit is doubled, up to [`PAUSE_USUAL`].
const PATIENCE: Duration = Duration::from_secs(5);

/// Number of throttled passes that gain less than a tenth, after which the guest gets the pause that it needs.
const POOR_PASSES_MAX: u32 = 3;

/// The same happens when the memory was sent this many times.
const COPIES_MAX: u64 = 3;

/// Time without any progress after which a copy fails. The size of the guest does not matter for it.
pub const STALL_MAX: Duration = Duration::from_secs(60);

/// Rate at which slow storage writes or reads, in bytes per second.
const SLOW_STORAGE_BYTES_PER_S: u64 = 50 << 20;

/// Most data that the target can have in its page cache when a copy of a disk is flushed.
const UNFLUSHED_MAX: ByteSize = ByteSize::gib(64);

/// Returns the time limit for work on this much data that reports no progress, like a flush.
pub const fn silent_work_max(data: ByteSize) -> Duration {
    Duration::from_secs(STALL_MAX.as_secs() + data.0 / SLOW_STORAGE_BYTES_PER_S)
}

/// Returns the time limit for the target to flush a copy of this size.
pub fn flush_max(copied: ByteSize) -> Duration {
    silent_work_max(copied.min(UNFLUSHED_MAX))
}

/// Returns the time limit for loading the memory of a snapshot. The file contains changed pages several times.
pub const fn load_max(memory: ByteSize) -> Duration {
    silent_work_max(ByteSize(memory.0.saturating_mul(4)))
}

/// The start of a pass over the memory.
#[derive(Clone, Copy, Debug, Default)]
struct PassStart {
    number: u64,
    at: Duration,
    sent_bytes: u64,
}

/// The state of the copy of a guest's memory.
#[derive(Clone, Debug)]
pub struct Convergence {
    pause_max: Duration,
    misses_writes: bool,
    allowed: Duration,
    /// Whether the guest gets the pause that it needs.
    is_forced: bool,
    start: PassStart,
    /// Size of the last complete pass in bytes.
    last_bytes: Option<u64>,
    poor_passes: u32,
    /// Time that the changed pages take, according to the last pass after the first.
    needed: Option<Duration>,
}

impl Convergence {
    /// Begins a copy. `misses_writes`: see [`crate::migrate::misses_writes`].
    ///
    /// # Errors
    /// `FailedPrecondition` if there is a limit, and this QEMU cannot keep one.
    pub fn new(pause_max: Option<Duration>, misses_writes: bool) -> Result<Self, Failure> {
        if misses_writes && pause_max.is_some() {
            return Err(Failure::precondition(
                "without KVM, only QEMU 9 or later can limit the pause; migrate it without --pause-max",
            ));
        }
        let pause_max = pause_max.unwrap_or(PAUSE_LONGEST).min(PAUSE_LONGEST);
        let allowed = if misses_writes { Duration::ZERO } else { PAUSE_FIRST.min(pause_max) };
        let start = PassStart { number: 1, ..PassStart::default() };
        Ok(Self {
            pause_max,
            misses_writes,
            allowed,
            is_forced: false,
            start,
            last_bytes: None,
            poor_passes: 0,
            needed: None,
        })
    }

    /// Returns the pause that QEMU may use now.
    pub const fn allowed(&self) -> Duration {
        self.allowed
    }

    /// Processes QEMU's progress after the copy has run for the time `gone`.
    ///
    /// # Errors
    /// `FailedPrecondition` if the guest needs a longer pause than the limit. The message names one that would work.
    pub fn step(&mut self, gone: Duration, progress: &Progress) -> Result<(), Failure> {
        if self.misses_writes {
            return Ok(());
        }
        if progress.pass > self.start.number {
            self.end_pass(gone, progress)?;
        }
        let doublings = u32::try_from(gone.as_secs() / PATIENCE.as_secs()).unwrap_or(u32::MAX);
        let usual = PAUSE_FIRST.saturating_mul(2_u32.saturating_pow(doublings)).min(PAUSE_USUAL);
        self.allowed = self.allowed.max(usual).min(self.pause_max);
        Ok(())
    }

    fn end_pass(&mut self, gone: Duration, progress: &Progress) -> Result<(), Failure> {
        let now = PassStart { number: progress.pass, at: gone, sent_bytes: progress.sent_bytes };
        let then = std::mem::replace(&mut self.start, now);
        // Several short passes can end between two looks.
        let count = u32::try_from(now.number - then.number).unwrap_or(u32::MAX);
        let bytes = now.sent_bytes.saturating_sub(then.sent_bytes) / u64::from(count);
        let Some(last_bytes) = self.last_bytes.replace(bytes) else { return Ok(()) };
        // QEMU ends a pass as soon as its rest fits into the allowed pause.
        let needed = now.at.saturating_sub(then.at) / count + self.allowed;
        self.needed = Some(needed);
        let is_poor = progress.throttle_percent > 0 && bytes > last_bytes / 10 * 9;
        self.poor_passes = if is_poor { self.poor_passes + 1 } else { 0 };
        let is_hopeless =
            self.poor_passes >= POOR_PASSES_MAX || progress.sent_bytes / COPIES_MAX >= progress.memory_bytes;
        if !self.is_forced && !is_hopeless {
            return Ok(());
        }
        let enough = needed * 5 / 4;
        if enough > self.pause_max && self.pause_max < PAUSE_LONGEST {
            return Err(Failure::precondition(format!(
                "its guest changes its memory faster than it can be copied, and {} to allow it: --pause-max {}s",
                too_short(self.pause_max),
                enough.as_secs() + 1
            )));
        }
        self.allowed = if std::mem::replace(&mut self.is_forced, true) { enough.max(self.allowed * 2) } else { enough };
        Ok(())
    }

    /// Returns whether the guest needs more time than QEMU can allow. It must then be paused by a command.
    pub fn must_pause(&self) -> bool {
        self.is_forced && self.pause_max == PAUSE_LONGEST && self.needed > Some(PAUSE_LONGEST)
    }

    /// Describes the rate, the pass, the throttling and the expected pause.
    pub fn describe(&self, gone: Duration, progress: &Progress) -> String {
        let rate = u128::from(progress.sent_bytes) * 1000 / gone.as_millis().max(1);
        let mut text = format!("pass {} at {}/s", progress.pass, ByteSize(u64::try_from(rate).unwrap_or(u64::MAX)));
        if progress.throttle_percent > 0 {
            text += &format!(", guest slowed by {}%", progress.throttle_percent);
        }
        text + &self.needed.map(|needed| format!(", pause about {}", in_words(needed))).unwrap_or_default()
    }
}

/// The data of a migration, and the speeds that were measured for it.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Data on the disks that are copied.
    pub disks: ByteSize,
    /// Memory that the guest has used; zero if it is off.
    pub memory: ByteSize,
    /// Memory that the guest changes within one second.
    pub changed_per_s: ByteSize,
    /// Rate between the two nodes.
    pub link_per_s: ByteSize,
    /// See [`crate::migrate::misses_writes`].
    pub misses_writes: bool,
}

impl Workload {
    /// Estimates the duration of the migration, and the pause of the guest. A guest that is faster than the link is assumed
    /// to change the same pages in every second.
    pub fn predict(&self) -> (Duration, Duration) {
        let time = |data: ByteSize| Duration::from_millis(data.0.saturating_mul(1000) / self.link_per_s.0.max(1));
        let (disks, memory, changed) = (time(self.disks), time(self.memory), time(self.changed_per_s.min(self.memory)));
        if self.misses_writes {
            return (disks + memory + changed, changed.max(PAUSE_FIRST));
        }
        // Each pass is shorter than the one before by this factor.
        match changed.as_secs_f64() {
            factor if factor < 2.0 / 3.0 => {
                (disks + memory.div_f64(1.0 - factor), changed.clamp(PAUSE_FIRST, PAUSE_USUAL))
            }
            _ => (disks + memory + changed * (POOR_PASSES_MAX + 3), changed),
        }
    }
}

/// Returns the part of an error message which says that this limit was too short.
pub fn too_short(pause_max: Duration) -> String {
    format!("needs a longer pause than {};", in_words(pause_max))
}

/// Formats a duration with about two significant digits.
pub fn in_words(time: Duration) -> String {
    match time.as_millis() {
        millis @ ..1_000 => format!("{millis} ms"),
        1_000..10_000 => format!("{:.1} s", time.as_secs_f64()),
        10_000..120_000 => format!("{} s", time.as_secs()),
        120_000..7_200_000 => format!("{} min", time.as_secs() / 60),
        _ => format!("{} h", time.as_secs() / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates QEMU with a guest that rewrites the same part of its memory. Returns the pause and the sent bytes.
    fn migrate(
        memory: u64,
        (busy, writes_per_s): (u64, u64),
        link_per_s: u64,
        pause_max: Option<Duration>,
    ) -> Result<(Duration, u64), Failure> {
        let time = |bytes: u64| Duration::from_millis(bytes * 1000 / link_per_s);
        let mut convergence = Convergence::new(pause_max, false)?;
        let (mut progress, mut gone, mut left) =
            (Progress { memory_bytes: memory, pass: 1, ..Progress::default() }, Duration::ZERO, memory);
        while time(left) > convergence.allowed() && !convergence.must_pause() {
            assert!(progress.pass < 1_000, "it does not end: {convergence:?}");
            let kept = u64::try_from(convergence.allowed().as_millis()).expect("small") * link_per_s / 1000;
            let sent = left - kept;
            let written = u128::from(writes_per_s) * time(sent).as_millis() / 1000
                * u128::from(100 - progress.throttle_percent)
                / 100;
            left = u64::try_from(written).unwrap_or(u64::MAX).saturating_add(kept).min(busy.max(kept));
            if left > sent / 2 && progress.pass > 1 {
                progress.throttle_percent = (progress.throttle_percent + 10).clamp(50, 80);
            }
            (gone, progress.sent_bytes, progress.pass) =
                (gone + time(sent).max(Duration::from_millis(1)), progress.sent_bytes + sent, progress.pass + 1);
            convergence.step(gone, &progress)?;
        }
        Ok((time(left), progress.sent_bytes))
    }

    #[test]
    fn every_migration_ends_and_keeps_its_limit() {
        let limit = Duration::from_secs(1);
        for (memory, link) in [128 << 20, 4 << 30, 64 << 30, 1 << 40]
            .into_iter()
            .flat_map(|memory| [1_250_000, 125_000_000, 12_500_000_000].map(|link| (memory, link)))
        {
            for guest in [
                (0, 0),
                (memory / 32, link / 2),
                (memory / 32, link * 2),
                (memory / 32, link * 100),
                (memory, link * 100),
            ] {
                let case = format!("{memory} {link} {guest:?}");
                let (pause, sent) = migrate(memory, guest, link, None).expect(&case);
                assert!(sent <= 5 * memory, "{case}: {sent}");
                assert!(guest.1 > link || pause <= PAUSE_USUAL, "{case}: {pause:?}");
                match migrate(memory, guest, link, Some(limit)) {
                    Ok((limited, _sent)) => assert!(limited <= limit, "{case}: {limited:?}"),
                    Err(failure) => {
                        let named =
                            failure.message.rsplit(' ').next().and_then(|word| word.trim_end_matches('s').parse().ok());
                        assert!(pause > limit / 2, "{case}: {pause:?}");
                        assert!(
                            migrate(memory, guest, link, Some(Duration::from_secs(named.expect("a pause")))).is_ok(),
                            "{case}: {failure}"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn the_prediction_is_near_the_result() {
        let (memory, busy, link) = (ByteSize::gib(4), ByteSize::mib(256), ByteSize::mib(100));
        let (real, _sent) = migrate(memory.0, (busy.0, link.0 * 100), link.0, None).expect("it ends");
        let workload =
            Workload { disks: ByteSize::gib(100), memory, changed_per_s: busy, link_per_s: link, misses_writes: false };
        let (duration, pause) = workload.predict();
        assert_eq!((in_words(duration).as_str(), pause), ("18 min", real));
        assert_eq!(Workload { changed_per_s: ByteSize(0), ..workload }.predict().1, PAUSE_FIRST);
    }

    #[test]
    fn a_limit_that_cannot_be_kept_is_refused() {
        assert!(Convergence::new(Some(Duration::from_secs(1)), true).is_err());
        assert_eq!(Convergence::new(None, true).expect("no limit").allowed(), Duration::ZERO);
    }
}
