//! Tests of a system from its creation to its deletion.

use std::{net::SocketAddr, process::Command, time::Duration};

use acp_dev_testkit::{http, process, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        a_system_is_created_started_reset_shut_down_and_deleted: whole_life;
    }
    slow {
        a_running_system_gets_new_devices_at_once_and_memory_with_a_reboot: changes;
        stop_ends_the_guest_immediately: stop;
    }
}

fn whole_life(world: &World) -> Result<()> {
    world.create("life")?;
    let shown = world.show("life")?;
    ensure!(shown.status["state"] == "stopped", "a new system is {}", shown.status);
    let (mac, address) = (&shown.spec["nics"]["default"]["mac"], &shown.spec["nics"]["default"]["address"]);
    ensure!(mac.as_str().is_some_and(|mac| mac.starts_with("52:54:00:")), "its MAC is {mac}");
    wait_name(world, "life.acp.internal", address.as_str())?;

    world.start_system("life")?;
    let status = world.wait_state("life", "running", LIMIT)?;
    let pid = i32::try_from(status["pid"].as_i64().context("a running system has a process")?)?;
    let line = process::command_line(pid);
    ensure!(
        line.split(' ').collect::<Vec<_>>().windows(2).any(|pair| pair[0] == "-name" && pair[1].starts_with("life")),
        "{line}"
    );

    let greeted_from = world.wait_greeting("life", 1)?;
    ensure!(*address == json!(greeted_from.to_string()), "it was given {address} and uses {greeted_from}");
    let page = world.page(greeted_from)?;
    ensure!(page.contains("<h1>life</h1>"), "its page is {page}");

    world.node.run(&["system", "set", "life", "--nic", "default,forward.web=8080:80"])?;
    wait_for("the node's port to lead to the page", LIMIT, || {
        let gateway = SocketAddr::from(([10, 77, 0, 1], 8080));
        let page = world.node.layout().namespace().run(|| http::fetch(gateway, "/", ""));
        let page = page.map_err(|error| format!("{error:#}"))?;
        if page.contains("<h1>life</h1>") { Ok(()) } else { Err(page) }
    })?;

    world.start_system("life").context("starting a running system must succeed")?;
    ensure!(world.show("life")?.status["pid"] == json!(pid), "a second start made another process");
    world.node.run(&["--yes", "system", "reset", "life"])?;
    world.wait_greeting("life", 2).context("after the reset it boots again")?;
    ensure!(world.show("life")?.status["pid"] == json!(pid), "a reset made another process");

    world.node.run(&["--yes", "system", "shutdown", "life"])?;
    let status = world.wait_state("life", "stopped", LIMIT)?;
    ensure!(status["exit"] == "guest_poweroff", "after a shutdown its exit is {}", status["exit"]);
    world.delete("life")?;
    world.refused(&["system", "show", "life"], 2)?;
    let volumes = world.node.json(&["volume", "list"])?;
    ensure!(!volumes.to_string().contains("life"), "its disk is still there: {volumes}");
    wait_name(world, "life.acp.internal", None)
}

/// Maximum time until a name resolves to the new state, under other load. Without load, it is 2 s.
const NAME_LIMIT: Duration = Duration::from_secs(20);

/// Waits until the node's DNS server returns this address, or reports that the name does not exist.
fn wait_name(world: &World, name: &str, address: Option<&str>) -> Result<()> {
    let ask = || Command::new("busybox").args(["nslookup", name, "127.0.0.99"]).output();
    wait_for(&format!("{name} to be {address:?}"), NAME_LIMIT, || {
        let answer = world.node.layout().namespace().run(|| Ok(ask()?)).map_err(|error| format!("{error:#}"))?;
        let text = String::from_utf8_lossy(&answer.stdout).into_owned();
        let is_so = address.map_or(text.contains("NXDOMAIN"), |address| text.contains(address));
        if is_so { Ok(()) } else { Err(text) }
    })
}

fn stop(world: &World) -> Result<()> {
    world.create("plug")?;
    world.start_system("plug")?;
    let said = world.refused(&["--yes", "system", "delete", "--purge", "plug"], 4)?;
    ensure!(
        said.contains("plug") && said.contains("stop"),
        "unexpected answer to the deletion of a running system: {said:?}"
    );
    world.stop_system("plug")?;
    let status = world.wait_state("plug", "stopped", LIMIT)?;
    ensure!(status["exit"] == "stopped" && status["pid"].is_null(), "after a stop it is {status}");
    world.stop_system("plug").context("stopping a stopped system must succeed")?;
    world.delete("plug")
}

