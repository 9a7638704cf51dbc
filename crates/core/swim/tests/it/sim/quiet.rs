//! **Invariant**: at 10 % loss, no living node is declared dead, neither by a ring nor by the hub.

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::{
    network::Network,
    world::{SECOND_US, World},
};

fn lives_quietly(seed: u64, count: usize, seconds: u64) {
    let mut world = World::new(seed, count, Network { loss_percent: 10, ..Network::default() });
    world.run_for(seconds * SECOND_US);
    assert_eq!((&world.false_downs, world.hub.downs()), (&Vec::new(), 0), "seed {seed}");
    let rate = world.datagrams / seconds / count as u64;
    eprintln!("{count} nodes, seed {seed}: {rate} datagrams a node and second");
    assert!(world.run_until(5 * SECOND_US, World::is_whole).is_some(), "seed {seed}");
}

fn five_nodes_have_no_false_failures_for_five_minutes(tier: Tier) {
    tier.seeds(1, 8).for_each(|seed| lives_quietly(seed, 5, 300));
}

fn a_full_ring_has_no_false_failures(tier: Tier) {
    let seconds = if tier == Tier::Gate { 10 } else { 300 };
    tier.seeds(1, 1).for_each(|seed| lives_quietly(seed, 64, seconds));
}

#[test]
fn nobody_is_suspected_when_the_loss_begins() {
    for seed in 0..50 {
        let mut world = World::new(seed, 5, Network::default());
        world.run_for(5 * SECOND_US);
        world.network.loss_percent = 10;
        world.run_for(10 * SECOND_US);
        assert_eq!(world.suspicions, [], "seed {seed}");
    }
}

tiers!(five_nodes_have_no_false_failures_for_five_minutes, a_full_ring_has_no_false_failures);
