//! API keys on a node without a cluster. They are in the log of the node's own hub.
//!
//! **Invariant**: connections with a key are closed within [`LOOK`] after the key was revoked. They are also closed
//! when the node becomes a member, because then the directory contains the valid keys.

use std::{sync::Arc, time::Duration};

use acp_base::Failure;
use acp_io_client::UpgradedStream;
use acp_wire_api::{
    Empty,
    hub::{Key, ListKeys},
};
use tokio::sync::oneshot;

use crate::{authority::is_over, limits::SOCKET_LIMIT, node::Node, proxy::forward_until, socket};

/// Interval at which the hub is asked whether a key in use is still valid.
const LOOK: Duration = Duration::from_secs(1);

/// Returns the API keys of this node.
pub(crate) async fn keys(node: &Node) -> Result<Vec<Key>, Failure> {
    let mut hub = socket::connect(node, "hub", None).await?;
    Ok(hub.call::<ListKeys>(&Empty {}, "keys", SOCKET_LIMIT).await?.keys)
}

/// Forwards a connection that was opened with a key, in a separate task. When the agent is drained, it continues as
/// long as the caller waits for an answer.
pub(crate) async fn forward(node: Arc<Node>, caller: UpgradedStream, service: UpgradedStream, key: Key) {
    let (over, is_over) = oneshot::channel::<()>();
    let tasks = node.context.tasks.clone();
    tasks.spawn("conversation", async move {
        let _over = over;
        forward_until(caller, service, lapsed(&node, &key), &node.context.drain).await;
    });
    // Until then, the connection counts towards the limit of the caller.
    drop(is_over.await);
}

async fn lapsed(node: &Node, key: &Key) {
    let mut memberships = node.watch();
    while tokio::time::timeout(LOOK, memberships.wait_for(Option::is_some)).await.is_err() {
        // If the hub does not answer, the key is still valid.
        if is_over(key) || keys(node).await.is_ok_and(|keys| !keys.contains(key)) {
            return;
        }
    }
}
