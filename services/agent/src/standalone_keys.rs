//! API keys and users on a node without a cluster. They are in the log of the node's own hub.
//!
//! **Invariant**: connections with a key are closed within [`LOOK`] after the key was revoked. They are also closed
//! when the node becomes a member, because then the directory contains the valid keys. Connections to the agent
//! itself stay until it has answered the call that made the node a member.

use std::{pin::pin, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

use acp_base::Failure;
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    hub::{AccessList, GetAccessList},
};
use tokio::sync::oneshot;

use crate::{
    authority::{Credential, Verifier},
    limits::SOCKET_LIMIT,
    node::Node,
    proxy::forward_until,
    socket,
};

/// Interval at which the hub is asked whether a key in use is still valid.
const LOOK: Duration = Duration::from_secs(1);

/// Time limit for completing a new membership, and the time for the reply to the caller who has asked for it.
const CHANGE_LIMIT: Duration = Duration::from_secs(30);
const REPLY_TIME: Duration = Duration::from_millis(500);

/// Verifies the secret of an API key, or a session token.
pub(crate) async fn verify(node: &Node, secret: &str) -> Result<Credential, Failure> {
    Ok(Verifier::standalone(&access_list(node).await?).verify(secret)?)
}

/// Returns the keys, users and delegations.
pub(crate) async fn access_list(node: &Node) -> Result<AccessList, Failure> {
    let mut hub = socket::connect(node, "hub", None).await?;
    hub.call::<GetAccessList>(&Empty {}, "keys", SOCKET_LIMIT).await
}

/// Forwards a connection that was opened with a key, in a separate task. When the agent is drained, it continues as
/// long as the caller waits for an answer.
pub(crate) async fn forward(
    node: Arc<Node>,
    caller: UpgradedStream,
    service: UpgradedStream,
    (key, may_change_membership): (Credential, bool),
    ended: CancellationToken,
) {
    let (over, is_over) = oneshot::channel::<()>();
    let tasks = node.context.tasks.clone();
    tasks.spawn("conversation", async move {
        let _over = over;
        let stop = CancellationToken::new();
        let mut forwarding = pin!(ended.run_until_cancelled(forward_until(
            caller,
            service,
            (stop.cancelled(), Some(&key)),
            &node.context.drain
        )));
        let has_joined = tokio::select! {
            _ = &mut forwarding => return,
            has_joined = lapsed(&node, &key, may_change_membership) => has_joined,
        };
        // The caller gets its reply, and can hang up.
        if !has_joined || tokio::time::timeout(REPLY_TIME, &mut forwarding).await.is_err() {
            stop.cancel();
            forwarding.await;
        }
    });
    // Until then, the connection counts towards the limit of the caller.
    drop(is_over.await);
}

/// Waits until a key is no longer valid. Returns whether its caller may wait for the reply to a join.
async fn lapsed(node: &Node, key: &Credential, may_change_membership: bool) -> bool {
    let mut memberships = node.watch();
    while tokio::time::timeout(LOOK, memberships.wait_for(Option::is_some)).await.is_err() {
        // If the hub does not answer, the key is valid until it expires.
        if key.has_expired() || access_list(node).await.is_ok_and(|list| !Verifier::standalone(&list).holds(key)) {
            return false;
        }
    }
    if may_change_membership {
        drop(tokio::time::timeout(CHANGE_LIMIT, node.changing.lock()).await);
    }
    may_change_membership
}
