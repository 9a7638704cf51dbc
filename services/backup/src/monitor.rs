//! Monitor of a repository: keeps its worker running, and reports its state and its backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_system::series::Series;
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
        let last = own.last().map(|backup| backup.state.taken_ms / DAY_MS).unwrap_or_default();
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
    repository.set_reported(BTreeSet::new()).into_iter().for_each(|uid| api.reporter.remove(Kind::Backup, uid));
    if let Err(failure) = repository.forget().await {
        tracing::warn!(repository = %repository.name, %failure, "cannot stop the worker of a deleted repository; it may still run");
    }
}

/// Backups that this node reports as one object.
struct ReportedSeries<'a> {
    /// Name under which commands find them.
    name: Name,
    system: Uid,
    /// Absent: the system has no backup yet, and an attempt has failed.
    series: Option<&'a Series>,
}

async fn look(api: &Api, repository: &Arc<Repository>) -> Result<OpenReply, Failure> {
    let opened = repository.open().await?;
    let mut backups = repository.list(None).await?;
    let (mut series, mut systems) = api.series(backups.clone()).await?;
    if remove_expired(api, repository, &series).await? {
        backups = repository.list(None).await?;
        (series, systems) = api.series(backups.clone()).await?;
    }
    let (record, mut reported) = (repository.record(), BTreeSet::new());
    for ReportedSeries { name, system, series } in listings(api, repository, &series, &systems).await? {
        let own = series.map(|series| series.backups.as_slice()).unwrap_or_default();
        let (newest, from) = (own.last(), series.and_then(|series| series.from));
        let effort = newest.map(|newest| newest.statistics).unwrap_or_default();
        let status = BackupStatus {
            repository: repository.name.clone(),
            system: name.clone(),
            system_uid: system,
            from,
            former_name: series.map(|series| series.name.clone()).filter(|_name| name.as_str() == system.to_string()),
            sequence: newest.map(|newest| newest.state.sequence).unwrap_or_default(),
            backups: u32::try_from(own.len()).unwrap_or(u32::MAX),
            taken_ms: newest.map(|newest| newest.state.taken_ms),
            read_bytes: effort.read_bytes,
            stored_bytes: effort.stored_bytes,
            damaged: record.damaged(own),
            reason: if from.is_none() { repository.failure(system) } else { String::new() },
        };
        let uid = object_uid(repository.uid, system, from);
        let name = format!("{}/{name}", repository.name);
        api.reporter.put(Kind::Backup, uid, Some(name.clone()), Facet::Status, &status);
        api.reporter.put(Kind::Backup, uid, Some(name), Facet::Stats, &BackupDays::of(own));
        reported.insert(uid);
    }
    let before = repository.set_reported(reported.clone());
    before.difference(&reported).for_each(|uid| api.reporter.remove(Kind::Backup, *uid));
    maintenance::begin(api, repository, &backups);
    Ok(opened)
}

/// Returns the backups that this node reports: those of its own systems, and a part of those that no online node has.
///
/// The latter belong to deleted systems, to other clusters, or to offline nodes. The node that has made the last backup
/// reports them; if that is not possible, the first online node with the repository. If a name is taken, the id replaces
/// it. This cluster's backups get their names first.
async fn listings<'a>(
    api: &Api,
    repository: &Repository,
    all: &'a [Series],
    systems: &BTreeMap<Uid, Name>,
) -> Result<Vec<ReportedSeries<'a>>, Failure> {
    let list = async |kind| {
        let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) };
        api.service("cluster").list(request).await
    };
    let (here, mut found) = (api.context.node(), Vec::new());
    let mut nodes: Vec<Name> = list(Kind::Node).await?.iter().filter_map(|node| node.name.parse().ok()).collect();
    let offline = if nodes.len() > 1 { api.offline().await } else { Vec::new() };
    nodes.retain(|node| !offline.contains(node) && repository.spec.nodes.as_ref().is_none_or(|all| all.contains(node)));
    nodes.sort();
    let is_reporter = |series: &Series| {
        let maker = series.backups.last().map(|last| last.node.as_str());
        nodes.iter().find(|node| Some(node.as_str()) == maker).or(nodes.first()) == Some(&here)
    };
    let own: BTreeMap<Uid, &Series> =
        all.iter().filter(|one| one.from.is_none()).map(|one| (one.system, one)).collect();
    for object in list(Kind::System).await? {
        let identity = crate::api::identity_of(&object);
        let (system, series) = (object.uid, own.get(&identity).copied());
        let (Some(name), Some(node)) = (systems.get(&identity), object.spec["node"].as_str()) else { continue };
        let is_reported = match node == here.as_str() {
            true => series.is_some() || !repository.failure(system).is_empty(),
            false => !nodes.iter().any(|one| one.as_str() == node) && series.is_some_and(is_reporter),
        };
        found.extend(is_reported.then(|| ReportedSeries { name: name.clone(), system, series }));
    }
    let mut others: Vec<&Series> =
        all.iter().rev().filter(|series| series.from.is_some() || !systems.contains_key(&series.system)).collect();
    others.sort_by_key(|series| series.from.is_some());
    let mut taken: BTreeSet<&Name> = systems.values().collect();
    for series in others {
        let system = series.system;
        let by_id = || system.to_string().parse().map_err(|error| Failure::internal(format!("{system}: {error}")));
        let name = if taken.insert(&series.name) { series.name.clone() } else { by_id()? };
        found.extend(is_reporter(series).then_some(ReportedSeries { name, system, series: Some(series) }));
    }
    Ok(found)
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
async fn remove_expired(api: &Api, repository: &Repository, all: &[Series]) -> Result<bool, Failure> {
    let Some(now) = wall_settled().filter(|_now| !repository.spec.append_only) else { return Ok(false) };
    let (record, mut backups) = (repository.record(), Vec::new());
    for series in all.iter().filter(|series| series.from.is_none()) {
        let newest = series.backups.iter().rfind(|backup| !record.is_damaged(backup)).or(series.backups.last());
        let older = series.backups.iter().filter(|backup| Some(*backup) != newest);
        let expired = older.filter(|backup| backup.state.until_ms.is_some_and(|until| until < now.0));
        backups.extend(expired.map(|backup| backup.id.clone()));
    }
    if backups.is_empty() {
        return Ok(false);
    }
    api.forget(repository, backups).await.map(|()| true)
}

/// Returns the id of the reported object for the backups of a system. It is the same on every node.
fn object_uid(repository: Uid, system: Uid, from: Option<Uid>) -> Uid {
    let from = from.map_or(0, |from| from.as_u128().rotate_left(32));
    Uid::from_u128(repository.as_u128() ^ system.as_u128().rotate_left(64) ^ from)
}
