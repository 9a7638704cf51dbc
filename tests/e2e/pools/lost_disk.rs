//! The disk of a pool is replaced by an empty one.

use std::fs;

use acp_dev_testkit::{
    guard::{self, Options},
    objects, wait_for,
};
use anyhow::{Result, ensure};

use crate::{
    backups::Repository,
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        a_system_returns_with_its_identity_after_its_pool_has_lost_its_disk: recovers;
    }
    slow {
        a_system_whose_start_waits_for_its_lost_disk_is_recovered: after_a_boot;
    }
}

fn recovers(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    Repository::create(world, "vault", &world.scratch("vault")?)?;
    run("pool create mortal")?;
    run("system create phoenix --memory 64MiB --disk root,size=1MiB --disk data,size=1MiB,pool=mortal")?;
    run("system create ashes --memory 64MiB --disk root,size=1MiB,pool=mortal")?;
    run("backup create vault/phoenix")?;
    let (before, directory) = (world.show("phoenix")?, objects::pool_dir(world.node.layout(), "mortal")?);
    fs::rename(&directory, directory.with_extension("dead"))?;
    fs::remove_dir_all(directory.with_extension("dead"))?;
    wait_for("the pool to fail", LIMIT, || match run("backup restore vault/phoenix --plan") {
        Err(error) if format!("{error:#}").contains("acpctl recover pool mortal") => Ok(()),
        other => Err(format!("{other:?}")),
    })?;

    let said = world.node.acpctl(&["--yes", "recover", "pool", "mortal"])?;
    ensure!(said.status != 0 && said.stderr.contains("ashes: it has no backup"), "{said:?}");
    let after = world.show("phoenix")?;
    ensure!((&after.uid, &after.spec) == (&before.uid, &before.spec), "the system has changed");
    ensure!(directory.join("volumes/phoenix-data.qcow2").exists(), "its disk is missing: {said:?}");
    run("--yes system delete --purge ashes")?;
    ensure!(run("recover pool mortal --plan")?.contains("lacks no disk"), "something is left to recover");

    // A volume that survives its system does not block the restore.
    run("--yes system set phoenix --unset disk.data")?;
    run("--yes system delete --purge phoenix")?;
    run("backup restore vault/phoenix")?;
    ensure!(world.show("phoenix")?.spec["disks"]["data"]["volume"] == "phoenix-data-2", "it has the old volume");
    run("--yes system delete --purge phoenix")?;
    run("--yes volume delete --purge mortal/phoenix-data")?;
    run("--yes pool delete mortal")?;
    run("--yes repository delete vault").map(drop)
}

fn after_a_boot(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    Repository::create(world, "vault", &world.scratch("vault")?)?;
    run("pool create mortal")?;
    run("system create phoenix --memory 64MiB --disk root,size=1MiB,pool=mortal --stop-timeout 1s --autostart")?;
    run("backup create vault/phoenix")?;
    let directory = objects::pool_dir(world.node.layout(), "mortal")?;
    world.node.shut_down()?;
    fs::remove_dir_all(&directory)?;
    // Without this file, the hypervisor concludes that the host has booted.
    fs::remove_file(world.node.layout().state().join("hypervisor/boot"))?;
    // The node does not get ready while a pool has failed.
    guard::ensure(world.node.layout(), &Options { node: "n1".to_owned(), host_network: false })?;
    wait_for("the pool to fail", LIMIT, || run("recover pool mortal --plan").map_err(|error| format!("{error:#}")))?;
    run("--yes recover pool mortal")?;
    wait_for("its status to arrive", LIMIT, || {
        let shown = world.node.json(&["system", "show", "phoenix"]).map_err(|error| format!("{error:#}"))?;
        (shown["status"]["state"] == "running").then_some(()).ok_or(shown.to_string())
    })
}
