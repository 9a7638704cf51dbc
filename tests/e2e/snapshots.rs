//! Snapshots of a running guest: scheduled ones, and more of them than a disk can have layers.

mod clones;

use std::fs;

use acp_dev_testkit::{objects, terminal::Terminal, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    world::{LIMIT, World},
};

cases! {
    gate {
        a_revert_restores_memory_and_disk: with_memory;
    }
    slow {
        a_running_guest_can_have_more_snapshots_than_layers: one_a_day;
        a_live_merge_survives_a_crash_at_any_step: killed_merges;
    }
}

/// Sector behind the files of the demo guest's disk.
const FREE: u32 = 131_000;

fn with_memory(world: &World) -> Result<()> {
    world.create("days")?;
    world.start_system("days")?;
    world.wait_greeting("days", 1)?;
    goes_on_where_it_stood(world, world.terminal("days")?)
}

/// After a revert, the guest continues with its memory and its disk from the same moment. It has not booted again.
fn goes_on_where_it_stood(world: &World, mut inside: Terminal) -> Result<()> {
    let write = |word: &str| format!("echo {word} | dd of=/dev/vda seek={FREE} conv=notrunc,fsync 2>&-");
    inside.write(format!("\rknown=$((40+2)); {}; echo stood-$known\r", write("then")).as_bytes())?;
    inside.wait_for_text("stood-42", LIMIT)?;
    world.node.run(&["snapshot", "create", "days", "stood", "--memory"])?;
    let kept = world.node.json(&["snapshot", "show", "days/stood"])?;
    ensure!(kept["status"]["consistency"] == "memory", "{kept}");
    inside.write(format!("\rknown=no; {}; echo later-$((1+1))\r", write("late")).as_bytes())?;
    inside.wait_for_text("later-2", LIMIT)?;
    world.stop_system("days")?;
    world.node.run(&["--yes", "snapshot", "restore", "days", "stood"])?;
    let read = format!(
        "\recho 3 > /proc/sys/vm/drop_caches; echo $known-$(dd if=/dev/vda skip={FREE} count=1 2>&- | head -c 4)\r"
    );
    let mut inside = world.terminal("days")?;
    inside.write(read.as_bytes())?;
    inside.wait_for_text("42-then", LIMIT)?;
    world.node.run(&["--yes", "snapshot", "delete", "days/stood"]).map(drop)
}

/// Number of consecutive snapshots. A volume has at most 16 layers, and two of them exist from the start.
const DAYS: u32 = 16;

/// Each snapshot is deleted before the next one is taken, and the guest writes in between.
fn one_a_day(world: &World) -> Result<()> {
    world.create("days")?;
    world.start_system("days")?;
    world.wait_greeting("days", 1)?;
    let wrong = world.refused(&["schedule", "create", "hourly", "--systems", "stat=running"], 64)?;
    ensure!(wrong.contains("systems: a system has no \"stat\""), "unexpected output: {wrong:?}");
    world.node.run(&["schedule", "create", "hourly", "--systems", "days", "--every", "1h", "--keep", "1"])?;
    wait_for("the first one by the clock, which comes at once", LIMIT, || {
        let all = world.node.json(&["snapshot", "list"]).map_err(|error| format!("{error:#}"))?;
        let mut names = all.as_array().into_iter().flatten().filter_map(|snapshot| snapshot["name"].as_str());
        if names.any(|name| name.starts_with("days/hourly-")) { Ok(()) } else { Err(all.to_string()) }
    })?;
    let pid = world.show("days")?.status["pid"].clone();
    let mut inside = world.terminal("days")?;
    for day in 1..=DAYS {
        write_day(&mut inside, day)?;
        world.node.run(&["snapshot", "create", "days", "day"])?;
        world.node.run(&["--yes", "snapshot", "delete", "days/day"])?;
    }
    read_days(&mut inside, DAYS)?;
    let status = world.show("days")?.status;
    ensure!(status["pid"] == pid && status["reason"] == "", "the guest ran on: {status}");
    goes_on_where_it_stood(world, inside)?;
    world.stop_system("days")?;
    world.start_system("days")?;
    world.wait_greeting("days", 2)?;
    read_days(&mut world.terminal("days")?, DAYS)?;
    let schedule = world.node.json(&["schedule", "show", "hourly"])?;
    ensure!(schedule["status"]["taken_ms"].as_u64() > Some(0) && schedule["status"]["reason"] == "", "{schedule}");
    world.node.run(&["--yes", "schedule", "delete", "hourly"])?;
    world.stop_system("days")?;
    world.delete("days")
}

