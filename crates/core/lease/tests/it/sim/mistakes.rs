//! The simulation detects deliberate errors. Otherwise it would prove nothing.

use crate::sim::{
    exclusive::look,
    world::{Mistake, World},
};

/// Number of simulations in which a rare error must be detected.
const SEEDS: u64 = 200;

/// Whether a deliberate error is detected in at least one of the simulations.
fn noticed(mistake: Mistake, seeds: u64) -> bool {
    (0..seeds).any(|seed| World::new(seed, mistake).live(look).is_err())
}

#[test]
fn detects_a_leader_that_grants_after_one_second() {
    assert!(noticed(Mistake::GrantsAfterOneSecond, 60));
}

#[test]
fn detects_a_node_that_measures_the_ttl_from_the_reply() {
    assert!(noticed(Mistake::CountsFromReply, 60));
}

#[test]
fn detects_a_new_leader_that_does_not_extend_leases() {
    assert!(noticed(Mistake::NewLeaderExtendsNothing, 50));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    fn a_deposed_leader_that_answers_is_noticed() {
        assert!(noticed(Mistake::AnswersUnconfirmed, SEEDS));
    }

    #[test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    fn a_revocation_by_who_was_deposed_is_noticed() {
        assert!(noticed(Mistake::OrdersForTheDeposed, SEEDS));
    }
}
