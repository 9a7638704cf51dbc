//! Runs upgrades on a model of the log: with two coordinators whose replicas lag, installations that fail, new errors, power
//! failures, and operators who drain, pause, abort and roll back at any moment.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Name, WallTime};
use acp_core_maintenance::{
    Facts as NodeFacts, Installation, Next, OpenWindows, automatic_upgrade, begin, end, finish, next,
    upgrade::{self, Coordinator, Decision, Facts, HealthError, NodePackages, Options, plan},
};
use acp_core_placement::{Node, View};
use acp_dev_seeded_rng::{Tier, tiers};
use acp_wire_model::{
    entry::NodeVerdict,
    maintenance::{Maintenance, MaintenanceAction, MaintenanceState},
    resource::BoundedU32,
    upgrade::{RebootPolicy, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeWork},
    window::{WindowSpec, WindowTask},
};

const NODES: usize = 5;
const VOTERS: usize = 3;
const NOW: WallTime = WallTime(0);

/// State of the log after an entry: each object with its version.
#[derive(Clone)]
struct Entry {
    upgrade: (UpgradeSpec, usize),
    nodes: [(MaintenanceState, usize); NODES],
}

#[derive(Clone, Default)]
struct Host {
    boot: u32,
    is_off: bool,
    is_new: bool,
    /// Index of the last entry in its replica.
    applied: usize,
    /// Its last turn, with the state of the installation.
    install: Option<(u64, Installation)>,
    /// The last turn in which it has rebooted.
    rebooted: Option<u64>,
    has_error: bool,
    coordinator: Coordinator,
}

struct World {
    log: Vec<Entry>,
    hosts: [Host; NODES],
    random: u64,
    seconds: u64,
    has_power_failures: bool,
    /// Whether installations may fail.
    is_hostile: bool,
    windows: OpenWindows,
}

fn name(node: usize) -> Name {
    format!("n{node}").parse().expect("a name")
}

fn view(nodes: &[(MaintenanceState, usize); NODES], hosts: &[Host; NODES]) -> View {
    let mut view = View::default();
    for (node, ((spec, _version), host)) in nodes.iter().zip(hosts).enumerate() {
        let standing = if host.is_off { NodeVerdict::Down } else { NodeVerdict::Online };
        let (drained, is_going_down, is_controller) = (spec.is_drained(), spec.is_going_down(), node < VOTERS);
        let one =
            Node { standing, parked: false, drained, is_going_down, is_controller, is_witness: false, host: None };
        view.set_node(name(node), one);
    }
    view
}

impl World {
    fn new(seed: u64, reboot: RebootPolicy) -> Self {
        let (nodes, hosts) = Default::default();
        let packages = NodePackages { installed: "1".into(), updates: 0, needs_reboot: false };
        let found = (0..NODES).map(|node| (name(node), Ok(packages.clone()))).collect();
        let work = UpgradeWork { version: Some("2".into()), reboot, ..UpgradeWork::default() };
        let options = Options { by: "anna", work, watch_s: 600, first: None, leader: Some(&name(0)), skip: &[] };
        let upgrade = (plan(&view(&nodes, &hosts), &found, options, NOW).upgrade, 0);
        let log = vec![Entry { upgrade, nodes }];
        Self {
            log,
            hosts,
            random: seed,
            seconds: 0,
            has_power_failures: false,
            is_hostile: false,
            windows: OpenWindows::default(),
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).expect("it fits") % limit
    }

    fn newest(&self) -> Entry {
        self.log.last().expect("it is never empty").clone()
    }

    fn upgrade(&self) -> UpgradeSpec {
        self.newest().upgrade.0
    }

    fn has_quorum(&self) -> bool {
        self.hosts[..VOTERS].iter().filter(|host| !host.is_off).count() * 2 > VOTERS
    }

