//! Determines the current time from the clocks of a majority of the voters. Entries in the log expire by the times of
//! other entries, so a single wrong clock must not affect them.
//!
//! Voters report their clocks to the leader, and entries get the median. A new leader has no reports yet. It uses its
//! own clock if that agrees with the time of the last entry. Otherwise it waits a moment for the reports of the others.
//!
//! Leases are not affected, because they use clocks that nobody can set.
//!
//! **Invariant**: as long as the clocks of a majority of the voters are correct and their reports arrive, the times of
//! entries are correct.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{BootInstant, Mutex, Uid, WallTime};
use acp_io_daemon::{boot_now, wall_now};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// Maximum age of a voter's report, which is sent twice per second.
const TOLD_MAX: Duration = Duration::from_secs(5);

/// Maximum time to wait for reports if the leader's own clock does not agree with the log.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Maximum difference in milliseconds between a clock and the log. It is larger than the differences between
/// synchronised clocks, and shorter than any expiry time.
const AGREES_MS: u64 = 10_000;

/// Time that a clock showed at a certain moment.
#[derive(Clone, Copy, Debug)]
struct ClockReading {
    wall: WallTime,
    at: BootInstant,
}

impl ClockReading {
    /// Returns the time that the clock shows at `now`.
    fn shows(self, now: BootInstant) -> WallTime {
        let elapsed = u64::try_from(now.since(self.at).as_millis()).unwrap_or(u64::MAX);
        WallTime(self.wall.0.saturating_add(elapsed))
    }
}

#[derive(Debug, Default)]
struct ClockReadings {
    /// Clocks of the other voters.
    told: BTreeMap<Uid, ClockReading>,
    /// Time of the newest entry, at the moment when it was applied here.
    log: Option<ClockReading>,
}

/// Clocks of the voters. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clocks {
    known: Arc<Mutex<ClockReadings>>,
    news: Arc<watch::Sender<()>>,
}

impl Clocks {
    /// Records the clock of another voter.
    pub(crate) fn record_clock(&self, voter: Uid, wall: WallTime) {
        self.known.lock().told.insert(voter, ClockReading { wall, at: boot_now() });
        self.news.send_replace(());
    }

    /// Records the time of an applied entry.
    pub(crate) fn applied(&self, time: WallTime) {
        let mut known = self.known.lock();
        if known.log.is_none_or(|log| log.wall < time) {
            known.log = Some(ClockReading { wall: time, at: boot_now() });
        }
    }

    /// Returns the current time. Called on the leader of these voters.
    pub(crate) async fn now(&self, here: Option<Uid>, voters: &BTreeSet<Uid>) -> WallTime {
        let mut news = self.news.subscribe();
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let own = ClockReading { wall: wall_now(), at: boot_now() };
            let decided = self.known.lock().decide(here, voters, own);
            if let Some(time) = decided {
                return time;
            }
            if timeout_at(deadline, news.changed()).await.is_err() {
                tracing::warn!("this node's clock does not agree with the log, and too few voters report their clocks");
                return own.wall;
            }
        }
    }
}

impl ClockReadings {
    /// Returns the time if it is certain enough.
    fn decide(&mut self, here: Option<Uid>, voters: &BTreeSet<Uid>, own: ClockReading) -> Option<WallTime> {
        self.told.retain(|voter, told| voters.contains(voter) && own.at.since(told.at) < TOLD_MAX);
        let others = self.told.iter().filter(|(voter, _)| Some(**voter) != here).map(|(_, told)| told.shows(own.at));
        let mut clocks: Vec<WallTime> = others.chain([own.wall]).collect();
        let log = self.log.map(|log| log.shows(own.at));
        if clocks.len() * 2 <= voters.len() {
            return log.filter(|log| log.0.abs_diff(own.wall.0) <= AGREES_MS).map(|_log| own.wall);
        }
        // If there are two contradicting clocks, the log decides.
        clocks.extend(log.filter(|_| clocks.len().is_multiple_of(2)));
        clocks.sort_unstable();
        clocks.get((clocks.len() - 1) / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_800_000_000_000);
    const DAY_MS: u64 = 86_400_000;
    const HERE: Option<Uid> = Some(Uid::from_u128(1));

    fn at(ms: u64) -> BootInstant {
        BootInstant::from_nanos(1_000_000_000_000 + ms * 1_000_000)
    }

    fn voters(count: u128) -> BTreeSet<Uid> {
        (1..=count).map(Uid::from_u128).collect()
    }

    /// Returns the time that is chosen two seconds after the voters have reported these clocks.
    fn decided(count: u128, told: &[(u128, u64)], log: Option<u64>, own: u64) -> Option<u64> {
        let clock = |wall| ClockReading { wall: WallTime(wall), at: at(0) };
        let told = told.iter().map(|(voter, wall)| (Uid::from_u128(*voter), clock(*wall))).collect();
        let mut known = ClockReadings { told, log: log.map(clock) };
        known.decide(HERE, &voters(count), ClockReading { wall: WallTime(own), at: at(2_000) }).map(|time| time.0)
    }

    #[test]
    fn one_wrong_clock_is_ignored() {
        let (then, now) = (NOW.0, NOW.0 + 2_000);
        for off in [then + DAY_MS, then - DAY_MS, then + 3_600_000, then - 3_600_000] {
            assert_eq!(decided(3, &[(2, then), (3, then)], None, off), Some(now), "the leader's");
            assert_eq!(decided(3, &[(2, off), (3, then)], None, now), Some(now), "a follower's");
            assert_eq!(decided(5, &[(2, off), (3, then), (4, then)], None, now), Some(now), "with one away");
            assert_eq!(decided(3, &[], Some(then), off), None, "others have to be heard first");
            assert_eq!(decided(3, &[(2, off)], Some(then), now), Some(now), "one of two that are there");
            assert_eq!(decided(3, &[(2, then)], Some(then), off), Some(now), "and it is the leader's");
        }
        assert_eq!(decided(1, &[], None, now), Some(now), "there is no other");
        assert_eq!(decided(3, &[], Some(then), now + 500), Some(now + 500), "it agrees with the log");
        assert_eq!(decided(3, &[], None, now), None);
    }

    #[test]
    fn a_silent_voter_does_not_count() {
        let stale = ClockReading { wall: NOW, at: at(0) };
        let told = [2, 3].map(|voter| (Uid::from_u128(voter), stale)).into();
        let mut known = ClockReadings { told, log: None };
        let own = ClockReading { wall: WallTime(NOW.0 + DAY_MS), at: at(60_000) };
        assert_eq!(known.decide(HERE, &voters(3), own), None);
        let elsewhere = [7, 8].map(|voter| (Uid::from_u128(voter), ClockReading { at: own.at, ..stale })).into();
        let mut known = ClockReadings { told: elsewhere, log: None };
        assert_eq!(known.decide(HERE, &voters(3), own), None, "they do not vote");
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_waits_for_others_with_a_time_limit() {
        let (clocks, three) = (Clocks::default(), voters(3));
        let day_ago = WallTime(wall_now().0 - DAY_MS);
        clocks.applied(day_ago);
        assert!(clocks.now(HERE, &three).await >= WallTime(day_ago.0 + DAY_MS), "nobody says anything");
        let told = clocks.clone();
        let (time, ()) = tokio::join!(clocks.now(HERE, &three), async move {
            told.record_clock(Uid::from_u128(2), day_ago);
            told.record_clock(Uid::from_u128(3), day_ago);
        });
        assert!(time.0 < day_ago.0 + DAY_MS / 2, "{time:?} and not what two of three have");
    }
}
