//! Finds the nodes that still run format 2 during a rolling upgrade.
//!
//! Such a node refuses `trial`, `rollbacks` and `restores_source` in a request, cannot read a system with the first two from
//! another node, and leaves a container open to clients during its trial.

use std::time::Duration;

use acp_base::Failure;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty, agent, cluster,
    daemon::GetHealth,
    hub::{ListNodes, Member, NodeFilter},
};
use acp_wire_model::format::Format;
use futures_util::future::join_all;

/// Time limit for a node to report its feature level.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Maximum number of nodes that are asked at the same time.
const PARALLEL_MAX: usize = 32;

/// Describes a node that may run format 2, with the remedy. As for `upgrade finish`, only a parked node need not answer.
///
/// `client` has the rights of the daemon. The hub's `GetFeatureLevel` is open neither to other nodes nor to jobs.
pub(crate) async fn find_outdated_node(client: &Client) -> Result<Option<String>, Failure> {
    let level = client.own("cluster").call::<cluster::GetStatus>(Empty {}).await?.feature_level;
    if Format::of_level(level) >= Format::Three {
        return Ok(None);
    }
    // A node without a cluster has no list of members.
    if client.own("agent").call::<agent::GetStatus>(Empty {}).await?.cluster.is_none() {
        return Ok(None);
    }
    let nodes = client.service("hub").call::<ListNodes>(NodeFilter::default()).await?.nodes;
    for group in nodes.chunks(PARALLEL_MAX) {
        let reasons = join_all(group.iter().map(|presence| describe_if_outdated(client, &presence.node))).await;
        if let Some(reason) = reasons.into_iter().flatten().next() {
            return Ok(Some(reason));
        }
    }
    Ok(None)
}

async fn describe_if_outdated(client: &Client, member: &Member) -> Option<String> {
    let name = &member.name;
    let service = client.on(Some(name)).service("cluster").deadline(ANSWER_LIMIT);
    match service.call::<GetHealth>(Empty {}).await {
        Ok(health) => (Format::of_level(health.feature_level) < Format::Three)
            .then(|| format!("node {name} runs the previous version of ACP; upgrade all nodes first")),
        Err(failure) => (!member.parked).then(|| {
            format!(
                "node {name} may run the previous version of ACP ({failure}); start it, or: acpctl node park {name}"
            )
        }),
    }
}
