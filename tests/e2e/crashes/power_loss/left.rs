//! Compares the remaining resources of a killed node with its declared objects and its units.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use acp_dev_testkit::{cgroup, objects, wait_for};
use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::fixtures::world::{LIMIT, World};

/// Network interfaces, tables, cgroups, sockets and files, each with a short description.
type Resources = BTreeSet<String>;

/// Waits until the node has exactly the resources of its declared objects and its units.
pub(super) fn nothing_but_what_runs(world: &World) -> Result<()> {
    wait_for("the node to have only the expected objects", LIMIT, || {
        let compare = || -> Result<String> {
            let (wanted, found) = (wanted(world)?, found(world)?);
            let surplus: Vec<_> = found.difference(&wanted).cloned().collect();
            let missing: Vec<_> = wanted.difference(&found).cloned().collect();
            Ok(if surplus.is_empty() && missing.is_empty() {
                String::new()
            } else {
                format!("left: {surplus:?}; missing: {missing:?}")
            })
        };
        match compare() {
            Ok(difference) if difference.is_empty() => Ok(()),
            Ok(difference) => Err(difference),
            Err(error) => Err(format!("{error:#}")),
        }
    })
}

fn wanted(world: &World) -> Result<Resources> {
    let mut wanted = Resources::new();
    for network in list(world, "network")? {
        let status = &network["status"];
        let bridge = text(&status["link"])?;
        wanted.insert(format!("link {bridge}"));
        wanted.insert(format!("filtered {bridge}"));
        let taps = status["taps"].as_array().into_iter().flatten();
        wanted.extend(taps.map(|tap| format!("link {}", tap["link"].as_str().unwrap_or_default())));
    }
    wanted.extend(leases(world)?);
    for unit in world.units()? {
        let name = text(&unit["name"])?;
        if let Some((folder, instance)) = name.split_once('@').and_then(|(of, id)| Some((sockets_of(of)?, id))) {
            wanted.insert(format!("socket {folder}/{instance}"));
        }
        wanted.insert(format!("cgroup {name}"));
        wanted.insert(format!("shim's record {name}"));
    }
    for image in list(world, "image")? {
        wanted.insert(format!("image {}", text(&image["uid"])?.replace('-', "")));
    }
    Ok(wanted)
}

fn found(world: &World) -> Result<Resources> {
    let layout = world.node.layout();
    let mut found = Resources::new();
    found.extend(layout.namespace().links()?.into_iter().map(|link| format!("link {link}")));
    found.extend(filtered(world)?);
    let root = layout.name();
    for folder in cgroup::folders(&root) {
        found.extend(
            names(&folder, |name| folder.join(name).is_dir() && name != "framework")?
                .into_iter()
                .map(|name| format!("cgroup {name}")),
        );
    }
    found.extend(
        names(&layout.run().join("units"), |_name| true)?.into_iter().map(|name| format!("shim's record {name}")),
    );
    for folder in ["vmm", "storage-worker"] {
        let sockets = names(&layout.run().join(folder), |_name| true)?;
        found.extend(sockets.into_iter().map(|name| format!("socket {folder}/{}", name.trim_end_matches(".sock"))));
    }
    let dhcp = layout.state().join("network/dhcp");
    for network in names(&dhcp, |_name| true)? {
        found.extend(
            names(&dhcp.join(&network), |_name| true)?.into_iter().map(|guest| format!("dhcp {network}/{guest}")),
        );
    }
    let images = objects::pool_dir(layout, "default")?.join("images");
    found.extend(
        names(&images, |_name| true)?
            .into_iter()
            .map(|name| format!("image {}", name.split('.').next().unwrap_or_default())),
    );
    Ok(found)
}

/// Returns the subdirectory of the run directory for the sockets of a template's units.
fn sockets_of(template: &str) -> Option<&'static str> {
    match template {
        "vmm" | "qemu" => Some("vmm"),
        "storage-worker" => Some("storage-worker"),
        _without => None,
    }
}

/// Returns the files that the DHCP servers need: one for each network interface of a system, named after its MAC
/// address.
fn leases(world: &World) -> Result<Resources> {
    let networks = list(world, "network")?;
    let mut leases = Resources::new();
    for system in list(world, "system")? {
        for nic in system["spec"]["nics"].as_object().context("a system without interfaces")?.values() {
            let network =
                networks.iter().find(|network| network["name"] == nic["network"]).context("no such network")?;
            let (network, mac) = (text(&network["uid"])?.replace('-', ""), text(&nic["mac"])?.replace(':', "-"));
            leases.insert(format!("dhcp {network}/{mac}"));
        }
    }
    Ok(leases)
}

/// Returns the bridges in the packet filter.
fn filtered(world: &World) -> Result<Resources> {
    let text = world.node.layout().namespace().run(|| {
        let out = Command::new("nft").args(["list", "table", "inet", "acp"]).output().context("cannot run nft")?;
        if out.status.success() {
            return Ok(String::from_utf8_lossy(&out.stdout).into_owned());
        }
        bail!("{}", String::from_utf8_lossy(&out.stderr).trim_end())
    })?;
    // `acpb*` matches all of them.
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '*');
    Ok(words
        .filter(|word| word.starts_with("acpb") && *word != "acpb*")
        .map(|bridge| format!("filtered {bridge}"))
        .collect())
}

fn list(world: &World, noun: &str) -> Result<Vec<Value>> {
    Ok(world.node.json(&[noun, "list"])?.as_array().context("no list")?.clone())
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("{value} is no text"))
}

fn names(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let entries = fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    Ok(entries
        .filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()))
        .filter(|name| is_wanted(name))
        .collect())
}
