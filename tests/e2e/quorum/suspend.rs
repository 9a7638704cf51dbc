//! S5: all nodes are suspended for longer than a lease. The previous owners of leases must not simply continue.

use std::{thread, time::Duration};

use acp_dev_testkit::{node, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::partitions::wait_writes;
use crate::fixtures::five::{FAILOVER_LIMIT, Five, HOST, LIMIT};

cases! {
    slow {
        leases_stay_exclusive_after_a_suspend: suspended;
    }
}

/// Time that is longer than a session.
const SUSPENDED: Duration = Duration::from_secs(9);
/// Guest that needs a lease.
const GUEST: &str = "sleeper";

fn suspended(five: &Five) -> Result<()> {
    let create = ["system", "create", GUEST, "--on", "n5", "--memory", "64MiB", "--floating"];
    five.run(HOST, &create)?;
    five.run(HOST, &["system", "start", GUEST])?;
    let before = term(five)?;
    five.lab().each(|member| node::freeze(&member.layout, true))?;
    thread::park_timeout(SUSPENDED);
    five.lab().each(|member| node::freeze(&member.layout, false))?;
    wait_writes(five, 1, FAILOVER_LIMIT * 2)?;
    // Either its current node has the lease with a newer term and runs the guest, or the guest runs nowhere.
    wait_for("lease and guest to agree", LIMIT, || {
        let shown = five.json(HOST, &["system", "show", GUEST]).map_err(|error| format!("{error:#}"))?;
        let state = shown["status"]["state"].as_str().unwrap_or_default().to_owned();
        let holder = lease(five).map_err(|error| format!("{error:#}"))?;
        let has_it = holder["node"] == shown["spec"]["node"];
        if (state == "running") == has_it { Ok(()) } else { Err(format!("{shown} under {holder}")) }
    })?;
    ensure!(term(five)? >= before, "the term went back");
    five.wait_agreed()?;
    five.run(HOST, &["--yes", "system", "stop", "--force", GUEST])?;
    five.run(HOST, &["--yes", "system", "delete", "--purge", GUEST]).map(drop)
}

/// Returns the guest's lease according to the cluster.
fn lease(five: &Five) -> Result<Value> {
    let listed = five.call(1, "cluster", "acp.cluster.ListLeases", serde_json::json!({}))?;
    let leases = listed["leases"].as_array().context("a list of leases")?;
    let own: Vec<&Value> = leases.iter().filter(|lease| lease["name"] == GUEST).collect();
    ensure!(own.len() == 1, "the guest has not one lease: {listed}");
    Ok(own[0].clone())
}

fn term(five: &Five) -> Result<u64> {
    lease(five)?["term"].as_u64().context("a lease has a term")
}
