//! Calls to this node's cluster service: for the identity of the node, the systems that it would add to a cluster, and
//! to switch to another log.
//!
//! **Invariant**: the membership changes first, and the cluster service follows. If it has not switched to the
//! cluster's log yet, the member reports this and retries. The same applies to a node that has left its cluster.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid};
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    cluster::{
        ControllerKey, GetStatus, JoinLog, JoinLogReply, JoinLogRequest, LeaveLog, List, ListRequest, Selector,
        SelectorOp, Status, Watch, WatchRequest,
    },
    hub::Directory,
};
use acp_wire_model::Kind;
use tokio::time::Instant;

use crate::{
    dial,
    limits::{CLUSTER_LIMIT, ENTER_LIMIT, ENTER_PATIENCE, PAUSE_MAX, PAUSE_MIN, SYSTEMS_MAX},
    member::{Member, blocking},
    node::Node,
    persist::Record,
    socket,
};

/// Name of the cluster service.
const CLUSTER: &str = "cluster";

/// Returns the status of the cluster service, with the identity of this node.
pub(crate) async fn status(node: &Node) -> Result<Status, Failure> {
    let mut cluster = socket::connect(node, CLUSTER, None).await?;
    cluster.call::<GetStatus>(&Empty {}, "identity", CLUSTER_LIMIT).await
}

/// Follows the name of this node in its own log while it is not in a cluster.
pub(crate) async fn follow_name(node: Arc<Node>) {
    let mut memberships = node.watch();
    loop {
        // The sender lives as long as the node.
        drop(memberships.wait_for(Option::is_none).await);
        let is_silent = tokio::select! {
            () = watch_name_once(&node) => true,
            _member = memberships.wait_for(Option::is_some) => false,
        };
        if is_silent {
            dial::pause(PAUSE_MAX).await;
        }
    }
}

/// Follows the name until the cluster service ends the stream.
async fn watch_name_once(node: &Node) {
    let request = WatchRequest {
        object: None,
        kinds: vec![Kind::Node],
        cursor: None,
        without_stats: true,
        local: Some(true),
        on_node: false,
        uids: false,
    };
    let Ok(mut replies) = node.context.client.own(CLUSTER).stream::<Watch>(request).await else { return };
    while let Some(Ok(reply)) = replies.next().await {
        let mut known = reply.events.into_iter().filter_map(|event| event.object);
        let own = known.rfind(|object| object.uid == node.uid());
        if let Some(name) = own.and_then(|own| own.name.parse().ok()) {
            node.rename(name);
        }
    }
}

/// Returns the names of the systems that this node would add to a cluster: those in its own log, or those on this
/// member.
pub(crate) async fn systems(node: &Node) -> Result<Vec<Name>, Failure> {
    let here = |name: Name| Selector { path: "spec.node".into(), op: SelectorOp::Eq, values: vec![name.to_string()] };
    let selectors = node.member().map(|_member| here(node.name())).into_iter().collect();
    let request = ListRequest { kind: Some(Kind::System), selectors, min_index: None, local: Some(true) };
    let mut cluster = socket::connect(node, CLUSTER, None).await?;
    let replies = cluster.all::<List>(&request, CLUSTER_LIMIT).await?;
    let names = replies.into_iter().flat_map(|reply| reply.objects).map(|object| object.name.parse::<Name>());
    let names: Vec<Name> = names
        .collect::<Result<_, _>>()
        .map_err(|error| Failure::internal(format!("the name of a system is not valid: {error}")))?;
    if names.len() > SYSTEMS_MAX {
        let text = format!("this node has {} systems, but a node can join with at most {SYSTEMS_MAX}", names.len());
        return Err(Failure::precondition(text));
    }
    Ok(names)
}

/// Lets the cluster service switch to the log of this node's cluster, unless it has. An interrupted switch can be
/// repeated.
pub(crate) async fn enter(node: &Node, member: &Arc<Member>) -> Result<(), Failure> {
    let _entering = member.entering.lock().await;
    if member.has_entered().await {
        return Ok(());
    }
    if member.of(member.me).is_some_and(|own| own.is_witness()) {
        // Otherwise they would take over the cards of this host for the cluster's networks, and mount its pools.
        for service in ["backup", "hypervisor", "storage", "network", "dns"] {
            if !socket::is_off(node, service).await {
                return Err(Failure::unavailable(format!("the service {service} of this witness has not stopped yet")));
            }
        }
    }
    let request = entering(&member.directory(), member.me)?;
    let mut cluster = socket::connect(node, CLUSTER, None).await?;
    point("agent.enter.before")?;
    let reply = cluster.call::<JoinLog>(&request, "enter", ENTER_LIMIT).await?;
    point("agent.enter.done")?;
    log(member, &reply);
    member.entered().await.map_err(|error| Failure::unavailable(format!("cannot store the membership: {error}")))
}

