//! Starts the backups that schedules request for the systems of this node.

use crate::{
    api::{has_tag, identity_of, is_on, to_name},
    repository::Repository,
    shares, testing, volumes,
};
use acp_base::Uid;
use acp_core_system::series::Series;
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::{
    image::is_downloadable,
    repository::{BackupKind, CONFIGURATION, NO_BACKUP},
    share::mounts_disk_of,
};
use std::time::Duration;

use acp_base::{Code, Failure, Name, WallTime};
use acp_client::conditions;
use acp_core_system::schedule::{ScheduleNames, is_due, last};
use acp_io_daemon::{Pace, wall_now};
use acp_io_rpc::Mirror;
use acp_wire_api::backup::worker::StoredBackup;
use acp_wire_model::{
    Kind, Object,
    object::DeclaredObject,
    schedule::{ScheduleSpec, ScheduleStatus},
    system::{SystemSpec, SystemStatus},
};

use crate::{
    api::Api,
    create,
    schedule_status::{ScheduleReports, Statuses},
};

/// Interval between two checks.
const PERIOD: Duration = Duration::from_secs(30);

/// Pause before a failed backup is attempted again. A repository may be unreachable for a while.
pub(crate) const RETRY_MS: u64 = 40 * 60_000;

/// Time for which a volume must be detached before it is backed up, unless the interval is shorter. Usually, somebody is about to
/// attach a new volume, and its backup would delay that.
const SETTLE_MS: u64 = 10 * 60_000;

/// Runs until the daemon shuts down.
pub(crate) async fn run(api: Api) {
    let mut schedules = Mirror::new(api.client().clone(), vec![Kind::Schedule]);
    let mut rounds = api.context.reconciler("scheduled backups", Pace::every(PERIOD).retry(PERIOD, PERIOD));
    let mut reports = ScheduleReports::default();
    while rounds.due_on(&mut schedules).await {
        let all = schedules.all();
        let started = start_due(&api, &all).await;
        let reported = statuses(&api, &all).await.map(|statuses| reports.replace(&api, &statuses));
        rounds.done(started.and(reported));
    }
}

/// Records and returns the names of the schedules. The repository must have been opened: its record says that it exists.
pub(crate) async fn schedule_names(api: &Api, repository: &Repository) -> Result<ScheduleNames, Failure> {
    let all = api.list(Kind::Schedule).await?.into_iter();
    let all = all.filter(|schedule| schedule.spec_as::<ScheduleSpec>().is_ok_and(|spec| spec.backup.is_some()));
    let present: Vec<(Uid, Name)> = all.filter_map(|one| Some((one.uid, one.name.parse().ok()?))).collect();
    let mut record = repository.record();
    let before = record.schedule_names.clone();
    record.schedule_names.follow(&present, wall_now());
    if record.schedule_names != before
        && let Err(failure) = repository.save(&record)
    {
        tracing::warn!(%failure, "cannot record the names of schedules; trying again with the next check");
    }
    Ok(record.schedule_names)
}

/// Returns the time of the last backup of each schedule on this node, and its first problem.
async fn statuses(api: &Api, schedules: &[DeclaredObject<ScheduleSpec>]) -> Result<Statuses, Failure> {
    let (repositories, mut statuses) = (api.repositories().await?, Statuses::new());
    for schedule in schedules {
        let is_it = |name: &Name| schedule.spec.backup.as_ref() == Some(name);
        let Some(repository) = repositories.values().find(|repository| is_it(&repository.name)) else { continue };
        // The hypervisor reports a filter that cannot be read.
        let Ok(filter) = conditions(Kind::System, &schedule.spec.filter()) else { continue };
        let (systems, stored) = (api.systems(filter).await?, repository.listed());
        let names = repository.record().schedule_names;
        let is_own = |backup: &&StoredBackup| {
            crate::format::schedule_of(backup, &names) == Some(schedule.uid)
                && systems.iter().any(|system| system.uid == backup.state.system)
        };
        let taken_ms = stored.iter().flatten().rfind(is_own).map(|backup| backup.state.taken_ms);
        let mut failures = systems.iter().map(|system| (&system.name, repository.failure(system.uid)));
        let reason = match failures.find(|(_system, failure)| !failure.is_empty()) {
            Some((system, failure)) => format!("the last backup of {system} failed: {failure}"),
            None if repository.is_unreadable() && !systems.is_empty() => {
                format!(
                    "makes no backups until repository {0} can be read; see: acpctl repository show {0}",
                    repository.name
                )
            }
            None => String::new(),
        };
        statuses.insert(schedule.uid, ScheduleStatus { taken_ms, reason, observed: schedule.version });
    }
    Ok(statuses)
}