    fn write_node(&mut self, node: usize, version: usize, spec: MaintenanceState) {
        let mut entry = self.newest();
        if self.has_quorum() && entry.nodes[node].1 == version {
            entry.nodes[node] = (spec, self.log.len());
            let has_turn = |(spec, _): &&(MaintenanceState, usize)| {
                spec.maintenance.as_ref().is_some_and(|one| one.turn.is_some())
            };
            assert!(entry.nodes.iter().filter(has_turn).count() <= 1, "two nodes have a turn");
            self.log.push(entry);
        }
    }

    fn write_upgrade(&mut self, version: usize, spec: UpgradeSpec) {
        if self.has_quorum() && self.newest().upgrade.1 == version {
            self.log.push(Entry { upgrade: (spec, self.log.len()), ..self.newest() });
        }
    }

    /// Performs one round of the coordinator on a voter, based on its own replica.
    fn coordinate(&mut self, voter: usize) {
        let Entry { upgrade: (upgrade, version), nodes } = self.log[self.hosts[voter].applied].clone();
        let specs: BTreeMap<_, _> =
            nodes.iter().enumerate().map(|(node, (spec, _))| (name(node), spec.clone())).collect();
        let error =
            |node| HealthError { key: format!("pool {node}"), node: Some(name(node)), text: "pool a: gone".into() };
        let errors: Vec<_> = (0..NODES).filter(|node| self.hosts[*node].has_error).map(error).collect();
        let (view, instant) = (view(&nodes, &self.hosts), BootInstant::from_millis(self.seconds * 1_000));
        let (errors, windows) = (Some(errors.as_slice()), &self.windows);
        let facts = Facts { version: version as u64, specs: &specs, view: &view, errors, windows, now: NOW, instant };
        match self.hosts[voter].coordinator.next(&upgrade, &facts) {
            Some(Decision::Upgrade(spec)) => self.write_upgrade(version, *spec),
            Some(Decision::Node(of, spec)) => {
                let node = (0..NODES).find(|node| name(*node) == of).expect("it is a node");
                self.write_node(node, nodes[node].1, *spec);
            }
            None => {}
        }
    }

    /// Performs one action of a node's maintenance, based on its own replica.
    fn step(&mut self, node: usize) {
        if self.log[self.hosts[node].applied].nodes[node].0.maintenance.is_none() {
            return;
        }
        let (host, fails) = (self.hosts[node].clone(), self.is_hostile && self.below(8) == 0);
        let nodes = self.log[host.applied].nodes.clone();
        let (spec, version) = nodes[node].clone();
        let Some(maintenance) = spec.maintenance.clone().filter(|_| !host.is_off) else { return };
        let turn = maintenance.turn.as_ref().map(|turn| turn.number);
        let installation = host.install.filter(|(number, _)| Some(*number) == turn).map(|(_, state)| state);
        let facts = NodeFacts {
            node: &name(node),
            view: &view(&nodes, &self.hosts),
            boot: Ok(&host.boot.to_string()),
            now: NOW,
            waited: Duration::ZERO,
            remaining: Some(&[]),
            guests: &acp_core_maintenance::Guests::Off,
            unready: None,
            installation: &installation.unwrap_or(Installation::New),
        };
        match (next(&maintenance, &facts), maintenance.turn.clone()) {
            (Next::Write(spec), _) => self.write_node(node, version, spec),
            (Next::Restore, _) => self.write_node(node, version, finish(&spec, &[], NOW)),
            (Next::Install, Some(turn)) if fails => {
                self.hosts[node].install = Some((turn.number, Installation::Failed("it does not start".into())));
            }
            (Next::Install, Some(turn)) => {
                self.hosts[node].is_new = !turn.work.rollback;
                self.hosts[node].install = Some((turn.number, Installation::Done { needs_reboot: false }));
            }
            (Next::GoDown, _) => {
                assert_ne!(std::mem::replace(&mut self.hosts[node].rebooted, turn), turn, "a turn has rebooted twice");
                self.hosts[node].is_off = true;
                assert!(self.has_power_failures || self.has_quorum(), "an upgrade has cost the quorum");
            }
            _ => {}
        }
    }

