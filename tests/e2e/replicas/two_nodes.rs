//! A cluster of two nodes: the second keeps the log, and takes over with one command.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    process::Command,
};

use acp_dev_testkit::{node, wait_for};
use anyhow::{Result, ensure};

use super::{SPAWNED, contents, file};
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    failpoints::{Failpoints, Mode},
    run_in,
    world::{BOOT_LIMIT, LIMIT},
};

cases! {
    slow {
        the_survivor_of_a_power_cut_starts_its_systems: || run_in(Cluster::with_nodes(2)?, survivors);
        the_second_of_two_nodes_takes_over: || run_in(Cluster::with_nodes(2)?, takeover);
    }
}

/// Both nodes lose power, and only one returns: first the learner, then the voter. Each has a system with a backup.
fn survivors(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    let directory = cluster.scratch("nas")?;
    std::os::unix::fs::chown(&directory, Some(crate::backups::USER), None)?;
    cluster.run(n1, &["repository", "create", "nas", "--location", &directory.display().to_string()])?;
    let systems = [(n2, "wiki"), (n1, "db")];
    for (node, system) in systems {
        let parts = ["--on", node.name(), "--disk", "root,size=8MiB", "--memory", "64MiB", "--autostart", "--start"];
        cluster.run(n1, &[&["system", "create", system], &parts[..]].concat())?;
        cluster.run(n1, &["backup", "create", &format!("nas/{system}")])?;
    }
    cluster.kill(n1)?;
    cluster.kill(n2)?;
    for (node, system) in systems {
        cluster.turn_on(node)?;
        wait_for("the survivor to start its system", BOOT_LIMIT, || {
            let shown = cluster.json(node, &["system", "show", system]).map_err(|error| format!("{error:#}"))?;
            (shown["status"]["state"] == "running").then_some(()).ok_or(shown.to_string())
        })?;
        cluster.kill(node)?;
    }
    Ok(())
}

fn takeover(cluster: &Cluster) -> Result<()> {
    [after_a_failure, by_mistake, after_a_power_cut, from_a_backup, with_all_systems]
        .iter()
        .try_for_each(|step| step(cluster))
}

/// The only voter dies. It returns while it cannot reach the other node, and is a quorum by itself then.
fn after_a_failure(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    cluster.run(n1, &["system", "create", "db", "--on", "n1", "--disk", "root,size=16MiB", "--autostart"])?;
    let written =
        Command::new("qemu-io").args(["-c", "write -P 7 1M 1M"]).arg(file(cluster, n1, "db-root")?).output()?;
    ensure!(written.status.success(), "{written:?}");
    let data = contents(cluster, [file(cluster, n1, "db-root")?])?;
    cluster.run(n1, &["system", "start", "db"])?;
    cluster.run(n1, &["replica", "sync", "n2/db"])?;
    let refused = cluster.acpctl(n1, &["--yes", "node", "leave"])?;
    ensure!(refused.stderr.contains("is the only controller with a vote"), "the voter has left: {refused:?}");

    cluster.kill(n1)?;
    wait_for("health to name the command", LIMIT, || {
        let said = cluster.acpctl(n2, &["health"]).map_err(|error| format!("{error:#}"))?;
        said.stdout.contains("acpctl recover node n1").then_some(()).ok_or(format!("{said:?}"))
    })?;
    let unconfirmed = cluster.acpctl(n2, &["replica", "promote", "n2/db"])?;
    ensure!(unconfirmed.status != 0 && unconfirmed.stderr.contains("n1 is powered off"), "{unconfirmed:?}");
    cluster.run(n2, &["--yes", "replica", "promote", "n2/db", "--no-start"])?;
    ensure!(contents(cluster, [file(cluster, n2, "db-root")?])? == data, "the disk differs from that on n1");
    cluster.run(n2, &["system", "start", "db"])?;

    let points = Failpoints::open(cluster.layout(n1))?;
    points.arm(SPAWNED, Mode::Error, 1)?;
    cluster.cut("n1|n2")?;
    cluster.turn_on(n1)?;
    wait_for("the old voter to wait for the learner", BOOT_LIMIT, || {
        let log = cluster.log(n1, "hypervisor").map_err(|error| format!("{error:#}"))?;
        (log.contains("n2 may have taken over") || points.has_fired(SPAWNED)).then_some(()).ok_or(log)
    })?;
    cluster.heal()?;
    wait_for_return(cluster, n1)?;
    ensure!(!points.has_fired(SPAWNED), "the old voter has started a second guest");
    Ok(())
}

/// The operator takes over although the voter is only cut off. It stops its guest when the connection is back.
fn by_mistake(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    cluster.run(n2, &["replica", "sync", "n1/db"])?;
    let system = cluster.json(n2, &["system", "show", "db"])?;
    let qemu = cluster.unit(n2, &format!("qemu@{}", system["uid"].as_str().unwrap_or_default().replace('-', "")))?;
    cluster.cut("n1|n2")?;
    cluster.run(n1, &["--yes", "replica", "promote", "n1/db"])?;
    cluster.heal()?;
    wait_for_return(cluster, n2)?;
    ensure!(!qemu.is_alive(), "the system runs twice");
    let system = cluster.json(n2, &["system", "show", "db"])?;
    ensure!(system["spec"]["node"] == "n1", "{system}");
    Ok(())
}

