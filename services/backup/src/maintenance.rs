//! Regular work on a repository: deletes unused data, and verifies what is stored.

use crate::api::unless_cancelled;
use acp_base::{Code, Name, Uid, listed};
use acp_io_daemon::PreparedCall;
use acp_io_jobs::JobHandle;
use acp_wire_api::{backup::worker::CheckReply, jobs::StartedJob, plan::Plan};
use acp_wire_model::Kind;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::{Failure, WallTime};
use acp_core_system::{
    retention::{RestorePoint, expired_in_order},
    schedule::{ScheduleNames, recent_since},
};
use acp_io_daemon::wall_now;
use acp_wire_api::{
    Empty,
    backup::worker::{Check, CheckRequest, Prune, StoredBackup},
};
use acp_wire_model::schedule::ScheduleSpec;
use serde::{Deserialize, Serialize};

use crate::{api::Api, repository::Repository};

/// Interval in which unused data is marked, and data that was marked before is deleted.
const PRUNE_INTERVAL_MS: u64 = 7 * 24 * 3_600_000;

/// Interval in which a part of the repository is verified.
const CHECK_INTERVAL_MS: u64 = 24 * 3_600_000;

pub(crate) const VERIFY: &str = "repository-verify";
/// Maximum number of backups that a message names.
const NAMED_MAX: usize = 10;
/// Number of parts, so that every byte is read within a month.
const PARTS: u32 = 30;

/// Time limit for each of them.
const LIMIT: Duration = Duration::from_secs(6 * 24 * 3600);

/// Age up to which a backup proves that its node uses the repository.
const ACTIVE_MS: u64 = 30 * 24 * 3_600_000;

/// Durable state of a repository on this node. If there is none, the node has never used the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Time of the last deletion of unused data.
    pruned_ms: u64,
    /// Time of the last verification.
    checked_ms: u64,
    /// Part that is verified next.
    part: u32,
    /// ID that restic shows for the repository.
    #[serde(default)]
    pub(crate) id: String,
    /// The backups from which shares and volumes were last restored on this node, by the ids of the shares and of the original volumes.
    #[serde(default)]
    pub(crate) restored_shares: BTreeMap<Uid, String>,
    /// Time since which nothing has needed the backups of deleted images, by their ids.
    #[serde(default)]
    pub(crate) unused_images: BTreeMap<Uid, u64>,
    /// The names under which schedules have stored their backups.
    #[serde(default, skip_serializing_if = "ScheduleNames::is_empty")]
    pub(crate) schedule_names: ScheduleNames,
    /// The reasons for which the latest deletions of unused data have failed, at most [`FAILURES_MIN`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failed_prunes: Vec<String>,
    /// The same for the latest verifications.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failed_checks: Vec<String>,
}

/// Number of failures in a row from which they are a problem. A single one is often a lock or an outage.
const FAILURES_MIN: usize = 2;

/// Adds a result to the failures in a row.
fn note_result(failures: &mut Vec<String>, result: Result<(), Failure>) {
    match result {
        Ok(()) => failures.clear(),
        Err(failure) => {
            failures.truncate(FAILURES_MIN - 1);
            failures.push(failure.message);
        }
    }
}

impl Record {
    pub(crate) fn new() -> Self {
        let now = wall_now().0;
        Self { pruned_ms: now, checked_ms: now, ..Self::default() }
    }

    /// Describes upkeep that keeps failing.
    pub(crate) fn problem(&self) -> Option<String> {
        let lasting = |failures: &[String]| failures.get(FAILURES_MIN - 1).cloned();
        let check =
            lasting(&self.failed_checks).map(|reason| format!("its daily verification keeps failing: {reason}"));
        check.or_else(|| lasting(&self.failed_prunes).map(|reason| format!("it cannot delete unused data: {reason}")))
    }
}

/// Returns whether a backup has all its data, in a format that this version can read.
pub(crate) fn is_intact(backup: &StoredBackup) -> bool {
    backup.damage.is_none() && backup.unreadable.is_empty() && crate::format::is_readable(backup)
}

