//! Tells whether this machine has other work. Times and floors count only if it has none.

use std::{fs, thread, time::Duration};

use anyhow::{Context as _, Result};

/// Length of a look at the processors.
const SAMPLE: Duration = Duration::from_millis(500);

/// Number of looks. One quiet look is enough, because the kernel cleans up after a test for a moment.
const SAMPLES_MAX: usize = 4;

/// Busy ticks of all processors in one look: a fifth of one processor, at 100 ticks a second (`USER_HZ`).
const IDLE_TICKS_MAX: u64 = 10;

/// Returns whether the processors are idle. Call it before and after a measurement, while nothing of it runs.
pub(crate) fn is_idle() -> Result<bool> {
    let ticks = || busy_ticks(&fs::read_to_string("/proc/stat")?).context("cannot read /proc/stat");
    for _ in 0..SAMPLES_MAX {
        let before = ticks()?;
        thread::sleep(SAMPLE);
        if ticks()?.saturating_sub(before) <= IDLE_TICKS_MAX {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds the times of the line `cpu` in which a processor has worked (`proc_stat(5)`).
fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let times: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = times[..] else { return None };
    Some(user + nice + system + irq + softirq)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_no_work() {
        assert_eq!(busy_ticks("cpu  1 2 4 1000 2000 8 16 0 0 0\ncpu0 1 1 1 1 1 1 1\n"), Some(31));
        assert_eq!(busy_ticks("cpu  1 2"), None);
    }
}
