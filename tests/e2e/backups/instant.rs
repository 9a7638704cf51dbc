//! A guest starts from its backup, and fetches its disks while processes are killed.

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use super::{FREE, Repository, holds, write};
use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    world::{BOOT_LIMIT, World},
};

cases! {
    slow {
        a_guest_boots_from_its_backup_while_processes_die: survives;
    }
}

fn survives(world: &World) -> Result<()> {
    let nas = Repository::create(world, "quick", &world.scratch("quick")?)?;
    let run = |arguments: &[&str]| world.node.run(arguments);
    world.create("lost")?;
    // Parts without data must be skipped.
    run(&["system", "set", "lost", "--disk", "data,size=64MiB", "--disk", "huge,size=16GiB"])?;
    world.start_system("lost")?;
    world.wait_greeting("lost", 1)?;
    write(&mut world.terminal("lost")?, "before")?;
    run(&["backup", "create", "quick/lost"])?;
    run(&["--yes", "system", "delete", "--purge", "--force", "lost"])?;

    // The daemon stands still before it begins to fetch, so the guest boots from the repository.
    let points = Failpoints::open(world.node.layout())?;
    points.arm("backup.instant.started", Mode::Stop, 1)?;
    run(&["backup", "restore", "quick/lost", "--start", "--no-wait"])?;
    wait_for("the guest to start", BOOT_LIMIT, || {
        points.has_fired("backup.instant.started").then_some(()).ok_or("not yet")
    })?;
    let refused = world.node.acpctl(&["snapshot", "create", "lost", "early"])?;
    ensure!(refused.stderr.contains("still being restored"), "an incomplete disk was frozen: {refused:?}");
    let unmarked = world.node.acpctl(&["system", "set", "lost", "--unset", "disk.root.restoring"])?;
    ensure!(unmarked.stderr.contains("only the restore changes this"), "{unmarked:?}");
    let mistyped = world.node.acpctl(&["system", "set", "lost", "--unset", "disk.root.iosp"])?;
    ensure!(mistyped.stderr.contains("root has no setting"), "{mistyped:?}");
    let deleted = world.node.acpctl(&["--yes", "repository", "delete", "quick"])?;
    ensure!(deleted.status != 0 && deleted.stderr.contains("lost"), "the system lost its repository: {deleted:?}");
    world.node.unit_process("backup-worker@quick")?.signal(Signal::KILL)?;
    points.arm("backup.instant.fetched", Mode::Kill, 1)?;
    let away = nas.directory.with_extension("away");
    std::fs::rename(&nas.directory, &away)?;
    world.node.unit_process("backup")?.signal(Signal::KILL)?;
    let explained = wait_for("the job to name the repository", BOOT_LIMIT, || {
        let jobs = run(&["-o", "json", "job", "list"]).map_err(|error| format!("{error:#}"))?;
        if jobs.contains("the restore needs repository quick") { Ok(()) } else { Err(jobs) }
    });
    std::fs::rename(&away, &nas.directory)?;
    explained?;
    world.wait_greeting("lost", 1)?;
    let mut inside = world.terminal("lost")?;
    inside.write(b"\rfor at in 10 2048; do echo after | dd of=/dev/vdb seek=$at conv=notrunc,fsync 2>&-; done; echo wrote-$((1+1))\r")?;
    inside.wait_for_text("wrote-2", BOOT_LIMIT)?;
    wait_for("the disks to be complete", BOOT_LIMIT, || {
        let spec = world.show("lost").map_err(|error| format!("{error:#}"))?.spec.to_string();
        if spec.contains("restoring") { Err(spec) } else { Ok(()) }
    })?;
    ensure!(points.has_fired("backup.instant.fetched"), "the daemon was not killed after the copy");
    drop((points, inside));
    ensure!(world.show("lost")?.status["pending"].as_array().is_none_or(Vec::is_empty), "a restart is pending");
    run(&["snapshot", "create", "lost", "complete"])?;
    world.stop_system("lost")?;
    run(&["--yes", "system", "set", "lost", "--unset", "disk.huge"])?;
    let disks = nas.present("lost")?;
    holds(&disks["root"], FREE, "before")?;
    holds(&disks["data"], 9, "before")?;
    holds(&disks["data"], 10, "after")?;
    world.delete("lost")?;
    run(&["--yes", "volume", "delete", "--purge", "default/lost-huge"])?;

    let screen = world.scratch("screens")?.join("lost.png");
    let screen_text = screen.to_str().context("a path in UTF-8")?;
    let tested = run(&["backup", "test", "quick/lost", "--screenshot", screen_text])?;
    ensure!(tested.contains("works") && screen.exists(), "{tested}");
    let failed = world.node.acpctl(&["backup", "test", "quick/lost", "--expect", "never", "--within", "1s"])?;
    ensure!(failed.status != 0 && failed.stderr.contains("did not print"), "{failed:?}");
    ensure!(world.show("lost-test").is_err(), "the copy was not deleted");
    run(&["--yes", "repository", "delete", "quick"]).map(drop)
}
