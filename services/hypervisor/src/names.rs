//! Names for messages to people. The specs of systems refer to pools, networks and images by their IDs.

use acp_base::Name;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::Kind;

/// Returns the current name of an object, or its ID if the name cannot be found out.
pub(crate) async fn name_of(client: &Client, kind: Kind, id: &Name) -> String {
    let request = GetRequest { here: Some(true), ..GetRequest::named(kind, id) };
    let found = client.service("cluster").call::<Get>(request).await;
    found.map_or_else(|_unknown| id.to_string(), |reply| reply.object.name)
}
