//! Runs requests and the procedure on a model of the log, with replicas that lag, power failures, and operators who drain,
//! reboot and cancel at any moment.

use std::time::Duration;

use acp_base::{Name, Uid, WallTime};
use acp_core_maintenance::{Facts, Guests, Installation, Next, begin, end, finish, next};
use acp_core_placement::{Node, View};
use acp_dev_seeded_rng::{Tier, tiers};
use acp_wire_model::{
    entry::NodeVerdict,
    maintenance::{Maintenance, MaintenanceAction, MaintenanceState, MaintenanceStep, MovedSystem},
};

const NODES: usize = 3;
const NOW: WallTime = WallTime(0);

/// State of the log after an entry: the spec of each node with its version.
type Specs = [(MaintenanceState, usize); NODES];

#[derive(Clone, Copy, Default)]
struct Host {
    boot: u32,
    is_off: bool,
    /// Index of the last entry in its replica.
    applied: usize,
    /// Reboots that operators have requested and the host has not performed.
    credit: u32,
    /// Whether its pinned system is on another node.
    is_system_away: bool,
}

struct World {
    log: Vec<Specs>,
    hosts: [Host; NODES],
    random: u64,
    has_power_failures: bool,
    reboots: u32,
}

fn name(node: usize) -> Name {
    format!("n{node}").parse().expect("a name")
}

impl World {
    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).expect("it fits") % limit
    }

    fn newest(&self) -> Specs {
        self.log.last().expect("it is never empty").clone()
    }

    fn has_quorum(&self) -> bool {
        self.hosts.iter().filter(|host| !host.is_off).count() * 2 > NODES
    }

    /// Appends an entry if the spec still has this version.
    fn write(&mut self, node: usize, version: usize, spec: MaintenanceState) -> bool {
        let mut specs = self.newest();
        let is_accepted = self.has_quorum() && specs[node].1 == version;
        if is_accepted {
            specs[node] = (spec, self.log.len());
            self.log.push(specs);
        }
        is_accepted
    }

    fn operate(&mut self, node: usize) {
        let ((spec, version), is_online) = (self.newest()[node].clone(), !self.hosts[node].is_off);
        let actions = [MaintenanceAction::Drain, MaintenanceAction::Reboot, MaintenanceAction::Shutdown];
        let action = actions.get(self.below(actions.len() + 1)).copied();
        let changed = match action {
            Some(action) => begin(&name(node), &spec, is_online, Maintenance::new(action, "anna".into(), 0)),
            None => end(&name(node), &spec, is_online, "bob", NOW),
        };
        if changed.is_ok_and(|spec| self.write(node, version, spec)) {
            self.hosts[node].credit += u32::from(action.is_some_and(|action| action != MaintenanceAction::Drain));
        }
    }

    fn view(&self, specs: &Specs) -> View {
        let mut view = View::default();
        for (node, ((spec, _version), host)) in specs.iter().zip(self.hosts).enumerate() {
            let standing = if host.is_off { NodeVerdict::Down } else { NodeVerdict::Online };
            let (drained, is_going_down) = (spec.is_drained(), spec.is_going_down());
            view.set_node(
                name(node),
                Node {
                    standing,
                    parked: false,
                    drained,
                    is_going_down,
                    is_controller: true,
                    is_witness: false,
                    host: None,
                },
            );
        }
        view
    }

    /// Performs one action of a node, based on its own replica.
    fn step(&mut self, node: usize) {
        let host = self.hosts[node];
        let specs = self.log[host.applied].clone();
        let (spec, version) = specs[node].clone();
        let Some(mut maintenance) = spec.maintenance.clone().filter(|_| !host.is_off) else { return };
        let (view, boot, stuck) = (self.view(&specs), host.boot.to_string(), ["no room".to_owned()]);
        let guests = [Guests::Running, Guests::Stuck("db runs".into())].get(self.below(8)).cloned();
        let facts = Facts {
            guests: guests.as_ref().unwrap_or(&Guests::Off),
            node: &name(node),
            view: &view,
            boot: Ok(&boot),
            now: NOW,
            waited: Duration::ZERO,
            remaining: [None, Some(&[][..]), Some(&[][..]), Some(&stuck[..])][self.below(4)],
            unready: [None, Some("starting")][self.below(2)],
            installation: &Installation::New,
        };
        match next(&maintenance, &facts) {
            Next::Write(spec) => drop(self.write(node, version, spec)),
            Next::Migrate if !maintenance.is_drained() => {
                maintenance.moved = vec![MovedSystem { system: Uid::from_u128(1), to: name(node + 1) }];
                let is_recorded =
                    self.write(node, version, MaintenanceState { maintenance: Some(maintenance), ..spec });
                self.hosts[node].is_system_away |= is_recorded;
            }
            Next::Install | Next::Migrate | Next::StopGuests | Next::Wait => {}
            Next::GoDown => {
                assert_eq!(guests, None, "the host goes down with running guests");
                self.hosts[node].credit = host.credit.checked_sub(1).expect("nobody has requested this reboot");
                self.hosts[node].is_off = true;
                self.reboots += 1;
                assert!(self.has_power_failures || self.has_quorum(), "maintenance has cost the quorum");
            }
            Next::Restore => {
                self.hosts[node].is_system_away &= maintenance.moved.is_empty();
                self.write(node, version, finish(&spec, &[], NOW));
            }
        }
    }

    fn switch_on(&mut self, node: usize) {
        if self.hosts[node].is_off {
            // The replica may have lost its newest entries.
            let applied = self.hosts[node].applied.saturating_sub(self.below(4));
            self.hosts[node] = Host { boot: self.hosts[node].boot + 1, is_off: false, applied, ..self.hosts[node] };
        }
    }

    fn disturb(&mut self) {
        let node = self.below(NODES);
        match self.below(20) {
            0 | 1 => self.operate(node),
            2 => self.switch_on(node),
            3 => self.hosts[node].is_off |= self.has_power_failures && self.below(4) == 0,
            4..12 => self.hosts[node].applied = (self.hosts[node].applied + 1 + self.below(3)).min(self.log.len() - 1),
            _ => self.step(node),
        }
    }
}

fn reboots_keep_quorum_happen_once_and_complete(tier: Tier) {
    let mut reboots = 0;
    let runs = tier.cases(100, 1_000);
    for seed in tier.seeds(100, 1_000) {
        let (log, hosts) = (vec![Specs::default()], Default::default());
        let mut world = World { log, hosts, random: seed, has_power_failures: seed % 2 == 0, reboots: 0 };
        (0..500).for_each(|_round| world.disturb());
        for node in (0..NODES).cycle().take(60 * NODES) {
            world.switch_on(node);
            world.hosts[node].applied = world.log.len() - 1;
            world.step(node);
        }
        for ((spec, _version), host) in world.newest().into_iter().zip(world.hosts) {
            let is_over =
                |left: &Maintenance| (left.action, left.step) == (MaintenanceAction::Drain, MaintenanceStep::Migrate);
            assert!(spec.maintenance.as_ref().is_none_or(is_over), "seed {seed}: it does not end: {spec:?}");
            assert!(!host.is_system_away, "seed {seed}: a system has not returned");
        }
        reboots += world.reboots;
    }
    assert!(reboots > runs, "only {reboots} reboots were simulated");
}

tiers!(reboots_keep_quorum_happen_once_and_complete);
