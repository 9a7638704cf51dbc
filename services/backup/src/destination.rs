//! Common parts of backups of all kinds: their place in the repository, the transfer, and the retention.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_core_system::series::{Owner, Series, next_sequence};
use acp_io_daemon::{new_uid, wall_now};
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    Empty,
    backup::{
        BackedUpState,
        worker::{Backup, BackupRequest, ExtendLocks, SetRate, SetRateRequest, StoredBackup},
    },
    cluster::{Get, GetRequest},
};
use acp_wire_model::{Kind, repository::BackupKind, schedule::ScheduleSpec};

use crate::{
    api::Api,
    bandwidth::{self, AtEnd},
    create::JobDetail,
    format::schedule_of,
    maintenance::{self, exceeding},
    repository::Repository,
    schedules::schedule_names,
};

/// Maximum duration of a backup. Data that was marked as unused is deleted after a week, so a backup must have ended by then.
pub(crate) const BACKUP_LIMIT: Duration = Duration::from_secs(6 * 24 * 3600);

/// An open repository whose turn a job holds.
pub(crate) struct Destination<'a> {
    pub(crate) api: &'a Api,
    pub(crate) job: &'a JobHandle,
    pub(crate) order: &'a JobDetail,
    pub(crate) repository: &'a Repository,
    pub(crate) owner: Owner,
    series: Vec<Series>,
    sequence: u64,
    generation: u64,
}

impl<'a> Destination<'a> {
    pub(crate) async fn open(
        api: &'a Api,
        job: &'a JobHandle,
        order: &'a JobDetail,
        repository: &'a Repository,
    ) -> Result<Self, Failure> {
        repository.check_writable()?;
        repository.end_occupied().await?;
        repository.open().await?;
        if repository.spec.immutable_s.is_some() {
            repository.worker().deadline(BACKUP_LIMIT).call::<ExtendLocks>(Empty {}).await?;
        }
        let (all, owner) = (repository.list(None).await?, api.owner(repository).await?);
        let sequence = next_sequence(&all, owner.cluster, order.system);
        let generation = owner.generation_in(&all);
        if order.schedule.is_some() {
            // The schedule can be renamed during its first backup.
            schedule_names(api, repository).await?;
        }
        Ok(Self {
            api,
            job,
            order,
            repository,
            owner,
            generation,
            series: api.series(repository, all).await?,
            sequence,
        })
    }

    /// Returns this cluster's backups with an identity.
    pub(crate) fn stored(&self, identity: Uid) -> &[StoredBackup] {
        self.series
            .iter()
            .find(|series| series.from.is_none() && series.system == identity)
            .map_or(&[], |series| &series.backups)
    }

    /// Describes the present state of an object.
    pub(crate) fn state(&self, kind: BackupKind, (uid, identity): (Uid, Uid), name: Name) -> BackedUpState {
        BackedUpState {
            kind,
            identity: Some(identity).filter(|identity| *identity != uid),
            sequence: self.sequence,
            generation: self.generation,
            until_ms: self.order.until_ms,
            schedule: self.order.schedule.clone(),
            ..BackedUpState::new(self.owner.cluster, uid, name, new_uid(), wall_now().0)
        }
    }

    /// Passes the data to the worker, and waits until the backup is complete.
    pub(crate) async fn send(&self, request: BackupRequest, fds: Vec<OwnedFd>) -> Result<StoredBackup, Failure> {
        let (api, repository, worker) = (self.api, self.repository, self.repository.worker());
        let _idle = AtEnd(|| repository.report_stats(api, None));
        let limit = async || {
            let rate_bytes =
                bandwidth::rate(api, Kind::Repository, repository.uid, |now| repository.report_stats(api, now)).await?;
            let is_same = rate_bytes.0 == 0 && !repository.set_limited(false);
            repository.set_limited(rate_bytes.0 > 0);
            if is_same { Ok(Empty {}) } else { worker.call::<SetRate>(SetRateRequest { rate_bytes }).await }
        };
        limit().await?;
        repository.set_occupied(true);
        let mut replies =
            repository.worker().deadline(BACKUP_LIMIT).stream_fds::<Backup>(request, fds).await?.bounded();
        // The worker replies each second.
        while let Some(reply) = replies.next().await {
            let reply = reply?;
            if let Some(error) = reply.error {
                return Err(error.to_failure());
            } else if let Some(done) = reply.done {
                repository.set_occupied(false);
                repository.add(done.clone());
                return Ok(done);
            }
            self.job.step("storing the changes", Some(reply.percent).filter(|percent| *percent > 0));
            if let Err(failure) = limit().await {
                tracing::debug!(%failure, "cannot update the limit of the bandwidth");
            }
        }
        Err(Failure::unavailable("the repository's worker has ended; nothing of the backup counts"))
    }

    /// Finds out whether a new backup has repaired earlier ones, and applies the retention.
    pub(crate) async fn finish(&self, new: &StoredBackup) {
        if self.stored(new.state.identity()).iter().any(|backup| backup.damage.is_some()) {
            self.job.step("checking the damaged backups", None);
            if let Err(failure) = maintenance::check(self.repository, 0, 0).await {
                tracing::warn!(%failure, "cannot check whether damaged backups are repaired; the daily check does it");
            }
        }
        self.remove_old(new.state.identity()).await;
    }

    /// Deletes the backups that exceed the retention of the schedule. A failure is repeated after the next backup.
    pub(crate) async fn remove_old(&self, identity: Uid) {
        let (api, repository) = (self.api, self.repository);
        let Some(schedule) = self.order.schedule.as_ref().filter(|_schedule| !repository.spec.append_only) else {
            return;
        };
        let removed = async {
            let names = schedule_names(api, repository).await?;
            let Some(schedule) = names.last_with(schedule) else { return Ok(()) };
            let object = api.service("cluster").call::<Get>(GetRequest::of(Kind::Schedule, schedule)).await?.object;
            let spec: ScheduleSpec =
                object.spec_as().map_err(|error| Failure::internal(format!("schedule: {error}")))?;
            let series = api.series(repository, repository.list(None).await?).await?;
            let own = series
                .iter()
                .filter(|series| series.from.is_none() && series.system == identity)
                .flat_map(|series| &series.backups);
            let own: Vec<&StoredBackup> = own.filter(|backup| schedule_of(backup, &names) == Some(schedule)).collect();
            let backups = exceeding(&spec, wall_now(), &own);
            if backups.is_empty() { Ok(()) } else { api.forget(repository, backups).await }
        };
        if let Err::<(), Failure>(failure) = removed.await {
            tracing::warn!(%identity, %failure, "cannot delete old backups; trying again after the next one");
        }
    }
}
