//! **Invariant**: two halves that lost each other are one ring again within 5 s after the network is repaired.

use std::ops::Range;

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::{
    network::Network,
    world::{Micros, SECOND_US, World},
};

fn heal(seed: u64, count: usize, loss_percent: u64, apart_s: u64) -> Micros {
    let mut world = World::new(seed, count, Network { loss_percent, ..Network::default() });
    assert!(world.run_until(5 * SECOND_US, World::is_whole).is_some(), "seed {seed}: they never met");
    world.network.cut_at = Some(count / 2);
    world.run_for(apart_s * SECOND_US + seed * 137_911 % SECOND_US);
    assert!(!world.is_whole(), "seed {seed}: nobody was lost");
    world.network.cut_at = None;
    world.run_until(5 * SECOND_US, World::is_whole).unwrap_or_else(|| panic!("seed {seed}: still apart after 5 s"))
}

fn worst_of(count: usize, loss_percent: u64, seeds: Range<u64>) {
    let worst = seeds.map(|seed| heal(seed, count, loss_percent, 20)).max();
    eprintln!("{count} nodes, {loss_percent} % loss: whole again after at most {} ms", worst.unwrap_or(0) / 1_000);
}

fn a_small_ring_heals_after_a_partition(tier: Tier) {
    for count in [2, 3, 5] {
        worst_of(count, 0, tier.seeds(2, 10));
        worst_of(count, 10, tier.seeds(2, 10));
    }
}

fn a_full_ring_heals_after_a_partition(tier: Tier) {
    worst_of(64, 0, tier.seeds(1, 2));
}

tiers!(a_small_ring_heals_after_a_partition, a_full_ring_heals_after_a_partition);
