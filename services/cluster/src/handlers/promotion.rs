//! Handler that lets a system continue from a replica after its node has failed.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, WallTime};
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::{
    Empty,
    cluster::{PromoteReplica, PromoteReplicaRequest},
};
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    replica::ReplicaStatus,
    system::{DiskSpec, SystemSpec},
};

use super::{
    App,
    lost_quorum::{catch_up, record_down, take_over},
    objects::key,
};

pub(super) async fn promote(app: Arc<App>, call: Call<PromoteReplica>) -> Result<Empty, Failure> {
    let request = &call.request;
    let no_quorum = catch_up(&app).await?;
    app.check_shares_follow(&call.caller, &request.system).await?;
    // A promotion that would be refused must not replace the voters.
    let (source, _action) = prepare(&app, request).await?;
    if let Some(no_quorum) = no_quorum {
        take_over(&app, (&source, &request.target), &request.powered_off, no_quorum).await?;
    }
    if request.powered_off.contains(&source) {
        record_down(&app, &call, &source).await?;
    }
    let (_source, action) = prepare(&app, request).await?;
    app.propose(&call, &action).await.map(|_written| Empty {})
}

/// Checks the request against this node's state. Returns the system's present node, and the log entry.
async fn prepare(app: &App, request: &PromoteReplicaRequest) -> Result<(Name, Action), Failure> {
    let PromoteReplicaRequest { target, system: name, restore_point: expected, .. } = request.clone();
    let found = app.database.get_as(Kind::System, key(Some(name.to_string()), None, None)?, true).await?;
    let system = found.view.to_object(boot_now());
    let spec: SystemSpec = system.spec_as().map_err(|error| Failure::internal(format!("system {name}: {error}")))?;
    let replica = app.database.get_as(Kind::Replica, key(Some(format!("{target}/{name}")), None, None)?, false).await?;
    let status = replica.view.to_object(boot_now()).status_as::<ReplicaStatus>();
    let status = status.filter(|status| status.system_uid == system.uid);
    let state = status.and_then(|status| Some((status.restore_point?, status.taken_ms?, status.volume_ids)));
    let incomplete = || Failure::precondition(format!("{target} has no complete replica of {name}"));
    let (restore_point, taken_ms, places) = state.ok_or_else(incomplete)?;
    if expected.is_some_and(|expected| expected != restore_point) {
        return Err(Failure::new(Code::Conflict, format!("replica {target}/{name} was updated meanwhile: try again")));
    }
    for (disk, place) in spec.disks.0.iter().filter_map(|(disk, spec)| Some((disk, spec.place()?))) {
        if !places.contains(&format!("{}/{}", place.0, place.1)) {
            return Err(Failure::precondition(format!(
                "the replica does not contain disk {disk}, or its pool is not available on {target}; to continue without \
                 the disk: acpctl system set {name} --unset disk.{disk} --no-wait"
            )));
        }
    }
    check_volumes(app, &name, &target).await?;
    let node = target.clone();
    let to = app.database.look(move |state| {
        let node = state.find(Kind::Node, node.as_str())?.uid;
        (state.verdict(node) == NodeVerdict::Online).then_some(node)
    });
    let to = to.await?.ok_or_else(|| Failure::precondition(format!("node {target} is not online")))?;
    let from = found.node.ok_or_else(|| Failure::internal(format!("system {name} has no node")))?;
    let reason = format!("its node has failed; it continues from the replica of {}", WallTime(taken_ms));
    let (version, replica) = (system.version, Some(restore_point));
    Ok((
        spec.node,
        Action::Move { system: system.uid, from, to, version, term: None, replica, is_migration: false, reason },
    ))
}

/// Checks that the target has no other volumes with the names of the system's disks.
pub(super) async fn check_volumes(app: &App, name: &Name, target: &Name) -> Result<(), Failure> {
    let system = app.database.get_as(Kind::System, key(Some(name.to_string()), None, None)?, false).await?;
    let spec = system.view.to_object(boot_now()).spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
    for (pool, volume) in spec.values().filter_map(DiskSpec::place) {
        let there = key(Some(format!("{pool}/{volume}")), None, Some(target.clone()))?;
        if app.database.get_as(Kind::Volume, there, false).await.is_ok() {
            return Err(Failure::precondition(format!(
                "{target} has another volume {pool}/{volume}; to make room: acpctl --node {target} volume move \
                 {pool}/{volume} {pool}/NAME"
            )));
        }
    }
    Ok(())
}
