//! Detects whether this node already runs on another host, because its disk was copied, or restored while the original
//! still runs. Two copies would take over each other's leases, and run the same guests from two disks.
//!
//! The original is the host with the address that the cluster knows. A host with another address connects to that one
//! before it does anything else. If the original has answered once, the copy stays inactive, also after restarts,
//! because the original may only be restarting at that time.

use std::{net::SocketAddr, time::Duration};

use acp_base::{Failure, Party};
use acp_io_node_link::Class;
use tokio::{net::TcpListener, time::timeout};

use crate::{RunError, member::Member, node::Node, persist::Record};

/// Time limit for the other host's answer. If the address is unused, the start takes that much longer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Returns why this node must not run here, or `None` if it is the original.
pub(crate) async fn look(node: &Node, record: &Record) -> Result<Option<Failure>, RunError> {
    let member = Member::new(&node.identity.key, node.store.clone(), record.clone())?;
    let own = member.of(member.me);
    let address = own.as_ref().map_or(&record.address, |own| &own.address);
    let Ok(address) = address.parse::<SocketAddr>() else { return Ok(None) };
    if is_here(node, address).await {
        return Ok(None);
    }
    let was_seen = node.store.has_twin();
    // Only a host with the node's private key accepts this connection and can open it.
    let answer = timeout(ANSWER_LIMIT, member.dialer.dial(address, member.me, Class::Calls));
    if !was_seen && !matches!(answer.await, Ok(Ok(_))) {
        return Ok(None);
    }
    node.store.note_twin().map_err(RunError::Directory)?;
    let name = own.map_or_else(|| node.context.node(), |own| own.name);
    let (state, mark) = (node.context.paths.state_root.display(), node.store.twin().display());
    let text = format!(
        "this host is a copy of node {name}, which runs at {address}: nothing is started here. To make this host a \
         separate node, stop ACP, move {state} away and start ACP again. If the other host is gone for good, stop ACP, \
         remove {mark} and start ACP again"
    );
    Ok(Some(Failure::precondition(text).responsible(Party::Operator)))
}

/// Returns whether this host has the address that the cluster knows. If the node listens on a single address, that one
/// is compared.
async fn is_here(node: &Node, known: SocketAddr) -> bool {
    let listen = node.config.listen.ip();
    if listen.is_unspecified() { TcpListener::bind((known.ip(), 0)).await.is_ok() } else { listen == known.ip() }
}