/// Something that a schedule stores from this node.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) kind: BackupKind,
    pub(crate) name: Name,
    uid: Uid,
    pub(crate) identity: Uid,
    /// Its object, if it is a system.
    system: Option<Object>,
    /// Time of its creation; for a volume, the time since which it is detached.
    since_ms: u64,
}

/// Returns when an object was created, which its ID contains. The IDs of volumes do not.
fn created_ms(uid: Uid) -> u64 {
    u64::try_from(uid.as_u128() >> 80).unwrap_or_default()
}

impl Item {
    fn new(kind: BackupKind, object: &Object, identity: Uid) -> Result<Self, Failure> {
        let system = (kind == BackupKind::System).then(|| object.clone());
        Ok(Self {
            kind,
            name: to_name(&object.name)?,
            uid: object.uid,
            identity,
            system,
            since_ms: created_ms(object.uid),
        })
    }

    pub(crate) fn start(&self, api: &Api, repository: &Repository, schedule: &Name) -> Result<StartedJob, Failure> {
        let (kind, system, schedule) = (self.kind, self.uid, Some(schedule.clone()));
        create::start(
            api,
            repository,
            &self.name,
            create::JobDetail { repository: repository.uid, kind, system, schedule, until_ms: None, snapshot: None },
        )
    }
}

/// Returns the backups of this cluster with an identity.
pub(crate) fn own(series: &[Series], identity: Uid) -> &[StoredBackup] {
    series
        .iter()
        .find(|series| series.from.is_none() && series.system == identity)
        .map_or(&[], |series| &series.backups)
}

