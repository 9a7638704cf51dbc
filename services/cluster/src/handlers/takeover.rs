//! Handler that lets a system continue from a backup after its node has failed.

use std::sync::Arc;

use acp_base::{Change, Failure, Name, WallTime};
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::{
    Empty,
    backup::fetched_snapshot,
    cluster::{TakeOverSystem, TakeOverSystemRequest},
    storage::{FrozenLayer, ListLayers, ListLayersRequest},
};
use acp_wire_model::{Kind, entry::Action, system::SystemSpec};

use super::{App, lost_quorum, objects::key, promotion::check_volumes};

pub(super) async fn take_over(app: Arc<App>, call: Call<TakeOverSystem>) -> Result<Empty, Failure> {
    let no_quorum = lost_quorum::catch_up(&app).await?;
    app.check_shares_follow(&call.caller, &call.request.name).await?;
    // A takeover that would be refused must not replace the voters.
    let (source, action, image) = prepare(&app, &call.request).await?;
    if let Some(no_quorum) = no_quorum {
        let powered_off = std::slice::from_ref(&source);
        lost_quorum::take_over(&app, (&source, &call.request.target), powered_off, no_quorum).await?;
    }
    lost_quorum::record_down(&app, &call, &source).await?;
    app.propose(&call, &action).await?;
    if let Some(change) = image {
        let failed = format!("{} has moved, but still has the image of a later time than its disks", call.request.name);
        app.commit(&call, &change).await.map_err(|failure| failure.context(failed).changed(Change::Partial))?;
    }
    Ok(Empty {})
}

/// Checks the request against this node's state. Returns the system's present node, the log entry, and the one
/// that gives a container the image of its backup.
async fn prepare(app: &App, request: &TakeOverSystemRequest) -> Result<(Name, Action, Option<Action>), Failure> {
    let TakeOverSystemRequest { name, target, backup } = request.clone();
    let snapshot = backup.as_deref().map(fetched_snapshot).transpose()?;
    let found = app.database.get_as(Kind::System, key(Some(name.to_string()), None, None)?, true).await?;
    let system = found.view.to_object(boot_now());
    let spec: SystemSpec = system.spec_as().map_err(|error| Failure::internal(format!("system {name}: {error}")))?;
    let node = target.clone();
    let to = app.database.look(move |state| state.find(Kind::Node, node.as_str()).map(|node| node.uid)).await?;
    let to = to.ok_or_else(|| Failure::not_found(format!("there is no node {target}")))?;
    let from = found.node.ok_or_else(|| Failure::internal(format!("system {name} has no node")))?;
    let entry = |replica, reason| Action::Move {
        system: system.uid,
        from,
        to,
        version: system.version,
        term: None,
        replica: Some(replica),
        is_migration: false,
        reason,
    };
    let Some(snapshot) = snapshot.filter(|_snapshot| spec.has_volumes()) else {
        // Its old node starts it without asking the cluster, so for a moment it may run twice.
        if spec.has_volumes() || (!spec.shares.is_empty() && backup.is_none()) {
            return Err(Failure::invalid(format!("backup: system {name} has data; give the backup to use")));
        }
        // No disk refers to this restore point.
        return Ok((spec.node, entry(system.uid, "its node has failed; it has no data".to_owned()), None));
    };
    // The pools are asked, because their reports may not have arrived yet.
    let storage = app.maintainer.client.on(Some(&target).filter(|target| **target != app.here())).service("storage");
    let mut layers = storage.call::<ListLayers>(ListLayersRequest { system: system.uid }).await?.layers;
    layers.retain(|layer| layer.label.snapshot.as_ref() == Some(&snapshot) && layer.label.replica.is_none());
    let missing = |what: &str| {
        Failure::precondition(format!(
            "{target} has not fetched {what} of {name}: acpctl backup restore REPOSITORY/{name} --on {target}"
        ))
    };
    let label = &layers.first().ok_or_else(|| missing("this backup"))?.label;
    for (disk, (pool, volume)) in spec.disks.0.iter().filter_map(|(disk, spec)| Some((disk, spec.place()?))) {
        let is_it = |layer: &FrozenLayer| {
            let is_there = layer.volume == *volume && layer.pool.to_string() == pool.as_str();
            is_there && layer.label.restore_point == label.restore_point
        };
        if !layers.iter().any(is_it) {
            return Err(missing(&format!("disk {disk}")));
        }
    }
    check_volumes(app, &name, &target).await?;
    let reason = format!("its node has failed; it continues from the backup of {}", WallTime(label.taken_ms));
    let earlier = label.image.filter(|image| Some(*image) != spec.container_image());
    let image = app.database.look(move |state| Some(state.get(earlier?)?.name.clone())).await?.map(|image| {
        let patch = serde_json::json!({ "disks": { "root": { "image": image } } });
        Action::Update { kind: Kind::System, uid: system.uid, patch, runtime: None, if_version: None }
    });
    Ok((spec.node, entry(label.restore_point, reason), image))
}
