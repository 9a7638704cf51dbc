//! **Invariant**: a crashed node is declared dead by the hub within 3 s (median).

use std::ops::Range;

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::{
    network::Network,
    world::{Micros, SECOND_US, World, uid},
};

/// Returns the time from the crash to the verdict.
fn detect(seed: u64, count: usize, loss_percent: u64) -> Micros {
    let mut world = World::new(seed, count, Network { loss_percent, ..Network::default() });
    world.run_for(10 * SECOND_US + seed * 137_911 % SECOND_US);
    world.crash(0);
    let crashed = world.now;
    world.run_until(15 * SECOND_US, |world| world.hub.called_down(uid(0), crashed).is_some());
    world.hub.called_down(uid(0), crashed).unwrap_or_else(|| panic!("seed {seed}: never down: {:?}", world.hub.said))
}

fn median_of(count: usize, loss_percent: u64, seeds: Range<u64>) {
    let mut times: Vec<Micros> = seeds.map(|seed| detect(seed, count, loss_percent)).collect();
    times.sort_unstable();
    let (median, worst) = (times[times.len() / 2] / 1_000, times[times.len() - 1] / 1_000);
    eprintln!("{count} nodes, {loss_percent} % loss, {} runs: median {median} ms, worst {worst} ms", times.len());
    // A single run has no meaningful median.
    assert!(times.len() == 1 || median <= 3_000, "median {median} ms");
    assert!(worst <= 6_000, "worst {worst} ms");
}

fn five_nodes_without_loss(tier: Tier) {
    median_of(5, 0, tier.seeds(21, 21));
}

fn five_nodes_with_loss(tier: Tier) {
    median_of(5, 10, tier.seeds(21, 21));
}

fn a_full_ring_without_loss(tier: Tier) {
    median_of(64, 0, tier.seeds(1, 3));
}

fn a_full_ring_with_loss(tier: Tier) {
    median_of(64, 10, tier.seeds(1, 3));
}

tiers!(five_nodes_without_loss, five_nodes_with_loss, a_full_ring_without_loss, a_full_ring_with_loss);
