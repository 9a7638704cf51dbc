//! A node's disk is full. The node reports this, the other nodes continue, its systems can be stopped, and it recovers
//! without a restart when there is space again.

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};

use crate::{
    fixtures::{
        cluster::{Cluster, GUEST, NodeId},
        world::LIMIT,
    },
    migration::settled,
};

cases! {
    slow {
        a_node_with_a_full_disk_reports_it_and_recovers: without_room;
    }
}

/// System on another node.
const STAYS: &str = "stays";

fn without_room(cluster: &Cluster) -> Result<()> {
    // Its disk is created while there is space.
    cluster.guest()?;
    cluster.give_disk(NodeId::N1)?;
    cluster.wait_united()?;
    cluster.guest()?;
    let hub = cluster.unit(NodeId::N1, "hub")?;
    cluster.fill_disk(NodeId::N1)?;
    let drilled = drill(cluster);
    cluster.heal()?;
    drilled?;
    cluster.wait_united()?;
    wait_for("the changes to arrive on n1", LIMIT, || {
        let events = cluster.run(NodeId::N1, &["event", "list"]).map_err(|error| format!("{error:#}"))?;
        if events.contains("created network meanwhile") { Ok(()) } else { Err(events) }
    })?;
    ensure!(cluster.unit(NodeId::N1, "hub")? == hub, "the hub was restarted");
    cluster.run(NodeId::N2, &["--yes", "network", "delete", "meanwhile"])?;
    cluster.run(NodeId::N1, &["system", "start", GUEST]).map(drop)
}

fn drill(cluster: &Cluster) -> Result<()> {
    // If n1 is the leader, it loses this role with the first write, and the result of that write is unknown.
    wait_for("a write beside the full disk", LIMIT, || {
        let tried =
            cluster.run(NodeId::N2, &["network", "create", "meanwhile", "--address", "10.99.0.1/24", "--no-wait"]);
        let listed = cluster.run(NodeId::N2, &["network", "list"]).map_err(|error| format!("{error:#}"))?;
        if listed.contains("meanwhile") { Ok(()) } else { Err(format!("{tried:?}")) }
    })?;
    let mut nat = false;
    wait_for("n1 to report that its disk is full", LIMIT, || {
        // Daemons that reopen their files free some space. Fill the disk again, and write more.
        cluster.fill_disk(NodeId::N1).map_err(|error| format!("{error:#}"))?;
        nat = !nat;
        let change = ["network", "set", "meanwhile", &format!("--nat={nat}"), "--no-wait"];
        cluster.run(NodeId::N2, &change).map_err(|error| format!("{error:#}"))?;
        let said = cluster.acpctl(NodeId::N1, &["status"]).map_err(|error| format!("{error:#}"))?;
        // The database may still have room in its own files.
        if ["no room left", "is 100 % full"].iter().any(|text| said.stdout.contains(text)) {
            Ok(())
        } else {
            Err(said.stdout)
        }
    })?;
    // A system that would move there stays where it is, with its disk.
    cluster.run(NodeId::N2, &["system", "create", STAYS, "--on", "n2", "--disk", "data,size=8MiB"])?;
    let said = cluster.acpctl(NodeId::N2, &["--timeout", "20s", "system", "move", STAYS, "n1"])?;
    ensure!(said.status != 0 && !said.stderr.is_empty(), "the system was migrated to a full node: {said:?}");
    wait_for("it to be on n2 as before", LIMIT, || {
        let home = settled(cluster, STAYS, "stays-data", "stopped").map_err(|error| format!("{error:#}"))?;
        if home == NodeId::N2 { Ok(()) } else { Err(home.name().to_owned()) }
    })?;
    cluster.run(NodeId::N2, &["--yes", "system", "delete", "--purge", STAYS])?;
    // An operator must be able to stop systems to free space.
    cluster.run(NodeId::N2, &["--yes", "system", "stop", "--force", GUEST]).map(drop)
}
