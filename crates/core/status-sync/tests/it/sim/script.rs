//! Random faults, followed by a quiet period.

use std::collections::{BTreeMap, BTreeSet};

use acp_core_status_sync::Config;
use acp_dev_seeded_rng::Tier;

use crate::sim::{
    network::{Loss, Network},
    world::World,
};

/// Number of nodes in the largest simulations.
const NODES: u64 = 30;
/// One in this many simulations is also run with several domains, which takes longer.
const SOME: u64 = 3;
/// Largest number of domains.
const DOMAINS: usize = 3;
/// Maximum number of slots of a node.
const SLOTS: u64 = 40;
/// Number of faults in a simulation.
const STEPS: u64 = 120;
/// Time after the last fault in which the replicas must converge. It covers several exchanges of slots of dead nodes
/// between neighbours.
const QUIET_MS: u64 = 60_000;
/// Time for which they must stay equal.
const EQUAL_MS: u64 = 2_500;

/// Result of one simulation.
#[derive(Debug)]
pub(crate) struct SimulationResult {
    seed: u64,
    nodes: u64,
    domains: usize,
    /// First violation of each invariant.
    pub(crate) wrong: BTreeMap<&'static str, String>,
    pub(crate) difference: Option<String>,
    pub(crate) stale: u64,
    pub(crate) repeats: u64,
    pub(crate) begun_again: u64,
    pub(crate) gone: u64,
    pub(crate) relayed: u64,
    pub(crate) longest: usize,
}

/// Results of all simulations, which are run once for all invariants.
#[derive(Debug)]
pub(crate) struct Simulations {
    tier: Tier,
    pub(crate) results: Vec<SimulationResult>,
}

impl Simulations {
    pub(crate) fn run(tier: Tier) -> Self {
        let domains = |seed: u64| 1..=if seed.is_multiple_of(SOME) { DOMAINS } else { 1 };
        let of_seed = |seed: u64| domains(seed).map(move |domains| observe(seed, domains));
        Self { tier, results: tier.seeds(3, 21).flat_map(of_seed).collect() }
    }

    /// Fails if all simulations together have seen too few events of this kind, because they were too easy then. The
    /// few simulations of the gate need only one event.
    pub(crate) fn expect_faults(&self, least: u64, what: &str, seen: impl Fn(&SimulationResult) -> u64) {
        let least = if self.tier == Tier::Gate { 0 } else { least };
        let seen: u64 = self.results.iter().map(seen).sum();
        assert!(seen > least, "{seen}: hardly anything {what}");
    }

    /// Fails and lists all simulations with a violation.
    pub(crate) fn expect_none<'a>(&'a self, wrong: impl Fn(&'a SimulationResult) -> Option<&'a String>) {
        let describe = |life: &'a SimulationResult| {
            Some(format!("seed {}, {} nodes, {} domains: {}", life.seed, life.nodes, life.domains, wrong(life)?))
        };
        let found: Vec<String> = self.results.iter().filter_map(describe).collect();
        assert!(found.is_empty(), "{}", found.join("\n"));
    }
}

fn observe(seed: u64, domains: usize) -> SimulationResult {
    // Most simulations are small, because the purpose is to find bugs. Some have the full size.
    let nodes = if seed % 20 == 19 { NODES } else { 3 * domains as u64 + seed % 6 };
    let world = live(seed, nodes, domains);
    let syncs = || world.nodes.iter().filter_map(|node| node.sync.as_ref());
    SimulationResult {
        seed,
        nodes,
        domains,
        difference: world.difference(),
        stale: syncs().map(|sync| sync.counters().stale_incarnation).sum(),
        repeats: syncs().map(|sync| sync.counters().repeats).sum(),
        begun_again: world.begun_again,
        gone: world.nodes.iter().map(|node| node.gone).sum(),
        relayed: world.nodes.iter().map(|node| node.relayed).sum(),
        longest: world.nodes.iter().map(|node| node.sent.longest).max().unwrap_or_default(),
        wrong: world.wrong,
    }
}

