//! Monitor of a repository: keeps its worker running, and reports its state and its backups.

use crate::{api::to_name, create, destination::BACKUP_LIMIT};
use acp_base::WallTime;
use acp_wire_api::backup::worker::ExtendLocks;
use acp_wire_model::repository::{BackupKind, share_identity};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_core_system::series::Series;
use acp_io_daemon::{Pace, wall_settled};
use acp_wire_api::backup::worker::{OpenReply, StoredBackup};
use acp_wire_model::{
    Kind,
    object::Facet,
    repository::{BackupStatus, RepositoryState, RepositoryStatus},
};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::{api::Api, format, maintenance, repository::Repository};

/// First and longest pause after a failure.
const RETRY: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];

const DAY_MS: u64 = 24 * 3_600_000;

/// Time for which a backup that repairs damage is kept, unless it belongs to a schedule.
const REPAIR_KEEP_MS: u64 = 7 * DAY_MS;
/// Time for which the backup of an image is kept when nothing needs it. It may have been deleted by mistake.
const UNUSED_IMAGE_MS: u64 = 30 * DAY_MS;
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
    // Locks are extended when less than a tenth of their time is left as a margin.
    let for_locks =
        repository.spec.immutable_s.map_or(Duration::MAX, |seconds| Duration::from_secs((seconds.get() / 20).into()));
    let pace = Pace::every(api.config.list_interval().min(for_locks)).retry(RETRY[0], RETRY[1]);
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
                repository.shared.has_looked.store(true, Ordering::Release);
                report(&api, &repository, looked.as_ref().map_err(|failure| failure.message.clone())).await;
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
    kind: BackupKind,
    /// Name under which commands find them.
    name: Name,
    system: Uid,
    /// Absent: the object has no backup yet, and an attempt has failed.
    series: Option<&'a Series>,
    /// Whether this node has the data, and can store it again.
    is_here: bool,
}

async fn look(api: &Api, repository: &Arc<Repository>) -> Result<OpenReply, Failure> {
    let opened = async {
        let opened = repository.open().await?;
        if repository.spec.immutable_s.is_some() {
            repository.worker().deadline(BACKUP_LIMIT).call::<ExtendLocks>(acp_wire_api::Empty {}).await?;
        }
        if remove_expired(api, repository, &api.series(repository, repository.list(None).await?).await?).await? {
            repository.list(None).await?;
        }
        Ok::<_, Failure>(opened)
    };
    // Backups fail while the repository is away, and that is reported with the last list.
    let (opened, backups) = (opened.await, repository.listed().unwrap_or_default());
    let (series, mut reported) = (api.series(repository, backups.clone()).await?, BTreeSet::new());
    for listing in listings(api, repository, &series).await? {
        reported.insert(report_series(api, repository, &listing));
        if opened.is_ok() {
            repair(api, repository, &listing);
        }
    }
    let before = repository.set_reported(reported.clone());
    before.difference(&reported).for_each(|uid| api.reporter.remove(Kind::Backup, *uid));
    opened.inspect(|_opened| maintenance::begin(api, repository, &backups))
}

/// Reports backups. Returns the id of their object.
fn report_series(
    api: &Api,
    repository: &Repository,
    ReportedSeries { kind, name, system, series, .. }: &ReportedSeries<'_>,
) -> Uid {
    let own = series.map(|series| series.backups.as_slice()).unwrap_or_default();
    let (newest, from) = (own.last(), series.and_then(|series| series.from));
    let effort = newest.map(|newest| newest.statistics).unwrap_or_default();
    let status = BackupStatus {
        repository: repository.name.clone(),
        kind: *kind,
        system: name.clone(),
        system_uid: *system,
        from,
        former_name: series.map(|series| series.name.clone()).filter(|_name| name.as_str() == system.to_string()),
        sequence: newest.map(|newest| newest.state.sequence).unwrap_or_default(),
        backups: u32::try_from(own.len()).unwrap_or(u32::MAX),
        taken_ms: newest.map(|newest| newest.state.taken_ms),
        read_bytes: effort.read_bytes,
        stored_bytes: effort.stored_bytes,
        damaged: u32::try_from(own.iter().filter(|backup| backup.damage.is_some()).count()).unwrap_or(u32::MAX),
        reason: if from.is_none() { repository.failure(*system) } else { String::new() },
        failures: if from.is_none() { repository.failures(*system) } else { 0 },
        was_running: newest.is_some_and(|newest| newest.state.was_running),
        unreadable: newest.map(|newest| newest.unreadable.clone()).unwrap_or_default(),
        verified_ms: repository
            .shared
            .times
            .lock()
            .0
            .filter(|verified| own.first().is_some_and(|first| first.state.taken_ms < *verified)),
        test: own.iter().filter_map(|backup| backup.test.clone()).max_by_key(|test| test.tested_ms),
    };
    let (uid, name) = (object_uid(repository.uid, *system, from), format!("{}/{}", repository.name, kind.path(name)));
    api.reporter.put(Kind::Backup, uid, Some(name.clone()), Facet::Status, &status);
    api.reporter.put(Kind::Backup, uid, Some(name), Facet::Stats, &BackupDays::of(own));
    uid
}

