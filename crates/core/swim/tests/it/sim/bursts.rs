//! **Invariant**: a node that is cut off for 2 s every 10 s is not declared dead by the hub, and declares no other node
//! dead.

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::{
    network::{Bursts, Network},
    world::{SECOND_US, World, uid},
};

fn live(seed: u64, count: usize, loss_percent: u64, seconds: u64) {
    let bursts = Some(Bursts { node: 1, length_us: 2 * SECOND_US, period_us: 10 * SECOND_US });
    let mut world = World::new(seed, count, Network { loss_percent, bursts, ..Network::default() });
    world.run_for(seconds * SECOND_US);
    assert_eq!(world.hub.downs(), 0, "seed {seed}: {:?}", world.hub.said);
    let innocent: Vec<_> = world.false_downs.iter().filter(|(_, _, node)| *node != uid(1)).collect();
    assert!(innocent.is_empty(), "seed {seed}: {innocent:?}");
}

fn burst_loss_causes_no_false_failures(tier: Tier) {
    tier.seeds(2, 12).for_each(|seed| live(seed, 5, 0, 120));
}

fn burst_loss_with_background_loss_causes_no_false_failures(tier: Tier) {
    tier.seeds(2, 12).for_each(|seed| live(seed, 5, 10, 120));
}

fn burst_loss_in_a_large_ring_causes_no_false_failures(tier: Tier) {
    tier.seeds(1, 4).for_each(|seed| live(seed, 30, 0, 60));
}

tiers!(
    burst_loss_causes_no_false_failures,
    burst_loss_with_background_loss_causes_no_false_failures,
    burst_loss_in_a_large_ring_causes_no_false_failures
);
