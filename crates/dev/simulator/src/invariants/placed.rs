//! Only the node to which the log assigns a system has its lease. In the end, every system runs.

use acp_wire_model::Kind;

use crate::{node::Node, world::World};

/// Checks in every replica that the holder of a lease is the node to which the system is assigned.
pub(super) fn leases_match_assignment(world: &World) -> Result<(), String> {
    for node in &world.nodes {
        for (system, lease) in node.state.leases() {
            let holder = lease.holder.and_then(|holder| Some(&node.state.get(holder)?.name));
            let home = node.state.get(*system).map(|record| &record.value["node"]);
            if let (Some(holder), Some(home)) = (holder, home)
                && home != holder.as_str()
            {
                return Err(format!("{holder} has the lease of {system}, which is assigned to {home}"));
            }
        }
    }
    Ok(())
}

/// Checks that every system runs that should run, on any node.
pub(super) fn all_run(world: &World, now: u64) -> Result<(), String> {
    let systems = world.nodes[0].state.objects(Kind::System).filter(|record| record.runtime.is_on());
    for record in systems {
        let runs = |node: &Node| node.running(now).any(|system| system == record.uid);
        if !world.nodes.iter().any(runs) {
            let (home, lease) = (&record.value["node"], world.nodes[0].state.lease(record.uid));
            return Err(format!(
                "{} runs nowhere, long after the last fault; it is assigned to {home}, {lease:?}",
                record.name
            ));
        }
    }
    Ok(())
}