/// Starts a backup after damage was found. It stores the lost data again, which also repairs older backups.
fn repair(
    api: &Api,
    repository: &Repository,
    ReportedSeries { kind, name, system, series, is_here }: &ReportedSeries<'_>,
) {
    let Some((series, newest)) = series.and_then(|series| Some((series, series.backups.last()?))) else { return };
    let found_ms = series.backups.iter().filter_map(|backup| Some(backup.damage.as_ref()?.found_ms)).max();
    let Some(found_ms) =
        found_ms.filter(|found_ms| *is_here && *found_ms > newest.state.taken_ms && !repository.spec.read_only)
    else {
        return;
    };
    if repository.attempt("repair", Uid::from_u128(series.system.as_u128() ^ u128::from(found_ms))) {
        let schedule = newest.state.schedule.clone().filter(|_name| !format::is_format_1(newest));
        let until_ms = schedule.is_none().then(|| found_ms + REPAIR_KEEP_MS);
        let order = create::JobDetail {
            repository: repository.uid,
            kind: *kind,
            system: *system,
            schedule,
            until_ms,
            snapshot: None,
        };
        if let Err(failure) = create::start(api, repository, name, order) {
            tracing::info!(%name, %failure, "cannot start the backup that repairs damage yet");
        }
    }
}

/// Returns the backups that this node reports: those of its own data, and a part of those that no online node has.
///
/// The latter belong to deleted objects, to other clusters, or to offline nodes. The node that has made the last backup
/// reports them; if that is not possible, the first online node with the repository. If a name is taken, the id replaces
/// it. This cluster's backups get their names first.
async fn listings<'a>(
    api: &Api,
    repository: &Repository,
    all: &'a [Series],
) -> Result<Vec<ReportedSeries<'a>>, Failure> {
    let (here, mut found) = (api.context.node(), Vec::new());
    let servers = api.list(Kind::Node).await?.into_iter().filter(|node| !node.runtime.is_witness);
    let mut nodes: Vec<Name> = servers.filter_map(|node| node.name.parse().ok()).collect();
    let offline = if nodes.len() > 1 { api.offline().await } else { Vec::new() };
    nodes.retain(|node| !offline.contains(node) && repository.spec.nodes.as_ref().is_none_or(|all| all.contains(node)));
    nodes.sort();
    let is_reporter = |series: &Series| {
        let maker = series.backups.last().map(|last| last.node.as_str());
        nodes.iter().find(|node| Some(node.as_str()) == maker).or(nodes.first()) == Some(&here)
    };
    let homes: BTreeMap<Uid, String> = api
        .list(Kind::System)
        .await?
        .iter()
        .filter_map(|one| Some((one.uid, one.spec["node"].as_str()?.to_owned())))
        .collect();
    for kind in [BackupKind::System, BackupKind::Share, BackupKind::Volume, BackupKind::Image, BackupKind::Cluster] {
        let (objects, all) = (api.identities(kind).await?, all.iter().rev().filter(|series| series.kind == kind));
        // A share has a series for each node, and one object for all of them.
        let key = |series: &Series| {
            series.backups.last().filter(|_| kind == BackupKind::Share).map_or(series.system, |last| last.state.system)
        };
        for (identity, (system, name)) in &objects {
            let own: Vec<&Series> =
                all.clone().filter(|series| series.from.is_none() && key(series) == *identity).collect();
            let (home, node) = (homes.get(system), api.context.node_uid().map(|node| share_identity(*system, node)));
            let is_local =
                |series: &&Series| Some(series.system) == node || (series.system == *identity && is_reporter(series));
            let (series, is_here) = match home {
                Some(home) => (own.first().copied(), home == here.as_str()),
                None => own
                    .iter()
                    .copied()
                    .find(is_local)
                    .map_or((own.first().copied(), false), |series| (Some(series), true)),
            };
            let has_home = home.map_or_else(
                || own.iter().any(|one| has_maker(one, &nodes)),
                |home| nodes.iter().any(|one| one.as_str() == home),
            );
            let has_failed = !repository.failure(*system).is_empty() && (is_here || home.is_none());
            if has_failed || series.is_some_and(|series| is_here || (!has_home && is_reporter(series))) {
                found.push(ReportedSeries { kind, name: name.clone(), system: *system, series, is_here });
            }
        }
        let mut others: Vec<&Series> =
            all.filter(|series| series.from.is_some() || !objects.contains_key(&key(series))).collect();
        others.sort_by_key(|series| series.from.is_some());
        let mut taken: BTreeSet<&Name> = objects.values().map(|(_uid, name)| name).collect();
        for series in others {
            let system = series.system;
            let name = if taken.insert(&series.name) { series.name.clone() } else { to_name(&system.to_string())? };
            found.extend(is_reporter(series).then_some(ReportedSeries {
                kind,
                name,
                system,
                series: Some(series),
                is_here: false,
            }));
        }
    }
    Ok(found)
}

