//! Remembers the nodes that still run format 2, during a rolling upgrade.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_client::versions;
use acp_io_rpc::Client;

/// Asks these nodes, unless the upgrade of the cluster is finished. A node that does not answer keeps its last result.
pub(crate) async fn update(client: &Client, nodes: &[Name], outdated: &mut BTreeSet<Name>) {
    let Ok(can_be_mixed) = versions::can_be_mixed(client).await else { return };
    if !can_be_mixed {
        outdated.clear();
        return;
    }
    for (node, answer) in nodes.iter().zip(versions::ask(client, nodes).await) {
        let Ok(is_outdated) = answer else { continue };
        if is_outdated {
            outdated.insert(node.clone());
        } else {
            outdated.remove(node);
        }
    }
}
