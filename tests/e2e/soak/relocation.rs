//! Soak tests of migration and failover: guests repeatedly change their node while components fail. The seed determines
//! the failures, and there is a given number of rounds.
//!
//! **Invariants**: after each round, one node has the guest and its disk, and the guest continues to count. No
//! confirmed write is lost, and no node writes after the next one has started.

mod failover;
mod moves;
mod storage;

use std::{path::PathBuf, time::Duration};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result};

use super::{ROUNDS, records, report};
use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        random::Random,
        run_in, seed, times,
    },
    migration::last_tick,
};

cases! {
    // Each has as many rounds as fit into about 45 s.
    slow {
        a_few_migrations_with_local_disks_lose_no_write: || in_own_lab(moves::run, false, 5);
        a_few_migrations_on_block_storage_lose_no_write: || in_own_lab(moves::run, true, 8);
        a_few_failovers_on_a_shared_directory_lose_no_write: || in_own_lab(failover::run, false, 3);
        a_few_failovers_on_block_storage_lose_no_write: || in_own_lab(failover::run, true, 2);
        migrations_with_local_disks_lose_no_write: || in_own_lab(moves::run, false, ROUNDS);
        migrations_on_block_storage_lose_no_write: || in_own_lab(moves::run, true, ROUNDS);
        failovers_on_a_shared_directory_lose_no_write: || in_own_lab(failover::run, false, ROUNDS);
        failovers_on_block_storage_lose_no_write: || in_own_lab(failover::run, true, ROUNDS);
    }
}

/// Time limit for a guest to boot and to count. It is long to tolerate a loaded machine.
const COUNT_LIMIT: Duration = Duration::from_secs(240);

/// Soak test that runs a number of rounds, with or without block storage, and returns a summary.
type Rounds = fn(&Cluster, bool, u64, &mut Random) -> Result<String>;

fn in_own_lab(run: Rounds, is_block: bool, rounds: u32) -> Result<()> {
    let rounds = u64::from(rounds * times()?);
    let mut random = Random::stream(seed()?, 0);
    let (cluster, _devices) = storage::start(is_block)?;
    run_in(cluster, |cluster| run(cluster, is_block, rounds, &mut random).map(|summary| report(&summary)))
}

/// Writes the guest's program to a file, for `--user-data`.
fn program(cluster: &Cluster) -> Result<String> {
    let file: PathBuf = cluster.scratch("soak")?.join("program");
    std::fs::write(&file, records::PROGRAM)?;
    Ok(file.to_str().context("a path of this test is UTF-8")?.to_owned())
}

/// Waits until the guest has counted beyond a number on this node. Returns the last number.
fn counts_beyond(cluster: &Cluster, at: NodeId, name: &str, number: u64) -> Result<u64> {
    wait_for(&format!("{name} to count on {} beyond {number}", at.name()), COUNT_LIMIT, || {
        let tick = last_tick(cluster, at, name).map_err(|error| format!("{error:#}"))?;
        if tick > number { Ok(tick) } else { Err(tick.to_string()) }
    })
}

/// Returns a node that is none of these.
fn bystander(not: &[NodeId]) -> NodeId {
    NodeId::ALL.into_iter().find(|at| !not.contains(at)).unwrap_or(NodeId::N1)
}
