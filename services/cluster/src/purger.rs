//! Begins the purges of the recycle bin, while this node leads the log. The node that has the data then deletes it.
//!
//! Not part of this module: which entry is next (`acp_core_cdb::next_purge`).

use std::time::Duration;

use acp_base::{Failure, WallTime};
use acp_core_cdb::next_purge;
use acp_io_daemon::{every, wall_now};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{failover::order, upgrade::Upgrader};

/// Interval at which the recycle bin is looked at.
const PERIOD: Duration = Duration::from_secs(1);

/// Interval at which the usage of projects is measured.
const USAGE_PERIOD: Duration = Duration::from_secs(5);

/// Difference between the two clocks that counts as a jump, and the time after one in which nothing expires.
const JUMP_MIN: Duration = Duration::from_secs(60);
const AFTER_JUMP: Duration = Duration::from_secs(3_600);

/// Notices when the wall clock jumps.
#[derive(Debug, Default)]
struct ClockWatch {
    last: Option<(Instant, WallTime)>,
    jumped: Option<Instant>,
}

impl ClockWatch {
    /// Returns whether the clock can be trusted. At first, it is compared with the time of the last log entry.
    fn is_steady(&mut self, now: Instant, wall: WallTime, last_entry: WallTime) -> bool {
        let passed = |then: WallTime| Duration::from_millis(wall.0.abs_diff(then.0));
        let has_jumped = match self.last.replace((now, wall)) {
            Some((before, then)) => passed(then).abs_diff(now - before) >= JUMP_MIN,
            None => passed(last_entry) >= AFTER_JUMP,
        };
        self.jumped = has_jumped.then_some(now).or(self.jumped);
        self.jumped.is_none_or(|jumped| now - jumped >= AFTER_JUMP)
    }
}

/// Runs until the daemon is drained.
pub(crate) async fn run(leader: Upgrader, drain: CancellationToken) {
    let mut period = every(PERIOD);
    let (mut clock, mut tick) = (ClockWatch::default(), Instant::now());
    let rounds = async {
        loop {
            period.tick().await;
            if let Err(failure) = round(&leader, &mut clock).await {
                tracing::debug!(%failure, "cannot purge the recycle bin yet");
            }
            if tick.elapsed() >= USAGE_PERIOD {
                tick = Instant::now();
                if let Err(failure) = crate::usage::round(&leader).await {
                    tracing::debug!(%failure, "cannot record the usage of projects yet");
                }
                if let Err(failure) = crate::project_mounts::round(&leader).await {
                    tracing::debug!(%failure, "cannot include the mounts of stacks in backups yet");
                }
            }
        }
    };
    drain.run_until_cancelled(rounds).await;
}

/// Begins at most one purge.
async fn round(leader: &Upgrader, clock: &mut ClockWatch) -> Result<(), Failure> {
    let node = &leader.node;
    let (entries, last_entry) = node.database.look(|state| (state.trash(), state.time())).await?;
    let (now, wall) = (Instant::now(), wall_now());
    let may_expire = clock.is_steady(now, wall, last_entry);
    let Some(action) = next_purge(&entries, wall, may_expire) else { return Ok(()) };
    if !leader.leads().await {
        return Ok(());
    }
    let actor = (format!("cluster@{}", node.here()), String::new());
    order(&node.specs.proposals, &node.database, actor, &action).await?.refused.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_expires_within_an_hour_after_the_clock_has_jumped() {
        let (start, mut clock) = (Instant::now(), ClockWatch::default());
        let year_s = 365 * 86_400;
        let mut at = |seconds: u64, wall_s: u64| {
            clock.is_steady(start + Duration::from_secs(seconds), WallTime(wall_s * 1000), WallTime(0))
        };
        assert!(at(0, 10) && at(1, 11));
        assert!(!at(2, year_s) && !at(3_500, year_s + 3_498));
        assert!(at(3_602, year_s + 3_600));
        assert!(
            !ClockWatch::default().is_steady(start, WallTime(year_s * 1000), WallTime(0)),
            "it jumped while the node was off"
        );
    }
}
