//! The only controller of two nodes is removed: the other node takes over this role first.

use std::time::Duration;

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::{join, leave};
use crate::fixtures::cluster::{Cluster, NodeId};

cases! {
    slow {
        a_new_node_can_replace_the_only_controller: succeeded;
    }
}

/// Time limit until one of two nodes is the only controller. The last voter is informed before it leaves.
const ALONE_LIMIT: Duration = Duration::from_secs(20);

fn succeeded(cluster: &Cluster) -> Result<()> {
    leave(cluster, NodeId::N3)?;
    let first = wait_for("one controller to be left", ALONE_LIMIT, || match &controllers(cluster, NodeId::N1)[..] {
        [only] => Ok(only.clone()),
        several => Err(format!("{several:?}")),
    })?;
    let (at, other) = if first == "n1" { (NodeId::N1, NodeId::N2) } else { (NodeId::N2, NodeId::N1) };
    wait_for("the other node to be recorded as the learner", ALONE_LIMIT, || {
        let status =
            cluster.call(at, "cluster", "acp.cluster.GetStatus", json!({})).map_err(|error| format!("{error:#}"))?;
        (status["learner"] == other.name()).then_some(()).ok_or(status.to_string())
    })?;
    let refused = cluster.acpctl(at, &["--yes", "node", "leave"])?;
    ensure!(refused.stderr.contains("first, and another node takes its place"), "{refused:?}");

    let parked = cluster.run(at, &["node", "park", &first])?;
    ensure!(parked.contains("can be switched off"), "{parked}");
    ensure!(controllers(cluster, other) == [other.name()], "they are {:?}", controllers(cluster, other));
    let nobody = cluster.acpctl(other, &["node", "park", other.name()])?;
    ensure!(nobody.stderr.contains("every other node is parked or gone"), "{nobody:?}");
    cluster.run(other, &["node", "unpark", &first])?;
    join(cluster, NodeId::N3)
}

/// Lists the controllers that have a vote according to a node; empty if it has no connection to the control plane.
fn controllers(cluster: &Cluster, at: NodeId) -> Vec<String> {
    let status = cluster.json(at, &["hub", "status"]).context("no list").unwrap_or_default();
    let voters = status["voters"].as_array().into_iter().flatten().filter(|voter| voter["role"] != "learner");
    voters.filter_map(|voter| voter["name"].as_str()).map(str::to_owned).collect()
}
