//! Runs the simulation with a few seeds in the gate, and with many under `--all`.

mod mistakes;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use acp_dev_seeded_rng::{Tier, tiers};
use acp_dev_simulator::{Mistake, Summary, run};

fn every_invariant_holds_with_every_seed(tier: Tier) {
    let range = tier.seeds(4, 60);
    let (seeds, next) = (range.end - range.start, AtomicU64::new(range.start));
    let workers = thread::available_parallelism().map_or(2, usize::from);
    let summaries: Result<Vec<Vec<Summary>>, String> = thread::scope(|scope| {
        let work = || {
            let own =
                std::iter::from_fn(|| Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| range.contains(seed)));
            own.map(|seed| run(seed, Mistake::Nothing)).collect::<Result<Vec<_>, _>>()
        };
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    let summaries = summaries.expect("every invariant holds").concat();
    assert_eq!(summaries.len() as u64, seeds);
    let sum = |of: fn(&Summary) -> u64| summaries.iter().map(of).sum::<u64>();
    let (entries, terms, voters) = (sum(|one| one.entries), sum(|one| one.terms), sum(|one| one.voters));
    let (running, grants, faults) = (sum(|one| one.running), sum(|one| one.grants), sum(|one| one.faults));
    let (moves, went_on, failovers) = (sum(|one| one.moves), sum(|one| one.went_on), sum(|one| one.failovers));
    eprintln!(
        "{entries} entries, {terms} terms, {voters} sets of voters, {running} guests seen, {grants} grants, {faults} faults, {moves} moves of which {went_on} arrived, {failovers} started elsewhere"
    );
    // The averages below hold only for many seeds.
    if tier == Tier::Gate {
        assert!(entries > 0 && running > 0 && faults > 0, "little happened");
        return;
    }
    assert!(entries > 40 * seeds && terms > seeds && voters > 3 * seeds, "little happened");
    assert!(running > 300 * seeds && grants > 6 * seeds && faults > 4 * seeds && moves > seeds, "little happened");
    assert!(
        failovers > seeds && went_on > seeds / 2,
        "the leader had little to do, or guests never resumed on other nodes"
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let described = |seed| format!("{:?}", run(seed, Mistake::Nothing).expect("every invariant holds"));
    assert_eq!(described(7), described(7));
    assert_ne!(described(7), described(8));
}

tiers!(every_invariant_holds_with_every_seed);
