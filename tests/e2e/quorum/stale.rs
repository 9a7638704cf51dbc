//! S6: old states return: a node with an old disk, and the majority of an epoch that has ended.

use std::time::Duration;

use acp_dev_testkit::{mount::copy, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::partitions::wait_writes;
use crate::{
    fixtures::five::{Five, LIMIT, NODES, others},
    membership::joins::is_whole,
};

cases! {
    slow {
        a_voter_with_an_old_disk_does_not_count_as_current: old_disk;
        a_survivor_starts_a_new_epoch_and_other_nodes_rejoin: new_epoch;
    }
}

/// Maximum time until an old node has the current state.
const CURRENT_LIMIT: Duration = Duration::from_secs(60);

/// After a power failure, a voter starts with an old copy of its disk.
fn old_disk(five: &Five) -> Result<()> {
    let leader = five.leader()?;
    let old = others(&[leader, 1])[0];
    let state = five.member(old).layout.state();
    let kept = state.with_extension("old");
    five.kill(old)?;
    copy(&state, &kept)?;
    five.start_again(old)?;
    wait_writes(five, old, LIMIT)?;
    let written = write_pool(five, 1, "newer")?;
    five.wait_agreed()?;
    five.kill(old)?;
    std::fs::remove_dir_all(&state)?;
    std::fs::rename(&kept, &state)?;
    five.start_again(old)?;
    // While the node reports that it is behind, it may not know the pool.
    wait_for("the old node to be current", CURRENT_LIMIT, || {
        let status = five.status(old).map_err(|error| format!("{error:#}"))?;
        let is_current = status["index"].as_u64() >= Some(written) && status["degraded"] == "";
        if is_current { Ok(()) } else { Err(status.to_string()) }
    })?;
    let got = json!({ "kind": "pool", "name": "newer", "node": "n1" });
    five.call(old, "cluster", "acp.cluster.Get", got).context("acknowledged data is lost")?;
    delete_pool(five, 1, "newer")?;
    is_whole(five)
}

/// Creates a pool on its node. Returns the index.
fn write_pool(five: &Five, number: usize, name: &str) -> Result<u64> {
    let spec = json!({ "driver": "directory", "nodes": [format!("n{number}")] });
    let asked = json!({ "kind": "pool", "name": name, "spec": spec });
    let made = five.call(number, "cluster", "acp.cluster.Create", asked)?;
    made["index"].as_u64().context("an index")
}

/// Deletes the pool.
fn delete_pool(five: &Five, number: usize, name: &str) -> Result<()> {
    let asked = json!({ "kind": "pool", "name": name, "node": format!("n{number}") });
    let got = five.call(number, "cluster", "acp.cluster.Get", asked)?;
    let asked = json!({ "kind": "pool", "uid": got["object"]["uid"] });
    five.call(number, "cluster", "acp.cluster.Delete", asked).map(drop)
}

/// Four of five nodes are lost, and the remaining one starts a new epoch. Then the others return.
fn new_epoch(five: &Five) -> Result<()> {
    let (survivor, lost) = (1, [2, 3, 4, 5]);
    write_pool(five, survivor, "kept")?;
    five.wait_agreed()?;
    let before = five.quorum(survivor)?.epoch;
    lost.into_iter().try_for_each(|number| five.kill(number))?;
    five.wait_degraded(survivor, true)?;
    five.run(survivor, &["--yes", "hub", "recover"])?;
    wait_writes(five, survivor, LIMIT)?;
    let epoch = five.quorum(survivor)?.epoch;
    ensure!(epoch != before, "the epoch is {before} still");
    let written = write_pool(five, survivor, "after")?;
    // Together, they are a majority of the old epoch, but must not continue it.
    lost.into_iter().try_for_each(|number| five.start_again(number))?;
    for number in NODES {
        wait_for(&format!("n{number} to be in the new epoch"), CURRENT_LIMIT, || {
            let status = five.status(number).map_err(|error| format!("{error:#}"))?;
            let is_new = status["epoch"] == epoch && status["index"].as_u64() >= Some(written);
            if is_new { Ok(()) } else { Err(status.to_string()) }
        })?;
        five.call(number, "cluster", "acp.cluster.Get", json!({ "kind": "pool", "name": "kept", "node": "n1" }))?;
    }
    for pool in ["kept", "after"] {
        delete_pool(five, survivor, pool)?;
    }
    is_whole(five)
}
