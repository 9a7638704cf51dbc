//! Reverse links: connections from this node to every controller, over which it can be reached if it does not accept
//! connections itself.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Uid;
use acp_io_node_link::{Class, serve};
use acp_io_pki::Certificate;
use acp_wire_api::hub;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    dial,
    inbound::Inbound,
    limits::{PAUSE_MIN, REVERSE_MAX},
    member::Member,
    node::Node,
};

/// Keeps one link to each controller in the directory, until the membership ends.
pub(crate) async fn run(node: Arc<Node>, member: Arc<Member>) {
    let mut directories = member.watch();
    let mut kept = BTreeMap::<Uid, DropGuard>::new();
    loop {
        let others: Vec<Uid> = {
            let directory = directories.borrow_and_update();
            let is_other = |to: &&hub::Member| to.controller && to.uid != member.me;
            directory.nodes.iter().filter(is_other).map(|to| to.uid).take(REVERSE_MAX).collect()
        };
        kept.retain(|uid, _guard| others.contains(uid));
        for uid in others {
            kept.entry(uid).or_insert_with(|| begin(&node, &member, uid));
        }
        if directories.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps one link open until the returned guard is dropped.
fn begin(node: &Arc<Node>, member: &Arc<Member>, uid: Uid) -> DropGuard {
    let over = CancellationToken::new();
    let (keeping, until) = (keep(Arc::clone(node), Arc::clone(member), uid), over.clone());
    node.context.tasks.spawn("reverse link", async move {
        let _ended = until.run_until_cancelled(keeping).await;
    });
    over.drop_guard()
}

async fn keep(node: Arc<Node>, member: Arc<Member>, uid: Uid) {
    let mut pause = PAUSE_MIN;
    loop {
        if let Some(controller) = member.of(uid)
            && once(&node, &member, &controller).await
        {
            pause = PAUSE_MIN;
        }
        dial::pause(pause).await;
        pause = dial::longer(pause);
    }
}

/// Connects to the controller, and accepts its streams until the link ends. Returns whether there was a link.
async fn once(node: &Arc<Node>, member: &Arc<Member>, controller: &hub::Member) -> bool {
    let stream = match dial::stream(member, controller, Class::Reverse).await {
        Ok(stream) => stream,
        Err(unreached) => {
            tracing::debug!(reason = %unreached.failure, "cannot open a reverse link");
            return false;
        }
    };
    // The other side opens streams on this link. They are handled like those of an incoming connection.
    let shown = stream.get_ref().1.peer_certificates().and_then(|shown| shown.first());
    let peer = shown.and_then(|der| Certificate::read(der.clone().into_owned()).ok());
    let entered = member.peers.enter(Some(controller.uid), Class::Reverse);
    let (Some(peer), Ok(place)) = (peer, entered) else { return false };
    let over = place.over.clone();
    let (own, address) = (Arc::clone(member), controller.address.as_str());
    let inbound = Inbound::new(Arc::clone(node), own, Class::Reverse, Some(peer), address, place);
    let (tasks, drain) = (node.context.tasks.clone(), node.context.drain.clone());
    tokio::select! {
        () = over.cancelled() => {}
        served = serve(stream, Arc::new(inbound), tasks, drain) => {
            if let Err(error) = served {
                tracing::debug!(%error, "a reverse link was closed");
            }
        }
    }
    true
}