    fn operate(&mut self, node: usize) {
        let Entry { upgrade: (spec, version), nodes } = self.newest();
        let ((own, own_version), is_online) = (nodes[node].clone(), !self.hosts[node].is_off);
        let drain = Maintenance::new(MaintenanceAction::Drain, "bob".into(), 0);
        let is_allowed = upgrade::may_maintain(&spec, &name(node), &own).is_ok();
        let (upgrade, own) = match self.below(16) {
            0 | 1 => (upgrade::pause(&spec, "bob").ok(), None),
            2 => (upgrade::abort(&spec).ok(), None),
            3 => (upgrade::back(&spec, "bob", NOW).ok(), None),
            4 | 5 => (None, begin(&name(node), &own, is_online, drain).ok()),
            // An operator who cancels the turn of an offline node declares that it stays off.
            6..9 if is_online => (None, end(&name(node), &own, is_online, "bob", NOW).ok()),
            _ => (upgrade::resume(&spec).ok(), None),
        };
        upgrade.into_iter().for_each(|spec| self.write_upgrade(version, spec));
        own.into_iter().filter(|_| is_allowed).for_each(|spec| self.write_node(node, own_version, spec));
    }

    fn switch_on(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        if host.is_off {
            (host.boot, host.is_off, host.coordinator) = (host.boot + 1, false, Coordinator::default());
        }
    }

    fn disturb(&mut self) {
        let node = self.below(NODES);
        self.seconds += 20;
        match self.below(40) {
            0 => self.operate(node),
            1 | 2 => self.switch_on(node),
            3 => self.hosts[node].is_off |= self.has_power_failures && self.below(8) == 0,
            4 => self.hosts[node].has_error = self.below(4) == 0,
            5..20 => self.hosts[node].applied = (self.hosts[node].applied + 1 + self.below(3)).min(self.log.len() - 1),
            20..28 if !self.hosts[node % 2].is_off => self.coordinate(node % 2),
            _ => self.step(node),
        }
    }

    /// Runs for ten seconds without lag, with the hosts that are switched on.
    fn tick(&mut self) {
        self.seconds += 10;
        for node in 0..NODES {
            self.hosts[node].applied = self.log.len() - 1;
            self.step(node);
        }
        self.hosts[0].applied = self.log.len() - 1;
        self.coordinate(0);
    }

    fn run(&mut self, minutes: usize) -> UpgradeSpec {
        (0..minutes * 6).for_each(|_tick| self.tick());
        self.upgrade()
    }

    fn upgraded(&self) -> Vec<usize> {
        (0..NODES).filter(|node| self.hosts[*node].is_new).collect()
    }
}

fn nodes_upgrade_one_at_a_time_keep_quorum_and_end_on_one_version(tier: Tier) {
    let mut rollbacks = 0;
    let runs = tier.cases(60, 1_000);
    for seed in tier.seeds(60, 1_000) {
        let mut world = World::new(seed, if seed % 3 == 0 { RebootPolicy::Never } else { RebootPolicy::Always });
        (world.has_power_failures, world.is_hostile) = (seed % 2 == 0, true);
        (0..600).for_each(|_round| world.disturb());
        world.is_hostile = false;
        for node in (0..NODES).cycle().take(400) {
            world.switch_on(node);
            world.hosts[node].has_error = false;
            let Entry { upgrade: (spec, version), nodes } = world.newest();
            if spec.state == UpgradeState::Done {
                break;
            }
            if matches!(spec.state, UpgradeState::Paused | UpgradeState::Aborted) {
                world.write_upgrade(version, upgrade::resume(&spec).expect("it is not done"));
            }
            if nodes[node].0.is_drained() {
                world.write_node(
                    node,
                    nodes[node].1,
                    end(&name(node), &nodes[node].0, true, "bob", NOW).expect("a drain"),
                );
            }
            world.tick();
        }
        let upgrade = world.upgrade();
        assert_eq!(upgrade.state, UpgradeState::Done, "seed {seed}: {upgrade:?}");
        assert_eq!(world.upgraded().len(), if upgrade.work.rollback { 0 } else { NODES }, "seed {seed}: {upgrade:?}");
        rollbacks += u32::from(upgrade.work.rollback);
    }
    assert!((runs / 10..runs - runs / 10).contains(&rollbacks), "{rollbacks} of the upgrades were rolled back");
}

