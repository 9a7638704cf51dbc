//! Finds the nodes that still run format 2, during a rolling upgrade.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Failure, Name};
use acp_io_rpc::Client;
use acp_wire_api::{Empty, cluster::GetStatus, daemon::GetHealth};
use acp_wire_model::format::Format;
use futures_util::future::join_all;

/// Time limit for a node to report its feature level.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Maximum number of nodes that are asked at the same time.
const PARALLEL_MAX: usize = 32;

/// Returns whether a node of format 2 can still be a member, because nobody has run `upgrade finish`.
///
/// # Errors
/// If the cluster service of this node does not answer.
pub async fn can_be_mixed(client: &Client) -> Result<bool, Failure> {
    let level = client.own("cluster").call::<GetStatus>(Empty {}).await?.feature_level;
    Ok(is_outdated(level))
}

/// Asks each node whether it runs format 2. The answers have the order of the nodes.
pub async fn ask(client: &Client, nodes: &[Name]) -> Vec<Result<bool, Failure>> {
    let mut answers = Vec::new();
    for group in nodes.chunks(PARALLEL_MAX) {
        answers.extend(join_all(group.iter().map(|node| ask_one(client, node))).await);
    }
    answers
}

/// Returns those of the nodes that say that they run format 2.
pub async fn outdated_among(client: &Client, nodes: &[Name]) -> BTreeSet<Name> {
    if nodes.is_empty() || matches!(can_be_mixed(client).await, Ok(false)) {
        return BTreeSet::new();
    }
    let answers = nodes.iter().zip(ask(client, nodes).await);
    answers.filter(|(_node, answer)| matches!(answer, Ok(true))).map(|(node, _answer)| node.clone()).collect()
}

async fn ask_one(client: &Client, node: &Name) -> Result<bool, Failure> {
    let cluster = client.on(Some(node)).service("cluster").deadline(ANSWER_LIMIT);
    Ok(is_outdated(cluster.call::<GetHealth>(Empty {}).await?.feature_level))
}

fn is_outdated(level: u32) -> bool {
    Format::of_level(level) < Format::Three
}