/// A running guest gets disks and network interfaces immediately, and other changes when it restarts itself.
fn changes(world: &World) -> Result<()> {
    world.create("parts")?;
    world.start_system("parts")?;
    world.wait_greeting("parts", 1)?;
    let pid = world.show("parts")?.status["pid"].clone();
    let mut inside = world.terminal("parts")?;
    let set = |arguments: &[&str]| world.node.run(&[&["system", "set", "parts"], arguments].concat());
    let said = set(&["--disk", "data,size=64MiB", "--nic", "second,network=default"])?;
    ensure!(!said.contains("next start"), "the change needs a restart: {said:?}");
    // Until the next start, the second disk is the one for cloud-init. The command has two lines, so that the echo is
    // not mistaken for the answer.
    inside.write(
        b"\runtil [ -e /sys/block/vdc ] && [ -e /sys/class/net/eth1 ]; do sleep 0.1; done; echo has-$((1+1))\r",
    )?;
    inside.wait_for_text("has-2", LIMIT)?;
    inside.write(b"echo first | dd of=/dev/vdc conv=fsync 2>&-; echo wrote-$((1+1))\r")?;
    inside.wait_for_text("wrote-2", LIMIT)?;
    world.node.run(&["snapshot", "create", "parts", "before", "--keep", "7d"])?;
    inside.write(b"echo later | dd of=/dev/vdc conv=fsync 2>&-; echo wrote-$((2+1))\r")?;
    inside.wait_for_text("wrote-3", LIMIT)?;
    set(&["--unset", "nic.second"])?;
    inside.write(b"until [ ! -e /sys/class/net/eth1 ]; do sleep 0.1; done; echo lacks-$((1+1))\r")?;
    inside.wait_for_text("lacks-2", LIMIT)?;
    let status = world.show("parts")?.status;
    ensure!(status["pid"] == pid && status["pending"].is_null(), "it runs on and has all: {status}");

    world.node.run(&["system", "pause", "parts"])?;
    world.wait_state("parts", "paused", LIMIT)?;
    world.node.run(&["system", "resume", "parts"])?;
    world.wait_state("parts", "running", LIMIT)?;
    let said = set(&["--memory", "320MiB"])?;
    ensure!(said.contains("next start or reboot: memory (now 256MiB)"), "unexpected output: {said:?}");
    inside.write(b"reboot -f\r")?;
    world.wait_greeting("parts", 2)?;
    let status = world.wait_state("parts", "running", LIMIT)?;
    ensure!(status["exit"] == "guest_reset" && status["pending"].is_null(), "after its reboot it is {status}");
    let line = process::command_line(i32::try_from(status["pid"].as_i64().context("it has a process")?)?);
    ensure!(line.contains("size=320M") && line.contains("serial=data"), "{line}");

    world.node.run(&["--yes", "snapshot", "restore", "parts", "before"])?;
    world.wait_greeting("parts", 3)?;
    let mut inside = world.terminal("parts")?;
    inside.write(b"\recho disk-$(head -c 5 /dev/vdb)\r")?;
    inside.wait_for_text("disk-first", LIMIT)?;
    let kept = world.node.json(&["snapshot", "list"])?.to_string();
    ensure!(kept.contains("parts/before") && kept.contains("parts/before-revert"), "there are {kept}");

    world.stop_system("parts")?;
    world.node.run(&["system", "set", "parts", "--unset", "disk.data,nic.second"])?;
    ensure!(world.show("parts")?.spec["disks"]["data"].is_null(), "the disk is taken away");
    world.delete("parts")?;
    let volumes = world.node.json(&["volume", "list"])?.to_string();
    ensure!(
        volumes.contains("parts-data") && !volumes.contains("parts-root"),
        "the detached volume was deleted: {volumes}"
    );
    world.node.run(&["--yes", "volume", "delete", "--purge", "default/parts-data"])?;
    wait_for("its snapshots to go with its disks", LIMIT, || {
        let left = world.node.json(&["snapshot", "list"]).map_err(|error| format!("{error:#}"))?;
        if left.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(left.to_string()) }
    })
}
