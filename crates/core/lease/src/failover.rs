//! Failover: decides when a floating system that should run, but whose lease nobody holds, is started on another node.
//!
//! Not part of this module: the choice of the node, and the log entry `Move`. That entry is rejected if anything has
//! changed in the meantime, so a wrong decision here does no harm. The log alone determines that no node runs the
//! system.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use acp_base::{BootInstant, Uid};

/// Time that an online node has to take the lease of its system again. It may be restarting the system, or be starting
/// itself.
const PATIENCE: Duration = Duration::from_secs(10);

/// Maximum number of failovers of a system within [`WINDOW`]. A system that cannot run on any node would otherwise be
/// moved forever.
const MOVES_MAX: usize = 3;

/// Time window for [`MOVES_MAX`].
const WINDOW: Duration = Duration::from_secs(600);

/// Delay before the next attempt if no node could run the system.
const RETRY: Duration = Duration::from_secs(5);

/// Minimum uptime of the leader's host. After a power failure, nodes need different times to start.
const HOST_UP_MIN: Duration = Duration::from_secs(120);

/// A floating system that should run, but whose lease nobody holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnleasedSystem {
    /// ID of the system.
    pub system: Uid,
    /// ID of its current node.
    pub node: Uid,
    /// Last term of its lease; 0 if there was none.
    pub term: u64,
    /// Whether the node cannot take the lease because, according to the log, it has no session.
    pub is_away: bool,
}

/// The leader's information about idle systems. The driver calls it a few times per second.
#[derive(Debug, Default)]
pub struct Failover {
    /// For each idle system: its node, the last term, and since when it is idle.
    idle: BTreeMap<Uid, (Uid, u64, BootInstant)>,
    /// For each system: the times of its failovers, and the previous node if that was online but did not run the
    /// system.
    moves: BTreeMap<Uid, VecDeque<(BootInstant, Option<Uid>)>>,
    /// For each system that no node could run: the time of the next attempt.
    retries: BTreeMap<Uid, BootInstant>,
}

impl Failover {
    /// Returns the systems that must be started on another node now. `idle` contains all idle systems.
    pub fn due(&mut self, now: BootInstant, idle: &[UnleasedSystem]) -> Vec<UnleasedSystem> {
        self.forget(now, idle);
        let mut due = Vec::new();
        for one in idle {
            let since = match self.idle.get(&one.system) {
                Some((node, term, since)) if (*node, *term) == (one.node, one.term) => *since,
                _ => now,
            };
            self.idle.insert(one.system, (one.node, one.term, since));
            let is_time = one.is_away || now.since(since) >= PATIENCE;
            let has_moves = self.moves.get(&one.system).is_none_or(|moves| moves.len() < MOVES_MAX);
            let may_try = self.retries.get(&one.system).is_none_or(|at| now >= *at);
            if is_time && may_try && has_moves && now >= BootInstant::default() + HOST_UP_MIN {
                due.push(*one);
            }
        }
        due
    }

    /// Records that a system was moved to another node.
    pub fn moved(&mut self, one: UnleasedSystem, now: BootInstant) {
        let in_vain = (!one.is_away).then_some(one.node);
        self.moves.entry(one.system).or_default().push_back((now, in_vain));
    }

    /// Whether the node recently had the system and did not run it. Other nodes should be tried first.
    pub fn recently_failed_on(&self, system: Uid, node: Uid) -> bool {
        self.moves.get(&system).into_iter().flatten().any(|(_at, in_vain)| *in_vain == Some(node))
    }

    /// Records that no node could run the system. Returns true the first time, because the situation may last for days.
    pub fn failed(&mut self, system: Uid, now: BootInstant) -> bool {
        self.retries.insert(system, now + RETRY).is_none()
    }

    fn forget(&mut self, now: BootInstant, idle: &[UnleasedSystem]) {
        // A set is used because there may be many systems after a power failure.
        let there: BTreeSet<Uid> = idle.iter().map(|one| one.system).collect();
        self.idle.retain(|system, _known| there.contains(system));
        self.retries.retain(|system, _at| there.contains(system));
        self.moves.retain(|_system, moves| {
            moves.retain(|(at, _in_vain)| now.since(*at) < WINDOW);
            !moves.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> BootInstant {
        BootInstant::from_millis(seconds * 1_000)
    }

    fn idle(node: u128, is_away: bool) -> UnleasedSystem {
        UnleasedSystem { system: Uid::from_u128(9), node: Uid::from_u128(node), term: 4, is_away }
    }

    #[test]
    fn online_nodes_get_a_grace_period_and_offline_nodes_do_not() {
        let mut failover = Failover::default();
        assert_eq!(failover.due(at(1_000), &[idle(1, false)]), []);
        assert_eq!(failover.due(at(1_009), &[idle(1, false)]), []);
        assert_eq!(failover.due(at(1_010), &[idle(1, false)]), [idle(1, false)]);
        assert_eq!(failover.due(at(1_010), &[idle(2, false)]), [], "another node has its own time");
        assert_eq!(failover.due(at(1_011), &[idle(2, true)]), [idle(2, true)]);
        assert_eq!(failover.due(at(1_011), &[]), []);
        assert_eq!(failover.due(at(1_030), &[idle(2, false)]), [], "it ran meanwhile");
    }

    #[test]
    fn a_failed_placement_is_retried_after_a_delay() {
        let mut failover = Failover::default();
        assert_eq!(failover.due(at(1_000), &[idle(1, true)]), [idle(1, true)]);
        assert!(failover.failed(Uid::from_u128(9), at(1_000)));
        assert_eq!(failover.due(at(1_004), &[idle(1, true)]), []);
        assert_eq!(failover.due(at(1_005), &[idle(1, true)]), [idle(1, true)]);
        assert!(!failover.failed(Uid::from_u128(9), at(1_005)), "it was said");
        assert_eq!(failover.due(at(1_006), &[]), []);
        assert!(failover.failed(Uid::from_u128(9), at(1_007)), "it ran meanwhile");
    }

    #[test]
    fn no_failover_happens_shortly_after_boot() {
        let mut failover = Failover::default();
        assert_eq!(failover.due(at(119), &[idle(1, true)]), []);
        assert_eq!(failover.due(at(120), &[idle(1, true)]), [idle(1, true)]);
    }

    #[test]
    fn start_failures_are_remembered_temporarily_and_only_for_online_nodes() {
        let mut failover = Failover::default();
        failover.moved(idle(1, true), at(1_000));
        failover.moved(idle(2, false), at(1_000));
        let in_vain = |failover: &Failover| {
            [1, 2].map(|node| failover.recently_failed_on(Uid::from_u128(9), Uid::from_u128(node)))
        };
        assert_eq!(in_vain(&failover), [false, true]);
        assert_eq!(failover.due(at(1_600), &[]), []);
        assert_eq!(in_vain(&failover), [false, false]);
    }

    #[test]
    fn failover_is_limited_to_three_moves_in_ten_minutes() {
        let mut failover = Failover::default();
        for minute in 10..13 {
            assert_eq!(failover.due(at(minute * 60), &[idle(1, true)]), [idle(1, true)]);
            failover.moved(idle(1, true), at(minute * 60));
        }
        assert_eq!(failover.due(at(13 * 60), &[idle(1, true)]), []);
        assert_eq!(failover.due(at(20 * 60), &[idle(1, true)]), [idle(1, true)], "the first is ten minutes ago");
    }
}
