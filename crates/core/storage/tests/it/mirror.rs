//! Visits every state of one mirror: two nodes that follow `next_step`, DRBD, and a log that commits late or never.
//!
//! Each node has its own, possibly old, replica of the log. Assumed: a failed disk returns with its old content, and no second fault
//! hits the disk or the cache of the only good copy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use acp_base::Uid;
use acp_core_storage::mirror::{
    Connection, DiskState, MirrorFacts, MirrorRecord, MirrorRole, MirrorState, MirrorStep, Progress, next_step,
};
use acp_dev_seeded_rng::{Tier, tiers};

/// The rules. The model can leave out one, by a wrong fact or a wrong effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Freeze,
    Owner,
    Current,
    Version,
    StandAlone,
    Flush,
    Resync,
    Rebooted,
    Discard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    disk: DiskState,
    role: MirrorRole,
    progress: Progress,
    /// Its replica of the log. Versions are 1 for the current one, and 0 for all earlier ones.
    record: MirrorRecord,
    /// Present while DRBD tries to connect: whether it would discard its data.
    connects: Option<bool>,
    /// Whether the metadata on its disk say `Inconsistent`.
    is_partial: bool,
    /// Whether it has every acknowledged write. Only the model knows that.
    is_whole: bool,
    /// Whether some of them are only in the cache of the drive.
    is_cached: bool,
    /// Whether DRBD has begun a new generation of the data.
    is_ahead: bool,
    /// Whether its activity log or its bitmap has entries.
    is_dirty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    nodes: [Node; 2],
    is_linked: bool,
    log: MirrorRecord,
    /// Entries on their way, with their sender and whether that process still waits for the result.
    sent: BTreeSet<(usize, MirrorState, bool)>,
    without: Option<u8>,
}

fn uid(node: usize) -> Uid {
    Uid::from_u128(node as u128 + 1)
}

