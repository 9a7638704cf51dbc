//! Placement rules and rebalancing.

use std::{
    fs,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::spread::home;
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::BOOT_LIMIT,
};

cases! {
    alone {
        rebalancing_follows_the_rules_on_request_and_in_a_window: rebalances;
    }
}

/// Files of cgroups v2 and v1 with the processor time per 100 ms, in microseconds.
pub(crate) const QUOTA: [&str; 2] = ["cpu.max", "cpu.cfs_quota_us"];

fn rebalances(cluster: &Cluster) -> Result<()> {
    [on_request, in_a_window, for_load, in_a_failover].iter().try_for_each(|step| step(cluster))
}

fn on_request(cluster: &Cluster) -> Result<()> {
    says(cluster, "node set n2 ssd=yes", "n2")?;
    create(cluster, "db --node-selector ssd=yes --affinity shop --cpu-max 50%")?;
    create(cluster, "web --affinity shop")?;
    ensure!([home(cluster, "db")?, home(cluster, "web")?] == ["n2"; 2], "they are not on n2");
    says(
        cluster,
        "system create other --node-selector ssd=yes --on n1",
        "n1 does not match --node-selector ssd=yes (it has no tag ssd)",
    )?;
    says(cluster, "system set db --node-selector sdd=yes", "each of n1, n2, n3 does not match")?;
    says(cluster, "system move db n1", "n1 does not match")?;
    says(cluster, "node balance", "no migration is needed")?;

    says(cluster, "node set n3 ssd=yes", "n3")?;
    says(cluster, "node set n2 ssd=no", "n2")?;
    says(
        cluster,
        "node balance",
        "db: n2 -> n3, copies 64MiB of memory\n  n2 does not match --node-selector ssd=yes (it has ssd=no)",
    )?;
    ensure!(home(cluster, "db")? == "n2", "a plan has migrated db");
    cluster.run(NodeId::N1, &["node", "balance", "--apply"])?;
    ensure!([home(cluster, "db")?, home(cluster, "web")?] == ["n3"; 2], "they are not on n3");
    says(cluster, "why web", "from n2 to n3: rebalancing: the --affinity group shop is split")?;
    wait_for_cgroup(cluster, "db", QUOTA, &["50000"])?;

    says(cluster, "system set web --anti-affinity web", "web")?;
    create(cluster, "web-2 --anti-affinity web --on n3 --balance=no")?;
    says(cluster, "node balance", "web stays: rebalancing migrates it only once a day")
}

fn in_a_window(cluster: &Cluster) -> Result<()> {
    // The leader has to ask another node.
    let leader = cluster.leader()?;
    let source = NodeId::ALL.into_iter().find(|at| *at != leader).context("there are three nodes")?;
    for name in ["dns-1", "dns-2"] {
        create(cluster, &format!("{name} --anti-affinity dns --on {}", source.name()))?;
    }
    // This time zone has no daylight saving time.
    let at = time_of_day(9)?;
    says(cluster, &format!("window create night --at {at} --time-zone Asia/Tokyo --tasks balance --paused"), "night")?;
    let request = json!({ "name": "dns-1", "to": leader.name() });
    let said = format!("{:?}", cluster.call(source, "cluster", "acp.cluster.BalanceSystem", request.clone()));
    ensure!(said.contains("while a window with balance is open"), "a closed window has allowed a migration: {said}");
    says(cluster, &format!("window set night --paused=no --nodes {}", leader.name()), "night")?;
    let said = format!("{:?}", cluster.call(source, "cluster", "acp.cluster.BalanceSystem", request));
    ensure!(said.contains("while a window with balance is open"), "a window of other nodes has counted: {said}");
    says(cluster, "window set night --unset nodes", "night")?;
    wait_for("the window to separate the systems", BOOT_LIMIT, || {
        let home = home(cluster, "dns-1").map_err(|error| format!("{error:#}"))?;
        if home == source.name() { Err(home) } else { Ok(()) }
    })?;
    says(cluster, "why dns-1", "several systems of the --anti-affinity group dns")
}

/// A node whose memory is nearly all reserved gets a plan that relieves it.
fn for_load(cluster: &Cluster) -> Result<()> {
    says(cluster, "window set night --paused", "night")?;
    let node = cluster.json(NodeId::N1, &["node", "show", "n1"])?;
    let all_mib = node["stats"]["memory_systems_bytes"].as_u64().context("n1 has measured its memory")? >> 20;
    // Guests without disks do not touch their memory.
    for (name, percent) in [("large", 62), ("small", 16)] {
        let line = format!("system create {name} --on n1 --floating --memory {}MiB --start", all_mib * percent / 100);
        cluster.run(NodeId::N1, &line.split(' ').collect::<Vec<_>>())?;
    }
    says(cluster, "node balance --apply", "% memory")?;
    ensure!(home(cluster, "large")? != home(cluster, "small")?, "n1 was not relieved");
    cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", "large", "small"]).map(drop)
}

/// A system waits until a node matches its `only`.
fn in_a_failover(cluster: &Cluster) -> Result<()> {
    let leaves_n3 = |name| {
        wait_for("the failover", BOOT_LIMIT, || match home(cluster, name) {
            Ok(node) if node != "n3" => Ok(node),
            other => Err(format!("{other:?}")),
        })
    };
    cluster.kill(NodeId::N3)?;
    leaves_n3("web")?;
    ensure!(home(cluster, "db")? == "n3", "db is on a node without its tag");
    says(cluster, "why db", "does not match --node-selector ssd=yes")?;
    says(cluster, "node set n1 ssd=yes", "n1")?;
    ensure!(leaves_n3("db")? == "n1", "db is on a node without its tag");
    Ok(())
}

/// Returns the current time as the field `at` of a window, in a zone that is some hours ahead of UTC.
pub(crate) fn time_of_day(hours_ahead: u64) -> Result<String> {
    let minutes = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 60 + hours_ahead * 60;
    Ok(format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60))
}

/// Creates and starts a floating system without disks.
fn create(cluster: &Cluster, words: &str) -> Result<()> {
    let line = format!("system create {words} --floating --memory 64MiB --start");
    cluster.run(NodeId::N1, &line.split(' ').collect::<Vec<_>>()).map(drop)
}

pub(crate) fn says(cluster: &Cluster, line: &str, wanted: &str) -> Result<()> {
    let output = cluster.acpctl(NodeId::N1, &line.split(' ').collect::<Vec<_>>())?;
    let said = output.stdout + &output.stderr;
    ensure!(said.contains(wanted), "{line}: the output is {said:?}, without {wanted:?}");
    Ok(())
}

/// Waits until one of these files in the control group of a guest begins with one of the values.
pub(crate) fn wait_for_cgroup(cluster: &Cluster, name: &str, files: [&str; 2], values: &[&str]) -> Result<()> {
    let read = || {
        let shown = objects::find(cluster.layout(NodeId::N1), "system", name)?.context("the system is declared")?;
        let groups = fs::read_to_string(format!("/proc/{}/cgroup", shown["status"]["pid"]))?;
        let content = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
            let folder = Path::new("/sys/fs/cgroup").join(controllers).join(group);
            files.into_iter().find_map(|file| fs::read_to_string(folder.join(file)).ok())
        });
        content.context("the guest has no such control group")
    };
    wait_for(&format!("{files:?} of {name} to be {values:?}"), BOOT_LIMIT, || match read() {
        Ok(content) if content.split_whitespace().next().is_some_and(|first| values.contains(&first)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
}
