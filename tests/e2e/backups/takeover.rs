//! Systems of a failed node continue from their backups on another node, and the failed node returns.

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use super::USER;
use crate::{
    containers,
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        world::{BOOT_LIMIT, LIMIT},
    },
    replicas::{contents, file},
};

cases! {
    slow {
        another_node_takes_systems_over_from_their_backups: takes_over;
    }
}

/// A container and a virtual machine.
const SYSTEMS: [&str; 2] = ["wiki", "ledger"];

/// Failpoint that every start passes once it may use its disks.
const OPENED: &str = "hypervisor.start.volumes-opened";

/// Runs a command on n1 until it succeeds.
fn eventually(cluster: &Cluster, command: &str) -> Result<String> {
    let words: Vec<&str> = command.split(' ').collect();
    wait_for(command, BOOT_LIMIT, || cluster.run(NodeId::N1, &words).map_err(|error| format!("{error:#}")))
}

/// Creates the systems on n2, and backs them up. Returns the disk of the virtual machine.
fn prepare(cluster: &Cluster) -> Result<Vec<Vec<u8>>> {
    let run = |command: &str| cluster.run(NodeId::N1, &command.split(' ').collect::<Vec<_>>());
    let (directory, image) = (cluster.scratch("takeover")?, cluster.scratch("wiki")?);
    std::os::unix::fs::chown(&directory, Some(USER), None)?;
    eventually(cluster, &format!("repository create spare --location {}", directory.display()))?;
    containers::make_image(&image)?;
    containers::tool(&image, "tar", &["-C", "image", "-cf", "box.tar", "."])?;
    run(&format!("image import wiki {}", image.join("box.tar").display()))?;
    let create = "system create wiki --on n2 --image wiki --memory 64MiB --network default --autostart --start --disk \
                  data,size=16MiB,mount=/data --command";
    cluster.run(NodeId::N1, &create.split(' ').chain(["busybox sleep 9999"]).collect::<Vec<_>>())?;
    run("system create ledger --on n2 --memory 64MiB --disk root,size=8MiB --autostart")?;
    let disk = file(cluster, NodeId::N2, "ledger-root")?;
    containers::tool(&image, "qemu-io", &["-c", "write -P 7 1M 1M", disk.to_str().context("UTF-8")?])?;
    eventually(cluster, "system exec wiki -- busybox touch /data/saved")?;
    run("backup create spare/wiki")?;
    let images = run("backup list spare/image/wiki")?;
    ensure!(images.lines().count() == 2, "its image is stored too: {images}");
    run("backup create spare/ledger")?;
    run("system exec wiki -- busybox touch /data/lost")?;
    let saved = contents(cluster, [disk])?;
    run("system start ledger")?;
    Ok(saved)
}

fn takes_over(cluster: &Cluster) -> Result<()> {
    let run = |command: &str| cluster.run(NodeId::N1, &command.split(' ').collect::<Vec<_>>());
    let refusal = |command: &str| run(command).err().map(|error| format!("{error:#}")).unwrap_or_default();
    let identity = || {
        let shown = cluster.json(NodeId::N1, &["system", "show", "wiki"])?;
        anyhow::Ok((shown["uid"].clone(), shown["spec"]["nics"].clone()))
    };
    let (disk, before) = (prepare(cluster)?, identity()?);
    let refused = refusal("--yes backup restore spare/wiki --on n3");
    ensure!(refused.contains("is on node n2"), "a system ran twice: {refused}");

    cluster.kill(NodeId::N2)?;
    eventually(cluster, "backup list spare/wiki")?;
    let refused = refusal("--yes backup restore spare/wiki");
    ensure!(refused.contains("add --on NODE"), "{refused}");
    eventually(cluster, "--yes backup restore spare/wiki --on n3 --start")?;
    run("--yes backup restore spare/ledger --on n1")?;
    let files = eventually(cluster, "system exec wiki -- busybox ls /data")?;
    ensure!(files.contains("saved") && !files.lines().any(|name| name == "lost"), "{files}");
    ensure!(identity()? == before, "the system has another id or other addresses");
    ensure!(contents(cluster, [file(cluster, NodeId::N1, "ledger-root")?])? == disk, "the disk differs");
    run("backup create spare/wiki")?;
    let history = cluster.json(NodeId::N1, &["backup", "list", "spare/wiki"])?;
    ensure!(history.as_array().is_some_and(|all| all.len() == 2), "{history}");

    // The old node returns without a quorum, so it still believes that it has the systems.
    let points = Failpoints::open(cluster.layout(NodeId::N2))?;
    points.arm(OPENED, Mode::Error, 1)?;
    cluster.cut("n2|n1,n3")?;
    cluster.turn_on(NodeId::N2)?;
    wait_for("the old node to find the takeovers in the repository", BOOT_LIMIT, || {
        let log = cluster.log(NodeId::N2, "hypervisor").map_err(|error| format!("{error:#}"))?;
        let waits = |name: &&str| log.contains(&format!("from a backup; if it is not: acpctl system start {name}"));
        (SYSTEMS.iter().all(waits) || points.has_fired(OPENED)).then_some(()).ok_or(log)
    })?;
    cluster.heal()?;
    cluster.wait_united()?;
    let superseded = wait_for("the old node to keep its disks aside", LIMIT, || {
        let mut names = cluster.names(NodeId::N2, "volume").map_err(|error| format!("{error:#}"))?;
        names.retain(|name| name.contains("superseded") && SYSTEMS.iter().any(|system| name.contains(system)));
        // The container has a second disk for its own files.
        if names.len() == SYSTEMS.len() + 1 { Ok(names) } else { Err(format!("{names:?}")) }
    })?;
    ensure!(!points.has_fired(OPENED), "the old node has started a second guest");
    drop(points);

    for volume in &superseded {
        cluster.run(NodeId::N2, &["--yes", "volume", "delete", "--purge", volume])?;
    }
    run("--yes system delete --purge --force wiki ledger")?;
    run("--yes image delete wiki")?;
    run("--yes repository delete spare").map(drop)
}