/// Runs one simulation with its quiet period.
fn live(seed: u64, nodes: u64, domains: usize) -> World {
    let nodes = usize::try_from(nodes).expect("small");
    let mut world = World::with_domains(seed, nodes, domains, Config::default());
    world.network.is_unruly = true;
    for index in 0..world.nodes.len() {
        for slot in 0..10 {
            world.publish(index, slot, 60);
        }
    }
    for _ in 0..STEPS {
        disturb(&mut world);
        let pause = if world.random.once_in(8) { 3_000 } else { 150 };
        let millis = world.random.below(pause);
        world.run_for(millis);
    }
    world.network = Network::calm();
    world.settle_modes();
    let end_us = world.now_us + QUIET_MS * 1_000;
    while world.now_us < end_us && world.difference().is_some() {
        world.run_for(1_000);
    }
    world.run_for(EQUAL_MS);
    world
}

fn disturb(world: &mut World) {
    let up = world.up();
    let index = up[world.random.index(up.len())];
    match world.random.below(24) {
        0..=11 => publish(world, index),
        12..=15 => {
            for _ in 0..1 + world.random.below(10) {
                let slot = world.random.below(SLOTS);
                world.withdraw(index, slot);
            }
        }
        16 if up.len() > 2 => world.crash(index),
        17 | 18 => restart(world),
        19 => part(world),
        20 => (world.network.side, world.network.one_way) = (None, false),
        21 => {
            world.network.loss = [Loss::None, Loss::Percent(10), Loss::Percent(30), Loss::Bursts][world.random.index(4)]
        }
        22 => deafen(world),
        23 if world.random.once_in(4) => world.join(),
        _ => {}
    }
}

fn publish(world: &mut World, index: usize) {
    let changes = if world.random.once_in(6) { 200 } else { 8 };
    for _ in 0..1 + world.random.below(changes) {
        let slot = world.random.below(SLOTS);
        let bytes =
            if world.random.once_in(40) { 1_201 + world.random.below(6_000) } else { 8 + world.random.below(300) };
        world.publish(index, slot, usize::try_from(bytes).expect("small"));
    }
}

/// Restarts a node that is down, sometimes with an old disk.
fn restart(world: &mut World) {
    let down: Vec<usize> = (0..world.nodes.len()).filter(|index| world.nodes[*index].sync.is_none()).collect();
    if down.is_empty() {
        return;
    }
    let index = down[world.random.index(down.len())];
    let is_stale = world.random.once_in(3);
    world.lives += 1;
    let incarnation = &mut world.nodes[index].incarnation;
    // Incarnations are unique: the lower digits depend on the number of restarts.
    let days = if is_stale { (*incarnation / 1_000_000).saturating_sub(2) } else { *incarnation / 1_000_000 + 1 };
    *incarnation = days * 1_000_000 + world.lives * 5_000;
    world.start(index);
    publish(world, index);
}

fn part(world: &mut World) {
    let count = world.nodes.len();
    let cut_domain = world.random.index(world.domains);
    let side: BTreeSet<usize> = if world.domains > 1 && world.random.once_in(2) {
        (0..count).filter(|index| world.domain(*index) == cut_domain).collect()
    } else {
        (0..count).filter(|_| world.random.once_in(2)).collect()
    };
    world.network.side = Some(side);
    world.network.one_way = world.random.once_in(3);
}

fn deafen(world: &mut World) {
    if world.random.once_in(2) {
        world.network.deaf.clear();
    } else {
        let (a, b) = (world.random.index(world.nodes.len()), world.random.index(world.nodes.len()));
        if a != b {
            world.network.deaf.insert((a.min(b), a.max(b)));
        }
    }
    if world.random.once_in(2) {
        world.settle_modes();
    }
}
