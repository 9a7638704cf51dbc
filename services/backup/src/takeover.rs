//! Restores a system whose node has failed: this node fetches a backup as a snapshot of the system.
//!
//! The cluster service then assigns the system to this node, with the entry that also promotes replicas. That needs the
//! rights of an admin, so the caller requests it. The system keeps its id, its name and its addresses.
//!
//! **Invariant**: the system does not change before all its disks are in the pools of this node.

use acp_base::{Failure, Name, Uid};
use acp_client::versions;
use acp_io_daemon::wall_now;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    Empty,
    agent::ListMembers,
    backup::{BackedUpState, fetched_snapshot, worker::StoredBackup},
    storage::{NameSnapshot, NameSnapshotRequest, SetBase, SetBaseRequest},
};
use acp_wire_model::{Kind, resource::Resource as _, system::SystemSpec};

use crate::{
    api::Api,
    parents::Disk,
    repository::Repository,
    restore::{fetch_all, image::BackedUpImage},
};

/// Time after which the snapshot is deleted. By then, the disks of the system have their own layers above it.
const SNAPSHOT_MS: u64 = 24 * 3_600_000;

async fn declared(api: &Api, system: Uid) -> Result<(Name, SystemSpec), Failure> {
    let object = api.system(&system.to_string()).await?;
    let unreadable = |error: &dyn std::fmt::Display| Failure::internal(format!("system {}: {error}", object.name));
    Ok((
        object.name.parse().map_err(|error| unreadable(&error))?,
        object.spec_as().map_err(|error| unreadable(&error))?,
    ))
}

/// Returns the node of a system if it has failed, or `None` if the system is on this node. Fails if it is on another node
/// from which it cannot be taken over.
pub(crate) async fn failed_node(api: &Api, repository: &Repository, system: Uid) -> Result<Option<Name>, Failure> {
    let (name, SystemSpec { node, floating, .. }) = declared(api, system).await?;
    let command = format!("acpctl backup restore {}/{name}", repository.name);
    if node == api.context.node() {
        Ok(None)
    } else if !api.offline().await.contains(&node) {
        Err(Failure::precondition(format!(
            "system {name} is on node {node}, which is not known to be offline; to restore it there: {command}; for a copy, \
             add --as NAME"
        )))
    } else if floating {
        Err(Failure::precondition(format!(
            "system {name} is floating, so its disks have not failed with node {node}; start it on another node first: \
             acpctl system start {name}"
        )))
    } else {
        Ok(Some(node))
    }
}

/// Returns the name of the system and the disks to fetch. Fails if the system could not run on this node from the backup.
pub(crate) async fn check(api: &Api, system: Uid, backup: &StoredBackup) -> Result<(Name, Vec<Disk>), Failure> {
    let (system, mut spec) = declared(api, system).await?;
    let here = api.context.node();
    let refuse = |reason: String| Failure::precondition(format!("{here} cannot take over system {system}: {reason}"));
    let mut names = Vec::new();
    spec.names(&mut |kind, name| names.push((kind, name.clone())));
    for (kind, name) in names.into_iter().filter(|(kind, _name)| !matches!(kind, Kind::Image | Kind::Mapping)) {
        let found = api.find(kind, name.as_str()).await?;
        let nodes = found.as_ref().map(|found| found.spec["nodes"].as_array());
        if !nodes.is_some_and(|nodes| nodes.is_none_or(|nodes| nodes.iter().any(|node| node == here.as_str()))) {
            return Err(refuse(format!(
                "{kind} {name} is not on this node; choose another node, or add this one to it"
            )));
        }
    }
    let mut disks = Vec::new();
    for (name, (pool, volume)) in spec.disks.0.iter().filter_map(|(name, disk)| Some((name, disk.place()?))) {
        let found = api.find(Kind::Pool, pool.as_str()).await?;
        let found = found.ok_or_else(|| Failure::not_found(format!("pool {pool} was deleted")))?;
        if !crate::schedules::has_disk(backup, name, &spec.disks.0[name]) {
            return Err(refuse(format!(
                "the backup does not contain disk {name}; to continue without it: acpctl system set {system} --unset \
                 disk.{name} --no-wait"
            )));
        } else if found.spec["shared"] == true {
            return Err(refuse(format!(
                "disk {name} is in the shared pool {pool}, and is not overwritten; for a copy of the system, add --as NAME"
            )));
        } else if api.find(Kind::Volume, &format!("{pool}/{volume}")).await?.is_some() {
            return Err(refuse(format!(
                "it has another volume {pool}/{volume}; to make room: acpctl --node {here} volume move {pool}/{volume} {pool}/NAME"
            )));
        }
        let pool = found.uid.to_string().parse().map_err(|error| Failure::internal(format!("pool {pool}: {error}")))?;
        disks.push(Disk { name: name.clone(), pool, volume: volume.clone() });
    }
    if disks.is_empty() {
        return Err(refuse("it no longer has any disk of the backup; for a copy, add --as NAME".to_owned()));
    }
    Ok((system, disks))
}