/// Writes the number of a day to a sector of its own.
fn write_day(inside: &mut Terminal, day: u32) -> Result<()> {
    let sector = FREE - 1_000 + day;
    let write = format!(
        "\recho day-{day}- | dd of=/dev/vda seek={sector} conv=notrunc,fsync 2>&-; echo wrote-$(({day}+1000))\r"
    );
    inside.write(write.as_bytes())?;
    inside.wait_for_text(&format!("wrote-{}", day + 1_000), LIMIT).map(drop)
}

/// Checks that the disk contains the sectors of all days. Drops the guest's cache first.
fn read_days(inside: &mut Terminal, days: u32) -> Result<()> {
    let first = FREE - 1_000 + 1;
    let read = format!(
        "\recho 3 > /proc/sys/vm/drop_caches; echo found-$(dd if=/dev/vda skip={first} count={days} 2>&- | tr -d '\\0' | \
         awk '$0 == \"day-\" NR \"-\"' | wc -l)-days\r"
    );
    inside.write(read.as_bytes())?;
    inside.wait_for_text(&format!("found-{days}-days"), LIMIT).map(drop)
}

/// Frozen layers of a volume whose next snapshot needs a merge: 16 files without the image and the top layer.
const FROZEN_MAX: usize = 14;

/// Snapshots that are kept during [`killed_merges`], so that few others fill the chain.
const KEPT: u32 = 10;

/// Steps in QEMU of a merge below a layer that is not the top.
const MERGE_STEPS: usize = 13;

/// The vmm, the hypervisor and the pool's worker are killed at each step of a live merge. The guest keeps running and
/// keeps its data, and later snapshots merge layers again.
fn killed_merges(world: &World) -> Result<()> {
    world.create("merges")?;
    world.start_system("merges")?;
    world.wait_greeting("merges", 1)?;
    let system = world.show("merges")?;
    let volumes = objects::pool_dir(world.node.layout(), "default")?.join("volumes");
    let frozen = || -> Result<usize> {
        let names = fs::read_dir(&volumes)?.flatten().map(|file| file.file_name().display().to_string());
        Ok(names.filter(|name| name.starts_with("merges-root@") && name.ends_with(".qcow2")).count())
    };
    let mut day = 0;
    let mut snapshot = |name: &str| -> Result<()> {
        day += 1;
        write_day(&mut world.terminal("merges")?, day)?;
        world.node.run(&["snapshot", "create", "merges", name]).map(drop)
    };
    let delete = || world.node.run(&["--yes", "snapshot", "delete", "merges/day"]).map(drop);
    (0..KEPT).try_for_each(|number| snapshot(&format!("kept-{number}")))?;

    let points = Failpoints::open(world.node.layout())?;
    let steps = (1..=MERGE_STEPS).map(|step| ("vmm.apply.stepped", step));
    let others = ["vmm.apply.job-started", "hypervisor.merge.written", "storage-worker.merge.online"];
    for (point, pass) in steps.chain(others.map(|point| (point, 1))) {
        let mut round = || -> Result<()> {
            for _layer in frozen()?..FROZEN_MAX {
                snapshot("day").and_then(|()| delete())?;
            }
            points.arm(point, Mode::Kill, pass)?;
            let interrupted = snapshot("day");
            ensure!(points.has_fired(point), "nothing was killed: {interrupted:?}");
            points.disarm(point)?;
            wait_for("a snapshot that merges the layers", LIMIT, || {
                restart_failed_units(world).map_err(|error| format!("{error:#}"))?;
                // The interrupted snapshot may have succeeded.
                drop(delete());
                snapshot("day").and_then(|()| delete()).map_err(|error| format!("{error:#}"))?;
                frozen().ok().filter(|count| *count < FROZEN_MAX).ok_or("no layers were merged".to_owned())
            })
            .map(drop)
        };
        round().with_context(|| format!("killed at {point}, pass {pass}"))?;
    }
    drop(points);

    read_days(&mut world.terminal("merges")?, day)?;
    let status = world.show("merges")?.status;
    ensure!(status["pid"] == system.status["pid"], "the guest was restarted: {status}");
    world.stop_system("merges")?;
    world.start_system("merges")?;
    world.wait_greeting("merges", 2)?;
    read_days(&mut world.terminal("merges")?, day)?;
    world.stop_system("merges")?;
    world.delete("merges")
}

/// Starts killed units immediately. After several failures, the framework would wait longer.
fn restart_failed_units(world: &World) -> Result<()> {
    for unit in world.units()?.iter().filter(|unit| unit["status"]["state"] == "backoff") {
        world.call("framework", "acp.framework.StartUnit", json!({ "name": unit["name"] }))?;
    }
    Ok(())
}
