//! Simulation of many nodes in virtual time. Datagrams are lost (single and in bursts), delayed, duplicated and
//! reordered. The network is partitioned, and multicast fails between some pairs. Nodes crash, restart, sometimes with
//! an old incarnation, and join late. Each invariant has its own file; the nodes and the network are in
//! `crates/dev/sync-simulator`.

mod ages;
mod bounds;
mod bytes;
mod converge;
mod deleted;
mod domains;
mod incarnation;
mod script;

use acp_dev_seeded_rng::{Tier, tiers};
use acp_dev_sync_simulator::{network, relays, world};

/// This is a single test, because each test is a process of its own and would repeat all simulations.
fn every_invariant_holds_in_every_simulation(tier: Tier) {
    let all = script::Simulations::run(tier);
    ages::ages_do_not_lie(&all);
    bounds::no_datagram_is_longer_than_fits(&all);
    converge::replicas_converge(&all);
    deleted::nothing_deleted_returns(&all);
    incarnation::no_older_incarnation_wins(&all);
}

tiers!(every_invariant_holds_in_every_simulation);
