//! Measures the memory of the daemons of a single-node cluster, idle and after 100,000 writes, and of a vmm.
//!
//! Only one node runs, because two nodes on a machine would share the pages of their programs. Memory is the
//! proportional set size, which counts shared pages once in total. In a cluster of five, all shared file pages are
//! counted for the largest node, because it would not share them on a machine of its own.

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use acp_dev_testkit::{Layout, Node, cgroup, process, record::Record, wait_for};
use acp_io_rpc::Client;
use anyhow::{Context as _, Result, ensure};

use crate::{
    Setup, block_on,
    cluster::Cluster,
    figure::{Figure, Report, megabytes},
    load, node,
    registers::{Caller, Registers},
};

/// Promised memory of the daemons of an idle node, in MB.
const DAEMONS_LIMIT: f64 = 85.0;
/// Promised memory after many writes, in MB.
const WRITTEN_LIMIT: f64 = 95.0;
/// Number of writes, of concurrent writers, and of objects.
const WRITES: u64 = 100_000;
const WRITERS: usize = 64;
const OBJECTS: usize = 64;
/// Duration of each batch of writes.
const BATCH: Duration = Duration::from_secs(5);
/// Promised memory of a vmm, in MB.
const VMM_LIMIT: f64 = 8.0;
/// Number of nodes in the larger cluster, and the promised memory of each, in MB.
const NODES: usize = 5;
const CLUSTER_LIMIT: f64 = 100.0;
/// Time limit for the node to become idle.
const REST_LIMIT: Duration = Duration::from_secs(20);
/// The node is idle when its memory has been the same for this long, to a MiB.
const RESTING_TIME: Duration = Duration::from_secs(1);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let node = node(&setup.bin)?;
    node.run(&["pool", "create", "default"])?;
    node.run(&["network", "create", "default", "--address", "10.77.0.1/24"])?;
    node.run(&["cluster", "init", "--address", "10.77.0.1"])?;
    let daemons = at_rest(&node)?;
    node.run(&["image", "import", "demo", setup.image()?])?;
    node.run(&["system", "create", "demo", "--image", "demo", "--network", "default"])?;
    node.run(&["system", "start", "demo"])?;
    let vmm = node.processes().into_iter().find(|process| process::name(process.pid) == "acp-vmm");
    let vmm = process::pss_bytes(vmm.context("the running system has no vmm")?.pid)?;
    node.run(&["--yes", "system", "stop", "--force", "demo"])?;
    block_on(write(&node))?;
    let written = at_rest(&node)?;
    drop(node);
    let of_five = of_five(&setup.bin)?;
    let figures = vec![
        Figure::at_most("daemons after 100,000 writes, PSS", megabytes(written), WRITTEN_LIMIT, "MB"),
        Figure::at_most("daemons of an idle node, PSS", megabytes(daemons), DAEMONS_LIMIT, "MB"),
        Figure::at_most("daemons of a node among five, PSS", megabytes(of_five), CLUSTER_LIMIT, "MB"),
        Figure::at_most("a vmm, PSS", megabytes(vmm), VMM_LIMIT, "MB"),
    ];
    Ok(Report { bench: "memory", figures })
}

/// Returns the memory of the largest node in a cluster of five, once memory is stable.
fn of_five(bin: &Path) -> Result<u64> {
    let cluster = Cluster::start(bin, NODES)?;
    cluster.run(1, &["pool", "create", "default"])?;
    cluster.run(1, &["network", "create", "default", "--address", "10.77.0.1/24"])?;
    resting(|| {
        let (mut own, mut files) = (0, 0);
        for node in 1..=NODES {
            let pids = pids(&cluster.member(node)?.layout)?;
            let file = sum(&pids, process::pss_file_bytes);
            files += file;
            own = own.max(sum(&pids, process::pss_bytes) - file);
        }
        Ok(own + files)
    })
}

/// Writes until the log has grown by [`WRITES`].
async fn write(node: &Node) -> Result<()> {
    let client = || Client::new(node.layout().run());
    let registers = Registers::declare_through(&client(), OBJECTS).await?;
    let mut writers: Vec<Caller> = (0..WRITERS).map(|number| registers.caller_through(client(), number)).collect();
    let target = writers[0].write("first").await? + WRITES;
    while writers[0].write("next").await? < target {
        load::run(&mut writers, BATCH, async |caller| caller.write("many").await.map(drop)).await?;
    }
    Ok(())
}

/// Returns the memory of all processes of a node, once it is stable. No system runs, so a QEMU process is the
/// hypervisor's KVM test, which ends by itself.
fn at_rest(node: &Node) -> Result<u64> {
    resting(|| {
        let pids = pids(node.layout())?;
        let trial = pids.iter().any(|pid| process::name(*pid).starts_with("qemu"));
        ensure!(!trial, "the KVM test is still running");
        Ok(sum(&pids, process::pss_bytes))
    })
}

fn resting(mut memory: impl FnMut() -> Result<u64>) -> Result<u64> {
    let (mut last, mut since) = (0, Instant::now());
    wait_for("the node to come to rest", REST_LIMIT, || {
        let bytes = memory().map_err(|error| format!("{error:#}"))?;
        if bytes.abs_diff(last) >= 1 << 20 {
            (last, since) = (bytes, Instant::now());
        }
        if since.elapsed() >= RESTING_TIME { Ok(bytes) } else { Err(format!("{bytes} bytes")) }
    })
}

/// Returns every process of a node, including its guard.
fn pids(layout: &Layout) -> Result<BTreeSet<i32>> {
    let guard = Record::load(layout)?.context("the node was never started")?.guard;
    let mut pids: BTreeSet<i32> = cgroup::processes(&layout.name()).into_iter().map(|process| process.pid).collect();
    pids.insert(guard.pid);
    pids.extend(process::descendants(guard.pid));
    Ok(pids)
}

fn sum(pids: &BTreeSet<i32>, of: impl Fn(i32) -> Result<u64>) -> u64 {
    pids.iter().filter_map(|pid| of(*pid).ok()).sum()
}
