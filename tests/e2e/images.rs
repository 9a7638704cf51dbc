//! Tests of invalid images, an image that refers to outside files, and an upload in parts.

mod transfer;

use std::{fs, process::Command};

use acp_dev_testkit::http;
use anyhow::{Context as _, Result, ensure};

use crate::{cli::API, fixtures::world::World};

cases! {
    gate {
        an_image_with_an_outside_backing_file_is_refused: backing_outside;
    }
    slow {
        invalid_images_are_rejected: garbage;
        an_image_is_uploaded_in_parts_over_http: in_parts;
    }
}

fn garbage(world: &World) -> Result<()> {
    let dir = world.scratch("garbage")?;
    let qcow2 = fs::read(&world.image)?;
    let cases: [(&str, Vec<u8>); 4] = [
        ("empty", Vec::new()),
        ("text", b"this is a letter, not a disk\n".to_vec()),
        ("picture", [b"\x89PNG\r\n\x1a\n".as_slice(), &[0; 1000]].concat()),
        ("cut", qcow2[..70_000].to_vec()),
    ];
    let before = (world.specs()?, world.node.json(&["image", "list"])?.as_array().map(Vec::len));
    for (name, content) in cases {
        let path = dir.join(name);
        fs::write(&path, content)?;
        let said = world.node.acpctl(&["image", "import", name, path.to_str().context("UTF-8")?])?;
        ensure!(said.status == 64 || said.status == 4, "{name} was not refused: {said:?}");
        ensure!(said.stderr.len() > 20, "{name}: the error is too short: {:?}", said.stderr);
    }
    let after = (world.specs()?, world.node.json(&["image", "list"])?.as_array().map(Vec::len));
    ensure!(before == after, "refused imports changed something: {before:?} {after:?}");
    Ok(())
}

fn backing_outside(world: &World) -> Result<()> {
    let dir = world.scratch("backing")?;
    let secret = dir.join("secret");
    fs::write(&secret, vec![b's'; 1 << 20])?;
    let cases = [
        ("absolute", format!("backing_file={},backing_fmt=raw", secret.display())),
        ("upwards", "backing_file=../../../../etc/passwd,backing_fmt=raw".to_owned()),
        ("data", format!("data_file={},data_file_raw=on", dir.join("outside.raw").display())),
    ];
    let before = world.specs()?;
    for (name, options) in cases {
        let path = dir.join(format!("{name}.qcow2"));
        let mut command = Command::new("qemu-img");
        command.args(["create", "-q", "-u", "-f", "qcow2", "-o", &options]).arg(&path).arg("1M");
        ensure!(command.status()?.success(), "qemu-img cannot make {name}");
        let said = world.node.acpctl(&["image", "import", name, path.to_str().context("UTF-8")?])?;
        ensure!(said.status == 64 || said.status == 4, "{name} was not refused: {said:?}");
        let word = if name == "data" { "data" } else { "backing" };
        ensure!(said.stderr.contains(word), "{name}: the error does not contain the reason: {:?}", said.stderr);
    }
    ensure!(world.specs()? == before, "refused imports changed something");
    Ok(())
}

/// A browser uploads a disc in parts, loses an answer, and continues.
fn in_parts(world: &World) -> Result<()> {
    const PART: usize = 1 << 20;
    let secret = world.node.run(&["key", "create", "sender", "--scope", "write"])?;
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/octet-stream\r\n", secret.trim());
    let mut disc = "\0".repeat(2 * PART + 2048);
    disc.replace_range(32_769..32_774, "CD001");
    let other = disc.replacen('\0', "x", 1);
    let send = |disc: &str, offset: usize| -> Result<(u16, String)> {
        let path = format!("/v1/images/disc/parts?offset={offset}&file_bytes={}", disc.len());
        let part = &disc[offset..disc.len().min(offset + PART)];
        world.node.layout().namespace().run(|| http::ask(API, "POST", &path, &header, part))
    };
    for (file, offset, status, fragment) in [
        (&disc, PART, 409, "begin with the first part"),
        (&disc, 0, 202, "\"job\":"),
        (&disc, 0, 202, "\"job\":"),
        (&other, 0, 409, "another file"),
        (&disc, PART, 202, "\"job\":"),
        (&disc, 2 * PART, 202, "\"job\":"),
    ] {
        let said = send(file, offset)?;
        ensure!(said.0 == status && said.1.contains(fragment), "the part at {offset}: {said:?}");
        if offset == 2 * PART {
            let job: serde_json::Value = serde_json::from_str(&said.1)?;
            world.node.run(&["job", "watch", job["job"].as_str().context("a job")?])?;
        }
    }
    let image = world.node.json(&["image", "show", "disc"])?;
    ensure!(image["spec"]["format"] == "iso" && image["spec"]["size_bytes"] == disc.len(), "{image}");
    world.node.run(&["--yes", "image", "delete", "disc"])?;
    // A volume arrives in the same way, and goes on after a part that was sent twice.
    for offset in [0, 0, PART, 2 * PART] {
        let path = format!("/v1/volumes/default/sent/parts?offset={offset}&file_bytes={}", disc.len());
        let part = &disc[offset..disc.len().min(offset + PART)];
        let said = world.node.layout().namespace().run(|| http::ask(API, "POST", &path, &header, part))?;
        ensure!(said.0 == 202, "the part at {offset}: {said:?}");
        if offset == 2 * PART {
            let job: serde_json::Value = serde_json::from_str(&said.1)?;
            world.node.run(&["job", "watch", job["job"].as_str().context("a job")?])?;
        }
    }
    let volume = world.node.json(&["volume", "show", "default/sent"])?;
    ensure!(volume["status"]["size_bytes"] == disc.len(), "{volume}");
    world.node.run(&["--yes", "volume", "delete", "--purge", "default/sent"])?;
    world.node.run(&["--yes", "key", "revoke", "sender"]).map(drop)
}
