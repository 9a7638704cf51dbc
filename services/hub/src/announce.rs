//! Decides which changes of verdicts are written to the log, so that they appear as events. Only the leader does this.
//!
//! Not part of this module: how a verdict is reached (`verdicts.rs`), and that a change appears only once even if the
//! leader changes, which `acp_core_cdb` ensures when it applies the entry.
//!
//! **Invariants**: the log always ends up with the current verdict, only later if changes come too fast; at most
//! [`ENTRIES_MAX`] entries about one node are written within [`WINDOW`], and the next one contains the number of
//! omitted changes.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use acp_base::{BootInstant, Uid};
use acp_wire_model::entry::NodeVerdict;

/// Maximum number of entries about one node within [`WINDOW`]. This is enough for two complete failures with their
/// ends, each with the verdicts isolated, down, unmanaged and online. A node that flaps for a whole day creates at most
/// 11,520 entries.
const ENTRIES_MAX: usize = 8;

/// Time window for [`ENTRIES_MAX`].
const WINDOW: Duration = Duration::from_secs(60);

/// Pause after a failed write. Meanwhile another leader is elected, or this one reaches the voters again.
const RETRY: Duration = Duration::from_secs(1);

/// Changes of one node.
#[derive(Clone, Debug, Default)]
struct NodeHistory {
    /// Last verdict, or `None` if it is the one in the log.
    standing: Option<NodeVerdict>,
    /// Number of changes since the last entry.
    changes: u32,
    /// Times of the entries within the window.
    entries: VecDeque<BootInstant>,
}

/// A change that has to be written to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueAnnouncement {
    pub(crate) node: Uid,
    pub(crate) standing: NodeVerdict,
    /// Number of omitted changes before it.
    pub(crate) omitted: u32,
}

/// Changes during the current leadership.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    nodes: BTreeMap<Uid, NodeHistory>,
    /// Nodes whose verdict may differ from the log.
    open: BTreeSet<Uid>,
    /// Whether every node has been checked once.
    begun: bool,
    /// Whether a write is in progress.
    ordering: bool,
    /// Earliest time of the next write.
    pause: Option<BootInstant>,
    /// Earliest time for an entry that exceeded the limit.
    later: Option<BootInstant>,
}

impl Announcements {
    /// Sets the members, so that their verdicts are compared with the log once, as soon as the leader has heard enough.
    pub(crate) fn begin(&mut self, members: impl IntoIterator<Item = Uid>) {
        if !std::mem::replace(&mut self.begun, true) {
            self.open.extend(members);
        }
    }

    /// Returns the nodes that have to be checked.
    pub(crate) fn open(&self) -> Vec<Uid> {
        self.open.iter().copied().collect()
    }

    /// Records the new verdict on a node. `logged` is the one in the log.
    pub(crate) fn changed(&mut self, node: Uid, standing: NodeVerdict, logged: NodeVerdict) {
        let seen = self.nodes.entry(node).or_default();
        if seen.standing.unwrap_or(logged) != standing {
            seen.changes = seen.changes.saturating_add(1);
        }
        seen.standing = Some(standing);
        self.open.insert(node);
    }

    /// Returns the changes that have to be written now, at most `most`. `now_and_logged` returns the current verdict
    /// and the one in the log, or `None` if the verdict is unknown or the node is not a member. Returns nothing more
    /// until [`Self::ordered`] is called.
    pub(crate) fn due(
        &mut self,
        now: BootInstant,
        most: usize,
        now_and_logged: impl Fn(Uid) -> Option<(NodeVerdict, NodeVerdict)>,
    ) -> Vec<DueAnnouncement> {
        self.later = None;
        if self.ordering || self.pause.is_some_and(|pause| now < pause) {
            return Vec::new();
        }
        self.pause = None;
        let (mut due, mut settled) = (Vec::new(), BTreeSet::new());
        for node in self.open.iter().copied() {
            let Some((standing, logged)) = now_and_logged(node) else {
                settled.insert(node);
                continue;
            };
            if standing == logged {
                settled.insert(node);
                continue;
            }
            let seen = self.nodes.entry(node).or_default();
            while seen.entries.front().is_some_and(|at| now.since(*at) >= WINDOW) {
                seen.entries.pop_front();
            }
            match seen.entries.front().filter(|_| seen.entries.len() >= ENTRIES_MAX) {
                Some(first) => self.later = [self.later, Some(*first + WINDOW)].into_iter().flatten().min(),
                None if due.len() < most => {
                    due.push(DueAnnouncement { node, standing, omitted: seen.changes.saturating_sub(1) });
                }
                None => self.later = Some(now),
            }
        }
        self.open.retain(|node| !settled.contains(node));
        self.ordering = !due.is_empty();
        due
    }

