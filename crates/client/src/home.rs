//! Finds the node of a system, whose services execute operations on it.
//!
//! Every node's replica knows all systems, so any node can answer. A program that knows only the name of a system first
//! looks up its node here, and then calls that node.

use acp_base::{Failure, Name};
use acp_io_rpc::{ServiceClient, find_declared};
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest, GetStatus},
};
use acp_wire_model::{Kind, Object, object::Facet};

use crate::Connection;

/// Name of the service that answers the lookup.
pub const CLUSTER: &str = "cluster";

/// Returns the node in the system's spec, from the replica of this cluster service. If the replica does not know the
/// system, the lookup is repeated as a linearizable read.
///
/// # Errors
/// Errors of [`find_declared`]: `NotFound` if the system does not exist. `DataLoss` if its spec has no node.
pub async fn of_system(cluster: &ServiceClient, name: &Name) -> Result<Name, Failure> {
    node_of(name, &find_declared(cluster, GetRequest::named(Kind::System, name)).await?.object)
}

/// Does the same with a linearizable read. Use it if the node from [`of_system`] does not have the system.
///
/// # Errors
/// Errors of [`of_system`], and an error if there is no quorum.
pub async fn of_system_now(cluster: &ServiceClient, name: &Name) -> Result<Name, Failure> {
    let request = GetRequest { linearizable: true, ..GetRequest::named(Kind::System, name) };
    node_of(name, &cluster.call::<Get>(request).await?.object)
}

/// Returns whether a system is on a node that is known to be offline.
pub async fn is_offline(acp: &Connection, system: &Name) -> bool {
    let Ok(cluster) = acp.service(CLUSTER) else { return false };
    let Ok(home) = of_system(&cluster, system).await else { return false };
    acp.nodes().offline().await.contains(&home)
}

/// Returns the node that reads the backups of a system, or `None` for the node of the connection.
///
/// Every online node with the repository can do that. The node of the system comes first, and then one that reports the
/// backups, because a directory can have other content on each node.
pub async fn of_backups(acp: &Connection, repository: &Name, system: &Name) -> Option<Name> {
    let cluster = acp.service(CLUSTER).ok()?;
    let here = cluster.call::<GetStatus>(Empty {}).await.ok()?.node;
    let get = async |kind, name: String| {
        let request = GetRequest { local: Some(false), ..GetRequest::named(kind, name) };
        cluster.call::<Get>(request).await.ok().map(|reply| reply.object)
    };
    let reporters = |object: &Object| -> Vec<Name> {
        let slots = object.slots.iter().filter(|slot| slot.facet == Facet::Status);
        slots.filter_map(|slot| slot.node()?.parse().ok()).collect()
    };
    let found = get(Kind::Repository, repository.to_string()).await?;
    let mut nodes =
        Vec::from_iter(get(Kind::System, system.to_string()).await.and_then(|it| node_of(system, &it).ok()));
    nodes.extend(get(Kind::Backup, format!("{repository}/{system}")).await.iter().flat_map(reporters));
    nodes.push(here.clone());
    nodes.extend(reporters(&found));
    nodes.retain(|node| found.spec["nodes"].as_array().is_none_or(|all| all.iter().any(|one| one == node.as_str())));
    if nodes.first() != Some(&here) {
        let offline = acp.nodes().offline().await;
        nodes.retain(|node| !offline.contains(node));
    }
    nodes.into_iter().next().filter(|node| *node != here)
}

fn node_of(name: &Name, object: &Object) -> Result<Name, Failure> {
    let node = object.spec["node"].as_str().and_then(|node| node.parse().ok());
    node.ok_or_else(|| Failure::new(acp_base::Code::DataLoss, format!("the spec of system {name} names no node")))
}
