//! **Invariant**: requested systems do run. Otherwise the other simulations would prove nothing.

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::world::{Mistake, World};

fn systems_are_started_killed_and_moved(tier: Tier) {
    let (mut starts, mut kills, mut moves) = (0, 0, 0);
    for seed in tier.seeds(5, 20) {
        let mut world = World::new(seed, Mistake::Nothing);
        world.live(|_world| Ok(())).expect("nothing is looked at");
        let begun: u64 = world.nodes.iter().map(|node| node.starts).sum();
        assert!(begun > 0, "seed {seed}: nothing ran");
        starts += begun;
        kills += world.nodes.iter().map(|node| node.kills).sum::<u64>();
        moves += world.moves;
    }
    let least = if tier == Tier::Gate { (20, 5, 10) } else { (200, 50, 100) };
    assert!(
        starts > least.0 && kills > least.1 && moves > least.2,
        "{starts} starts, {kills} kills, {moves} grants anew"
    );
}

tiers!(systems_are_started_killed_and_moved);
