//! Measures how long a non-voting node takes to catch up after missing 100,000 entries, and how much it receives.

use std::time::{Duration, Instant};

use acp_dev_testkit::{varlink, wait_for};
use acp_io_rpc::Client;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{
    Setup,
    cluster::Cluster,
    etcd::within,
    figure::{Figure, Report, megabytes},
    load,
    registers::{Caller, Registers},
};

/// Number of entries that the node misses.
const ENTRIES: u64 = 100_000;
/// Number of concurrent writers, and of objects that they share.
const WRITERS: usize = 256;
const OBJECTS: usize = 64;
/// Duration of each batch of writes.
const BATCH: Duration = Duration::from_secs(5);
/// Number of nodes. Three of them vote, and one of the others will be down.
const NODES: usize = 4;
/// Time limit for catching up.
const LIMIT: Duration = Duration::from_secs(120);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let cluster = Cluster::start(&setup.bin, NODES)?;
    let voters = cluster.voters()?;
    let away = (1..=NODES).find(|number| !voters.contains(number)).context("all nodes vote")?;
    let registers = within(&cluster, async || Registers::declare(&cluster, OBJECTS).await)?;
    cluster.kill(away)?;
    let target = position(&cluster, 1)? + ENTRIES;
    within(&cluster, async || {
        let writer = |number: usize| {
            let member = cluster.member(voters[number % voters.len()])?;
            Ok(registers.caller_through(Client::new(member.layout.run()), number))
        };
        let mut writers: Vec<Caller> = (0..WRITERS).map(writer).collect::<Result<_>>()?;
        while position(&cluster, 1)? < target {
            load::run(&mut writers, BATCH, async |caller| caller.write("missed").await.map(drop)).await?;
        }
        Ok(())
    })?;
    let target = position(&cluster, 1)?;
    let before = received(&cluster, away)?;
    let from = Instant::now();
    cluster.start_again(away)?;
    let ready = from.elapsed();
    wait_for("the node to catch up", LIMIT, || match position(&cluster, away) {
        Ok(index) if index >= target => Ok(()),
        other => Err(format!("{other:?} of {target}")),
    })?;
    let figures = vec![
        Figure::measured("start of the node to all entries there", from.elapsed().as_secs_f64(), "s"),
        Figure::measured("of that, until its daemons were ready", ready.as_secs_f64(), "s"),
        Figure::measured("bytes that it received", megabytes(received(&cluster, away)? - before), "MB"),
    ];
    Ok(Report { bench: "catch-up", figures })
}

/// Returns the last log index of a node.
fn position(cluster: &Cluster, number: usize) -> Result<u64> {
    let socket = cluster.member(number)?.layout.socket("cluster");
    let status: Value = varlink::call(&socket, "acp.cluster.GetStatus", json!({}))?;
    status["index"].as_u64().context("a status has an index")
}

/// Returns the bytes that a node has received from the others.
fn received(cluster: &Cluster, number: usize) -> Result<u64> {
    let text =
        cluster.member(number)?.layout.namespace().run(|| Ok(std::fs::read_to_string("/proc/thread-self/net/dev")?))?;
    let line = text.lines().find_map(|line| line.trim().strip_prefix("lab0:")).context("the node has a link")?;
    Ok(line.split_whitespace().next().context("the first number")?.parse()?)
}
