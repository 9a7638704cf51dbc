//! Placement while n2 and n3 have a newer QEMU than n1.

use std::fs;

use acp_dev_fixtures::qemu;
use acp_dev_testkit::{guard, wait_for};
use anyhow::{Result, ensure};

use super::{balance::says, spread::home};
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::BOOT_LIMIT,
};

cases! {
    slow {
        why_and_move_agree_on_nodes_with_different_versions: story;
    }
}

fn story(cluster: &Cluster) -> Result<()> {
    ensure!(!qemu::is_recent()?, "unmet need: a QEMU before version 10");
    let run = |line: &str| cluster.run(NodeId::N1, &line.split(' ').collect::<Vec<_>>());
    let eventually = |line: &str, wanted: &str| {
        wait_for(wanted, BOOT_LIMIT, || says(cluster, line, wanted).map_err(|error| format!("{error:#}")))
    };
    // The rule `stuck` holds back its problem for five minutes.
    for node in [NodeId::N1, NodeId::N2, NodeId::N3] {
        fs::write(cluster.layout(node).etc().join("monitor.toml"), "haste = 30\n")?;
    }
    run("service restart monitor")?;
    for (node, name) in [(NodeId::N2, "n2"), (NodeId::N3, "n3")] {
        guard::use_packages(cluster.layout(node), &qemu::backport()?)?;
        cluster.kill(node)?;
        cluster.start_again(node)?;
        eventually(&format!("--node {name} status"), "QEMU 10")?;
    }

    // n1 could take it in a failover, so it gets a machine type that n1 has.
    run("system create old --on n3 --floating --memory 64MiB --start")?;
    says(cluster, "-o json system show old", "pc-q35-7.2")?;
    eventually("why old", "older than that of the current node")?;
    says(cluster, "system move old n1", "older than that of the current node")?;
    run("system move old")?;
    ensure!(home(cluster, "old")? == "n2", "the guest is not on the only node that can take it");

    run("network create local --nodes n3")?;
    run("system create alone --on n3 --memory 64MiB --nic local --machine pc-q35-7.2")?;
    wait_for("the rule stuck", BOOT_LIMIT, || {
        says(cluster, "health", "no other node could take it: n1 has no network local")
            .map_err(|error| format!("{error:#}"))
    })?;
    run("network set local --nodes n2,n3")?;
    wait_for("the problem to end", BOOT_LIMIT, || match says(cluster, "health", "no other node could take it") {
        Ok(()) => Err("it is still reported".to_owned()),
        Err(_absent) => Ok(()),
    })
}