/// Returns the ids of the backups that exceed the retention of a schedule, and are not recent. Damaged and partial ones are deleted
/// at the same time as others, but do not count: they would replace good ones. `own` is in the order in which the backups were made.
pub(crate) fn exceeding(schedule: &ScheduleSpec, now: WallTime, own: &[&StoredBackup]) -> Vec<String> {
    let old = |are_all_counted: bool| {
        let points = own.iter().map(|backup| RestorePoint {
            taken: WallTime(backup.state.taken_ms),
            is_complete: are_all_counted || is_intact(backup),
            id: *backup,
        });
        expired_in_order(&schedule.keep, now, points.collect())
    };
    let damaged = old(true).into_iter().filter(|backup| !is_intact(backup));
    let old = old(false).into_iter().filter(|backup| is_intact(backup)).chain(damaged);
    let recent = recent_since(schedule, now, WallTime::offset_ms)..=now;
    old.filter(|backup| !recent.contains(&WallTime(backup.state.taken_ms))).map(|backup| backup.id.clone()).collect()
}

/// Returns whether something is due. A time in the future comes from a clock that was ahead.
const fn is_due(last_ms: u64, interval_ms: u64, now_ms: u64) -> bool {
    last_ms > now_ms || now_ms - last_ms > interval_ms
}

/// Starts the work that is due, unless it is running. If several nodes share the repository, the first one of them does it.
pub(crate) fn begin(api: &Api, repository: &Arc<Repository>, backups: &[StoredBackup]) {
    let now = wall_now().0;
    let recent = backups.iter().filter(|backup| backup.state.taken_ms.saturating_add(ACTIVE_MS) > now);
    let is_first = !repository.spec.read_only
        && recent.map(|backup| backup.node.as_str()).min() == Some(api.context.node().as_str());
    let (record, shared) = (repository.record(), &repository.shared);
    let Ok(running) = Arc::clone(&shared.upkeep).try_lock_owned() else { return };
    // After a deletion, its node deletes the unused data, because the space may be needed.
    let has_unused = shared.has_unused.swap(false, Ordering::Relaxed);
    let is_due_here = |last_ms, interval_ms| is_first && is_due(last_ms, interval_ms, now);
    let is_pruned = repository.spec.append_only || !has_unused && !is_due_here(record.pruned_ms, PRUNE_INTERVAL_MS);
    let is_checked = !is_due_here(record.checked_ms, CHECK_INTERVAL_MS);
    if is_pruned && is_checked {
        return;
    }
    let (repository, own) = (Arc::clone(repository), api.clone());
    api.context.spawn("upkeep", async move {
        let _running = running;
        // The worker does only one of these and backups at a time.
        let _turn = repository.shared.turn().await;
        let pruned = if is_pruned { None } else { Some(prune(&own, &repository).await) };
        let checked = if is_checked { None } else { Some(check_part(&repository).await) };
        let mut record = repository.record();
        for (failures, result) in [(&mut record.failed_prunes, pruned), (&mut record.failed_checks, checked)] {
            let Some(result) = result else { continue };
            if let Err(failure) = &result {
                tracing::warn!(repository = %repository.name, %failure, "cannot delete unused data or verify stored data");
            }
            note_result(failures, result);
        }
        if let Err(failure) = repository.save(&record) {
            tracing::warn!(repository = %repository.name, %failure, "cannot record the result of the upkeep");
        }
        repository.shared.changed.notify_one();
    });
}

/// Deletes unused data. The caller holds the turn of the repository.
pub(crate) async fn prune(api: &Api, repository: &Repository) -> Result<(), Failure> {
    // The time is recorded first, so that a failing prune is not repeated every few minutes.
    repository.save(&Record { pruned_ms: wall_now().0, ..repository.record() })?;
    api.check_may_delete(repository).await?;
    let pruned = repository.worker().deadline(LIMIT).call::<Prune>(Empty {}).await?;
    tracing::info!(repository = %repository.name, freed = %pruned.freed_bytes, marked = %pruned.marked_bytes, "deleted unused data");
    Ok(())
}

async fn check_part(repository: &Repository) -> Result<(), Failure> {
    let part = repository.record().part;
    repository.save(&Record { checked_ms: wall_now().0, ..repository.record() })?;
    check(repository, part, PARTS).await?;
    repository.save(&Record { part: (part + 1) % PARTS, ..repository.record() })
}

/// Verifies a part of the repository. The worker records the damage there.
pub(crate) async fn check(repository: &Repository, part: u32, parts: u32) -> Result<CheckReply, Failure> {
    let found = repository.worker().deadline(LIMIT).call::<Check>(CheckRequest { part, parts }).await?;
    for error in &found.errors {
        tracing::error!(repository = %repository.name, error, "the repository is damaged");
    }
    Ok(found)
}

