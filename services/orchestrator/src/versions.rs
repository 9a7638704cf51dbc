//! Finds the nodes that still run format 2 during a rolling upgrade.
//!
//! Such a node refuses `trial`, `rollbacks` and `restores_source` in a request, cannot read a system with the first two from
//! another node, and leaves a container open to clients during its trial.

use acp_base::{Failure, Name};
use acp_client::versions;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty, agent,
    hub::{ListNodes, Member, NodeFilter},
};

/// How a node counts that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// As for `upgrade finish`, only a parked node need not answer.
    MayBeOutdated,
    /// The object has fields of format 3 already, so all nodes had been upgraded.
    Ignored,
}

/// Describes a node that may run format 2, with the remedy.
///
/// `client` has the rights of the daemon. The hub's `GetFeatureLevel` is open neither to other nodes nor to jobs.
pub(crate) async fn find_outdated_node(client: &Client, silence: Silence) -> Result<Option<String>, Failure> {
    if !versions::can_be_mixed(client).await? {
        return Ok(None);
    }
    // A node without a cluster has no list of members.
    if client.own("agent").call::<agent::GetStatus>(Empty {}).await?.cluster.is_none() {
        return Ok(None);
    }
    let nodes = client.service("hub").call::<ListNodes>(NodeFilter::default()).await?.nodes;
    let names: Vec<Name> = nodes.iter().map(|presence| presence.node.name.clone()).collect();
    let answers = versions::ask(client, &names).await;
    Ok(nodes.iter().zip(answers).find_map(|(presence, answer)| describe(&presence.node, answer, silence)))
}

fn describe(member: &Member, is_outdated: Result<bool, Failure>, silence: Silence) -> Option<String> {
    let name = &member.name;
    match is_outdated {
        Ok(true) => Some(format!("node {name} runs the previous version of ACP; upgrade all nodes first")),
        Err(failure) if silence == Silence::MayBeOutdated && !member.parked => Some(format!(
            "node {name} may run the previous version of ACP ({failure}); start it, or: acpctl node park {name}"
        )),
        Ok(false) | Err(_) => None,
    }
}
