//! Rules that determine whether and when a unit is restarted.

use std::time::Duration;

use acp_wire_model::unit::UnitExit;

/// Delay before the first restart. It is long enough to make a restart loop cheap, and short enough that callers with
/// retries do not notice it.
pub const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Maximum delay. After fixing the cause, an operator does not have to wait longer than this for the next attempt.
pub const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Time in the state ready after which a unit counts as recovered. The next delay is [`PAUSE_MIN`] again.
pub const READY_RESETS: Duration = Duration::from_secs(10);

/// Number of unplanned exits within [`ENDS_WINDOW`] after which a unit is no longer restarted. The delays up to then
/// add up to 13 s, so a unit that never starts successfully is reported as failed in less than half a minute.
pub const ENDS_MAX: usize = 8;

/// Time window for [`ENDS_MAX`].
pub const ENDS_WINDOW: Duration = Duration::from_secs(60);

/// Interval at which the kill is repeated while the process has not ended, because it may hang in the kernel.
pub const KILL_REPEAT: Duration = Duration::from_secs(1);

/// When a unit is restarted after an unplanned exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Always, except if the exit status tells that a restart is useless (64, 78).
    Always,
    /// Except if the exit status is 0 or tells that a restart is useless (64, 78).
    OnFailure,
    /// Never.
    Never,
}

/// Condition for being ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The process reports that it is ready.
    Notify,
    /// The program was started.
    Exec,
}

/// Rules for one unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// When the unit is restarted.
    pub restart: Restart,
    /// When the unit is ready.
    pub readiness: Readiness,
    /// Time limit for becoming ready. After that, the unit is killed, which counts as an unplanned exit.
    pub start_timeout: Duration,
    /// Time limit for exiting on request. After that, the unit is killed.
    pub stop_timeout: Duration,
    /// Watchdog: maximum time without a sign of life in the state ready. After that, the unit is killed, which counts
    /// as an unplanned exit. `None` disables it.
    pub watchdog: Option<Duration>,
}

/// Meaning of an exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// 0: the program has finished its work.
    Done,
    /// 64 (usage) or 78 (invalid configuration): a restart would not help.
    Refused,
    /// 75: a dependency is temporarily missing. This does not count as a crash.
    Temporary,
    /// Any other status, or a signal.
    Bug,
}

/// Returns the meaning of this exit.
pub fn judge(exit: &UnitExit) -> Verdict {
    match exit.status {
        Some(0) => Verdict::Done,
        Some(64 | 78) => Verdict::Refused,
        Some(75) => Verdict::Temporary,
        Some(_) | None => Verdict::Bug,
    }
}

/// Describes the exit as text, such as `ended with status 1`.
pub fn describe(exit: &UnitExit) -> String {
    match (exit.out_of_memory, exit.status, exit.signal) {
        (true, ..) => "was killed by the kernel because its memory limit was reached".to_owned(),
        (false, Some(0), _) => "ended by itself with status 0".to_owned(),
        (false, Some(64), _) => "ended with status 64: its command line is wrong; see its log".to_owned(),
        (false, Some(78), _) => {
            "ended with status 78: its configuration or its files have an error; see its log".to_owned()
        }
        (false, Some(75), _) => {
            "ended with status 75: something that it needs is temporarily not available; see its log".to_owned()
        }
        (false, Some(status), _) => format!("ended with status {status}"),
        (false, None, Some(signal)) => format!("was ended by signal {signal}"),
        (false, None, None) => "ended with an unknown status, because its shim was lost".to_owned(),
    }
}

impl Policy {
    /// Whether the unit is restarted after an unplanned exit of this kind.
    pub(crate) fn restarts_after(&self, verdict: Verdict) -> bool {
        match (verdict, self.restart) {
            (Verdict::Refused, _) | (_, Restart::Never) | (Verdict::Done, Restart::OnFailure) => false,
            (Verdict::Done, Restart::Always)
            | (Verdict::Temporary | Verdict::Bug, Restart::Always | Restart::OnFailure) => true,
        }
    }
}

/// Returns the delay before the next restart, after this number of failures in a row.
pub(crate) fn pause(failures: u32) -> Duration {
    PAUSE_MIN.saturating_mul(1_u32.checked_shl(failures.min(16)).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let pauses: Vec<u128> = (0..9).map(|failures| pause(failures).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        assert_eq!(pause(u32::MAX), PAUSE_MAX);
    }

    #[test]
    fn exit_codes_map_to_the_documented_verdicts() {
        let status =
            |status| judge(&UnitExit { status: Some(status), signal: None, out_of_memory: false, lost: false });
        assert_eq!(
            [0, 64, 78, 75, 1, 70].map(status),
            [Verdict::Done, Verdict::Refused, Verdict::Refused, Verdict::Temporary, Verdict::Bug, Verdict::Bug]
        );
        let killed = UnitExit { status: None, signal: Some(9), out_of_memory: false, lost: false };
        assert_eq!(judge(&killed), Verdict::Bug);
    }
}
