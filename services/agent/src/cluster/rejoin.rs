//! Returns to the cluster as the same member: for a node that was removed, was restored from an old disk, or has missed
//! too many log entries.
//!
//! The node keeps its key, id and systems. The cluster service and the hub decide which of its objects are still valid.

use std::sync::Arc;

use acp_base::Failure;
use acp_wire_api::agent::{JoinClusterRequest, JoinReply};

use super::{
    check_hash,
    join::{Token, admit, ask, port},
    settle,
};
use crate::{adopt::is_of_earlier_epoch, node::Node};

/// Asks the node's cluster to admit it again, and lets its cluster service continue from the current state.
pub(crate) async fn rejoin(node: Arc<Node>, request: JoinClusterRequest) -> Result<JoinReply, Failure> {
    let _changing = node.changing.lock().await;
    let token = Token::read(&request.token)?;
    check_hash(request.root_key_hash.as_ref())?;
    let before = node.member().ok_or_else(|| {
        Failure::precondition("this node was not in a cluster before; to join one: acpctl node join ADDRESS")
    })?;
    if before.authority() != token.authority {
        let text = format!(
            "the token does not belong to cluster {}, of which this node is a member; to join the other cluster, leave \
             this one first: acpctl node leave --force",
            before.cluster.name
        );
        return Err(Failure::precondition(text));
    }
    let named = request.address.clone().or_else(|| node.config.address.clone());
    let known = named.unwrap_or_else(|| before.address.clone());
    let witness = request.witness || before.of(before.me).is_some_and(|own| own.is_witness());
    let request = JoinClusterRequest { address: Some(known), witness, ..request };
    let mut asking = ask(&node, &token, &request, port(&node)).await?;
    let (admitted, terms) = admit(&mut asking, token, request.root_key_hash).await?;
    if is_of_earlier_epoch(&admitted.directory, &before.directory()) {
        let (theirs, ours) = (&admitted.directory.epoch, &before.directory().epoch);
        let text = format!(
            "{} is in an earlier epoch, {theirs}, than this node, {ours}: use the address of a member in the later \
             epoch",
            request.member
        );
        return Err(Failure::precondition(text));
    }
    // The listener of the previous membership is closed with it. The new one opens the port as soon as it is free.
    settle(&node, admitted, None, terms).await
}
