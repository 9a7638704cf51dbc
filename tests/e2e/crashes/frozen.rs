//! S3: daemons that are frozen instead of killed.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{
    node::{CommandOutput, unit_name},
    process::Identity,
    wait_for,
};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::outage::{self, BACK_LIMIT, Subject};
use crate::fixtures::world::{LIMIT, World};

cases! {
    alone {
        frozen_daemons_are_replaced_and_calls_time_out: daemons;
        frozen_workers_and_frameworks_do_not_affect_others: worker_and_framework;
    }
}

/// Watchdog of every unit in a release. The framework's own watchdog is shorter.
const WATCHDOG: Duration = Duration::from_secs(15);
/// Time limit of the storage service for a worker to check its pool.
const SCAN_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a unit to stop. A frozen unit is killed afterwards, and only then the pool is reported as failed.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Time limit that callers of frozen daemons set, and additional time for `acpctl` itself.
const PATIENCE: Duration = Duration::from_secs(1);
const GRACE: Duration = Duration::from_secs(1);
/// Exit statuses of `acpctl` after a timeout, and if nobody answers.
const NO_ANSWER: [i32; 2] = [6, 75];

fn daemons(world: &World) -> Result<()> {
    let subject = outage::started(world, "warm")?;
    subject.ask_for_volume()?;
    let daemons = subject.daemons();
    let frozen: Vec<Identity> = daemons.iter().map(|unit| subject.process(unit)).collect::<Result<_>>()?;
    let at = outage::signal_all(&frozen, Signal::STOP)?;
    // The restarted daemons find these calls in their queues and may still execute them. So none of them changes
    // anything.
    let asked: [&[&str]; 5] = [
        &["system", "list"],
        &["volume", "expand", "default/asked", "--size", "4MiB"],
        &["network", "delete", "default", "--yes"],
        &["system", "start", "warm"],
        &["system", "log", "warm"],
    ];
    thread::scope(|scope| {
        let calls = asked.map(|arguments| scope.spawn(move || unheard(world, arguments)));
        calls.into_iter().try_for_each(|call| call.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    for (unit, frozen) in daemons.iter().zip(&frozen) {
        outage::wait_works(&subject, unit, *frozen, WATCHDOG * 2)?;
    }
    ensure!(at.elapsed() <= WATCHDOG + BACK_LIMIT, "they were replaced after {:?}", at.elapsed());
    for unit in &daemons {
        is_logged(world, unit)?;
    }
    ensure!(Subject::of(&world.node, "warm")?.qemu == subject.qemu, "the guest did not outlive its daemons");
    subject.forget_volume()?;
    world.stop_system("warm")?;
    world.delete("warm")
}

/// A call to a frozen daemon ends within its time limit, with an error message.
fn unheard(world: &World, arguments: &[&str]) -> Result<()> {
    let (said, taken) = timed(world, arguments)?;
    ensure!(NO_ANSWER.contains(&said.status), "acpctl {arguments:?} ended with {}: {}", said.status, said.stderr);
    ensure!(taken <= PATIENCE + GRACE, "acpctl {arguments:?} took {taken:?}");
    Ok(())
}

/// Runs `acpctl` with a short time limit. Returns the result and the duration.
fn timed(world: &World, arguments: &[&str]) -> Result<(CommandOutput, Duration)> {
    let started = Instant::now();
    let patience = format!("{}s", PATIENCE.as_secs());
    let said = world.node.acpctl(&[&["--timeout", &patience], arguments].concat())?;
    Ok((said, started.elapsed()))
}

/// Checks that the framework's log contains the unit and the reason.
fn is_logged(world: &World, unit: &str) -> Result<()> {
    let unit = unit_name(world.node.layout(), unit)?;
    let log = fs::read_to_string(world.node.layout().log().join("framework.log"))?;
    let line = log.lines().find(|line| line.contains(&format!("\"{unit}\"")) && line.contains("sent no heartbeat"));
    line.map(drop).with_context(|| format!("the framework did not report that {unit} was silent"))
}

fn worker_and_framework(world: &World) -> Result<()> {
    world.node.run(&["pool", "create", "other"])?;
    let subject = outage::started(world, "warm")?;
    subject.ask_for_volume()?;
    let worker = subject.process("storage-worker@default")?;
    let framework = subject.process("framework")?;
    let at = outage::signal_all(&[worker, framework], Signal::STOP)?;
    unheard(world, &["service", "list"])?;
    unheard(world, &["volume", "expand", "default/asked", "--size", "4MiB"])?;
    for answered in [
        &["volume", "list"][..],
        &["pool", "list"],
        &["system", "show", "warm"],
        &["network", "show", "default"],
        &["volume", "create", "other/x", "--size", "4MiB"],
        &["--yes", "volume", "delete", "--purge", "other/x"],
    ] {
        let (said, taken) = timed(world, answered)?;
        ensure!(said.status == 0, "acpctl {answered:?} ended with {}: {}", said.status, said.stderr);
        ensure!(taken <= PATIENCE, "acpctl {answered:?} took {taken:?}");
    }
    let reason = wait_pool(world, "failed", &at, SCAN_LIMIT + PATIENCE + BACK_LIMIT + GRACE)?;
    ensure!(reason.contains("did not answer"), "the pool has failed for another reason: {reason}");
    wait_pool(world, "ready", &at, WATCHDOG + SCAN_LIMIT + STOP_LIMIT)?;
    for (unit, frozen) in [("framework", framework), ("storage-worker@default", worker)] {
        outage::wait_works(&subject, unit, frozen, LIMIT)?;
    }
    ensure!(Subject::of(&world.node, "warm")?.qemu == subject.qemu, "the guest did not outlive the framework");
    subject.forget_volume()?;
    world.stop_system("warm")?;
    world.delete("warm")?;
    delete_pool(world)
}

/// Waits until the pool `default` is in this state. Returns the reason.
fn wait_pool(world: &World, state: &str, since: &outage::Stopwatch, limit: Duration) -> Result<String> {
    wait_for(&format!("pool default to be {state}"), limit.saturating_sub(since.elapsed()), || {
        let status = pool(world).map_err(|error| format!("{error:#}"))?;
        if status["state"] == state { Ok(status["reason"].to_string()) } else { Err(status.to_string()) }
    })
}

fn pool(world: &World) -> Result<Value> {
    let reply = world.call("cluster", "acp.cluster.Get", json!({ "kind": "pool", "name": "default" }))?;
    let slots = reply["object"]["slots"].as_array().context("an object has slots")?;
    let status = slots.iter().find(|slot| slot["facet"] == "status").map(|slot| slot["data"].clone());
    Ok(status.unwrap_or_default())
}

/// Deletes the declaration of the pool.
fn delete_pool(world: &World) -> Result<()> {
    let reply = world.call("cluster", "acp.cluster.Get", json!({ "kind": "pool", "name": "other" }))?;
    world.call("cluster", "acp.cluster.Delete", json!({ "kind": "pool", "uid": reply["object"]["uid"] })).map(drop)
}
