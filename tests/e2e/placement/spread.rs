//! Placement: systems without a requested node are distributed over the suitable nodes, and leave a node that is
//! drained.

use std::collections::BTreeSet;

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        world::LIMIT,
    },
    migration::while_it_moves,
};

cases! {
    gate {
        systems_spread_and_leave_a_node_that_is_drained: spread_and_leave;
    }
}

const NAMES: [&str; 3] = ["spread-1", "spread-2", "spread-3"];

/// Pool that exists only on n2.
const POOL: &str = "only-n2";

fn spread_and_leave(cluster: &Cluster) -> Result<()> {
    for name in NAMES {
        let said = cluster
            .run(NodeId::N1, &["system", "create", name, "--anti-affinity", "spread", "--disk", "root,size=8MiB"])?;
        ensure!(said.contains(&format!("is created on {}", home(cluster, name)?)), "unexpected output: {said:?}");
    }
    let homes = NAMES.iter().map(|name| home(cluster, name)).collect::<Result<BTreeSet<_>>>()?;
    ensure!(homes.len() == NAMES.len(), "they are on {homes:?}");

    // The drain waits for a system that is already being migrated, instead of reporting that it stays.
    let leaving = NAMES.into_iter().find(|name| home(cluster, name).is_ok_and(|home| home == "n1"));
    let leaving = leaving.context("one is on n1")?;
    let drain = || cluster.run(NodeId::N3, &["node", "drain", "n1", "--no-wait"]).map(drop);
    while_it_moves(cluster, leaving, (NodeId::N2, "hypervisor.receive.whole"), drain)?;
    cluster.run(NodeId::N3, &["node", "drain", "n1"])?;
    cluster.run(NodeId::N3, &["node", "undrain", "n1"])?;

    cluster.run(NodeId::N3, &["node", "drain", "n2"])?;
    for name in NAMES {
        let shown = cluster.json(NodeId::N2, &["system", "show", name])?;
        ensure!(shown["spec"]["node"] != "n2", "{name} is on n2 still");
    }
    wait_for("n3 to know the reason of the migration", LIMIT, || {
        let moved: Result<String> = NAMES.iter().map(|name| cluster.run(NodeId::N3, &["why", name])).collect();
        let moved = moved.map_err(|error| format!("{error:#}"))?;
        if moved.contains("from n2 to") && moved.contains("n2 is drained") { Ok(()) } else { Err(moved) }
    })?;

    cluster.run(NodeId::N1, &["pool", "create", POOL, "--nodes", "n2"])?;
    let create = ["system", "create", "picky", "--disk", "root,size=8MiB,pool=only-n2"];
    let said = cluster.acpctl(NodeId::N1, &create)?.stderr;
    for reason in ["each of n1, n3 has no pool only-n2", "n2 is drained"] {
        ensure!(said.contains(reason), "unexpected output: {said:?} instead of {reason:?}");
    }
    cluster.run(NodeId::N1, &["node", "undrain", "n2"])?;
    cluster.run(NodeId::N1, &create)?;
    ensure!(home(cluster, "picky")? == "n2", "it is not where its pool is");

    let lost = cluster.run(NodeId::N1, &["what-if", "drain n2"]);
    ensure!(format!("{lost:?}").contains("picky has no place"), "what if: {lost:?}");
    cluster.run(NodeId::N1, &[&["--yes", "system", "delete", "--purge", "picky"], &NAMES[..]].concat())?;
    cluster.run(NodeId::N1, &["--yes", "pool", "delete", POOL]).map(drop)
}

/// Returns the node of a system.
pub(crate) fn home(cluster: &Cluster, name: &str) -> Result<String> {
    let shown = objects::find(cluster.layout(NodeId::N1), "system", name)?.context("the system is declared")?;
    shown["spec"]["node"].as_str().map(str::to_owned).context("a system has a node")
}