    /// Records whether the changes were written to the log.
    pub(crate) fn ordered(&mut self, now: BootInstant, due: &[DueAnnouncement], is_done: bool) {
        self.ordering = false;
        if !is_done {
            self.pause = Some(now + RETRY);
            return;
        }
        for DueAnnouncement { node, omitted, .. } in due {
            let seen = self.nodes.entry(*node).or_default();
            seen.changes = seen.changes.saturating_sub(omitted + 1);
            seen.entries.push_back(now);
        }
    }

    /// Returns when [`Self::due`] has to be called again, even without news.
    pub(crate) fn deadline(&self) -> Option<BootInstant> {
        [self.pause.filter(|_| !self.open.is_empty()), self.later].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use NodeVerdict::{Down, Online};

    use super::*;

    const NODE: Uid = Uid::from_u128(2);

    fn at(ms: u64) -> BootInstant {
        BootInstant::from_millis(1_000_000 + ms)
    }

    /// A log with one node, and the leader that writes it.
    struct World {
        announcements: Announcements,
        is: NodeVerdict,
        logged: NodeVerdict,
        entries: Vec<(u64, NodeVerdict, u32)>,
    }

    impl World {
        fn new(is: NodeVerdict, logged: NodeVerdict) -> Self {
            Self { announcements: Announcements::default(), is, logged, entries: Vec::new() }
        }

        fn becomes(&mut self, ms: u64, is: NodeVerdict) {
            self.is = is;
            self.announcements.changed(NODE, is, self.logged);
            self.settle(ms, true);
        }

        fn settle(&mut self, ms: u64, is_done: bool) {
            let (is, logged) = (self.is, self.logged);
            let due = self.announcements.due(at(ms), 8, |_node| Some((is, logged)));
            for DueAnnouncement { standing, omitted, .. } in due.iter().filter(|_| is_done) {
                self.entries.push((ms, *standing, *omitted));
                self.logged = *standing;
            }
            if !due.is_empty() {
                self.announcements.ordered(at(ms), &due, is_done);
            }
        }
    }

    #[test]
    fn a_new_leader_does_not_repeat_committed_changes() {
        let mut world = World::new(Online, Online);
        world.becomes(0, Down);
        world.settle(1, true);
        assert_eq!(world.entries, [(0, Down, 0)]);
        let mut next = World::new(Down, world.logged);
        next.announcements.begin([NODE]);
        next.settle(5_000, true);
        assert_eq!(next.entries, []);
        next.becomes(6_000, Online);
        assert_eq!(next.entries, [(6_000, Online, 0)]);
        // A new leader also writes a difference between its verdict and the log that it has not seen as a change.
        let mut third = World::new(Online, Down);
        third.announcements.begin([NODE]);
        third.settle(0, true);
        assert_eq!(third.entries, [(0, Online, 0)]);
    }

    #[test]
    fn a_flapping_node_gets_few_entries_with_a_count() {
        let mut world = World::new(Online, Online);
        for second in 0..300 {
            world.becomes(second * 1_000, if second % 2 == 0 { Down } else { Online });
        }
        for from in 0..240 {
            let within = world.entries.iter().filter(|(ms, _, _)| (from * 1_000..(from + 60) * 1_000).contains(ms));
            assert!(within.count() <= ENTRIES_MAX, "{:?}", world.entries);
        }
        assert_eq!(world.entries.len(), 5 * ENTRIES_MAX);
        let told: u32 = world.entries.iter().map(|(_, _, omitted)| omitted + 1).sum();
        assert!(300 - told <= 60, "but those of the last minute: {told}");
        assert_eq!(world.entries[ENTRIES_MAX], (60_000, Down, 52));
        // When the flapping ends, the log shows the current verdict.
        world.becomes(299_500, Down);
        assert_eq!(world.logged, Online);
        let late = world.announcements.deadline().expect("later");
        world.settle(u64::try_from(late.since(at(0)).as_millis()).expect("small"), true);
        assert_eq!(world.logged, Down);
    }

    #[test]
    fn failed_proposals_are_retried_after_a_pause() {
        let mut world = World::new(Down, Online);
        world.announcements.changed(NODE, Down, Online);
        world.settle(0, false);
        assert_eq!(world.announcements.deadline(), Some(at(1_000)));
        world.settle(999, true);
        assert_eq!(world.entries, []);
        world.settle(1_000, true);
        assert_eq!(world.entries, [(1_000, Down, 0)]);
        assert_eq!(world.announcements.deadline(), None);
    }
}
