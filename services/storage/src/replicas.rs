//! Replicas: frozen layers of a system that is on another node. They have no volume above them, so nothing can start them.
//!
//! **Invariants**: only the node that the log assigns a system to changes its replica. The previous state is deleted only
//! after all disks have the new one. The layers become ordinary ones when a volume of the system depends on them.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_io_daemon::{Call, Caller, wall_now};
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetReply, GetRequest},
    storage::{
        CompleteReplica, CompleteReplicaRequest, LeaveReplica, LeaveReplicaRequest, TrimReplica, TrimReplicaRequest,
        VolumeRequest, WriteLayerRequest,
    },
    worker::{KeepRequest, SetAside, SetAsideRequest},
};
use acp_wire_model::{
    Kind,
    replica::{ReplicaPart, ReplicaStatus},
    snapshot::{Consistency, Label},
    system::{DiskSpec, SystemSpec},
};

use crate::{
    api::Api,
    restore_points::{LabelledLayer, fresh_view, layers_of, no_restore_point, publish},
    snapshots::labelled,
    superseded::{DETACHED, SUPERSEDED, left_behind, suffix, with_suffix},
    users::Users,
    view::View,
};

/// Maximum time until this service has learned that a system has left, after the hypervisor has.
const LEAVING_MAX: Duration = Duration::from_secs(10);

async fn declared(api: &Api, system: Uid) -> Result<GetReply, Failure> {
    let request = GetRequest { local: Some(true), uids: true, ..GetRequest::of(Kind::System, system) };
    api.cluster().call::<Get>(request).await
}

/// Returns the system and the id of its node, if that node is the caller.
async fn of_caller(api: &Api, caller: &Caller, system: Uid) -> Result<(GetReply, Uid), Failure> {
    let found = declared(api, system).await?;
    match caller.node().filter(|node| found.node == Some(*node)) {
        Some(node) => Ok((found, node)),
        None => {
            let text =
                format!("system {} is on another node by now; only that one may change its replica", found.object.name);
            Err(Failure::new(Code::PermissionDenied, text))
        }
    }
}

/// Checks a layer that another node sends.
pub(crate) async fn check_layer(api: &Api, caller: &Caller, request: &WriteLayerRequest) -> Result<(), Failure> {
    let (system, _node) = of_caller(api, caller, request.label.system).await?;
    let is_disk =
        |spec: SystemSpec| spec.disks.0.values().any(|disk| disk.place() == Some((&request.pool, &request.volume)));
    if request.label.replica != Some(ReplicaPart::Incomplete) || !system.object.spec_as().is_ok_and(is_disk) {
        return Err(Failure::invalid("another node can only write the disks of its system, as part of a replica"));
    }
    let (pool, name, node) = (api.pool(&request.pool).await?, api.pool_name(&request.pool), api.node());
    if pool.kept.shared {
        return Err(Failure::precondition(format!("pool {name} is shared, so its disks cannot have replicas")));
    }
    if pool.volume(&request.volume).is_some() {
        return Err(Failure::precondition(format!(
            "{node} has another volume {name}/{0}; to make room: acpctl --node {node} volume move {name}/{0} {name}/NAME",
            request.volume
        )));
    }
    let own = layers_of(&api.view(), request.label.system);
    let is_own =
        |backing| own.iter().any(|found| found.volume == request.volume && found.label.restore_point == backing);
    request.backing.filter(|backing| !is_own(*backing)).map_or(Ok(()), |backing| Err(no_restore_point(backing)))
}

/// Makes a restore point the state of a replica.
pub(crate) async fn complete(api: Api, call: Call<CompleteReplica>) -> Result<Empty, Failure> {
    let CompleteReplicaRequest { system, restore_point, labels } = call.request;
    let mut layers = layers_of(&fresh_view(&api).await?, system);
    let (_system, source) = of_caller(&api, &call.caller, system).await?;
    layers.retain(|found| found.label.replica.is_some());
    let is_newest = |found: &LabelledLayer| found.label.restore_point == restore_point;
    if !layers.iter().any(is_newest) || !labels.iter().any(|label| label.restore_point == restore_point) {
        return Err(no_restore_point(restore_point));
    }
    let here = api.own_uid().await?;
    layers.sort_by_key(|found| !is_newest(found));
    for found in &layers {
        let theirs =
            labels.iter().find(|label| (label.system, label.restore_point) == (system, found.label.restore_point));
        let label = theirs.and_then(|theirs| mirrored(theirs, is_newest(found), (source, here)));
        if label.as_ref() != Some(&found.label) {
            found.relabel(&api, label).await?;
            point("storage.replica.relabelled")?;
        }
    }
    publish(&api, &layers).await;
    Ok(Empty {})
}

