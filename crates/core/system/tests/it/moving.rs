//! Simulates migrations between three nodes and a log, while services and hosts crash, nodes are cut off and come back, answers are lost, orders
//! come late, and the spec changes. A seed that fails is named.

mod services;
mod world;

use std::collections::BTreeMap;

use acp_dev_seeded_rng::{Tier, tiers};
use world::{Mistake, World};

/// Number of simulations in which a deliberate bug must be detected.
const SEEDS: u64 = 1_000;

/// Actions and results that have to occur often enough, or the run proves nothing.
const RARE: [&str; 7] = ["Gone", "Stays", "Returned", "TakeOver", "TakeDisks", "RemoveUnits", "RemoveAll"];

fn after_any_crash_one_guest_continues_with_the_latest_state(tier: Tier) {
    let mut seen = BTreeMap::<String, u64>::new();
    let seeds = tier.seeds(300, 1_000);
    let least = if tier == Tier::Gate { 0 } else { (seeds.end - seeds.start) / 50 };
    for seed in seeds {
        let one = World::new(seed, Mistake::Nothing).run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        one.into_iter().for_each(|(what, times)| *seen.entry(what).or_default() += times);
    }
    eprintln!("{seen:?}");
    for what in RARE {
        assert!(seen.get(what).is_some_and(|times| *times > least), "{what} hardly ever occurred");
    }
}

#[test]
fn deliberate_bugs_of_the_services_are_detected() {
    use Mistake::{ForgetsTheOffer, KeepsInMemory, StaysUnordered, TakesAnyMemory};
    for mistake in [ForgetsTheOffer, KeepsInMemory, TakesAnyMemory, StaysUnordered] {
        let noticed = (1..=SEEDS).find_map(|seed| Some((seed, World::new(seed, mistake).run().err()?)));
        println!("{mistake:?}: {noticed:?}");
        assert!(noticed.is_some(), "{mistake:?} is not detected");
    }
}

tiers!(after_any_crash_one_guest_continues_with_the_latest_state);
