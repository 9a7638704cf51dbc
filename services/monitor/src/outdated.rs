//! Finds the nodes that still run a version of format 2, during a rolling upgrade.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Name;
use acp_io_rpc::Client;
use acp_wire_api::{Empty, cluster::GetStatus, daemon::GetHealth};
use acp_wire_model::format::Format;
use tokio::task::JoinSet;

/// Time limit for a node to report its feature level.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are asked at the same time.
const ASKED_MAX: usize = 32;

/// Asks these nodes, unless the upgrade of the cluster is finished. A node that does not answer keeps its last result.
pub(crate) async fn update(client: &Client, nodes: &[Name], outdated: &mut BTreeSet<Name>) {
    let Ok(status) = client.service("cluster").call::<GetStatus>(Empty {}).await else { return };
    if Format::of_level(status.feature_level) >= Format::Three {
        outdated.clear();
        return;
    }
    for batch in nodes.chunks(ASKED_MAX) {
        let mut asked = JoinSet::new();
        for node in batch {
            let (cluster, node) = (client.on(Some(node)).service("cluster").deadline(ANSWER_LIMIT), node.clone());
            asked.spawn(async move { Some((node, cluster.call::<GetHealth>(Empty {}).await.ok()?.feature_level)) });
        }
        let answers = asked.join_all().await;
        for (node, level) in answers.into_iter().flatten() {
            if Format::of_level(level) < Format::Three {
                outdated.insert(node);
            } else {
                outdated.remove(&node);
            }
        }
    }
}
