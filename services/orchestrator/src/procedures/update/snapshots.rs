//! Chooses the snapshot that an update or a rollback takes, and the one that a rollback returns to.

use std::collections::BTreeSet;

use acp_base::{Failure, Name, WallTime};
use acp_client::Connection;
use acp_core_system::{
    revert::{describe_kept_state, describe_restored_state, kept_state_names, restored_state_names},
    update::{FAILED_UPDATE, Target, free_snapshot, last_update, obsolete_after_next},
};
use acp_wire_api::{
    hypervisor::{BEFORE_REVERT, REVERTS_MAX},
    plan::Plan,
};
use acp_wire_model::{Kind, runtime::Rollback};

use crate::calls::{System, optional, to_name};

/// Beginnings of the names of the snapshots with the data from before an update, and from before a rollback.
pub(super) const BEFORE_UPDATE: &str = "before-update";
pub(super) const BEFORE_ROLLBACK: &str = "before-rollback";

async fn snapshots_of(system: &System) -> Result<Vec<String>, Failure> {
    let (prefix, all) = (format!("{}/", system.name), system.home.objects().list(Kind::Snapshot, Vec::new()).await?);
    Ok(all.iter().filter_map(|snapshot| snapshot.name.strip_prefix(&prefix)).map(str::to_owned).collect())
}

/// The snapshots that the reverts and restores of one job will leave.
#[derive(Debug, Default)]
pub(crate) struct PlannedSnapshots {
    /// Their systems and names.
    planned: BTreeSet<(Name, String)>,
}

impl PlannedSnapshots {
    /// Adds a revert. Returns the sentence that names its snapshot.
    pub(crate) async fn add_revert(&mut self, system: &System) -> Result<Option<String>, Failure> {
        let names = Vec::from_iter(kept_state_names().map(|name| name.to_string()));
        Ok(self.add_first_free(system, &names).await?.map(|name| describe_kept_state(&system.name, &name)))
    }

    /// Adds a restore in place from the backup with this time and ID. Returns the sentences that name its snapshots.
    pub(crate) async fn add_restore(
        &mut self,
        system: &System,
        repository: &Name,
        taken_ms: u64,
        backup: &str,
    ) -> Result<Vec<String>, Failure> {
        let mut effects = Vec::from_iter(self.add_revert(system).await?);
        // A backup that was restored before is still that snapshot.
        let [usual, _other] = restored_state_names(repository.as_str(), taken_ms, backup);
        let restored = self.add_first_free(system, &[usual]).await?;
        effects.extend(restored.map(|name| describe_restored_state(&system.name, &name)));
        Ok(effects)
    }

    async fn add_first_free(&mut self, system: &System, names: &[String]) -> Result<Option<String>, Failure> {
        let taken = snapshots_of(system).await?;
        for name in names.iter().filter(|name| !taken.contains(name)) {
            if self.planned.insert((system.name.clone(), name.clone())) {
                return Ok(Some(name.clone()));
            }
        }
        Ok(None)
    }
}

/// Checks that the disks can be reverted twice: by a job, and by its undo.
pub(crate) async fn check_reverts(system: &System) -> Result<(), Failure> {
    check_room_for_reverts(system, 2).await
}

/// Checks that the disks can be reverted this often. Each revert takes a snapshot, and their number is limited.
pub(crate) async fn check_room_for_reverts(system: &System, needed: usize) -> Result<(), Failure> {
    let mut earlier = snapshots_of(system).await?;
    earlier.retain(|snapshot| snapshot.starts_with(BEFORE_REVERT));
    let (name, count) = (&system.name, earlier.len());
    let excess: Vec<String> =
        earlier.iter().take((count + needed).saturating_sub(REVERTS_MAX)).map(|one| format!("{name}/{one}")).collect();
    if excess.is_empty() {
        return Ok(());
    }
    Err(Failure::precondition(format!(
        "system {name} has {count} of at most {REVERTS_MAX} snapshots from earlier reverts, and this needs room for {needed}; \
         delete some, for example: acpctl snapshot delete {}",
        excess.join(" ")
    )))
}

