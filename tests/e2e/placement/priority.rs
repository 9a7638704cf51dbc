//! Reservations and priorities. The systems reserve most of the memory of each node.

use acp_dev_testkit::{process::Identity, varlink, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    balance::{QUOTA, says, wait_for_cgroup},
    spread::home,
};
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::BOOT_LIMIT,
};

cases! {
    alone {
        priority_divides_processors_and_makes_room_in_a_failover:
            |cluster: &Cluster| processors(cluster).and_then(|()| failover(cluster));
    }
}

/// Files of cgroups v2 and v1 with the weight. The weight 100 of v2 is 1,024 in v1.
const WEIGHT: [&str; 2] = ["cpu.weight", "cpu.shares"];

fn processors(cluster: &Cluster) -> Result<()> {
    let cpus = std::thread::available_parallelism()?.get();
    run(cluster, &format!("system create web --on n1 --cpus {cpus} --memory 64MiB --priority low --start"))?;
    wait_for_cgroup(cluster, "web", WEIGHT, &["2", "20"])?;
    says(cluster, "system set web --cpu-reserve 50%", "low priority cannot reserve")?;
    run(cluster, "system set web --unset priority --cpu-reserve 40% --cpu-max 70%")?;
    wait_for_cgroup(cluster, "web", WEIGHT, &["50", "512"])?;
    wait_for_cgroup(cluster, "web", QUOTA, &["70000"])?;
    let (all, left) = (cpus * 90, cpus * 90 - 40);
    run(cluster, &format!("system create mail --on n1 --cpus {cpus} --memory 64MiB --cpu-reserve {all}%"))?;
    says(cluster, "system start mail", &format!("only {left}% left to reserve"))?;
    says(cluster, &format!("system set web --unset cpu-max --cpu-reserve {}%", all + 1), "left to reserve")?;

    // A new framework begins with the limits that the guest was started with.
    kill(cluster, NodeId::N1, "framework")?;
    wait_for_cgroup(cluster, "web", WEIGHT, &["50", "512"])
}

fn failover(cluster: &Cluster) -> Result<()> {
    let free = wait_for("n1 to measure its memory", BOOT_LIMIT, || {
        let shown = cluster.json(NodeId::N1, &["node", "show", "n1"]).map_err(|error| format!("{error:#}"))?;
        shown["stats"]["memory_systems_bytes"].as_u64().filter(|bytes| *bytes > 0).ok_or(shown.to_string())
    })?;
    // Guests without disks do not touch their memory.
    let memory = format!("--memory {}MiB", (free >> 20) * 6 / 10);
    run(cluster, &format!("system create shop --on n1 {memory} --start"))?;
    run(cluster, &format!("system create build --on n2 {memory} --priority low --start"))?;
    run(cluster, &format!("system create db --on n3 {memory} --floating --start"))?;
    run(cluster, &format!("system create by-hand --on n2 {memory} --priority high"))?;
    says(cluster, "system start by-hand", "stop another system")?;
    says(cluster, "what-if lose n3", "build waits: low priority, shut down on n2 to make room for db")?;

    cluster.kill(NodeId::N3)?;
    wait_until(cluster, "build", |status| status["state"] == "stopping")?;
    wait_until(cluster, "db", |status| status["state"] == "running" && status["node"] == "n2")?;
    wait_until(cluster, "build", |status| status["reason"].to_string().contains("higher priority needs its memory"))?;
    ensure!(home(cluster, "build")? == "n2", "a pinned system has moved");
    says(cluster, "why db", "n2 has room without its systems of low priority")?;

    // The hypervisor's record tells that the system waits, so it does not count as crashed.
    kill(cluster, NodeId::N2, "hypervisor")?;
    wait_until(cluster, "build", |status| status["exit"] == "preempted" && status["state"] == "starting")?;

    run(cluster, "--yes system stop --force db")?;
    wait_until(cluster, "build", |status| status["state"] == "running")?;
    run(cluster, "--yes system stop --force build shop web")
}

/// Kills a daemon, and waits until its successor answers.
fn kill(cluster: &Cluster, at: NodeId, daemon: &str) -> Result<()> {
    let process = || -> Result<Identity> {
        let health = varlink::call(&cluster.layout(at).socket(daemon), "acp.daemon.GetHealth", json!({}))?;
        Identity::of(i32::try_from(health["pid"].as_i64().context("a process ID")?)?).context("the daemon has ended")
    };
    let killed = process()?;
    killed.signal(Signal::KILL)?;
    wait_for(&format!("a new {daemon}"), BOOT_LIMIT, || match process() {
        Ok(now) if now != killed => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

fn run(cluster: &Cluster, line: &str) -> Result<()> {
    cluster.run(NodeId::N1, &line.split(' ').collect::<Vec<_>>()).map(drop)
}

fn wait_until(cluster: &Cluster, name: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for(&format!("the status of {name}"), BOOT_LIMIT, || {
        let shown = cluster.json(NodeId::N1, &["system", "show", name]).map_err(|error| format!("{error:#}"))?;
        if holds(&shown["status"]) { Ok(()) } else { Err(shown["status"].to_string()) }
    })
}
