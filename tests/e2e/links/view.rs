//! Node list of the control plane, queried on nodes that are no controllers: tags, a filter, and the stream of changes.

use std::{
    fs::{self, File},
    path::Path,
    process::Stdio,
};

use acp_dev_testkit::{node, wait_for};
use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::LIMIT,
};

/// n2 watches the nodes with a role, which n3 gets and loses. n3 sets its tags, by which n2 finds it.
pub(super) fn seen_from_everywhere(cluster: &Cluster) -> Result<()> {
    let told = cluster.scratch("view")?.join("told");
    cluster.run(NodeId::N3, &["role", "set", "seen", "--nodes", "n2"])?;
    let words = ["-o", "json", "node", "list", "--follow", "--role", "seen"];
    let mut command = node::acpctl_command(cluster.layout(NodeId::N2), &words);
    command.stderr(Stdio::null());
    let mut following = command.stdout(File::create(&told)?).spawn().context("cannot run acpctl")?;
    let outcome = noted_and_forgotten(cluster, &told);
    following.kill()?;
    following.wait()?;
    outcome
}

fn noted_and_forgotten(cluster: &Cluster, told: &Path) -> Result<()> {
    cluster.run(NodeId::N3, &["role", "set", "seen", "--nodes", "n2,n3"])?;
    wait_told(told, &["added"])?;
    cluster.run(NodeId::N3, &["node", "set", "n3", "rack=7", "zone=west"])?;
    wait_found(cluster, &[Some("n3")])?;
    cluster.run(NodeId::N2, &["node", "set", "n3", "--unset", "tag.rack,tag.zone"])?;
    wait_found(cluster, &[])?;
    cluster.run(NodeId::N3, &["role", "set", "seen", "--nodes", "n2"])?;
    wait_told(told, &["added", "removed"])?;
    cluster.run(NodeId::N3, &["role", "set", "seen", "--nodes", ""]).map(drop)
}

/// Waits until n2 finds exactly these nodes by the tags of n3.
fn wait_found(cluster: &Cluster, expected: &[Option<&str>]) -> Result<()> {
    wait_for("n2 to know the tags of n3", LIMIT, || {
        let words = ["node", "list", "--where", "rack>=7", "--where", "zone=west", "--online"];
        let found = cluster.json(NodeId::N2, &words).map_err(|error| format!("{error:#}"))?;
        let names: Vec<_> = found.as_array().into_iter().flatten().map(|node| node["name"].as_str()).collect();
        if names == expected { Ok(()) } else { Err(found.to_string()) }
    })
}

/// Waits until exactly these changes of n3 were reported.
fn wait_told(told: &Path, changes: &[&str]) -> Result<()> {
    wait_for(&format!("n2 to receive {changes:?}"), LIMIT, || {
        let text = fs::read_to_string(told).map_err(|error| error.to_string())?;
        let lines: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let heard: Vec<_> =
            lines.iter().filter(|line| line["name"] == "n3").map(|line| line["change"].as_str()).collect();
        if heard.iter().copied().eq(changes.iter().map(|change| Some(*change))) { Ok(()) } else { Err(text) }
    })
}
