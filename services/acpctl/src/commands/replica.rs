//! `acpctl replica promote`.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Failure, Name, listed};
use acp_wire_api::{
    cluster::{PromoteReplica, PromoteReplicaRequest},
    hypervisor::StartSystem,
};
use acp_wire_model::{Kind, Object, replica::ReplicaStatus};
use serde_json::json;

use crate::{
    args::Wait,
    error::say,
    output::{ago, now_ms},
    session::Session,
    wait,
};

/// Time limit for creating the disks above the replica.
const DISKS_LIMIT: Duration = Duration::from_secs(120);

/// Maximum number of nodes in the question: all other voters, and the system's node.
const NAMES_MAX: usize = 5;

/// Assigns a system to the node with its replica, and starts it there.
pub(super) async fn promote(
    session: &mut Session,
    (target, name): (Name, Name),
    no_start: bool,
) -> Result<u8, Failure> {
    let status = session.get(Kind::Replica, &format!("{target}/{name}")).await?.status_as::<ReplicaStatus>();
    let state = status.and_then(|status| status.restore_point.zip(status.taken_ms));
    let incomplete = || Failure::precondition(format!("{target} has no complete replica of {name}"));
    let (restore_point, taken_ms) = state.ok_or_else(incomplete)?;
    let system = session.get(Kind::System, name.as_str()).await?;
    let (source, taken) = (system.spec["node"].as_str().unwrap_or_default(), ago(now_ms().saturating_sub(taken_ms)));
    let all = session.list(Kind::Replica, Vec::new()).await?;
    let is_newer = |other: &ReplicaStatus| other.system_uid == system.uid && other.taken_ms > Some(taken_ms);
    if let Some(newer) = all.iter().filter_map(Object::status_as).find(is_newer) {
        say(&format!("replica {}/{name} is newer than this one", newer.node));
    }
    let powered_off = lost_nodes(session, source).await;
    let (lost, verb) = (listed(&powered_off, NAMES_MAX), if powered_off.len() > 1 { "are" } else { "is" });
    session.confirm(&format!(
        "confirm that {lost} {verb} powered off, and reset {name} to its replica from {taken}, losing all later changes and the snapshots that it lacks"
    ))?;
    let restore_point = Some(restore_point);
    let request = PromoteReplicaRequest { target: target.clone(), system: name.clone(), restore_point, powered_off };
    session.call_patiently::<PromoteReplica>("cluster", request).await?;
    session.go_to(&target).await?;
    let acp = session.patient();
    let moved = acp.objects().get_consistent(Kind::System, name.as_str()).await?;
    acp.objects().settled(Kind::System, moved.uid, moved.version, DISKS_LIMIT).await?;
    if no_start {
        let sentence = format!("system {name} is on {target}; to start it: acpctl system start {name}");
        session.out.done(&sentence, &json!({ "name": name, "node": target }))?;
        return Ok(crate::DONE);
    }
    let started = acp.systems().act::<StartSystem>(&name).await?;
    let done = format!("system {name} is running on {target}, from its replica of {taken}");
    wait::conclude_there(session, &acp, "hypervisor", started, Wait::default(), &done).await
}

/// Lists the nodes that must be off: that of the system, and without a quorum all other voters. Says what a takeover does.
pub(super) async fn lost_nodes(session: &Session, source: &str) -> Vec<Name> {
    let mut lost = BTreeSet::from([source.to_owned()]);
    // The plan fails if there is a quorum.
    if let Ok(plan) = session.acp().quorum().recover(true).await {
        say(&format!("{} takes over as the only voter of the cluster: {}", plan.node, plan.degraded));
        let others =
            plan.voters.into_iter().filter(|voter| voter.role != "learner" && voter.name != plan.node.as_str());
        lost.extend(others.map(|voter| voter.name));
    }
    lost.iter().filter_map(|name| name.parse().ok()).collect()
}
