//! Monitor of a repository: keeps its worker running, and reports its state and its backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_io_daemon::{Pace, wall_settled};
use acp_wire_api::{
    backup::worker::{OpenReply, StoredBackup},
    cluster::ListRequest,
};
use acp_wire_model::{
    Kind,
    object::Facet,
    repository::{BackupStatus, RepositoryState, RepositoryStats, RepositoryStatus},
};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::{api::Api, maintenance, repository::Repository};

/// First and longest pause after a failure.
const RETRY: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];

const DAY_MS: u64 = 24 * 3_600_000;

/// Number of days in [`BackupDays`].
const DAYS: u64 = 30;

/// Measurements of a system's backups, which the web interface shows.
#[derive(Debug, Serialize)]
struct BackupDays {
    /// A character for each of the last 30 days (UTC) up to the newest backup: `#` for a day with a backup, otherwise `-`.
    days: String,
}

impl BackupDays {
    fn of(own: &[StoredBackup]) -> Self {
        let taken: BTreeSet<u64> = own.iter().map(|backup| backup.state.taken_ms / DAY_MS).collect();
        let last = taken.last().copied().unwrap_or_default();
        let day = |back| if taken.contains(&last.saturating_sub(back)) { '#' } else { '-' };
        Self { days: (0..DAYS).rev().map(day).collect() }
    }
}

/// Monitors a repository until it is changed or deleted. `renamed` is the same repository under its previous name.
pub(crate) async fn run(
    api: Api,
    repository: Arc<Repository>,
    renamed: Option<Arc<Repository>>,
    ended: CancellationToken,
) {
    if let Some(renamed) = renamed
        && let Err(failure) = renamed.unit().remove().await
    {
        tracing::warn!(repository = %renamed.name, %failure, "cannot stop the worker of a renamed repository");
    }
    let pace = Pace::every(api.config.list_interval()).retry(RETRY[0], RETRY[1]);
    let mut rounds = api.context.reconciler(format!("repository {}", repository.name), pace);
    loop {
        tokio::select! {
            () = ended.cancelled() => return,
            () = repository.shared.changed.notified() => rounds.trigger(),
            is_due = rounds.due() => {
                if !is_due {
                    return;
                }
                let looked = tokio::select! {
                    () = ended.cancelled() => return,
                    looked = look(&api, &repository) => looked,
                };
                report(&api, &repository, looked.as_ref().map_err(|failure| failure.message.clone()));
                rounds.done(looked);
            }
        }
    }
}

/// Removes the reports and the worker of a deleted repository.
pub(crate) async fn clear(api: Api, repository: Arc<Repository>) {
    api.reporter.remove(Kind::Repository, repository.uid);
    for system in by_system(&repository.listed().unwrap_or_default()).into_keys().chain(repository.failed_systems()) {
        api.reporter.remove(Kind::Backup, object_uid(repository.uid, system));
    }
    if let Err(failure) = repository.forget().await {
        tracing::warn!(repository = %repository.name, %failure, "cannot stop the worker of a deleted repository; it may still run");
    }
}

async fn look(api: &Api, repository: &Arc<Repository>) -> Result<OpenReply, Failure> {
    let opened = repository.open().await?;
    let before = by_system(&repository.listed().unwrap_or_default());
    let mut backups = repository.list(None).await?;
    if remove_expired(api, repository, &backups).await? {
        backups = repository.list(None).await?;
    }
    let found = by_system(&backups);
    let here = api.systems(Vec::new()).await?.into_iter();
    let here: BTreeMap<Uid, Name> = here.filter_map(|system| Some((system.uid, system.name.parse().ok()?))).collect();
    let (mut shown, record) = (here.clone(), repository.record());
    shown.retain(|system, _name| found.contains_key(system) || !repository.failure(*system).is_empty());
    shown.extend(others(api, repository, &found, &here).await?);
    for gone in before.keys().chain(found.keys()).chain(here.keys()).filter(|system| !shown.contains_key(system)) {
        api.reporter.remove(Kind::Backup, object_uid(repository.uid, *gone));
    }
    for (system, name) in shown {
        let own = found.get(&system).map(Vec::as_slice).unwrap_or_default();
        let newest = own.last();
        let effort = newest.map(|newest| newest.effort).unwrap_or_default();
        let status = BackupStatus {
            repository: repository.name.clone(),
            system: name.clone(),
            system_uid: system,
            backups: u32::try_from(own.len()).unwrap_or(u32::MAX),
            taken_ms: newest.map(|newest| newest.state.taken_ms),
            read_bytes: effort.read_bytes,
            stored_bytes: effort.stored_bytes,
            damaged: record.damaged(own),
            reason: repository.failure(system),
        };
        let uid = object_uid(repository.uid, system);
        let name = format!("{}/{name}", repository.name);
        api.reporter.put(Kind::Backup, uid, Some(name.clone()), Facet::Status, &status);
        api.reporter.put(Kind::Backup, uid, Some(name), Facet::Stats, &BackupDays::of(own));
    }
    maintenance::begin(api, repository, &backups);
    Ok(opened)
}

