//! **Invariant**: a node outside the list of members never becomes a member of a ring, whoever sends or mentions it.

use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::{
    network::Network,
    world::{SECOND_US, World, uid},
};

/// Whether none of the first `members` nodes knows the stranger.
fn is_unknown(world: &World, members: usize, stranger: usize) -> bool {
    world.nodes[..members].iter().all(|node| node.ring.state(uid(stranger)).is_none())
}

fn a_non_member_that_contacts_every_node_is_not_admitted(tier: Tier) {
    for seed in tier.seeds(1, 4) {
        let mut world = World::with_strangers(seed, 5, 1, Network::default());
        world.run_for(30 * SECOND_US);
        assert!(is_unknown(&world, 5, 5), "seed {seed}");
        assert_eq!(world.hub.downs(), 0, "seed {seed}");
    }
}

fn a_node_known_to_one_member_is_not_admitted_by_the_others(tier: Tier) {
    for seed in tier.seeds(1, 4) {
        let mut world = World::with_strangers(seed, 5, 1, Network::default());
        world.nodes[0].members.insert(uid(5));
        world.reset_members(0);
        world.run_for(30 * SECOND_US);
        assert!(world.nodes[0].ring.state(uid(5)).is_some(), "seed {seed}: the one who knows it has met it");
        assert!(is_unknown_to_others(&world), "seed {seed}");
        let cut: u64 = world.nodes[1..5].iter().map(|node| node.ring.strangers()).sum();
        assert!(cut > 0, "seed {seed}: nobody was told of it");
    }
}

fn is_unknown_to_others(world: &World) -> bool {
    world.nodes[1..5].iter().all(|node| node.ring.state(uid(5)).is_none())
}

fn a_removed_member_is_forgotten_and_can_rejoin(tier: Tier) {
    for seed in tier.seeds(1, 4) {
        let mut world = World::new(seed, 5, Network::default());
        world.run_for(5 * SECOND_US);
        for index in 0..4 {
            world.nodes[index].members.remove(&uid(4));
            world.reset_members(index);
        }
        world.run_for(10 * SECOND_US);
        assert!(is_unknown(&world, 4, 4), "seed {seed}");
        for index in 0..4 {
            world.nodes[index].members.insert(uid(4));
            world.reset_members(index);
        }
        assert!(world.run_until(5 * SECOND_US, World::is_whole).is_some(), "seed {seed}: it cannot come back");
    }
}

tiers!(
    a_non_member_that_contacts_every_node_is_not_admitted,
    a_node_known_to_one_member_is_not_admitted_by_the_others,
    a_removed_member_is_forgotten_and_can_rejoin
);
