//! Finds the container whose network another one shares.

use acp_base::{Code, Failure};
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{
    Kind,
    system::{SystemSpec, SystemState, SystemStatus},
};

/// Returns the instance of the unit that has the network of a container with `network_of`. An automatic start is
/// repeated until that unit runs.
pub(crate) async fn owner(client: &Client, spec: &SystemSpec) -> Result<Option<String>, Failure> {
    let Some(name) = &spec.container.network_of else { return Ok(None) };
    let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::System, name) };
    let other = match client.service("cluster").call::<Get>(request).await {
        Err(failure) if failure.code == Code::NotFound => {
            return Err(Failure::precondition(format!(
                "it shares the network of {name}, which does not exist; change --network-of"
            )));
        }
        found => found?.object,
    };
    let state = other.status_as::<SystemStatus>().map(|status| status.state);
    match (other.spec["node"] == spec.node.as_str(), state) {
        (true, Some(SystemState::Running | SystemState::Paused)) => Ok(Some(other.uid.simple())),
        (true, _) => Err(Failure::unavailable(format!(
            "it shares the network of {name}, which is not running: acpctl start {name}"
        ))),
        (false, _) => Err(Failure::unavailable(format!(
            "it shares the network of {name}, which is on another node: acpctl move {name} {}",
            spec.node
        ))),
    }
}