/// Returns the systems whose backups this node reports although no node has them: they were deleted, or belong to another
/// cluster. The node that has created the newest backup reports them; if there is no such node, the first one with the
/// repository. If a name is used again, the id replaces it.
async fn others(
    api: &Api,
    repository: &Repository,
    found: &BTreeMap<Uid, Vec<StoredBackup>>,
    here: &BTreeMap<Uid, Name>,
) -> Result<BTreeMap<Uid, Name>, Failure> {
    let mut unknown = Vec::new();
    for (system, newest) in found.iter().filter_map(|(system, backups)| Some((*system, backups.last()?))) {
        if !here.contains_key(&system) && !api.exists(&system.to_string()).await? {
            unknown.push((system, newest));
        }
    }
    if unknown.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, here: Some(true) };
    let nodes = api.service("cluster").list(request).await?.into_iter().map(|node| node.name);
    let has_it =
        |node: &String| repository.spec.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|one| one.as_str() == node));
    let mut nodes: Vec<String> = nodes.filter(has_it).collect();
    nodes.sort();
    unknown.sort_by_key(|(_system, newest)| std::cmp::Reverse(newest.state.taken_ms));
    let (mut shown, mut names) = (BTreeMap::new(), Vec::new());
    for (system, newest) in unknown {
        let name = &newest.state.system_name;
        let is_taken = names.contains(&name) || api.exists(name.as_str()).await?;
        names.push(name);
        let reporter = nodes.iter().find(|node| **node == newest.node).or(nodes.first());
        if reporter.is_some_and(|node| *node == api.context.node().as_str()) {
            let by_id = || system.to_string().parse().map_err(|error| Failure::internal(format!("{system}: {error}")));
            shown.insert(system, if is_taken { by_id()? } else { name.clone() });
        }
    }
    Ok(shown)
}

fn report(api: &Api, repository: &Repository, looked: Result<&OpenReply, String>) {
    let state = if looked.is_ok() { RepositoryState::Ready } else { RepositoryState::Failed };
    if let Ok(opened) = &looked {
        let backups = repository.listed().map_or(0, |backups| backups.len());
        let stats = RepositoryStats {
            free_bytes: opened.free_bytes.map(ByteSize::bytes),
            backups: u32::try_from(backups).unwrap_or(u32::MAX),
        };
        api.reporter.put(Kind::Repository, repository.uid, None, Facet::Stats, &stats);
    }
    let status = RepositoryStatus { state, reason: looked.err().unwrap_or_default(), observed: repository.version };
    api.reporter.put(Kind::Repository, repository.uid, None, Facet::Status, &status);
}

/// Deletes the backups of this cluster whose time is over, but never the newest good one of a system. Returns whether there
/// were any.
async fn remove_expired(api: &Api, repository: &Repository, backups: &[StoredBackup]) -> Result<bool, Failure> {
    let Some(now) = wall_settled().filter(|_now| !repository.spec.append_only) else { return Ok(false) };
    let is_over = |backup: &&StoredBackup| backup.state.until_ms.is_some_and(|until| until < now.0);
    let (systems, record) = (by_system(backups).into_values(), repository.record());
    let older = systems.flat_map(|mut own| {
        let newest = own.iter().rposition(|backup| !record.is_damaged(backup));
        own.remove(newest.unwrap_or(own.len() - 1));
        own
    });
    let older: Vec<StoredBackup> = older.filter(|backup| is_over(&backup)).collect();
    if older.is_empty() {
        return Ok(false);
    }
    let cluster = api.cluster().await?;
    let own = older.into_iter().filter(|backup| backup.state.cluster == cluster);
    let backups: Vec<String> = own.map(|backup| backup.id).collect();
    if backups.is_empty() {
        return Ok(false);
    }
    api.forget(repository, backups).await.map(|()| true)
}

fn by_system(backups: &[StoredBackup]) -> BTreeMap<Uid, Vec<StoredBackup>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for backup in backups {
        found.entry(backup.state.system).or_default().push(backup.clone());
    }
    found
}

/// Returns the id of the reported object for the backups of a system. It is the same on every node.
fn object_uid(repository: Uid, system: Uid) -> Uid {
    Uid::from_u128(repository.as_u128() ^ system.as_u128().rotate_left(64))
}