#[test]
fn the_canary_is_observed_longest_and_only_new_errors_pause_the_upgrade() {
    let mut world = World::new(0, RebootPolicy::Never);
    world.hosts[3].has_error = true;
    world.run(10);
    assert_eq!(world.upgraded(), [3], "a node that does not vote is the first");
    world.run(2);
    assert_eq!(world.upgraded(), [3, 4], "the old error has not held it up");
    world.hosts[4].has_error = true;
    let upgrade = world.run(20);
    assert_eq!(upgrade.state, UpgradeState::Paused);
    assert_eq!(upgrade.reason.as_deref(), Some("new error after the turn of n4: pool a: gone"));
    assert_eq!(world.upgraded(), [3, 4]);
    let skipped =
        upgrade::skip(&upgrade, &name(4), true).and_then(|upgrade| upgrade::resume(&upgrade)).expect("allowed");
    world.write_upgrade(world.newest().upgrade.1, skipped);
    assert_eq!(world.run(10).nodes_in(UpgradeNodeState::Done), [3, 1, 2, 0].map(name).each_ref());
}

#[test]
fn the_health_of_the_cluster_does_not_hold_up_a_rollback() {
    let mut world = World::new(0, RebootPolicy::Never);
    let rollback = upgrade::back(&world.run(30), "bob", NOW).expect("allowed");
    world.write_upgrade(world.newest().upgrade.1, rollback);
    world.hosts[0].has_error = true;
    let ended = world.run(10);
    assert_eq!((ended.state, ended.nodes_in(UpgradeNodeState::Done).len()), (UpgradeState::Done, NODES));
}

#[test]
fn offline_nodes_upgrade_later_and_an_offline_voter_blocks_other_voters() {
    let mut world = World::new(0, RebootPolicy::Never);
    (world.hosts[2].is_off, world.hosts[3].is_off) = (true, true);
    let upgrade = world.run(30);
    assert_eq!((upgrade.state, world.upgraded()), (UpgradeState::Waiting, vec![4]));
    assert!(
        upgrade.reason.is_some_and(|reason| reason.contains("n3 is offline; the quorum needs n1 until n2 is back"))
    );
    world.switch_on(2);
    assert_eq!((world.run(10).state, world.upgraded()), (UpgradeState::Waiting, vec![0, 1, 2, 4]));
    world.switch_on(3);
    assert_eq!((world.run(3).state, world.upgraded().len()), (UpgradeState::Done, NODES));
}

/// Returns a window that opens every day at midnight, as it is when it opens for the nth time after [`NOW`].
fn window(does: &[WindowTask], day: u64) -> OpenWindows {
    windows(&[(does, None)], day)
}

/// The same for several windows with the numbers of their nodes.
fn windows(all: &[(&[WindowTask], Option<&[usize]>)], day: u64) -> OpenWindows {
    let for_s = BoundedU32::new(3_600).expect("it is in range");
    let spec = |(tasks, nodes): &(&[WindowTask], Option<&[usize]>)| {
        let (tasks, nodes) = (tasks.to_vec(), nodes.map(|nodes| nodes.iter().copied().map(name).collect()));
        WindowSpec { at: "00:00".into(), for_s, days: Vec::new(), tasks, nodes, paused: false, time_zone: None }
    };
    let (specs, names): (Vec<_>, Vec<_>) = (all.iter().map(spec).collect(), (0..NODES).map(name).collect());
    OpenWindows::at(names.iter().zip(&specs), &names, WallTime((NOW.0 / 86_400_000 + day) * 86_400_000))
}

