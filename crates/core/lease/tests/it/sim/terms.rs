//! **Invariant**: the terms of a system only increase, and each term belongs to one node.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_dev_seeded_rng::{Tier, tiers};

use crate::sim::world::{Mistake, World};

fn terms_increase_and_belong_to_one_node(tier: Tier) {
    for seed in tier.seeds(3, 50) {
        let mut newest: BTreeMap<Uid, u64> = BTreeMap::new();
        let mut owners: BTreeMap<(Uid, u64), Uid> = BTreeMap::new();
        let lived = World::new(seed, Mistake::Nothing).live(|world| {
            for (system, fact) in &world.log.facts {
                if newest.insert(*system, fact.term).is_some_and(|before| before > fact.term) {
                    return Err(format!("{system} went back to term {}", fact.term));
                }
                if let Some(holder) = fact.holder
                    && *owners.entry((*system, fact.term)).or_insert(holder) != holder
                {
                    return Err(format!("term {} of {system} went from one node to another", fact.term));
                }
            }
            Ok(())
        });
        assert_eq!(lived, Ok(()), "seed {seed}");
    }
}

tiers!(terms_increase_and_belong_to_one_node);