/// Fetches all disks, and makes them a snapshot of the system.
pub(crate) async fn fetch(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    system: Uid,
    backup: &StoredBackup,
) -> Result<(), Failure> {
    let (name, disks) = check(api, system, backup).await?;
    crate::takeover_records::record(api, repository, system).await?;
    let image = provide_image(api, job, repository, system, backup).await?;
    let backup = &with_own_restore_point(backup);
    let restore_point = backup.state.restore_point;
    fetch_all(api, job, repository, &disks, (system, &name, image), (backup, false), &[]).await?;
    let (snapshot, until_ms) = (fetched_snapshot(&backup.id)?, Some(wall_now().0 + SNAPSHOT_MS));
    let request = NameSnapshotRequest { system, restore_point, snapshot, until_ms };
    api.service("storage").call::<NameSnapshot>(request).await.map(drop)
}

/// Provides the image that a container had at its backup. Returns the id for the labels of the layers, by which the takeover
/// gives the image to the container.
async fn provide_image(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    system: Uid,
    backup: &StoredBackup,
) -> Result<Option<Uid>, Failure> {
    let Some(image) = BackedUpImage::find(api, repository, backup).await?.filter(BackedUpImage::is_available) else {
        return Ok(None);
    };
    let uid = image.provide(api, repository).await?;
    // Any controller may perform the takeover, and one of format 2 cannot read a label with an image.
    let Some(controller) = outdated_controller(api).await else { return Ok(Some(uid)) };
    let (name, spec) = declared(api, system).await?;
    if spec.image() != Some(&image.name) {
        let note = format!(
            "container {name} keeps its present image, because controller {controller} runs an earlier version of ACP; at the \
             backup it had {}",
            image.name
        );
        job.set_result(serde_json::json!({ "note": note }));
    }
    Ok(None)
}

/// Returns an online controller that runs format 2, if there is one. This also works without a quorum.
async fn outdated_controller(api: &Api) -> Option<Name> {
    let members = api.service("agent").call::<ListMembers>(Empty {}).await.ok()?.nodes;
    let offline = api.offline().await;
    let online = members.into_iter().filter(|member| member.controller && !offline.contains(&member.name));
    let controllers: Vec<Name> = online.map(|member| member.name).collect();
    let answers = versions::ask(api.client(), &controllers).await;
    controllers.into_iter().zip(answers).find_map(|(name, answer)| matches!(answer, Ok(true)).then_some(name))
}

/// Returns a backup as it is fetched. A replica on this node may contain the restore point of the backup itself.
pub(crate) fn with_own_restore_point(backup: &StoredBackup) -> StoredBackup {
    let restore_point = Uid::from_u128(!backup.state.restore_point.as_u128());
    StoredBackup { state: BackedUpState { restore_point, ..backup.state.clone() }, ..backup.clone() }
}

/// Releases the fetched layers. Only those of a complete snapshot stay.
pub(crate) async fn release(api: &Api, repository: Uid, system: Uid) {
    let request = SetBaseRequest { system, base_for: repository, restore_point: None };
    if let Err(failure) = api.service("storage").call::<SetBase>(request).await {
        tracing::warn!(%system, %failure, "cannot release the layers of a fetched backup");
    }
}