/// An event, its node, and whether it is a fault.
type Event = (&'static str, usize, bool);

impl World {
    fn new(without: Option<Rule>) -> Self {
        let log = MirrorRecord { owner: uid(0), state: MirrorState::Both, version: 1 };
        let node = Node {
            disk: DiskState::UpToDate,
            role: MirrorRole::Secondary,
            progress: Progress::Idle,
            record: log,
            connects: Some(false),
            is_partial: false,
            is_whole: true,
            is_cached: false,
            is_ahead: false,
            is_dirty: false,
        };
        Self { nodes: [node; 2], is_linked: true, log, sent: BTreeSet::new(), without: without.map(|rule| rule as u8) }
    }

    fn lacks(&self, rule: Rule) -> bool {
        self.without == Some(rule as u8)
    }

    fn is_good(&self, n: usize) -> bool {
        self.nodes[n].disk == DiskState::UpToDate
    }

    /// Returns the node whose copy the guest on this node reads, if that guest can acknowledge writes.
    fn source(&self, n: usize) -> Option<usize> {
        let is_released = match self.nodes[n].role {
            MirrorRole::Secondary => false,
            MirrorRole::Primary => self.is_linked || self.lacks(Rule::Freeze),
            MirrorRole::Alone => true,
        };
        [n, 1 - n].into_iter().find(|&copy| is_released && self.is_good(copy) && (copy == n || self.is_linked))
    }

    fn violation(&self) -> Option<&'static str> {
        match [0, 1].map(|n| self.source(n)) {
            [Some(_), Some(_)] => Some("two writers"),
            sources => sources.into_iter().flatten().any(|copy| !self.nodes[copy].is_whole).then_some("lost write"),
        }
    }

    fn is_protected(&self) -> bool {
        let serves = |n| self.log.owner == uid(n) && self.source(n).is_some() && self.is_good(0) && self.is_good(1);
        self.is_linked && self.log.state == MirrorState::Both && (serves(0) || serves(1))
    }

    /// Stores a record, and rejects the entries that it makes invalid.
    fn commit(&mut self, new: MirrorRecord) {
        let ignores_version = self.lacks(Rule::Version);
        let is_valid =
            |n, state| ignores_version && state == MirrorState::Both || new.after_set(1, uid(n), state).is_ok();
        self.sent.retain(|&(n, state, _is_awaited)| is_valid(n, state));
        self.log = MirrorRecord { version: 1, ..new };
        self.nodes.iter_mut().for_each(|node| node.record.version = 0);
    }

    fn deliver(&mut self, entry @ (n, state, is_awaited): (usize, MirrorState, bool)) {
        self.sent.remove(&entry);
        let owner = if self.lacks(Rule::Owner) { uid(n) } else { self.log.owner };
        if let Ok(new) = (MirrorRecord { owner, ..self.log }).after_set(1, uid(n), state) {
            self.commit(MirrorRecord { owner: self.log.owner, ..new });
            if is_awaited && matches!(state, MirrorState::Sole(_)) {
                (self.nodes[n].progress, self.nodes[n].record) = (Progress::Granted, self.log);
            }
        }
    }

    fn facts(&self, n: usize) -> MirrorFacts {
        let (me, partner) = (self.nodes[n], self.nodes[1 - n]);
        let connection = match me.connects {
            _ if self.is_linked => Connection::Connected {
                partner: partner.disk,
                is_partner_primary: partner.role != MirrorRole::Secondary,
            },
            Some(_) if !self.lacks(Rule::StandAlone) => Connection::Connecting,
            Some(_) | None => Connection::StandAlone,
        };
        let mut record = me.record;
        let trusts = self.lacks(Rule::Rebooted) || self.lacks(Rule::Resync) && record.state != MirrorState::Both;
        if trusts && me.disk == DiskState::Consistent && record.state.counts(uid(n)) {
            record.state = MirrorState::Sole(uid(n));
        }
        if self.lacks(Rule::Owner) || self.lacks(Rule::Current) && record.owner == uid(n) {
            (record.owner, record.state) = (uid(n), MirrorState::Both);
        }
        let (disk, role, progress, is_partner_attached) =
            (me.disk, me.role, me.progress, partner.disk != DiskState::Diskless);
        MirrorFacts { here: uid(n), record, disk, connection, role, progress, is_partner_attached }
    }

    fn act(&mut self, n: usize) {
        let (step, is_good, is_linked) = (next_step(&self.facts(n)), self.is_good(n), self.is_linked);
        let (skips_flush, always_discards) = (self.lacks(Rule::Flush), self.lacks(Rule::Discard));
        let me = &mut self.nodes[n];
        match step {
            MirrorStep::Wait => {}
            MirrorStep::Disconnect => (me.connects, self.is_linked) = (None, false),
            MirrorStep::Connect { discards } => {
                (me.connects, me.progress) = (Some(discards || always_discards), Progress::Idle)
            }
            MirrorStep::Flush => (me.is_cached, me.progress) = (me.is_cached && skips_flush, Progress::Flushed),
            MirrorStep::Propose(state) => {
                me.progress = Progress::Proposed;
                self.sent.extend((me.record.version == 1).then_some((n, state, true)));
            }
            MirrorStep::Promote => me.role = MirrorRole::Primary,
            MirrorStep::GoOnAlone => {
                (me.role, me.progress, me.disk, me.is_ahead) =
                    (MirrorRole::Alone, Progress::Idle, DiskState::UpToDate, true);
            }
            MirrorStep::Depose if is_linked => {
                (me.role, me.is_dirty) = (MirrorRole::Secondary, false);
                self.nodes[1 - n].is_cached = false;
            }
            MirrorStep::Depose => (me.role, me.is_ahead) = (MirrorRole::Secondary, me.is_ahead || is_good),
        }
    }

    /// DRBD waits for the write of the partner, but not for its flush.
    fn acknowledge(&mut self, n: usize) {
        let (is_good, has_twin) = (self.is_good(n), self.is_linked && self.is_good(1 - n));
        let me = &mut self.nodes[n];
        (me.is_whole, me.is_cached, me.is_dirty) = (me.is_whole && is_good, false, me.is_dirty || is_good);
        let partner = &mut self.nodes[1 - n];
        (partner.is_whole, partner.is_cached) = (partner.is_whole && has_twin, has_twin);
    }

    fn restart_process(&mut self, n: usize) {
        self.nodes[n].progress = Progress::Started;
        self.sent =
            self.sent.iter().map(|&(sender, state, is_awaited)| (sender, state, is_awaited && sender != n)).collect();
    }

    fn reboot(&mut self, n: usize) {
        self.restart_process(n);
        let me = &mut self.nodes[n];
        me.disk = if me.is_partial { DiskState::Inconsistent } else { DiskState::Consistent };
        (me.role, me.connects, me.is_cached, self.is_linked) = (MirrorRole::Secondary, None, false, false);
    }

    /// Returns whether DRBD would connect with this node as the source. If both have changed, one has to discard its data.
    fn can_be_source(&self, n: usize) -> bool {
        let (me, partner) = (self.nodes[n], self.nodes[1 - n]);
        let rank = |node: Node| (!node.is_partial, node.is_ahead, node.is_dirty);
        let is_newer = if self.is_split() { partner.connects == Some(true) } else { rank(me) >= rank(partner) };
        let is_same = !(me.is_ahead || me.is_dirty || partner.is_partial);
        let can_receive = partner.disk != DiskState::Diskless
            && (partner.role == MirrorRole::Secondary || is_same && me.role == MirrorRole::Secondary);
        me.disk >= DiskState::Consistent && can_receive && is_newer
    }

    fn is_split(&self) -> bool {
        self.nodes.iter().all(|node| node.is_ahead && !node.is_partial)
    }

    fn connect(&mut self, n: usize) {
        let differs = self.nodes[n].is_ahead || self.nodes[n].is_dirty || self.nodes[1 - n].is_partial;
        self.nodes[n].disk = DiskState::UpToDate;
        let partner = &mut self.nodes[1 - n];
        partner.disk = if differs { DiskState::Inconsistent } else { DiskState::UpToDate };
        (partner.is_partial, partner.is_whole) = (differs, partner.is_whole && !differs);
        (partner.is_ahead, partner.is_dirty, self.is_linked) = (false, false, true);
        for node in &mut self.nodes {
            (node.connects, node.role) = (Some(false), node.role.min(MirrorRole::Primary));
        }
    }

    fn end_resync(&mut self, n: usize) {
        let me = &mut self.nodes[n];
        (me.is_ahead, me.is_dirty, me.is_cached) = (false, false, false);
        let is_whole = me.is_whole;
        let partner = &mut self.nodes[1 - n];
        (partner.disk, partner.is_partial, partner.is_whole, partner.is_cached) =
            (DiskState::UpToDate, false, is_whole, false);
    }

    fn successors(&self, has_faults: bool) -> Vec<(Event, Self)> {
        let mut all = Vec::new();
        let mut add = |event: Event, is_possible: bool, change: &dyn Fn(&mut Self)| {
            if is_possible && (has_faults || !event.2) {
                let mut world = self.clone();
                change(&mut world);
                all.extend((world != *self).then_some((event, world)));
            }
        };
        add(("link lost", 0, true), self.is_linked, &|world| world.is_linked = false);
        for &entry in &self.sent {
            add(("entry arrives", entry.0, false), true, &|world| world.deliver(entry));
        }
        let both_connect = !self.is_linked && self.nodes.iter().all(|node| node.connects.is_some());
        let is_refused = both_connect && !self.can_be_source(0) && !self.can_be_source(1);
        add(("connection refused", 0, false), is_refused, &|world| {
            world.nodes.iter_mut().for_each(|node| node.connects = None)
        });
        for n in 0..2 {
            let (me, partner) = (self.nodes[n], self.nodes[1 - n]);
            let has_twin = self.is_linked && self.is_good(1 - n);
            add(("process restarts", n, true), true, &|world| world.restart_process(n));
            add(("reboots", n, true), true, &|world| world.reboot(n));
            add(
                ("loses its cache", n, true),
                me.is_cached && partner.is_whole && !me.is_ahead && !partner.is_partial,
                &|world| {
                    world.reboot(n);
                    world.nodes[n].is_whole = false;
                },
            );
            add(("disk fails", n, true), self.is_good(n) && has_twin, &|world| {
                (world.nodes[n].disk, world.nodes[n].is_cached, world.nodes[1 - n].is_ahead) =
                    (DiskState::Diskless, false, true);
            });
            add(
                ("disk returns", n, false),
                me.disk == DiskState::Diskless && me.role == MirrorRole::Secondary,
                &|world| world.reboot(n),
            );
            add(("disk returns under the guest", n, false), me.disk == DiskState::Diskless && has_twin, &|world| {
                world.connect(1 - n)
            });
            // The log may move the system at any time, while the old guest still runs.
            let counted = if self.lacks(Rule::Current) { MirrorState::Both } else { self.log.state };
            if let Ok(moved) = (MirrorRecord { state: counted, ..self.log }).after_move(1, uid(n)) {
                add(("moved to", n, true), true, &|world| {
                    world.commit(MirrorRecord { state: self.log.state, ..moved })
                });
            }
            add(("reads the log", n, false), true, &|world| {
                world.nodes[n].record = self.log;
                if me.progress == Progress::Proposed && !self.sent.iter().any(|entry| entry.0 == n && entry.2) {
                    world.nodes[n].progress = Progress::Idle;
                }
            });
            add(("acts", n, false), true, &|world| world.act(n));
            add(("acknowledges", n, false), self.source(n).is_some(), &|world| world.acknowledge(n));
            add(("connects as source", n, false), both_connect && self.can_be_source(n), &|world| world.connect(n));
            add(
                ("resync ends", n, false),
                self.is_linked && self.is_good(n) && partner.disk == DiskState::Inconsistent,
                &|world| {
                    world.end_resync(n);
                },
            );
        }
        all
    }
}

