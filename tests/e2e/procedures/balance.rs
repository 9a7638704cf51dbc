//! Runs `node balance` with a crash, a repetition, an error and a cancellation at each migration.

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::{faults::faults_at, words};
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    failpoints::{Failpoints, Mode},
    world::BOOT_LIMIT,
};

cases! {
    slow {
        balancing_survives_faults_at_each_step: sweep;
    }
}

const SYSTEMS: [&str; 2] = ["first", "second"];

fn sweep(cluster: &Cluster) -> Result<()> {
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    for faults in (1..=SYSTEMS.len()).flat_map(|step| faults_at(step, SYSTEMS.len())) {
        attempt(cluster, &points, &faults).with_context(|| format!("with {faults:?}"))?;
    }
    Ok(())
}

fn attempt(cluster: &Cluster, points: &Failpoints, faults: &[(&str, Mode, usize)]) -> Result<()> {
    let run = |line: &str| cluster.run(NodeId::N1, &words(line));
    // A system is rebalanced only once a day, so each attempt has new ones.
    ["node set n2 slot=yes", "node set n3 slot=no"].into_iter().try_for_each(|line| run(line).map(drop))?;
    for name in SYSTEMS {
        run(&format!("system create {name} --floating --memory 64MiB --node-selector slot=yes --start"))?;
    }
    ["node set n2 slot=no", "node set n3 slot=yes"].into_iter().try_for_each(|line| run(line).map(drop))?;
    faults.iter().try_for_each(|(point, mode, pass)| points.arm(point, *mode, *pass))?;
    let id = super::start_job(
        &cluster.layout(NodeId::N1).run().join("agent.sock"),
        Some(&cluster.root_key(NodeId::N1)?),
        "Balance",
        json!({}),
    )?;
    let mut end = "succeeded";
    for (point, mode, _pass) in faults {
        wait_for(point, BOOT_LIMIT, || if points.has_fired(point) { Ok(()) } else { Err("it was not reached") })?;
        match mode {
            Mode::Error => end = "failed",
            Mode::Errors => end = run(&format!("job cancel {id}")).map(|_said| "cancelled")?,
            Mode::Kill | Mode::Stop => drop(run("service restart orchestrator")?),
        }
    }
    let job = wait_for("the end of the job", BOOT_LIMIT, || {
        let reply = cluster.call(NodeId::N1, "orchestrator", "acp.jobs.Get", json!({ "id": id }));
        let job = reply.map_err(|error| format!("{error:#}"))?["job"].take();
        if job["state"] == end { Ok(job) } else { Err(job.to_string()) }
    })?;
    faults.iter().try_for_each(|(point, _mode, _pass)| points.disarm(point))?;
    let steps = job["steps"].as_array().context("no steps")?;
    ensure!(steps.len() == SYSTEMS.len(), "{job}");
    for step in steps {
        // All these faults come after the migration or are repeated, and a finished migration stays.
        let name = step["name"].as_str().and_then(|name| name.split(' ').nth(1)).context("no system")?;
        let node = if step["state"] == "pending" { "n2" } else { "n3" };
        wait_for("the system to run on its node", BOOT_LIMIT, || {
            let system = objects::find(cluster.layout(NodeId::N1), "system", name)
                .map_err(|error| format!("{error:#}"))?
                .unwrap_or_default();
            let is_there = system["spec"]["node"] == node && system["status"]["state"] == "running";
            if is_there { Ok(()) } else { Err(format!("{system} after {job}")) }
        })?;
    }
    run(&format!("system delete --purge --force {}", SYSTEMS.join(" "))).map(drop)
}