/// Both nodes lose power, and only the learner returns. Its hub has never heard the voter.
fn after_a_power_cut(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    cluster.run(n1, &["replica", "sync", "n2/db"])?;
    cluster.kill(n2)?;
    cluster.kill(n1)?;
    cluster.turn_on(n2)?;
    wait_for("the replica to be listed", LIMIT, || {
        cluster.run(n2, &["replica", "show", "n2/db"]).map_err(|error| format!("{error:#}"))
    })?;
    let refused = cluster.acpctl(n2, &["--yes", "node", "remove", "n1"])?;
    // The hub refuses because of the system, or because it has already noticed that there is no quorum.
    let names_the_recovery = refused.status != 0 && refused.stderr.contains("acpctl recover node n1");
    ensure!(names_the_recovery, "the replica would be stranded: {refused:?}");
    cluster.run(n2, &["--yes", "replica", "promote", "n2/db"])?;
    cluster.turn_on(n1)?;
    wait_for_return(cluster, n1)
}

/// The voter dies with a system that has only a backup. A writer cannot restore its trusted interface.
fn from_a_backup(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    let directory = cluster.scratch("nas")?;
    std::os::unix::fs::chown(&directory, Some(crate::backups::USER), None)?;
    cluster.run(n2, &["repository", "create", "nas", "--location", &directory.display().to_string()])?;
    let parts = ["--disk", "root,size=8MiB", "--nic", "default,trusted=yes"];
    cluster.run(n2, &[&["system", "create", "wiki", "--on", "n2"], &parts[..]].concat())?;
    cluster.run(n2, &["backup", "create", "nas/wiki"])?;
    let key = cluster.json(n2, &["key", "create", "ci", "--scope", "write"])?;
    let mut copy =
        node::acpctl_command(cluster.layout(n2), &["--yes", "backup", "restore", "nas/wiki", "--as", "copy"]);
    let key_file = cluster.scratch("keys")?.join("ci");
    fs::write(&key_file, key["secret"].as_str().unwrap_or_default())?;
    fs::set_permissions(&key_file, Permissions::from_mode(0o600))?;
    let refused = copy.env("ACP_KEY_FILE", key_file).output()?;
    let reason = "needs the scope admin: it has nics.default.trusted";
    ensure!(String::from_utf8_lossy(&refused.stderr).contains(reason), "{refused:?}");

    cluster.kill(n2)?;
    wait_for("the loss of the quorum to be noticed", LIMIT, || {
        let said = cluster.acpctl(n1, &["hub", "status"]).map_err(|error| format!("{error:#}"))?;
        said.stdout.contains("the only voter, n2, does not answer").then_some(()).ok_or(said.stdout)
    })?;
    cluster.run(n1, &["backup", "list", "nas/wiki"])?;
    cluster.run(n1, &["--yes", "backup", "restore", "nas/wiki", "--on", "n1", "--start"])?;
    let system = cluster.json(n1, &["system", "show", "wiki"])?;
    ensure!(system["spec"]["node"] == "n1", "{system}");
    Ok(())
}

/// The voter dies again, and one command restores the quorum and its running system.
fn with_all_systems(cluster: &Cluster) -> Result<()> {
    let (n1, n2) = (NodeId::N1, NodeId::N2);
    cluster.turn_on(n2)?;
    wait_for_return(cluster, n2)?;
    cluster.run(n1, &["backup", "create", "nas/wiki"])?;
    cluster.kill(n1)?;
    wait_for("a complete plan", BOOT_LIMIT, || {
        let said = cluster.acpctl(n2, &["recover", "node", "n1", "--plan"]).map_err(|error| format!("{error:#}"))?;
        (said.status == 0 && said.stderr.contains("n2 becomes the only voter")).then_some(()).ok_or(format!("{said:?}"))
    })?;
    let said = cluster.run(n2, &["--yes", "recover", "node", "n1"])?;
    ensure!(said.contains("wiki runs on n2 from its backup in nas"), "{said}");
    Ok(())
}

/// Waits until the old voter is the learner, and has put its disk aside.
fn wait_for_return(cluster: &Cluster, old: NodeId) -> Result<()> {
    wait_for("the old voter to become the learner", BOOT_LIMIT, || {
        let status = cluster.json(old, &["hub", "status"]).map_err(|error| format!("{error:#}"))?;
        let mut voters = status["voters"].as_array().into_iter().flatten();
        voters.any(|one| one["name"] == old.name() && one["role"] == "learner").then_some(()).ok_or(status.to_string())
    })?;
    wait_for("the old voter to keep its disk aside", LIMIT, || {
        let listed =
            cluster.run(old, &["--node", old.name(), "volume", "list"]).map_err(|error| format!("{error:#}"))?;
        listed.contains("db-root-superseded").then_some(()).ok_or(listed)
    })
}
