//! Finds the nodes that still run a version of format 2, during a rolling upgrade.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Name;
use acp_wire_api::{Empty, agent::ListMembers, daemon::GetHealth};
use acp_wire_model::format::Format;
use tokio::task::JoinSet;

use crate::api::Api;

/// Time limit for a node to report its feature level.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are asked at the same time.
const ASKED_MAX: usize = 32;

/// Returns the outdated ones among these nodes. A node that does not answer is left out.
pub(crate) async fn among(api: &Api, nodes: &[Name]) -> BTreeSet<Name> {
    let mut outdated = BTreeSet::new();
    for batch in nodes.chunks(ASKED_MAX) {
        let mut asked = JoinSet::new();
        for node in batch {
            let (cluster, node) = (api.client().on(Some(node)).service("cluster").deadline(ANSWER_LIMIT), node.clone());
            asked.spawn(async move {
                let level = cluster.call::<GetHealth>(Empty {}).await.ok()?.feature_level;
                (Format::of_level(level) < Format::Three).then_some(node)
            });
        }
        let found = asked.join_all().await;
        outdated.extend(found.into_iter().flatten());
    }
    outdated
}

/// Returns an outdated controller that is online, if there is one. This also works without a quorum.
pub(crate) async fn controller(api: &Api) -> Option<Name> {
    let members = api.service("agent").deadline(ANSWER_LIMIT).call::<ListMembers>(Empty {}).await.ok()?.nodes;
    let offline = api.offline().await;
    let controllers: Vec<Name> = members
        .into_iter()
        .filter(|member| member.controller && !offline.contains(&member.name))
        .map(|member| member.name)
        .collect();
    among(api, &controllers).await.pop_first()
}
