//! Begins the purges of the recycle bin, while this node leads the log. The node that has the data then deletes it.
//!
//! Not part of this module: which entry is next (`acp_core_cdb::next_purge`).

use std::time::Duration;

use acp_base::{Failure, Name, WallTime};
use acp_core_cdb::{LowPool, Spec, next_purge};
use acp_io_daemon::{every, wall_now};
use acp_wire_model::{Kind, object::Facet, pool::PoolStatus};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{failover::order, service::Handle, upgrade::Upgrader};

/// Interval at which the recycle bin is looked at. A guest can fill the reserve of a pool within seconds.
const PERIOD: Duration = Duration::from_secs(1);

/// Interval at which the usage of projects is measured.
const USAGE_PERIOD: Duration = Duration::from_secs(5);

/// Time after the end of a purge in which a pool may still report its old free space.
const SETTLING: Duration = Duration::from_secs(3);

/// Age from which the status of a pool no longer counts.
const STATUS_AGE_MAX: Duration = Duration::from_secs(90);

/// Difference between the two clocks that counts as a jump, and the time after one in which nothing expires.
const JUMP_MIN: Duration = Duration::from_secs(60);
const AFTER_JUMP: Duration = Duration::from_secs(3_600);

/// Returns the pools that lack space, with their names.
pub(crate) async fn low_pools(database: &Handle) -> Result<Vec<(Name, LowPool)>, Failure> {
    let (now, mut low) = (acp_io_daemon::boot_now(), Vec::new());
    for view in database.list(vec![Kind::Pool]).await?.0 {
        let Some(record) = &view.record else { continue };
        let is_shared = matches!(&record.spec, Spec::Pool(spec) if spec.shared);
        for slot in
            view.slots.iter().filter(|slot| slot.facet == Facet::Status && now.since(slot.stood) < STATUS_AGE_MAX)
        {
            let node = slot.reporter.split_once('@').and_then(|(_service, node)| node.parse::<Name>().ok());
            if node.is_some()
                && serde_json::from_value(slot.data.to_value()).is_ok_and(|status: PoolStatus| status.is_low)
            {
                low.push((record.name.clone(), LowPool { pool: view.uid, node: node.filter(|_| !is_shared) }));
            }
        }
    }
    Ok(low)
}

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
    let (mut clock, mut last_purge, mut tick) = (ClockWatch::default(), None, Instant::now());
    let rounds = async {
        loop {
            period.tick().await;
            if let Err(failure) = round(&leader, &mut clock, &mut last_purge).await {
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

/// Begins at most one purge. `last_purge` is the time at which the bin last became smaller, with its length.
async fn round(
    leader: &Upgrader,
    clock: &mut ClockWatch,
    last_purge: &mut Option<(Instant, usize)>,
) -> Result<(), Failure> {
    let node = &leader.node;
    let (entries, last_entry) = node.database.look(|state| (state.trash(), state.time())).await?;
    let (now, wall) = (Instant::now(), wall_now());
    let may_expire = clock.is_steady(now, wall, last_entry);
    let shrunk = last_purge.filter(|(_at, length)| entries.len() >= *length).map_or(now, |(at, _length)| at);
    *last_purge = Some((shrunk, entries.len()));
    if entries.is_empty() {
        return Ok(());
    }
    let low = if now - shrunk < SETTLING { Vec::new() } else { low_pools(&node.database).await? };
    let low: Vec<_> = low.into_iter().map(|(_name, low)| low).collect();
    let Some(action) = next_purge(&entries, &low, wall, may_expire) else { return Ok(()) };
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