/// Visits the states after this many faults. Returns their number, or a way to a violation or to a state that never heals.
fn check(without: Option<Rule>, faults_max: u32) -> Result<usize, String> {
    let (mut numbers, mut origins) = (BTreeMap::new(), Vec::new());
    let (mut before, mut healing): (Vec<Vec<usize>>, Vec<usize>) = Default::default();
    // States that need fewer faults come first.
    let mut queue = VecDeque::from([(World::new(without), None::<(Event, usize)>, 0)]);
    let way = |origins: &[Option<(Event, usize)>], last: usize| {
        let events = std::iter::successors(origins[last], |(_event, earlier)| origins[*earlier]);
        let events: Vec<String> = events.map(|((name, node, _is_fault), _earlier)| format!("{node}: {name}")).collect();
        events.into_iter().rev().collect::<Vec<_>>().join("; ")
    };
    while let Some((world, origin, faults)) = queue.pop_front() {
        let number = *numbers.entry(world.clone()).or_insert(origins.len());
        if number == origins.len() {
            origins.push(origin);
            before.push(Vec::new());
            if let Some(violation) = world.violation() {
                return Err(format!("{violation}: {}", way(&origins, number)));
            }
            healing.extend(world.is_protected().then_some(number));
            for (event, next) in world.successors(faults < faults_max) {
                match event {
                    (.., false) => queue.push_front((next, Some((event, number)), faults)),
                    (.., true) => queue.push_back((next, Some((event, number)), faults + 1)),
                }
            }
        }
        before[number].extend(origin.filter(|((.., is_fault), _earlier)| !is_fault).map(|(_event, earlier)| earlier));
    }
    let mut heals = vec![false; origins.len()];
    while let Some(number) = healing.pop() {
        if !std::mem::replace(&mut heals[number], true) {
            healing.extend(&before[number]);
        }
    }
    heals
        .iter()
        .position(|heals| !heals)
        .map_or(Ok(heals.len()), |stuck| Err(format!("stuck: {}", way(&origins, stuck))))
}

fn no_state_has_two_writers_or_a_lost_write_and_each_heals(tier: Tier) {
    let faults_max = if matches!(tier, Tier::Gate) { 2 } else { u32::MAX };
    let states = check(None, faults_max).unwrap_or_else(|way| panic!("{way}"));
    assert!(states > 10_000, "only {states} states");
}

fn each_rule_is_needed(tier: Tier) {
    use Rule::{Current, Discard, Flush, Freeze, Owner, Rebooted, Resync, StandAlone, Version};
    // The others show only after three or four faults.
    let later = [StandAlone, Resync, Version].into_iter().filter(|_| matches!(tier, Tier::Slow));
    for rule in [Freeze, Owner, Current, Flush, Rebooted, Discard].into_iter().chain(later) {
        let found = check(Some(rule), 4);
        assert!(found.as_ref().is_err_and(|way| !way.starts_with("stuck")), "without {rule:?}: {found:?}");
    }
}

tiers!(no_state_has_two_writers_or_a_lost_write_and_each_heals, each_rule_is_needed);
