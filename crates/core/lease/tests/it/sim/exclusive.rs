//! **Invariant**: two nodes never run the same system at the same time.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::world::{Mistake, World};

/// Checks that no system runs on two nodes.
pub(crate) fn look(world: &World) -> Result<(), String> {
    let mut runners: BTreeMap<Uid, Uid> = BTreeMap::new();
    for node in &world.nodes {
        for system in node.running(world.time_ms) {
            if let Some(other) = runners.insert(system, node.uid) {
                return Err(format!("at {} ms {other} and {} run {system}", world.time_ms, node.uid));
            }
        }
    }
    Ok(())
}

fn leases_are_exclusive(tier: Tier) {
    for seed in tier.seeds(8, 200) {
        if let Err(what) = World::new(seed, Mistake::Nothing).live(look) {
            panic!("seed {seed}: {what}");
        }
    }
}

tiers!(leases_are_exclusive);