/// Starts the job that verifies a whole repository.
pub(crate) async fn prepare_verify(api: Api, name: Name) -> Result<PreparedCall<StartedJob>, Failure> {
    let uid = api.repository(&name).await?.uid;
    api.jobs.admit(Kind::Repository, name.as_str())?;
    let plan = Plan::effect(format!("all data of repository {name} is read, and damaged files are repaired"));
    Ok(PreparedCall::new(plan, async move { api.start((VERIFY, Kind::Repository, name.as_str()), uid, verify) }))
}

pub(crate) async fn verify(api: Api, job: JobHandle, repository: Uid) {
    let work = async {
        let repository = api.repository_by_id(repository).await?;
        job.step("reading all data", None);
        repository.open().await?;
        let (found, all) = (check(&repository, 0, 1).await?, repository.list(None).await?);
        repository.shared.changed.notify_one();
        let damaged = all.iter().filter(|backup| backup.damage.is_some());
        let damaged: Vec<String> =
            damaged.map(|backup| format!("{} of {}", backup.state.path(), WallTime(backup.state.taken_ms))).collect();
        let files: String = found.errors.iter().map(|error| format!("\n  {error}")).collect();
        let text = match damaged.len() {
            // A snapshot file is a backup.
            0 if files.contains("snapshots/") => format!("a backup is lost, and all others are intact:{files}"),
            0 => {
                let repaired = if files.is_empty() { files } else { format!(", after these repairs:{files}") };
                job.set_result(
                    serde_json::json!({ "note": format!("all {} backups are intact{repaired}", all.len()) }),
                );
                return Ok(());
            }
            count => format!(
                "{count} of {} backups are damaged: {}{files}\nnew backups store the data again if it still exists; see: acpctl backup coverage",
                all.len(),
                listed(&damaged, NAMED_MAX)
            ),
        };
        Err(Failure::new(Code::DataLoss, text))
    };
    job.finish(unless_cancelled(&job, work).await);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parents::tests::backup;

    const HOUR_MS: u64 = 3_600_000;
    const DAY_MS: u64 = 24 * HOUR_MS;

    fn nightly(keep: &str) -> ScheduleSpec {
        serde_json::from_value(serde_json::json!({"systems": "*", "backup": "nas", "keep": keep})).expect("a spec")
    }

    #[test]
    fn additional_runs_of_a_schedule_displace_no_backup() {
        let nights = (100..=107).map(|day| day * DAY_MS);
        let runs = (10..20).map(|hour| 107 * DAY_MS + hour * HOUR_MS);
        let all: Vec<StoredBackup> = nights.chain(runs).map(|taken_ms| backup(taken_ms.into(), &["root"])).collect();
        let (own, first) = (Vec::from_iter(&all), [all[0].id.clone()]);
        for keep in ["7", "daily=7"] {
            assert_eq!(exceeding(&nightly(keep), WallTime(107 * DAY_MS + 20 * HOUR_MS), &own), first, "{keep}");
        }
        let later = exceeding(&nightly("daily=7"), WallTime(115 * DAY_MS), &own);
        assert_eq!(all.len() - later.len(), 7, "they are deleted after the seven days");
    }

    #[test]
    fn a_damaged_backup_does_not_replace_a_good_one() {
        let all = [1, 2, 3, 4].map(|id| backup(id, &["root"]));
        let old = |damaged: &[&str]| {
            let damage = acp_wire_api::backup::worker::Damage { cause: String::new(), found_ms: 1 };
            let all = all
                .clone()
                .map(|one| StoredBackup { damage: damaged.contains(&one.id.as_str()).then(|| damage.clone()), ..one });
            exceeding(&nightly("2"), WallTime(9 * DAY_MS), &all.each_ref())
        };
        assert_eq!(old(&[]), ["2", "1"]);
        assert_eq!(old(&["4"]), ["1"]);
        assert_eq!(old(&["2", "3"]), ["2"]);
        assert_eq!(old(&["1", "2", "3", "4"]), ["2", "1"]);
    }

    #[test]
    fn upkeep_that_keeps_failing_is_a_problem_until_it_succeeds() {
        let mut record = Record::default();
        note_result(&mut record.failed_checks, Err(Failure::unavailable("locked")));
        assert_eq!(record.problem(), None);
        for reason in ["timeout", "access denied"] {
            note_result(&mut record.failed_checks, Err(Failure::unavailable(reason)));
            assert_eq!(record.problem(), Some(format!("its daily verification keeps failing: {reason}")));
        }
        note_result(&mut record.failed_checks, Ok(()));
        assert_eq!(record.problem(), None);
    }
}
