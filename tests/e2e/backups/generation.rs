//! A guest gets a new generation ID whenever its disks go back in time, or are copied.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::Repository;
use crate::fixtures::world::World;

cases! {
    slow {
        a_revert_a_restore_and_a_clone_each_change_the_generation_id: changes;
    }
}

/// Reads the generation ID from the command line of a running system's QEMU.
pub(crate) fn generation_id(system: &Value) -> Result<String> {
    let line = fs::read_to_string(format!("/proc/{}/cmdline", system["status"]["pid"])).context("it does not run")?;
    let id = line.split('\0').find_map(|word| word.strip_prefix("vmgenid,guid="));
    id.map(str::to_owned).context("it has no generation ID")
}

fn changes(world: &World) -> Result<()> {
    let run = |command: &str| world.node.run(&command.split(' ').collect::<Vec<_>>());
    let at_next_start = |name: &str| {
        world.start_system(name)?;
        let id = generation_id(&world.node.json(&["system", "show", name])?)?;
        run(&format!("--yes system stop --force {name}")).map(|_output| id)
    };
    Repository::create(world, "ids", &world.scratch("ids")?)?;
    run("system create domain --memory 64MiB --disk root,size=8MiB")?;
    let mut seen = BTreeSet::from([at_next_start("domain")?]);
    run("snapshot create domain early")?;
    run("backup create ids/domain")?;
    ensure!(seen.contains(&at_next_start("domain")?), "a restart has changed the ID");
    for (command, name) in [
        ("--yes snapshot restore domain early", "domain"),
        ("--yes backup restore ids/domain", "domain"),
        ("system clone domain cloned", "cloned"),
        ("backup restore ids/domain --as restored", "restored"),
    ] {
        run(command)?;
        ensure!(seen.insert(at_next_start(name)?), "after `{command}`, {name} has an earlier ID");
    }
    run("--yes system delete --purge cloned restored domain")?;
    run("--yes backup restore ids/domain")?;
    ensure!(seen.insert(at_next_start("domain")?), "a system that was deleted has an earlier ID");
    world.delete("domain")?;
    run("--yes repository delete ids").map(drop)
}
