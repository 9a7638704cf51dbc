//! Tests of copies of a system: a clone, an image, a screenshot.

use std::{fs, path::Path, process::Command};

use acp_dev_fixtures::python;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        a_clone_is_independent_and_screenshots_work: clone;
    }
    slow {
        a_rebuilt_clone_keeps_its_address_and_gets_a_new_disk: rebuild;
    }
}

/// The port of a node's web server.
const WEB: &str = "9943";

/// Size of the demo guest's display. It only has a text mode with 80 by 25 characters of 9 by 16 pixels.
const TEXT: (u32, u32) = (720, 400);

/// Sector behind the files of the demo guest's disk.
const FREE: u32 = 131_000;

/// A clone contains the written data and does not depend on the original. The screen is viewed meanwhile.
fn clone(world: &World) -> Result<()> {
    world.create("origin")?;
    world.start_system("origin")?;
    world.wait_greeting("origin", 1)?;
    let mut inside = world.terminal("origin")?;
    let write = format!("\recho kept | dd of=/dev/vda seek={FREE} conv=notrunc,fsync 2>&-; echo wrote-$((1+1))\r");
    inside.write(write.as_bytes())?;
    inside.wait_for_text("wrote-2", LIMIT)?;
    let cloned = world.node.json(&["system", "clone", "origin", "copy"])?;
    screen(world, "origin")?;
    let said = world.refused(&["system", "exec", "origin", "--", "true"], 4)?;
    ensure!(said.contains("the guest of origin has no agent: install qemu-guest-agent"), "unexpected output: {said:?}");

    let (first, second) = (world.show("origin")?.spec, &cloned["spec"]);
    for field in ["mac", "address"] {
        let of = |spec: &Value| spec["nics"]["default"][field].as_str().map(str::to_owned);
        ensure!(of(second).is_some() && of(second) != of(&first), "{field} is that of the origin: {second}");
    }
    let taken = world.refused(&["system", "clone", "origin", "copy"], 3)?;
    ensure!(taken.contains("choose another name"), "unexpected output: {taken:?}");
    world.node.run(&["--yes", "system", "delete", "--purge", "--force", "origin"])?;

    world.start_system("copy")?;
    world.wait_greeting("copy", 1)?;
    let mut inside = world.terminal("copy")?;
    inside.write(format!("\recho disk-$(dd if=/dev/vda skip={FREE} count=1 2>&- | head -c 4)\r").as_bytes())?;
    inside.wait_for_text("disk-kept", LIMIT)?;
    world.node.run(&["image", "publish", "golden", "--from", "copy"])?;
    let image = world.node.json(&["image", "show", "golden"])?;
    ensure!(image["spec"]["source"] == "system copy" && image["spec"]["virtual_size_bytes"] == 64 << 20, "{image}");
    Ok(())
}

fn rebuild(world: &World) -> Result<()> {
    clone(world)?;
    let running = world.refused(&["system", "rebuild", "copy", "--image", "golden"], 4)?;
    ensure!(running.contains("has to be stopped"), "unexpected output: {running:?}");
    world.stop_system("copy")?;
    let address = world.show("copy")?.spec["nics"]["default"]["address"].clone();
    let said = world.node.run(&["system", "rebuild", "copy", "--image", "demo"])?;
    ensure!(said.contains("its old disk is kept as volume default/copy-root;"), "unexpected output: {said:?}");
    world.start_system("copy")?;
    world.wait_greeting("copy", 2)?;
    let spec = world.show("copy")?.spec;
    ensure!(spec["disks"]["root"]["image"] == "demo" && spec["nics"]["default"]["address"] == address, "{spec}");
    let mut inside = world.terminal("copy")?;
    inside.write(format!("\recho has-$(dd if=/dev/vda skip={FREE} count=1 2>&- | grep -c kept)-\r").as_bytes())?;
    inside.wait_for_text("has-0-", LIMIT)?;
    world.stop_system("copy")?;
    world.delete("copy")?;
    world.node.run(&["--yes", "volume", "delete", "--purge", "default/copy-root"])?;
    world.node.run(&["--yes", "image", "delete", "golden"]).map(drop)
}

/// Takes a screenshot, and opens the screen for a program with an API key.
fn screen(world: &World, name: &str) -> Result<()> {
    let file = world.scratch("screen")?.join("screen.png");
    world.node.run(&["system", "screenshot", name, file.to_str().context("UTF-8")?])?;
    let picture = fs::read(&file)?;
    let number = |at: usize| picture.get(at..at + 4).and_then(|bytes| Some(u32::from_be_bytes(bytes.try_into().ok()?)));
    let size = number(16).zip(number(20));
    ensure!(picture.starts_with(b"\x89PNG\r\n\x1a\n") && size == Some(TEXT), "the picture has {size:?}");

    let key = world.node.run(&["key", "create", "viewer", "--scope", "exec"])?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("snapshots/vnc.py");
    let mut viewer = Command::new(python::interpreter()?);
    viewer.arg(script).args([WEB, name]).env("ACP_KEY", key.trim());
    let out = world.node.layout().namespace().run(|| viewer.output().context("cannot run Python"))?;
    let said = String::from_utf8_lossy(&out.stdout).into_owned() + &String::from_utf8_lossy(&out.stderr);
    let wanted = format!("RFB 003.008\nsecurity 1 1\nresult 0 0 0 0\nsize {} {}\n", TEXT.0, TEXT.1);
    ensure!(said == wanted, "unexpected screen protocol: {said:?}");
    world.node.run(&["--yes", "key", "revoke", "viewer"]).map(drop)
}
