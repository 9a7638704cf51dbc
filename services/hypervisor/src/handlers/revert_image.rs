//! Returns a container to the image that belongs to its reverted disks.
//!
//! **Invariant**: if the image cannot be changed, the revert counts as interrupted, and the container does not start.

use std::time::{Duration, Instant};

use acp_base::{Change, Code, Failure, Name, Uid};
use acp_core_system::{
    revert::check_image_known,
    series::restore::{ImageEffect, describe_conflict, image_effect},
};
use acp_wire_api::{
    cluster::{Get, GetRequest, Update, UpdateRequest},
    hypervisor::RevertSystemRequest,
};
use acp_wire_model::{Kind, snapshot::SnapshotStatus};
use serde_json::json;

use super::Handlers;
use crate::{operations::snapshots::DiskChains, port::Change as RecordChange, service::Message};

/// Time limit for the changed spec to reach the owner task, and the pause between two checks.
const SPEC_LIMIT: Duration = Duration::from_secs(30);
const SPEC_PAUSE: Duration = Duration::from_millis(50);

/// A change of the image that the cluster would accept.
#[derive(Debug)]
pub(super) struct ImageChange {
    uid: Uid,
    /// Sentence for the plan and the reply.
    pub(super) effect: String,
    request: UpdateRequest,
}

impl Handlers {
    async fn next_run(&self, name: &Name) -> Result<DiskChains, Failure> {
        self.ask_owner(name, |reply| Message::PlanRevert { name: name.clone(), reply }).await
    }

    /// Returns the change of the image that belongs to a revert. It needs a quorum, so that no disk changes without one.
    pub(super) async fn plan_image(&self, revert: &RevertSystemRequest) -> Result<Option<ImageChange>, Failure> {
        let (RevertSystemRequest { name, snapshot, disk, no_memory, .. }, disks) =
            (revert, self.next_run(&revert.name).await?);
        let (spec, cluster) = (&disks.system.spec, self.context.client.service("cluster"));
        if !spec.is_container() {
            return Ok(None);
        }
        // This also waits for the status of a snapshot that was just completed.
        disks.plan_revert(snapshot, disk.as_ref(), *no_memory).await.map_err(crate::service::missing_part)?;
        let request =
            GetRequest { local: Some(true), ..GetRequest::named(Kind::Snapshot, format!("{}/{snapshot}", disks.name)) };
        let Some(mut status) = cluster.call::<Get>(request).await?.object.status_as::<SnapshotStatus>() else {
            return Ok(None);
        };
        if disk.is_none() {
            if status.image.is_none() {
                status.image = acp_client::image_at(&cluster, disks.uid, status.taken_ms).await?;
            }
            check_image_known(spec, &status)?;
        }
        let Some(uid) = status.image.filter(|image| Some(*image) != spec.container_image()) else { return Ok(None) };
        match disk.as_ref().map(|disk| image_effect(spec, &[disk].into(), status.volumes.len() > 1)) {
            Some(ImageEffect::Conflict(disk)) => return Err(Failure::precondition(describe_conflict(name, &disk))),
            Some(ImageEffect::Keep) => return Ok(None),
            Some(ImageEffect::Revert) | None => {}
        }
        let request = GetRequest { linearizable: true, local: Some(true), ..GetRequest::of(Kind::Image, uid) };
        let image = cluster.call::<Get>(request).await.map_err(|failure| match failure.code {
            Code::NotFound => Failure::precondition(format!(
                "cannot revert {name} to snapshot {snapshot}: the image that it had then no longer exists; to read the files: \
                 acpctl backup files {name}@{snapshot} /"
            )),
            _ => failure.context(format!("cannot change the image of {name}")),
        })?;
        let (image, kind) = (image.object.name, Kind::System);
        let patch = json!({ "disks": { "root": { "image": image } } });
        let request = UpdateRequest { kind, uid: disks.uid, patch, runtime: None, if_version: None };
        cluster.plan::<Update>(request.clone()).await?;
        Ok(Some(ImageChange { uid, effect: format!("container {name} gets image {image} again"), request }))
    }

    /// Changes the image, and returns as soon as the next start would use it.
    pub(super) async fn change_image(
        &self,
        revert: &RevertSystemRequest,
        change: ImageChange,
        by: &str,
    ) -> Result<(), Failure> {
        let (system, image) = (change.request.uid, change.uid);
        let has_arrived = || async {
            let has_it = self.next_run(&revert.name).await?.system.spec.container_image() == Some(image);
            has_it.then_some(()).ok_or_else(|| Failure::unavailable("this node does not have the new spec yet"))
        };
        let changed = async {
            self.context.client.service("cluster").by(by).call::<Update>(change.request).await?;
            acp_io_rpc::until((Instant::now() + SPEC_LIMIT).into(), SPEC_PAUSE, "the earlier image", has_arrived)
                .await?;
            self.port.persist(system, RecordChange::Reverts(None)).await
        };
        let (name, snapshot) = (&revert.name, &revert.snapshot);
        let half =
            format!("the disks of {name} were reverted, but not its image; repeat the restore of snapshot {snapshot}");
        changed.await.map_err(|failure| failure.context(half).changed(Change::Partial))
    }
}
