//! Finds the backups from which the parts of a stack are restored.

use acp_base::{Failure, WallTime};
use acp_client::Connection;
use acp_core_system::moment::{Part, Role, newest_moment};
use acp_wire_api::backup::{BackedUpState, BackupsRequest, ListBackups, worker::StoredBackup};

use super::{BACKUP, Selection, Transfer};
use crate::calls::{optional, spec_of};

async fn list(acp: &Connection, transfer: &Transfer) -> Result<Vec<StoredBackup>, Failure> {
    let Transfer { node, of, .. } = transfer;
    let request =
        BackupsRequest { repository: of.repository.clone(), system: of.system.clone(), from: None, kind: of.kind };
    let reply = optional(acp.on(Some(node)).call::<ListBackups>(BACKUP, request).await)?;
    let mut backups = reply.map(|reply| reply.backups).unwrap_or_default();
    // Unless the pool of a directory is shared, each node has its own.
    let is_here = |one: &StoredBackup| of.kind.is_none() || one.state.identity.is_none() || one.node == node.as_str();
    backups.retain(|one| is_here(one) && !one.state.is_before_restore);
    Ok(backups)
}

fn part<'a>(chosen: &Selection, transfer: &Transfer, backups: &'a [StoredBackup]) -> Result<Part<'a>, Failure> {
    let is_container = transfer.of.kind.is_none() && transfer.disk.is_none();
    let member = chosen.systems().find(|member| is_container && member.name == transfer.of.system.as_str());
    let role = match member.map(spec_of).transpose()? {
        Some(spec) if spec.has_volumes() && !spec.container.layered_disks => Role::Paused,
        Some(_spec) => Role::Unpaused,
        None => Role::Data,
    };
    // The first 48 bits of an ID are the time of its creation (RFC 9562, version 7).
    let created_ms = member.and_then(|member| u64::try_from(member.uid.as_u128() >> 80).ok()).unwrap_or_default();
    Ok(Part { role, created_ms, backups: backups.iter().map(|one| &one.state).collect() })
}

/// Returns the transfers that have a backup of the newest whole moment, each with that backup. Adds warnings about the others,
/// and about newer backups. `at` is the beginning of a time or an ID.
pub(super) async fn choose(
    acp: &Connection,
    chosen: &Selection,
    (transfers, at): (Vec<Transfer>, &str),
    warnings: &mut Vec<String>,
) -> Result<Vec<(Transfer, StoredBackup)>, Failure> {
    let mut lists = Vec::new();
    for transfer in &transfers {
        lists.push(list(acp, transfer).await?);
    }
    let parts = transfers.iter().zip(&lists).map(|(transfer, backups)| part(chosen, transfer, backups));
    let parts = parts.collect::<Result<Vec<_>, _>>()?;
    let is_wanted = |state: &BackedUpState| {
        WallTime(state.taken_ms).to_string().starts_with(at)
            || lists.iter().flatten().any(|one| one.id.starts_with(at) && one.state == *state)
    };
    let found = newest_moment(&parts, is_wanted).ok_or_else(|| {
        let (stack, repository) = (&chosen.stack.name, transfers.first().map(|one| one.of.repository.as_str()).unwrap_or_default());
        Failure::not_found(format!(
            "repository {repository} has no such backup that is complete for stack {stack}; see: acpctl backup list {repository}; \
             to restore one container: acpctl backup restore {repository}/CONTAINER"
        ))
    })?;
    let mut all = Vec::new();
    for (((transfer, backups), part), state) in transfers.into_iter().zip(&lists).zip(&parts).zip(found) {
        let Some(backup) = backups.iter().find(|one| Some(&one.state) == state) else {
            warnings.push(format!("{} has no backup of that time, and keeps its data", transfer.path()));
            continue;
        };
        let newer = part.backups.iter().filter(|one| part.role != Role::Data && one.taken_ms > backup.state.taken_ms);
        warnings.extend(newer.filter(|one| is_wanted(one)).map(|one| WallTime(one.taken_ms)).max().map(|time| {
            format!(
                "the backup of {} from {time} is skipped, because other parts of the stack have none of that time",
                transfer.path()
            )
        }));
        all.push((transfer, backup.clone()));
    }
    Ok(all)
}