/// Plans the upgrade of a window. Each node reports `found`.
fn nightly(world: &World, found: &Result<NodePackages, String>, last: &UpgradeSpec) -> Option<UpgradeSpec> {
    let found = (0..NODES).map(|node| (name(node), found.clone())).collect();
    let work = UpgradeWork { host: true, reboot: RebootPolicy::Needed, ..UpgradeWork::default() };
    let options = Options { by: "window night", work, watch_s: 60, first: None, leader: Some(&name(0)), skip: &[] };
    automatic_upgrade(plan(&view(&world.newest().nodes, &world.hosts), &found, options, NOW), Some(last))
}

#[test]
fn a_short_window_stops_after_the_current_node_and_reaches_every_node_in_turn() {
    let mut world = World::new(0, RebootPolicy::Never);
    let both = [WindowTask::Updates, WindowTask::Reboots];
    assert_eq!(window(&both, 1).due_upgrade(Some(&world.upgrade())), None, "the upgrade of an operator is running");
    world.run(30);
    let (updates, mut turns) = (Ok(NodePackages { installed: "2".into(), updates: 3, needs_reboot: true }), Vec::new());
    for day in 1..=NODES as u64 {
        world.windows = window(&both, day);
        assert!(world.windows.due_upgrade(Some(&world.upgrade())).is_some());
        let upgrade = nightly(&world, &updates, &world.upgrade()).expect("there are updates");
        world.write_upgrade(world.newest().upgrade.1, upgrade);
        world.tick();
        // The window that stays open allows no reboots.
        world.windows = window(&[WindowTask::Updates], day);
        let upgrade = world.run(10);
        assert_eq!((upgrade.state, upgrade.earlier_version.as_deref()), (UpgradeState::Done, Some("2")));
        assert_eq!(window(&both, 0).due_upgrade(Some(&upgrade)), None, "a window starts one upgrade");
        turns.extend(upgrade.nodes_in(UpgradeNodeState::Done).into_iter().cloned());
    }
    assert_eq!(turns, [3, 4, 1, 2, 0].map(name));
}

#[test]
fn an_obstacle_is_recorded_until_a_later_window_finds_none() {
    let mut world = World::new(0, RebootPolicy::Never);
    let (last, current) = (world.run(30), Ok(NodePackages { installed: "2".into(), updates: 0, needs_reboot: false }));
    assert_eq!(nightly(&world, &current, &last), None, "the last upgrade stays visible");
    let refused = nightly(&world, &Err("apt cannot update".into()), &last).expect("it is recorded");
    assert!(refused.is_refused() && refused.nodes_in(UpgradeNodeState::Waiting).is_empty());
    assert!(nightly(&world, &current, &refused).is_some_and(|upgrade| !upgrade.is_refused()));
    assert!(!upgrade::abort(&refused).expect("it dismisses the warning").is_refused());
}

#[test]
fn a_node_does_only_the_tasks_of_its_own_windows() {
    let mut world = World::new(0, RebootPolicy::Never);
    let (last, before) = (world.run(30), world.log.len());
    assert_eq!(windows(&[(&[WindowTask::Updates], Some(&[NODES]))], 1), OpenWindows::default());
    world.windows = windows(&[(&[WindowTask::Updates], Some(&[1, 2])), (&[WindowTask::Reboots], Some(&[2, 3]))], 1);
    let updates = Ok(NodePackages { installed: "2".into(), updates: 3, needs_reboot: true });
    world.write_upgrade(world.newest().upgrade.1, nightly(&world, &updates, &last).expect("there are updates"));
    assert_eq!(world.run(30).state, UpgradeState::Done);
    let work = |node: usize| {
        let turn = world.log[before..].iter().find_map(|entry| entry.nodes[node].0.maintenance.as_ref()?.turn.as_ref());
        turn.map(|turn| (turn.work.host, turn.work.reboot != RebootPolicy::Never))
    };
    assert_eq!([0, 1, 2, 3, 4].map(work), [None, Some((true, false)), Some((true, true)), Some((false, true)), None]);
}

tiers!(nodes_upgrade_one_at_a_time_keep_quorum_and_end_on_one_version);
