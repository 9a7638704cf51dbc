//! Creates the objects that systems need on a node, as far as they are missing: a pool, a DNS zone, a network for
//! guests, and the demo image. Systems are not created here.
//!
//! **Invariant**: existing objects are not changed.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{Layout, node, varlink, wait_for};

/// Address of the network for guests.
const GUESTS_ADDRESS: &str = "10.77.0.1/24";

/// An object that systems need, with the arguments of `acpctl` that create it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredObject<'a> {
    /// Kind of the object, as in the commands of `acpctl`.
    pub kind: &'static str,
    /// Name of the object.
    pub name: &'static str,
    /// Arguments of `acpctl` that create the object.
    pub create: Vec<&'a str>,
}

/// Returns the pool, the zone and the network `default`.
pub fn defaults() -> [RequiredObject<'static>; 3] {
    [
        RequiredObject { kind: "pool", name: "default", create: vec!["pool", "create", "default"] },
        RequiredObject { kind: "zone", name: "default", create: vec!["zone", "create", "default"] },
        RequiredObject {
            kind: "network",
            name: "default",
            create: vec!["network", "create", "default", "--address", GUESTS_ADDRESS],
        },
    ]
}

/// Returns the defaults, and the image `demo` from this file.
pub fn needed(image: &str) -> Vec<RequiredObject<'_>> {
    let demo = RequiredObject { kind: "image", name: "demo", create: vec!["image", "import", "demo", image] };
    defaults().into_iter().chain([demo]).collect()
}

/// Time limit for an object that another node creates at the same time. It appears on this node soon, or can then be
/// created here. Importing an image takes a minute on an emulated machine.
const LIMIT: Duration = Duration::from_secs(120);

/// Returns an object as listed by `acpctl`, if it is on this node.
pub fn find(layout: &Layout, kind: &str, name: &str) -> Result<Option<Value>> {
    let listed = node::run(layout, &["-o", "json", kind, "list"])?;
    let all: Vec<Value> =
        serde_json::from_str(&listed).with_context(|| format!("`acpctl {kind} list` printed {listed:?}"))?;
    let Some(named) = all.into_iter().find(|object| object["name"] == name) else { return Ok(None) };
    let Some(nodes) = named["spec"]["nodes"].as_array() else { return Ok(Some(named)) };
    let own = varlink::call(&layout.socket("cluster"), "acp.cluster.GetStatus", json!({}))?["node"].take();
    Ok(nodes.contains(&own).then_some(named))
}

/// Creates an object, if it does not exist. Returns whether it was created.
pub fn ensure(layout: &Layout, kind: &str, name: &str, create: &[&str]) -> Result<bool> {
    wait_for(&format!("{kind} {name}"), LIMIT, || {
        let made = || match find(layout, kind, name)? {
            Some(_) => Ok(false),
            None => node::run(layout, create).map(|_made| true),
        };
        made().map_err(|error: anyhow::Error| format!("{error:#}"))
    })
}

/// Returns the directory of a pool on this node. After a restart, waits until the pool has a status again.
pub fn pool_dir(layout: &Layout, name: &str) -> Result<PathBuf> {
    wait_for(&format!("the directory of pool {name}"), LIMIT, || {
        let pool = find(layout, "pool", name).map_err(|error| format!("{error:#}"))?.unwrap_or_default();
        pool["status"]["path"].as_str().map(PathBuf::from).ok_or_else(|| pool.to_string())
    })
}

/// Creates all missing objects. Returns whether any was missing.
pub fn equip(layout: &Layout, image: &str) -> Result<bool> {
    needed(image).iter().try_fold(false, |made, one| Ok(ensure(layout, one.kind, one.name, &one.create)? || made))
}

/// Whether the node has all objects that systems need.
pub fn is_equipped(layout: &Layout) -> Result<bool> {
    needed("").iter().try_fold(true, |all, one| Ok(all && find(layout, one.kind, one.name)?.is_some()))
}
