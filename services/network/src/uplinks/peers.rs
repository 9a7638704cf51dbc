//! State of a network on other nodes, which determines the order in which the nodes take over their links.

use std::time::Duration;

use acp_base::{Failure, Name, Uid};
use acp_core_network::Peer;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Get, GetRequest, ListRequest};
use acp_wire_model::{
    Kind, Object,
    network::{NetworkSpec, NetworkStatus},
    object::Facet,
};

/// Maximum age of a node's last report, which is sent every 5 s.
const AGE_MAX_MS: u64 = 20_000;

/// Time limit for each answer of the cluster service.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns the nodes of a network.
pub(super) async fn peers(client: &Client, network: Uid) -> Result<Vec<Peer>, Failure> {
    let request = GetRequest { local: Some(false), ..GetRequest::of(Kind::Network, network) };
    let object = client.service("cluster").deadline(ANSWER_TIME_MAX).call::<Get>(request).await?.object;
    let spec: NetworkSpec = object.spec_as().map_err(|error| Failure::internal(error.to_string()))?;
    let is_on = |name: &Name| spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(name));
    let request = ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, local: Some(false) };
    let nodes = client.service("cluster").deadline(ANSWER_TIME_MAX).list(request).await?;
    let servers = nodes.into_iter().filter(|node| !node.runtime.is_witness);
    let nodes = servers.filter_map(|node| Some((node.name.parse::<Name>().ok()?, node)));
    let peer = |(name, node): (Name, Object)| Peer {
        is_there: node.slots.iter().any(|slot| slot.age_ms <= AGE_MAX_MS),
        status: said(&object, &name),
        name,
    };
    Ok(nodes.filter(|(name, _)| is_on(name)).map(peer).collect())
}

fn said(network: &Object, node: &Name) -> Option<NetworkStatus> {
    let reporter = format!("network@{node}");
    let mut slots = network.slots.iter().filter(|slot| slot.facet == Facet::Status);
    serde_json::from_value(slots.find(|slot| slot.reporter == reporter)?.data.clone()).ok()
}