/// Does the same for a new member, and retries because the controllers may not know it yet.
pub(crate) async fn enter_first(node: &Node, member: &Arc<Member>) -> Result<(), Failure> {
    let until = Instant::now() + ENTER_PATIENCE;
    let mut pause = PAUSE_MIN;
    loop {
        match enter(node, member).await {
            Err(failure) if failure.code == Code::Unavailable && Instant::now() < until => {
                dial::pause(pause).await;
                pause = dial::longer(pause);
            }
            settled => return settled,
        }
    }
}

fn entering(directory: &Directory, me: Uid) -> Result<JoinLogRequest, Failure> {
    let controllers = directory.nodes.iter().filter(|node| node.controller && !node.checkpoint_key.is_empty());
    let key = |node: &acp_wire_api::hub::Member| ControllerKey {
        uid: node.uid,
        name: node.name.clone(),
        key: node.checkpoint_key.clone(),
    };
    let controllers: Vec<ControllerKey> = controllers.map(key).collect();
    if controllers.is_empty() {
        return Err(Failure::unavailable("no controller has a checkpoint key yet"));
    }
    Ok(JoinLogRequest { cluster: directory.cluster.uid, epoch: directory.epoch.clone(), node: me, controllers })
}

fn log(member: &Member, reply: &JoinLogReply) {
    let JoinLogReply { index, accepted, orphans } = reply;
    tracing::info!(cluster = %member.cluster.name, index, accepted, "the cluster service has switched to the cluster's log");
    for orphan in orphans {
        tracing::warn!(orphan, "the cluster has deleted an object of this node; a guest continues as an orphan");
    }
}

/// Retries the switch for a member whose earlier attempt was interrupted or failed, until it succeeds.
pub(crate) async fn retry_join_log(node: Arc<Node>, member: Arc<Member>) {
    let mut pause = PAUSE_MIN;
    while let Err(failure) = enter(&node, &member).await {
        tracing::warn!(reason = %failure, "the cluster service has not switched to the cluster's log yet");
        let text = format!("the database has not switched to the cluster log: {failure}");
        node.problems.set("database", Some(text));
        dial::pause(pause).await;
        pause = dial::longer(pause);
    }
    node.problems.set("database", None);
}

/// After this node has left a cluster, lets the cluster service start a log of its own, unless it has. Then loads the
/// id for the next membership.
pub(crate) async fn part(node: &Node) -> Result<(), Failure> {
    let unreadable = |error| Failure::internal(format!("cannot read the rest of the old membership: {error}"));
    let Some(left) = node.store.left().map_err(unreadable)? else { return Ok(()) };
    let gone = left_as(&left);
    // If the id differs from that of the membership, the cluster service has already switched. If it is the same, the
    // call is repeated, which is harmless.
    if gone.is_none() || Some(status(node).await?.node_uid) == gone {
        let mut cluster = socket::connect(node, CLUSTER, None).await?;
        let reply = cluster.call::<LeaveLog>(&Empty {}, "part", ENTER_LIMIT).await?;
        tracing::info!(index = reply.index, taken = reply.accepted, "the cluster service has left the cluster's log");
    }
    point("agent.leave.parted")?;
    node.identify(status(node).await?.node_uid);
    let store = node.store.clone();
    let forgotten = blocking(move || store.forget()).await;
    forgotten.map_err(|error| Failure::unavailable(format!("cannot delete the old membership: {error}")))
}

/// Returns the id that the node had as a member.
fn left_as(record: &Record) -> Option<Uid> {
    crate::renewal::read(&record.certificate).ok().map(|certificate| certificate.identity.node)
}

/// Retries the end of a membership that was interrupted, until it succeeds.
pub(crate) async fn retry_leave_log(node: Arc<Node>) {
    let mut pause = PAUSE_MIN;
    loop {
        let Err(failure) = ({
            let _changing = node.changing.lock().await;
            part(&node).await
        }) else {
            return node.problems.set("database", None);
        };
        tracing::warn!(reason = %failure, "the cluster service has not left the cluster's log yet");
        let text = format!("the database has not left the log of the old cluster: {failure}");
        node.problems.set("database", Some(text));
        dial::pause(pause).await;
        pause = dial::longer(pause);
    }
}