/// Lists what a schedule stores from this node, the configuration last. The backup of a system includes its images.
pub(crate) async fn items(api: &Api, repository: &Repository, spec: &ScheduleSpec) -> Result<Vec<Item>, Failure> {
    let (here, users, is_all) = (api.context.node(), api.users(repository).await?, spec.systems == "*");
    let projects: Vec<String> = api.list(Kind::Project).await?.into_iter().map(|project| project.name).collect();
    let is_own = |name: &str| {
        let project = acp_wire_model::project::suffix(name).filter(|suffix| projects.iter().any(|one| one == suffix));
        spec.project.as_ref().is_none_or(|own| own.as_str() == project.unwrap_or(acp_wire_model::project::DEFAULT))
    };
    let mut selected = api.list_everywhere(Kind::System, conditions(Kind::System, &spec.filter())?).await?;
    selected.retain(|system| !has_tag(system, NO_BACKUP));
    let (disks, directories): (Vec<_>, Vec<_>) =
        api.list(Kind::Share).await?.into_iter().partition(|share| share.spec["volume"].is_string());
    if !disks.is_empty() && !is_all {
        // The volumes that the selected systems mount are in the backups of other containers.
        let mut holders = api.list(Kind::System).await?;
        holders.retain(|holder| {
            selected.iter().all(|one| one.uid != holder.uid)
                && selected.iter().any(|user| mounts_disk_of(user, holder, &disks))
        });
        selected.extend(holders.into_iter().filter(|holder| !has_tag(holder, NO_BACKUP)));
    }
    // A node that returns while it is cut off must not store its obsolete data as the newest.
    let lost = crate::takeover_records::lost_systems(api, repository, &users).await?;
    selected.retain(|system| !lost.iter().any(|(uid, _spec)| *uid == system.uid));
    let (everywhere, lost) = (shares::all_systems(api).await?, Vec::from_iter(lost.iter().map(|(_uid, spec)| spec)));
    let is_obsolete = |share: &Object| {
        let mounts = |spec: &&SystemSpec| spec.shares.0.keys().any(|name| name.as_str() == share.name);
        shares::other_home(&everywhere, share, &here).is_some() || lost.iter().any(mounts)
    };
    let is_here = |system: &&Object| system.spec["node"] == here.as_str();
    let is_complete = |system: &&Object| system.spec_as::<SystemSpec>().is_ok_and(|spec| !spec.is_restoring());
    let systems = selected.iter().filter(is_here).filter(is_complete);
    let mut items = systems
        .map(|system| Item::new(BackupKind::System, system, identity_of(system)))
        .collect::<Result<Vec<_>, _>>()?;
    let is_first = |object: &Object| users.iter().find(|node| is_on(object, node)) == Some(&here);
    for share in directories.iter().filter(|share| is_on(share, &here) && !has_tag(share, NO_BACKUP)) {
        let (identity, is_shared) = (shares::identity(api, share).await?, shares::is_shared(api, share).await?);
        let users: Vec<&Object> =
            selected.iter().filter(|system| !system.spec["shares"][&share.name].is_null()).collect();
        let is_stored_here = if is_shared { is_first(share) } else { !is_obsolete(share) };
        if ((is_all && is_own(&share.name)) || !users.is_empty()) && is_stored_here {
            items.push(Item::new(BackupKind::Share, share, identity)?);
        }
    }
    for image in api
        .list(Kind::Image)
        .await?
        .iter()
        .filter(|image| is_all && is_own(&image.name) && is_first(image) && !has_tag(image, NO_BACKUP))
    {
        if !image.spec["source"].as_str().is_some_and(is_downloadable) {
            items.push(Item::new(BackupKind::Image, image, image.uid)?);
        }
    }
    if is_all {
        let pools = api.list(Kind::Pool).await?;
        for volumes::DetachedVolume { uid, name, status } in volumes::scheduled(api).await? {
            // All nodes of a shared pool see its volumes.
            let is_stored_here =
                status.node.is_some() || pools.iter().any(|pool| pool.name == status.pool.as_str() && is_first(pool));
            if let Some(since_ms) =
                status.detached_since_ms().filter(|_| is_stored_here && is_own(status.volume.as_str()))
            {
                items.push(Item { kind: BackupKind::Volume, name, uid, identity: uid, system: None, since_ms });
            }
        }
    }
    if users.first() == Some(&here) && spec.project.is_none() {
        let (cluster, name) = (api.owner(repository).await?.cluster, to_name(CONFIGURATION)?);
        items.push(Item {
            kind: BackupKind::Cluster,
            name,
            uid: cluster,
            identity: cluster,
            system: None,
            since_ms: created_ms(cluster),
        });
    }
    Ok(items)
}

async fn start_due(api: &Api, schedules: &[DeclaredObject<ScheduleSpec>]) -> Result<(), Failure> {
    for schedule in schedules {
        let Some(name) = &schedule.spec.backup else { continue };
        let repositories = api.repositories().await?;
        // A schedule can include systems of nodes without the repository. Those are backed up as soon as their node has it.
        let Some(repository) = repositories.values().find(|repository| repository.name == *name) else { continue };
        // A filter that cannot be read must not stop the other schedules. The hypervisor reports it.
        let Some(stored) = repository.listed().filter(|_| conditions(Kind::System, &schedule.spec.filter()).is_ok())
        else {
            continue;
        };
        let generation = api.owner(repository).await?.generation_in(&stored);
        let (names, series) = (schedule_names(api, repository).await?, api.series(repository, stored).await?);
        for item in items(api, repository, &schedule.spec).await? {
            let own = own(&series, item.identity);
            // Counted from its end: it may have waited for hours until others were done.
            let has_failed =
                repository.failed_at(item.uid).is_some_and(|failed| wall_now().0.abs_diff(failed.0) < RETRY_MS);
            let started = if !has_failed && is_backup_due((schedule, &names), &item, (&series, generation)) {
                item.start(api, repository, &schedule.name)
            } else if let Some(backup) =
                backup_to_test(schedule, &item, own).filter(|_| repository.attempt("test", item.identity))
            {
                testing::start(api, repository, backup)
            } else {
                continue;
            };
            match started {
                // There are more systems than jobs can wait. The others follow when some have ended.
                Err(failure) if failure.code == Code::ResourceExhausted => return Ok(()),
                // Otherwise, its last job is still waiting or running.
                Err(failure) if failure.code != Code::Conflict => {
                    tracing::info!(schedule = %schedule.name, name = %item.name, %failure, "cannot start a scheduled backup yet");
                }
                Ok(_) | Err(_) => {}
            }
        }
    }
    Ok(())
}