/// Returns the label of a layer in a replica, from its label on the source. The newest layer is the base for the way back.
fn mirrored(theirs: &Label, is_newest: bool, (source, here): (Uid, Uid)) -> Option<Label> {
    // The memory of a snapshot is not replicated.
    let consistency = if theirs.consistency == Consistency::Memory { Consistency::Crash } else { theirs.consistency };
    let mut label = Label { consistency, started_ms: None, replica: None, ..theirs.clone() };
    label.base_for.remove(&here);
    label.with_base(source, is_newest)?.with_replica(Some(if is_newest {
        ReplicaPart::Newest
    } else {
        ReplicaPart::Older
    }))
}

/// Deletes a replica, or its incomplete layers.
pub(crate) async fn trim(api: Api, call: Call<TrimReplica>) -> Result<Empty, Failure> {
    let TrimReplicaRequest { system, keep } = call.request;
    let mut layers = layers_of(&fresh_view(&api).await?, system);
    if call.caller.node().is_some() {
        of_caller(&api, &call.caller, system).await?;
    }
    let is_unneeded = |found: &LabelledLayer| match (&keep, found.label.replica) {
        (_, None) => false,
        (None, Some(_part)) => found.depth.is_none(),
        (Some(keep), Some(part)) => part == ReplicaPart::Incomplete && !keep.contains(&found.label.restore_point),
    };
    layers.retain(is_unneeded);
    for found in &layers {
        found.relabel(&api, None).await?;
    }
    publish(&api, &layers).await;
    Ok(Empty {})
}

/// Turns the layers of a system that has left into a replica, and renames its superseded volumes. Volumes that stay on this node
/// keep their snapshots.
pub(crate) async fn leave(api: Api, call: Call<LeaveReplica>) -> Result<Empty, Failure> {
    let LeaveReplicaRequest { system, superseded } = call.request;
    let is_gone =
        api.wait_for(LEAVING_MAX, |view| view.is_synced && !view.systems.contains_key(&system)).await.is_some();
    let declared = declared(&api, system).await?;
    let node = declared.node.filter(|_node| is_gone);
    let node = node.ok_or_else(|| Failure::unavailable("the system is still on this node"))?;
    let unreadable = |error| Failure::internal(format!("the spec of the system cannot be read: {error}"));
    let spec: SystemSpec = declared.object.spec_as().map_err(unreadable)?;
    for place in &superseded {
        api.ready_pool(&place.pool).await?;
    }
    // The new node uses a volume in a shared pool where it is.
    let is_local = |pool: &Name| api.look(|view| view.pools.get(pool).is_some_and(|pool| !pool.kept.shared));
    let local_layers = async || {
        let layers = layers_of(&fresh_view(&api).await?, system);
        Ok::<Vec<_>, Failure>(layers.into_iter().filter(|found| is_local(&found.pool)).collect())
    };
    let is_takeover = !superseded.is_empty();
    let disks: Vec<(&Name, &Name)> = match is_takeover {
        true => superseded.iter().map(|place| (&place.pool, &place.volume)).collect(),
        false => spec.disks.0.values().filter_map(DiskSpec::place).collect(),
    };
    let is_disk = |found: &LabelledLayer| {
        disks.iter().any(|(pool, volume)| **volume == found.volume && api.pool_id(pool) == api.pool_id(&found.pool))
    };
    let (layers, now) = (local_layers().await?, wall_now());
    let (of_disks, detached): (Vec<&LabelledLayer>, Vec<&LabelledLayer>) = layers.iter().partition(|one| is_disk(one));
    for found in detached.into_iter().filter(|found| found.label.replica.is_none()) {
        found.relabel(&api, left_behind(&found.label, &suffix(DETACHED, now))).await?;
    }
    keep_as_replica(&api, &of_disks, node).await?;
    for place in superseded.iter().filter(|place| is_local(&place.pool)) {
        set_aside(&api, system, place, &suffix(SUPERSEDED, now)).await?;
    }
    // The renamed volumes have their own snapshots now. A volume that another system has used since keeps its name.
    for found in local_layers().await?.iter().filter(|found| is_takeover && is_disk(found)) {
        if api.look(|view| view.pools.get(&found.pool).is_some_and(|pool| pool.volume(&found.volume).is_some())) {
            found.relabel(&api, left_behind(&found.label, &suffix(DETACHED, now))).await?;
        } else if found.label.replica.is_none() {
            found.relabel(&api, None).await?;
        }
    }
    publish(&api, &layers).await;
    Ok(Empty {})
}

