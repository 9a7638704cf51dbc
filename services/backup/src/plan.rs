//! Shows what a restore would do with each disk.

use acp_base::{ByteSize, Failure, Name, WallTime};
use acp_core_system::coverage::omissions;
use acp_wire_api::{
    backup::{DiskAction, PlannedDisk, RestoreBackup, RestoreBackupRequest, RestorePlan},
    plan::Plan,
    storage::{ListLayers, ListLayersRequest},
};

use crate::{
    api::Api,
    deleted_disks::DeletedDisks,
    new_system::backed_up,
    parents::{common, has_layer},
    restore::read,
    selection::Selection,
    takeover,
};

/// Returns what a restore does not bring back, and why the time of its backup cannot be trusted.
pub(crate) async fn notes(selection: &Selection) -> Vec<String> {
    let Selection { repository, backup, .. } = selection;
    let mut notes = match backed_up(repository, backup).await {
        Ok((_object, spec)) => omissions(&spec),
        // The disks may still be intact, and a restore in place needs nothing else.
        Err(failure) => vec![format!("cannot tell what the backup leaves out: {}", failure.message)],
    };
    if !backup.warning.is_empty() {
        notes.push(format!("backup of {}: {}", WallTime(backup.state.taken_ms), backup.warning));
    }
    notes
}

/// Completes the plan of a restore, with the checks that its job makes.
pub(crate) async fn describe(
    api: &Api,
    request: &RestoreBackupRequest,
    selection: &Selection,
    mut plan: Plan,
) -> Result<Plan, Failure> {
    let backup = &selection.backup;
    let planned = |disk: &Name, action: DiskAction, fetched_bytes: ByteSize, reason: &str| PlannedDisk {
        disk: disk.clone(),
        action,
        fetched_bytes,
        reason: reason.to_owned(),
    };
    let mut disks = Vec::new();
    let taken_over = match &selection.failed_node {
        Some(_node) => Some(takeover::check(api, selection.system, backup).await?.1),
        None => None,
    };
    if selection.new.is_some() || taken_over.is_some() {
        for disk in backup.disks.0.keys() {
            if taken_over.as_ref().is_some_and(|present| present.iter().all(|one| one.name != *disk)) {
                let text = "the system no longer has it; restore it with --disk afterwards";
                disks.push(planned(disk, DiskAction::Skip, ByteSize(0), text));
                continue;
            }
            let (reply, _changes) = read(&selection.repository, backup, request.salvage, disk, None).await?;
            disks.push(planned(disk, DiskAction::Create, reply.changed_bytes, "it is created from the backup"));
        }
    } else {
        let stored = selection.repository.list(None).await?;
        let request_layers = ListLayersRequest { system: selection.system };
        let layers = api.service("storage").call::<ListLayers>(request_layers).await?.layers;
        let (system, present) = api.disks(selection.system).await?;
        let repository = &selection.repository;
        let deleted = DeletedDisks::find(api, repository, backup, &request.system, &present).await?;
        for disk in present {
            let name = &disk.name;
            disks.push(if !backup.disks.0.contains_key(name) {
                planned(name, DiskAction::Keep, ByteSize(0), "the backup does not contain it")
            } else if backup.state.omitted_disks.contains(name) {
                planned(name, DiskAction::Keep, ByteSize(0), "it had backup=no")
            } else if request.disk.as_ref().is_some_and(|only| only != name) {
                planned(name, DiskAction::Keep, ByteSize(0), "another disk was selected")
            } else {
                let is_here = has_layer(&disk, &layers, backup.state.restore_point);
                let fetched_bytes = match is_here {
                    true => ByteSize(0),
                    false => {
                        read(&selection.repository, backup, request.salvage, name, common(&disk, &layers, &stored))
                            .await?
                            .0
                            .changed_bytes
                    }
                };
                let text = "its present content is kept as a snapshot for a week";
                planned(name, DiskAction::Restore, fetched_bytes, text)
            });
        }
        if !request.restart && !request.start && disks.iter().any(|disk| disk.action == DiskAction::Restore) {
            plan.obstacles.extend(crate::restore::check_off(&system).err().map(Into::into));
        }
        for (disk, _spec) in deleted.disks {
            disks.push(if request.disk.as_ref().is_some_and(|only| *only != disk.name) {
                planned(&disk.name, DiskAction::Skip, ByteSize(0), "another disk was selected")
            } else {
                let (reply, _changes) = read(repository, backup, request.salvage, &disk.name, None).await?;
                let text = "the system no longer has it; it is created again";
                planned(&disk.name, DiskAction::Create, reply.changed_bytes, text)
            });
        }
        disks.extend(
            deleted.impossible.iter().map(|(disk, reason)| planned(disk, DiskAction::Skip, ByteSize(0), reason)),
        );
    }
    let system = selection.new.as_ref().map_or(&request.system, |new| &new.name).clone();
    let (id, taken_ms, is_new) = (backup.id.clone(), backup.state.taken_ms, selection.new.is_some());
    if !disks.iter().any(|disk| matches!(disk.action, DiskAction::Restore | DiskAction::Create)) && !is_new {
        plan.obstacles.push("the backup contains no disk that can be restored".to_owned().into());
    }
    plan.effects = disks.iter().map(|disk| format!("disk {} of system {system}: {}", disk.disk, disk.reason)).collect();
    let (failed_node, notes) = (selection.failed_node.clone(), plan.warnings.clone());
    let details = RestorePlan { backup: id, taken_ms, system, is_new, disks, failed_node, notes };
    Ok(plan.with_details::<RestoreBackup>(&details).without_checking("the data in the repository"))
}