fn is_backup_due(
    (schedule, names): (&DeclaredObject<ScheduleSpec>, &ScheduleNames),
    item: &Item,
    (series, generation): (&[Series], u64),
) -> bool {
    let (own, now) = (own(series, item.identity), wall_now());
    // Only the backup that was made last counts. If its time is in the future, the next one is due.
    let previous = own.iter().rfind(|backup| {
        backup.state.system == item.uid && crate::format::schedule_of(backup, names) == Some(schedule.uid)
    });
    let newest = last(now, previous.iter().map(|backup| WallTime(backup.state.taken_ms)));
    let is_due = is_due(&schedule.spec, now, newest, WallTime::offset_ms);
    match (item.kind, &item.system) {
        (BackupKind::Image, _) => !own.iter().any(crate::maintenance::is_intact),
        // A recovery needs a configuration that knows each system. The old site notices its successor by it.
        (BackupKind::Cluster, _) => {
            let firsts =
                series.iter().filter(|series| series.from.is_none()).filter_map(|series| series.backups.first());
            let last_new =
                firsts.filter(|first| first.state.kind != BackupKind::Cluster).map(|first| first.state.sequence).max();
            is_due
                || previous.is_some_and(|previous| {
                    previous.state.generation != generation || Some(previous.state.sequence) < last_new
                })
        }
        (BackupKind::Volume, _) => {
            let settle_ms = SETTLE_MS.min(u64::from(schedule.spec.every_s.get()) * 1_000);
            is_due && newest.is_none_or(|taken| taken.0 <= item.since_ms) && now.0.abs_diff(item.since_ms) >= settle_ms
        }
        (_, Some(system)) => {
            // A disk can be added while a backup freezes the others.
            let complete = newest.filter(|_newest| previous.is_some_and(|backup| has_all_disks(backup, system)));
            let status = system.status_as::<SystemStatus>();
            is_due && !status.zip(complete).is_some_and(|(status, taken)| status.is_unchanged_since(taken.0))
        }
        (_, None) => is_due,
    }
}

/// Returns the newest backup if a test is due. The first one is due an interval after the schedule and the object were created.
fn backup_to_test<'a>(
    schedule: &DeclaredObject<ScheduleSpec>,
    item: &Item,
    own: &'a [StoredBackup],
) -> Option<&'a StoredBackup> {
    let tested_ms = own.iter().filter_map(|backup| Some(backup.test.as_ref()?.tested_ms)).max();
    let due_ms =
        tested_ms.unwrap_or(created_ms(schedule.uid).max(item.since_ms)).saturating_add(schedule.spec.test_every_ms()?);
    own.iter().rfind(|backup| crate::format::is_readable(backup)).filter(|_| due_ms <= wall_now().0)
}

/// Returns whether a backup contains every disk that a system has now.
fn has_all_disks(backup: &StoredBackup, system: &Object) -> bool {
    let disks = system.spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
    disks.iter().all(|(name, disk)| disk.volume.is_none() || has_disk(backup, name, disk))
}

/// Returns whether a backup has a disk. An empty one only counts while the disk has `backup=no`.
pub(crate) fn has_disk(backup: &StoredBackup, name: &Name, disk: &acp_wire_model::system::DiskSpec) -> bool {
    backup.disks.0.contains_key(name) && (disk.backup == Some(false) || !backup.state.omitted_disks.contains(name))
}

/// Returns whether a system has disks, and all their data.
pub(crate) fn has_complete_disks(system: &Object) -> bool {
    system.spec_as::<SystemSpec>().is_ok_and(|spec| spec.has_volumes() && !spec.is_restoring())
}