/// Returns a name that no snapshot of these containers has, so that the job replaces none.
pub(crate) async fn new_snapshot(systems: &[System], is_rollback: bool) -> Result<Name, Failure> {
    let mut taken = Vec::new();
    for system in systems {
        taken.extend(snapshots_of(system).await?);
        taken.extend(system.object.runtime.rollbacks.iter().map(|rollback| rollback.snapshot.to_string()));
    }
    let taken: Vec<&str> = taken.iter().map(String::as_str).collect();
    to_name(&free_snapshot(if is_rollback { BEFORE_ROLLBACK } else { BEFORE_UPDATE }, &taken))
}

/// Names the snapshots of earlier updates that an update deletes, as sentences. `starts`: it tries the new image.
pub(crate) async fn describe_deleted(system: &System, starts: bool) -> Result<Vec<String>, Failure> {
    let obsolete = obsolete_after_next(&system.object.runtime.rollbacks, starts);
    let mut snapshots = snapshots_of(system).await?;
    snapshots.retain(|snapshot| obsolete.iter().any(|rollback| rollback.snapshot.as_str() == snapshot));
    let name = &system.name;
    let describe =
        |snapshot| format!("after a successful update, snapshot {name}/{snapshot} of an earlier update is deleted");
    Ok(snapshots.into_iter().map(describe).collect())
}

/// Returns a free name for the snapshot with the writes of a failed trial.
pub(super) async fn for_failed_update(system: &System) -> Result<Name, Failure> {
    let taken = snapshots_of(system).await?;
    to_name(&free_snapshot(FAILED_UPDATE, &Vec::from_iter(taken.iter().map(String::as_str))))
}

/// Returns for each container its previous image and the update to undo, with the plan of the rollback. `keeps` is the
/// snapshot for the present data.
pub(crate) async fn plan_rollback(
    acp: &Connection,
    target: &Target,
    systems: &[System],
    keeps: &Name,
) -> Result<(Vec<(Name, Rollback)>, Plan), Failure> {
    let rollbacks = last_update(target, &Vec::from_iter(systems.iter().map(|system| &system.object)))?;
    let (mut all, mut plan) = (Vec::new(), Plan::default());
    for (system @ System { name, spec, home, .. }, rollback) in systems.iter().zip(&rollbacks) {
        let image = optional(acp.objects().get(Kind::Image, &rollback.image.to_string()).await)?.ok_or_else(|| {
            Failure::precondition(format!("cannot roll back {target}: the previous image of {name} was deleted"))
        })?;
        let (image, snapshot) = (to_name(&image.name)?, format!("{name}/{}", rollback.snapshot));
        if spec.has_volumes() && optional(home.objects().get(Kind::Snapshot, &snapshot).await)?.is_none() {
            return Err(Failure::precondition(format!(
                "the disks of {name} from before the update are no longer kept; to use the old image with the present data: \
                 acpctl system update {name} --image {image}"
            )));
        }
        plan.effects.push(match spec.image().filter(|current| **current != image) {
            Some(current) => format!("container {name} returns from image {current} to image {image}"),
            None => format!("container {name} keeps image {image}"),
        });
        if spec.has_volumes() {
            plan.effects.extend(PlannedSnapshots::default().add_revert(system).await?);
        }
        all.push((image, (*rollback).clone()));
    }
    let since = WallTime(rollbacks.iter().map(|rollback| rollback.taken_ms).min().unwrap_or_default());
    if systems.iter().any(|system| system.spec.has_volumes()) {
        plan.warnings.push(format!(
            "the disks of {target} lose everything that was written from {since} until now; the snapshot {keeps} keeps it for 7 days"
        ));
    }
    for System { name, spec, .. } in systems.iter().filter(|system| !system.spec.has_own_disk()) {
        let disks = if spec.has_volumes() { "no disk at /" } else { "no disk" };
        plan.warnings
            .push(format!("{name} has {disks}, so the volumes that its image declares keep their present files"));
    }
    let shares = acp.objects().list(Kind::Share, Vec::new()).await?;
    let is_left = |share: &&acp_wire_model::Object| {
        systems.iter().any(|system| system.spec.shares.0.keys().any(|used| used.as_str() == share.name))
            && systems.iter().all(|system| acp_wire_model::share::disk_with(&system.object, share).is_none())
    };
    plan.warnings.extend(
        shares.iter().filter(is_left).map(|share| {
            format!("share {} has no snapshot, so the previous programs get its present files", share.name)
        }),
    );
    Ok((all, plan))
}