/// Makes layers a replica, if they have a restore point in common with the new node of their system.
async fn keep_as_replica(api: &Api, layers: &[&LabelledLayer], node: Uid) -> Result<(), Failure> {
    let labels = layers.iter().map(|found| &found.label);
    let bases = labels.filter(|label| label.base_for.contains(&node) && label.started_ms.is_none());
    // After an interrupted transfer there are two, and the other node has the older one.
    let Some(base) = bases.min_by_key(|label| label.taken_ms).map(|label| label.restore_point) else { return Ok(()) };
    for found in layers.iter().filter(|found| found.label.replica.is_none()) {
        let part = if base == found.label.restore_point { ReplicaPart::Newest } else { ReplicaPart::Older };
        found.relabel(api, found.label.with_replica(Some(part))).await?;
    }
    Ok(())
}

async fn set_aside(api: &Api, system: Uid, place: &VolumeRequest, suffix: &str) -> Result<(), Failure> {
    let VolumeRequest { pool, volume } = place;
    let order = SetAsideRequest { name: volume.to_string(), to: with_suffix(volume, suffix), system };
    api.await_reply(pool, api.worker(pool).call::<SetAside>(order)).await?;
    api.changed(pool).await;
    Ok(())
}

/// Returns the requests that make the layers of a replica ordinary ones after the system has come to this node.
pub(crate) fn adopt(view: &View) -> Vec<(Name, KeepRequest)> {
    let labels = labelled(view).map(|(_pool, _info, label, _layer)| label);
    let arrived = labels.filter(|label| label.replica.is_some() && view.systems.contains_key(&label.system));
    let systems: std::collections::BTreeSet<Uid> = arrived.map(|label| label.system).collect();
    let layers = systems.into_iter().flat_map(|system| layers_of(view, system));
    let order = |found: LabelledLayer| {
        let (volume, layer, label) = (found.volume.to_string(), found.layer.0, found.label.with_replica(None));
        (found.pool, KeepRequest { volume, layer, label, if_label: Some(found.label) })
    };
    layers.filter(|found| found.label.replica.is_some() && found.depth.is_some()).map(order).collect()
}

/// Returns the status of all replicas on this node, by their systems.
pub(crate) fn all(view: &View, users: &Users, node: &Name) -> BTreeMap<Uid, ReplicaStatus> {
    let parts = || labelled(view).filter(|(_pool, _info, label, _layer)| label.replica.is_some());
    let mut all = BTreeMap::<Uid, ReplicaStatus>::new();
    for (_pool, info, label, _layer) in parts() {
        let (system, is_here) = (users.name_of(label.system), view.systems.contains_key(&label.system));
        let status = all.entry(label.system).or_insert_with(|| ReplicaStatus {
            node: node.clone(),
            system: system.unwrap_or(&label.system_name).clone(),
            system_uid: label.system,
            restore_point: None,
            taken_ms: None,
            volume_ids: Vec::new(),
            snapshots: Vec::new(),
            allocated_bytes: ByteSize(0),
            reason: match system {
                None if users.is_whole() => "its system was deleted".to_owned(),
                Some(_name) if is_here => "its system is on this node now".to_owned(),
                _ => String::new(),
            },
        });
        status.allocated_bytes.0 += info.allocated_bytes.bytes();
        if label.replica == Some(ReplicaPart::Newest) && status.taken_ms < Some(label.taken_ms) {
            (status.restore_point, status.taken_ms) = (Some(label.restore_point), Some(label.taken_ms));
        }
        let snapshot = label.snapshot.iter().filter(|_name| label.replica != Some(ReplicaPart::Incomplete));
        status.snapshots.extend(snapshot.filter(|name| !status.snapshots.contains(name)).cloned().collect::<Vec<_>>());
    }
    // As soon as one disk has the mark, all disks have arrived.
    for (pool, _info, label, (volume, _layer)) in parts() {
        let status = all.get_mut(&label.system).filter(|status| status.restore_point == Some(label.restore_point));
        status.into_iter().for_each(|status| status.volume_ids.push(format!("{}/{volume}", view.pools[pool].uid)));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_keeps_snapshots_and_bases_but_not_its_own_previous_state() {
        let (source, here, nas) = (Uid::from_u128(1), Uid::from_u128(2), Uid::from_u128(3));
        let base =
            |bases: &[Uid]| Label { snapshot: None, base_for: bases.iter().copied().collect(), ..Label::for_test("x") };
        let kept = |label: &Label, is_newest| {
            mirrored(label, is_newest, (source, here)).map(|label| (label.replica, Vec::from_iter(label.base_for)))
        };
        assert_eq!(kept(&base(&[here]), true), Some((Some(ReplicaPart::Newest), vec![source])));
        assert_eq!(kept(&base(&[here]), false), None);
        assert_eq!(kept(&base(&[here, nas]), false), Some((Some(ReplicaPart::Older), vec![nas])));
        assert_eq!(kept(&Label::for_test("before"), false), Some((Some(ReplicaPart::Older), Vec::new())));
    }
}
