//! Explores every order of requests, poweroffs, migrations, failovers, lagging replicas and late or lost reports.
//!
//! The model has two nodes and no leases. A node keeps its record when the system fails over, as a crashed one does.

use std::collections::BTreeSet;

use acp_core_system::power::{NodePower, PowerAction};
use acp_wire_model::{
    runtime::Power,
    system::PowerIntent::{self, Off, On},
};

/// Number of requests, poweroffs, migrations and failovers in one history.
const EVENTS_MAX: u8 = 4;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    record: NodePower,
    /// Position of its replica in the log.
    replica: usize,
    /// Report that the log has not received yet.
    report: Option<(PowerIntent, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    /// Power intent and owner after each entry.
    log: Vec<(Power, usize)>,
    nodes: [Node; 2],
    /// Intent that node and log must end with.
    expected: PowerIntent,
    events: u8,
}

impl World {
    fn head(&self) -> (Power, usize) {
        *self.log.last().expect("the log is not empty")
    }

    fn changed(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut world = self.clone();
        change(&mut world);
        world
    }

    /// Returns whether a node owns the system according to its replica.
    fn owns(&self, node: usize) -> bool {
        self.log[self.nodes[node].replica].1 == node
    }

    /// Lists the states after one message or one action of a node.
    fn steps(&self) -> Vec<Self> {
        let mut next = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            if node.replica + 1 < self.log.len() {
                next.push(self.changed(|world| world.nodes[at].replica += 1));
            }
            if let Some((intent, observed)) = node.report {
                let (power, owner) = self.head();
                let accepted = power.after_report(owner == at, intent, observed).filter(|after| *after != power);
                next.push(self.changed(|world| {
                    world.nodes[at].report = None;
                    world.log.extend(accepted.map(|power| (power, owner)));
                }));
            }
            match node.record.next_action(self.log[node.replica].0, true) {
                _ if !self.owns(at) => {}
                PowerAction::Follow(record) => next.push(self.changed(|world| world.nodes[at].record = record)),
                PowerAction::Report(observed) if node.report.is_none() => {
                    next.push(self.changed(|world| world.nodes[at].report = Some((node.record.intent, observed))));
                }
                _ => {}
            }
        }
        next
    }

    /// Lists the states after one event that a user, a guest or a fault causes.
    fn events(&self) -> Vec<Self> {
        let (power, owner) = self.head();
        let (record, other) = (self.nodes[owner].record, 1 - owner);
        // The owner has received the entry that gave it the system, and all later moves.
        let is_settled = self.log[self.nodes[owner].replica..].iter().all(|(_power, node)| *node == owner);
        let mut next = Vec::new();
        for intent in [On, Off] {
            next.push(self.changed(|world| {
                world.log.push((power.after_request(intent), owner));
                world.expected = intent;
            }));
            // The same request, sent to the owner.
            next.extend(is_settled.then(|| {
                self.changed(|world| {
                    world.log.extend(power.after_report(true, intent, power.generation).map(|power| (power, owner)));
                    world.nodes[owner].record = NodePower { intent, ..record }.after_own_request(world.head().0);
                    world.expected = intent;
                })
            }));
        }
        // The guest powers off, or a shutdown fails. A request that the node has not followed yet still counts.
        next.extend(is_settled.then(|| {
            self.changed(|world| {
                let intent = if record.intent == On { Off } else { On };
                world.nodes[owner].record.intent = intent;
                if record.observed == Some(power.generation) {
                    world.expected = intent;
                }
            })
        }));
        // A migration. The target reads the entry that gives it the system.
        next.extend(is_settled.then(|| {
            self.changed(|world| {
                world.log.push((power, other));
                (world.nodes[other].record, world.nodes[other].replica) = (record, world.log.len() - 1);
            })
        }));
        // A failover loses what the owner has not reported.
        next.push(self.changed(|world| {
            world.log.push((power.after_failover(), other));
            world.expected = power.intent;
        }));
        next.extend([0, 1].map(|at| self.changed(|world| world.nodes[at].report = None)));
        next.into_iter().map(|world| Self { events: self.events + 1, ..world }).collect()
    }
}

#[test]
fn node_and_log_settle_on_the_last_request() {
    let node = Node { record: NodePower { intent: Off, observed: None }, replica: 0, report: None };
    let first = World { log: vec![(Power::NEW, 0)], nodes: [node.clone(), node], expected: Off, events: 0 };
    let (mut open, mut seen) = (vec![first], BTreeSet::new());
    while let Some(world) = open.pop() {
        let steps = world.steps();
        if steps.is_empty() {
            let (power, owner) = world.head();
            assert_eq!([power.intent, world.nodes[owner].record.intent], [world.expected; 2], "{world:?}");
            // A request that stays open would later override a poweroff of the guest.
            assert_eq!(world.nodes[owner].record.observed, Some(power.generation), "{world:?}");
        }
        assert!(world.log.len() < 20, "the reports do not end: {world:?}");
        let events = if world.events < EVENTS_MAX { world.events() } else { Vec::new() };
        open.extend(steps.into_iter().chain(events).filter(|next| seen.insert(next.clone())));
    }
    assert!(seen.len() > 10_000, "only {} states", seen.len());
}
