//! Informs the control plane when the configuration contains a new address for connections from other nodes.

use std::{future::pending, sync::Arc, time::Duration};

use acp_base::Failure;
use acp_wire_api::hub::{self, Readdress, ReaddressRequest};

use crate::{
    cluster::with_port,
    dial,
    hub_session::connect_hub_at,
    limits::{HUB_LIMIT, RENEWAL_PAUSE_MIN},
    member::Member,
    node::Node,
};

/// Sends the configured address to the controller of a session if it differs from the known one, until the cluster uses
/// it: without a quorum, for example after an outage of all nodes, it cannot. Never returns.
pub(crate) async fn run(node: &Node, member: &Arc<Member>, controller: &hub::Member) {
    let mut pause = RENEWAL_PAUSE_MIN;
    loop {
        let problem = match wanted(node, member) {
            None => None,
            Some(Ok(address)) => report_address(node, member, controller, address).await.err(),
            Some(Err(failure)) => Some(failure),
        };
        let problem = problem.map(|failure| format!("the cluster does not use the address in agent.toml: {failure}"));
        node.problems.set("address", problem.clone());
        let Some(problem) = problem else { return pending().await };
        tracing::warn!(problem, "cannot change the address of this node");
        dial::pause(pause).await;
        pause = dial::longer(pause);
    }
}

/// Returns the configured address, unless the directory already contains it.
fn wanted(node: &Node, member: &Member) -> Option<Result<String, Failure>> {
    let text = node.config.address.as_ref()?;
    let known = member.of(member.me)?.address;
    let address = with_port(text, node.config.listen.port()).map(|address| address.to_string());
    (address.as_ref().ok() != Some(&known)).then_some(address)
}

async fn report_address(
    node: &Node,
    member: &Arc<Member>,
    controller: &hub::Member,
    address: String,
) -> Result<(), Failure> {
    let limit: Duration = HUB_LIMIT.min(crate::hub_session::limit(member));
    let late = || Failure::unavailable(format!("the hub on {} does not answer", controller.name));
    let speaking = tokio::time::timeout(limit, connect_hub_at(node, member, controller));
    let mut hub = speaking.await.map_err(|_late| late())??;
    tracing::info!(address, "the address of this node has changed");
    hub.call::<Readdress>(&ReaddressRequest { name: None, address }, "readdress", limit).await.map(drop)
}
