//! Leaves a cluster: first informs the control plane, then removes the local data.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Code, Failure};
use acp_io_failpoint::point;
use acp_wire_api::{Empty, agent::LeaveClusterRequest, hub::Leave};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    database, dial,
    hub_session::{connect_hub, limit},
    limits::{HUB_LIMIT, PAUSE_MIN},
    member::Member,
    node::Node,
};

/// Time limit for informing the control plane if the node leaves regardless of the answer. An operator is waiting.
const FORCED_LIMIT: Duration = Duration::from_secs(5);

/// Leaves the cluster. Also succeeds if the node has already left, because an earlier call was interrupted or an
/// operator has removed the node.
pub(crate) async fn leave(node: Arc<Node>, request: LeaveClusterRequest) -> Result<Empty, Failure> {
    let _changing = node.changing.lock().await;
    leave_locked(&node, request).await
}

/// Does the same for a caller that holds the lock `changing`.
pub(super) async fn leave_locked(node: &Arc<Node>, request: LeaveClusterRequest) -> Result<Empty, Failure> {
    let Some(member) = node.member() else {
        // An earlier call may have been interrupted here.
        let unreadable = |error| Failure::internal(format!("cannot read the rest of the old membership: {error}"));
        return match node.store.left().map_err(unreadable)? {
            Some(_left) => part(node).await,
            None => Err(Failure::precondition("this node is not in a cluster")),
        };
    };
    let told = if request.force {
        let late =
            |_late| Err(Failure::unavailable(format!("the control plane did not answer within {FORCED_LIMIT:?}")));
        timeout(FORCED_LIMIT, notify_control_plane(node, &member)).await.unwrap_or_else(late)
    } else {
        notify_control_plane(node, &member).await
    };
    match told {
        Ok(()) => {}
        Err(failure)
            if request.force
                && matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::PermissionDenied) =>
        {
            tracing::warn!(reason = %failure, "leaving the cluster without informing the control plane");
        }
        Err(failure) => return Err(failure),
    }
    point("agent.leave.told")?;
    member.leave().await.map_err(|error| {
        Failure::unavailable(format!("cannot delete the membership: {error}; repeat the call"))
            .changed(acp_base::Change::Partial)
    })?;
    node.end();
    tracing::info!(cluster = %member.cluster.name, "left the cluster");
    part(node).await
}

/// Lets the cluster service start a log of its own.
async fn part(node: &Arc<Node>) -> Result<Empty, Failure> {
    let parted = database::part(node).await;
    if parted.is_err() {
        node.context.spawn("parting", database::retry_leave_log(Arc::clone(node)));
    }
    parted.map(|()| Empty {}).map_err(|failure| {
        let text =
            format!("this node has left the cluster, but its database has not left the cluster log yet: {failure}");
        Failure::new(failure.code, format!("{text}; the agent keeps trying")).changed(acp_base::Change::Partial)
    })
}

/// Informs the hub. The connection may be closed before the answer arrives, because the node is no longer a member. The
/// next attempt shows this.
async fn notify_control_plane(node: &Node, member: &Arc<Member>) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let told = match connect_hub(node, member).await {
            Ok(mut hub) => hub.call::<Leave>(&Empty {}, "leave", HUB_LIMIT).await.map(drop),
            Err(failure) => Err(failure),
        };
        let failure = match told {
            Ok(()) => return Ok(()),
            Err(failure) => failure,
        };
        if is_out(node, member).await {
            return Ok(());
        }
        let may_pass = failure.code == Code::Unavailable && failure.changed == acp_base::Change::Unknown;
        if !may_pass || started.elapsed() >= HUB_LIMIT {
            return Err(failure);
        }
        dial::pause(PAUSE_MIN).await;
    }
}

/// Returns whether this node is no longer a member, according to its directory or because a controller rejects it.
async fn is_out(node: &Node, member: &Arc<Member>) -> bool {
    if member.is_removed() {
        return true;
    }
    // All controllers are asked at the same time, because without a quorum several of them may not answer.
    let mut asked = JoinSet::new();
    for controller in member.controllers().into_iter().filter(|controller| controller.uid != member.me) {
        let (member, tasks) = (Arc::clone(member), node.context.tasks.clone());
        asked.spawn(async move {
            let link = dial::link(&member, &controller, acp_io_node_link::Class::Control, &tasks);
            let met = timeout(limit(&member).min(HUB_LIMIT), link).await;
            matches!(met, Ok(Err(unreached)) if unreached.is_removed)
        });
    }
    // A controller that accepts the connection proves nothing, because it may lag behind.
    while let Some(is_removed) = asked.join_next().await {
        if matches!(is_removed, Ok(true)) {
            return true;
        }
    }
    false
}