fn has_maker(series: &Series, nodes: &[Name]) -> bool {
    series.backups.last().is_some_and(|last| nodes.iter().any(|node| node.as_str() == last.node))
}

async fn report(api: &Api, repository: &Repository, looked: Result<&OpenReply, String>) {
    let mut status =
        RepositoryStatus { id: repository.record().id, observed: repository.version, ..RepositoryStatus::default() };
    let all = repository.listed().unwrap_or_default();
    status.is_superseded = api.owner(repository).await.is_ok_and(|owner| owner.is_superseded(&all));
    match looked {
        Ok(opened) => {
            if !repository.is_occupied() {
                repository.report_stats(api, None);
            }
            let locked_until = repository.shared.times.lock().1.filter(|_until| repository.spec.immutable_s.is_some());
            status.protection = match locked_until {
                Some(until) => format!("locked until {:.10}", WallTime(until).to_string()),
                None if repository.spec.read_only => String::new(),
                None => if opened.is_append_only { "append-only" } else { "deletable" }.to_owned(),
            };
            status.reason = repository.record().problem().unwrap_or_default();
            if repository.spec.append_only && status.protection == "deletable" {
                status.reason = format!(
                    "it is not append-only: whoever takes over a node can delete all backups; use a rest server with --append-only, or: \
                     acpctl repository set {} --append-only=no",
                    repository.name
                );
            }
            (status.state, status.is_local) = (RepositoryState::Ready, opened.is_local);
        }
        Err(reason) => status.reason = reason,
    }
    api.reporter.put(Kind::Repository, repository.uid, None, Facet::Status, &status);
}

/// Deletes the backups of this cluster whose time is over, but never the newest good one of an object. Those of a deleted image go
/// a month after the last backup that needs it. Returns whether there were any.
async fn remove_expired(api: &Api, repository: &Repository, all: &[Series]) -> Result<bool, Failure> {
    let Some(now) = wall_settled() else { return Ok(false) };
    if api.check_may_delete(repository).await.is_err() {
        return Ok(false);
    }
    let mut needed: BTreeSet<Uid> = api.identities(BackupKind::Image).await?.into_keys().collect();
    needed.extend(all.iter().flat_map(|series| &series.backups).flat_map(|backup| &backup.state.images));
    let (record, mut unused_images, mut backups) = (repository.record(), BTreeMap::new(), Vec::new());
    for series in all.iter().filter(|series| series.from.is_none()) {
        let readable = || series.backups.iter().filter(|backup| format::is_readable(backup));
        let regular = || readable().rev().filter(|backup| !backup.state.is_before_restore);
        let mut newest = regular().find(|backup| maintenance::is_intact(backup)).or(regular().next());
        let is_image = series.kind == BackupKind::Image;
        if is_image && !needed.contains(&series.system) {
            let since_ms = *unused_images
                .entry(series.system)
                .or_insert(*record.unused_images.get(&series.system).unwrap_or(&now.0));
            newest.take_if(|_newest| since_ms + UNUSED_IMAGE_MS < now.0);
        }
        let older = readable().filter(|backup| Some(*backup) != newest);
        let expired = older.filter(|backup| is_image || backup.state.until_ms.is_some_and(|until| until < now.0));
        backups.extend(expired.map(|backup| backup.id.clone()));
    }
    if unused_images != record.unused_images {
        let mut record = repository.record();
        record.unused_images = unused_images;
        repository.save(&record)?;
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
