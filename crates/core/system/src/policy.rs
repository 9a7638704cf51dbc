//! Time limits, pauses and restart limits of the state machine, with their reasons.

use std::{collections::VecDeque, time::Duration};

use acp_base::BootInstant;

/// Time limit for the check of limits and for opening volumes and taps together. It is longer than the 30 s limit of
/// each single call, so it only expires if the driver has lost an answer.
pub const PREPARE_MAX: Duration = Duration::from_secs(60);

/// Time limit for starting the process of a guest, until its first answer. The framework allows 100 s for mounting the
/// disks of a container, and after a failover all guests of a node start at once.
pub const SPAWN_MAX: Duration = Duration::from_secs(120);

/// Time limit for the first answer of a QEMU that was already running when the hypervisor started.
pub const QMP_READY_MAX: Duration = Duration::from_secs(30);

/// Time limit for starting the processors. This is one QMP command with a shorter limit of its own, unless the guest's
/// memory is first loaded from a snapshot.
pub const RESUME_MAX: Duration = Duration::from_secs(600);

/// Time limit for QEMU to end after `quit`, which flushes its disks. Then its unit is removed by force.
pub const QUIT_MAX: Duration = Duration::from_secs(5);

/// Time limit for the last report of the machine monitor after QEMU has ended with status 0. The report shows whether
/// the guest has powered off or QEMU was told to end. It normally arrives within milliseconds, but later on an
/// overloaded host. Waiting costs less than restarting a guest that has powered off.
pub const LAST_WORD_MAX: Duration = Duration::from_secs(5);

/// Time limit for QEMU to end after its guest has powered off. Then its unit is removed by force.
pub const POWERED_OFF_MAX: Duration = Duration::from_secs(10);

/// Interval at which the power button is pressed again, because a guest that is still booting ignores it.
pub const POWER_BUTTON_EVERY: Duration = Duration::from_secs(10);

/// Interval at which a stop signal that a snapshot delays is tried again.
pub const SIGNAL_EVERY: Duration = Duration::from_secs(1);

/// Time that a container has to end after the stop time of its program, which its own monitor enforces.
pub const CONTAINER_END_MAX: Duration = Duration::from_secs(60);

/// Time for which a guest that was asked to power off for its node is started again if it does so late, after the
/// shutdown of the node was given up. Later than that, somebody in the guest wants it off.
pub const LATE_POWEROFF_MAX: Duration = Duration::from_secs(3600);

/// Time limit for a preempted guest to power off. Another system waits meanwhile, within [`PREPARE_MAX`].
pub const PREEMPT_MAX: Duration = Duration::from_secs(20);

/// Maximum time limit that a caller can set for a guest to power off: the longest stop time, and time to end after it.
pub const SHUTDOWN_MAX: Duration = Duration::from_secs(86_400 + CONTAINER_END_MAX.as_secs());

/// Pause before a machine monitor that has ended is started again. The guest continues meanwhile.
pub const VMM_PAUSE: Duration = Duration::from_secs(2);

/// Pauses between attempts to clean up (remove units, delete volumes, delete the declaration), and between starts that
/// fail for external reasons. The attempts never end: the last pause repeats.
const RETRY_PAUSES: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(10), Duration::from_secs(30)];

/// Returns the pause after this number of failed attempts.
pub fn retry_pause(failures: usize) -> Duration {
    RETRY_PAUSES[failures.min(RETRY_PAUSES.len() - 1)]
}

/// Maximum number of restarts after an unexpected end within [`RESTART_WINDOW`]. A guest that needs more is broken, and
/// further restarts would harm its disks and other systems.
pub const RESTARTS_MAX: usize = 3;

/// See [`RESTARTS_MAX`].
pub const RESTART_WINDOW: Duration = Duration::from_secs(300);

/// Pauses before the first, second and third restart. They grow, because repeated failures rarely disappear quickly.
const RESTART_PAUSES: [Duration; RESTARTS_MAX] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(15)];

/// Recent automatic restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restarts {
    recent: VecDeque<BootInstant>,
}

impl Restarts {
    /// Counts a restart and returns the pause before it, or `None` if there were too many.
    pub fn allow(&mut self, now: BootInstant) -> Option<Duration> {
        while self.recent.front().is_some_and(|first| now.since(*first) >= RESTART_WINDOW) {
            self.recent.pop_front();
        }
        let pause = RESTART_PAUSES.get(self.recent.len()).copied()?;
        self.recent.push_back(now);
        Some(pause)
    }

    /// Resets the count, because an operator has intervened.
    pub fn clear(&mut self) {
        self.recent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_are_limited_within_the_window() {
        let mut restarts = Restarts::default();
        let at = BootInstant::from_millis;
        assert_eq!(restarts.allow(at(0)), Some(Duration::from_secs(1)));
        assert_eq!(restarts.allow(at(1_000)), Some(Duration::from_secs(5)));
        assert_eq!(restarts.allow(at(2_000)), Some(Duration::from_secs(15)));
        assert_eq!(restarts.allow(at(299_999)), None);
        assert_eq!(restarts.allow(at(300_000)), Some(Duration::from_secs(15)));
    }
}
