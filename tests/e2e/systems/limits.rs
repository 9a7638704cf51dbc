//! Tests of requests that exceed the resources of a node.

use std::{collections::BTreeSet, fs};
use std::{path::Path, process::Command};

use acp_dev_testkit::process;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::world::{BOOT_LIMIT, LIMIT, World};

cases! {
    slow {
        a_guest_with_twelve_snapshots_stays_within_its_memory_limit: many_layers;
        a_start_without_enough_memory_is_refused: lack_of_memory;
        a_disk_can_bypass_the_page_cache_and_grow: cache_and_size;
    }
}

/// Flag of open(2) on x86-64.
const O_DIRECT: u32 = 0o40000;

fn lack_of_memory(world: &World) -> Result<()> {
    let more = world.refused(&["system", "create", "giant", "--image", "demo", "--memory", "4TiB"], 64)?;
    ensure!(more.contains(", but node"), "more than the node has is taken, or refused for something else: {more:?}");
    // The total memory of the host is never free.
    let host = fs::read_to_string("/proc/meminfo")?;
    let kib: u64 = host.split_whitespace().nth(1).context("/proc/meminfo begins with the total memory")?.parse()?;
    let memory = format!("{}MiB", kib / 1024);
    world.node.run(&["system", "create", "giant", "--image", "demo", "--memory", &memory])?;
    let links = world.node.layout().namespace().links()?;
    let said = world.refused(&["system", "start", "giant"], 5)?;
    ensure!(said.contains("memory"), "the error does not name the missing resource: {said:?}");
    let status = world.wait_state("giant", "stopped", LIMIT)?;
    ensure!(status["pid"].is_null(), "it has a process: {status}");
    let qemu = world.node.processes().into_iter().find(|found| process::command_line(found.pid).contains("giant"));
    ensure!(qemu.is_none(), "a process is left behind");
    ensure!(world.node.layout().namespace().links()? == links, "a link is left behind");
    world.delete("giant")
}

fn cache_and_size(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    run(
        "system create two --memory 64MiB --disk direct,size=1GiB,cache=none --disk cached,size=1GiB,cache=writeback --start",
    )?;
    let process = Path::new("/proc").join(world.show("two")?.status["pid"].to_string());
    let mut modes = BTreeSet::new();
    for entry in fs::read_dir(process.join("fd"))?.flatten() {
        let Ok(file) = fs::read_link(entry.path()) else { continue };
        let Some(disk) = ["direct", "cached"].into_iter().find(|disk| file.ends_with(format!("two-{disk}.qcow2")))
        else {
            continue;
        };
        let info = fs::read_to_string(process.join("fdinfo").join(entry.file_name()))?;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).context("a descriptor has flags")?;
        modes.insert((disk, u32::from_str_radix(flags.trim(), 8)? & O_DIRECT != 0));
    }
    ensure!(
        modes.contains(&("direct", true)) && !modes.contains(&("cached", true)),
        "disks and their direct I/O: {modes:?}"
    );
    let said = run("system set two --disk direct,size=2GiB")?;
    ensure!(said.contains("growpart"), "it does not say how the guest uses the space: {said}");
    run("--yes system delete --purge --force two").map(drop)
}

/// A small guest reads a large disk with twelve snapshots, so that QEMU fills the table cache of every layer.
fn many_layers(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    run("system create deep --image demo --memory 128MiB --disk data,size=256GiB")?;
    let mut find = Command::new("find");
    let found = find.arg(world.node.layout().state()).args(["-name", "deep-data.qcow2"]).output()?.stdout;
    let top = String::from_utf8(found)?;
    for round in 1..=12 {
        write_into_every_table(Path::new(top.trim()), round)?;
        run(&format!("snapshot create deep s{round}"))?;
    }
    world.start_system("deep")?;
    let pid = world.show("deep")?.status["pid"].take();
    let mut terminal = world.terminal("deep")?;
    terminal.wait_for_text("Welcome to ACP", BOOT_LIMIT)?;
    let read = "dd if=/dev/vdb bs=4k count=1 skip=$((i*131072+4096)) of=/dev/null 2>/dev/null || break";
    terminal.write(format!("\rfor i in $(seq 0 511); do {read}; done; echo read-$i\r").as_bytes())?;
    let answer = terminal.wait_for_text("read-511", BOOT_LIMIT);
    let status = world.show("deep")?.status;
    ensure!(status["pid"] == pid, "the guest has not survived: {status}");
    answer?;
    run("--yes system delete --purge --force deep").map(drop)
}

/// Writes one block into every 512 MiB of a layer, as a guest would have between two snapshots.
fn write_into_every_table(layer: &Path, round: u64) -> Result<()> {
    let writes =
        (0..512_u64).flat_map(|table| ["-c".to_owned(), format!("write -z {} 64k", (table << 29) + (round << 16))]);
    let written = Command::new("qemu-io").args(["-t", "unsafe", "-f", "qcow2"]).args(writes).arg(layer).output()?;
    ensure!(written.status.success(), "qemu-io: {}", String::from_utf8_lossy(&written.stderr));
    Ok(())
}
