//! Shows what a restore would do with each disk.

use acp_base::{ByteSize, Code, Failure, Name, Uid, WallTime};
use acp_core_system::coverage::omissions;
use acp_wire_api::{
    backup::{DiskAction, PlannedDisk, RestoreBackup, RestoreBackupRequest, RestorePlan, worker::StoredBackup},
    plan::Plan,
};

use crate::{
    api::Api,
    format,
    new_system::backed_up,
    parents::Disk,
    repository::Repository,
    restore::{JobDetail, in_place::InPlace, space::Demand},
    selection::Selection,
    takeover,
};

/// Returns what a restore does not bring back, and why the time of its backup cannot be trusted.
pub(crate) async fn notes(selection: &Selection) -> Vec<String> {
    let Selection { repository, backup, .. } = selection;
    let mut notes = match backed_up(repository, backup).await {
        Ok((object, spec)) => {
            let unknown = format::check_fields(&object).err().map(|failure| failure.message);
            omissions(&spec).into_iter().chain(unknown).collect()
        }
        // The disks may still be intact, and a restore in place needs nothing else.
        Err(failure) => vec![format!("cannot tell what the backup leaves out: {}", failure.message)],
    };
    if !backup.warning.is_empty() {
        notes.push(format!("backup of {}: {}", WallTime(backup.state.taken_ms), backup.warning));
    }
    notes
}

/// Completes the plan of a restore, with the checks that its job makes. `placed` are the disks of a new system.
pub(crate) async fn describe(
    api: &Api,
    (request, order): (&RestoreBackupRequest, &JobDetail),
    (selection, placed): (&Selection, &[Disk]),
    mut plan: Plan,
) -> Result<Plan, Failure> {
    let Selection { repository, backup, new, failed_node, .. } = selection;
    let mut side_effects = std::mem::take(&mut plan.effects);
    let (disks, demand) = match (new, failed_node) {
        (Some(new), _) => describe_created(api, repository, (new.uid, placed), (backup, request.salvage)).await?,
        (None, Some(_node)) => {
            let present = takeover::check(api, selection.system, backup).await?.1;
            let backup = (&takeover::with_own_restore_point(backup), request.salvage);
            describe_created(api, repository, (selection.system, &present), backup).await?
        }
        (None, None) => {
            let chosen = InPlace::choose(api, repository, order, backup).await?;
            plan.obstacles.extend(chosen.check().err().map(Into::into));
            // The user sees the warnings before the confirmation.
            plan.warnings.extend(chosen.describe_image().map(|(_action, sentence)| sentence));
            side_effects = chosen.describe_side_effects().await?;
            let demand = chosen.measure(&repository.list(None).await?).await?;
            (chosen.describe(&demand)?, demand)
        }
    };
    match demand.check(api).await {
        Err(failure) if failure.code == Code::ResourceExhausted => plan.obstacles.push(failure.into()),
        checked => checked?,
    }
    let system = new.as_ref().map_or(&request.system, |new| &new.name).clone();
    plan.effects = disks.iter().map(|disk| format!("disk {} of system {system}: {}", disk.disk, disk.reason)).collect();
    plan.effects.extend(side_effects);
    if request.start && (new.is_some() || failed_node.is_some()) {
        plan.effects.push(format!("system {system} is started"));
    }
    let details = RestorePlan {
        backup: backup.id.clone(),
        taken_ms: backup.state.taken_ms,
        system,
        is_new: new.is_some(),
        disks,
        failed_node: failed_node.clone(),
        notes: plan.warnings.clone(),
    };
    Ok(plan.with_details::<RestoreBackup>(&details).without_checking("the data in the repository"))
}

/// Describes the disks of a system that gets all of them from the backup.
async fn describe_created(
    api: &Api,
    repository: &Repository,
    (system, disks): (Uid, &[Disk]),
    (backup, salvage): (&StoredBackup, bool),
) -> Result<(Vec<PlannedDisk>, Demand), Failure> {
    let demand = Demand::measure(api, repository, (system, disks), (backup, salvage), &[]).await?;
    let row = |name: &Name| {
        let (action, fetched_bytes, reason) = match disks.iter().find(|disk| disk.name == *name) {
            None => (DiskAction::Skip, ByteSize(0), "the system no longer has it; restore it with --disk afterwards"),
            Some(_disk) if backup.state.omitted_disks.contains(name) => {
                (DiskAction::Create, ByteSize(0), "it had backup=no, so it is created empty")
            }
            Some(disk) => (DiskAction::Create, demand.of(disk), "it is created from the backup"),
        };
        PlannedDisk { disk: name.clone(), action, fetched_bytes, reason: reason.to_owned() }
    };
    Ok((backup.disks.0.keys().map(row).collect(), demand))
}
