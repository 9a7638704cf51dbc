//! The job `backup-create`: freezes the disks of a system, and has the worker store what has changed.
//!
//! **Invariants**: nothing records the last backup. Each run compares the layers of the pool with the repository. The guest
//! never waits for the repository.

use std::{os::fd::OwnedFd, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::series::next_sequence;
use acp_io_daemon::{new_uid, wall_now};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{
        BackedUpState,
        worker::{Backup, BackupDisk, BackupRequest, StoredBackup},
    },
    hypervisor::{RecordReplica, RecordReplicaRequest, TakeRestorePointRequest},
    jobs::StartedJob,
    storage::{
        FrozenLayer, ListLayers, ListLayersRequest, OPEN_LAYER_MAX, OpenLayer, OpenLayerRequest, SetBase,
        SetBaseRequest,
    },
};
use acp_wire_model::{Kind, Object, schedule::ScheduleSpec, system::SystemSpec};
use serde::{Deserialize, Serialize};

use crate::{
    api::{Api, identity_of},
    files::to_file,
    firmware, freezing,
    maintenance::prune,
    parents::{Disk, common},
    repository::Repository,
};

pub(crate) const VERB: &str = "backup-create";

/// Beginning of the failure of a backup that another operation on its system has ended.
pub(crate) const GAVE_WAY: &str = "the backup has given way; it is repeated later";

/// File with the system as an object.
pub(crate) const SYSTEM_FILE: &str = "system.json";
/// File with the objects to which the system refers.
pub(crate) const OBJECTS_FILE: &str = "objects.json";

/// Maximum duration of a backup. Data that was marked as unused is deleted after a week, so a backup must have ended by then.
const BACKUP_LIMIT: Duration = Duration::from_secs(6 * 24 * 3600);

/// Stored detail of the job. It starts again after a restart of the daemon.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetail {
    pub(crate) repository: Uid,
    pub(crate) system: Uid,
    /// The schedule that has requested it.
    pub(crate) schedule: Option<Name>,
    pub(crate) until_ms: Option<u64>,
}

/// Starts the job.
pub(crate) fn start(
    api: &Api,
    repository: &Repository,
    system: &Name,
    order: JobDetail,
) -> Result<StartedJob, Failure> {
    let detail = serde_json::to_value(&order).map_err(|error| Failure::internal(error.to_string()))?;
    let job = api.jobs.begin(VERB, Kind::Backup, &format!("{}/{system}", repository.name), detail, true)?;
    let started = StartedJob { job: Some(job.id()), ..StartedJob::default() };
    api.context.spawn("backup", run(api.clone(), job, order));
    Ok(started)
}

/// Performs the job. If the daemon shuts down, the job is started again afterwards.
pub(crate) async fn run(api: Api, job: JobHandle, order: JobDetail) {
    let result = tokio::select! {
        () = job.cancelled() => Err(Failure::new(Code::Cancelled, "the backup was cancelled")),
        result = perform(&api, &job, &order) => result,
    };
    if let Ok(repository) = api.repository_by_id(order.repository).await {
        repository.note(order.system, &result);
    }
    job.finish(result);
}

async fn perform(api: &Api, job: &JobHandle, order: &JobDetail) -> Result<(), Failure> {
    let shared = Arc::clone(&api.repository_by_id(order.repository).await?.shared);
    job.step("waiting for another backup or restore", None);
    let _turn = shared.turn().await;
    job.step("comparing with the repository", None);
    // It may have changed during the wait.
    let repository = api.repository_by_id(order.repository).await?;
    repository.end_occupied().await?;
    repository.open().await?;
    let system = System::find(api, order.system).await?;
    let all = repository.list(None).await?;
    let (sequence, identity) = (next_sequence(&all, api.cluster().await?, order.system), identity_of(&system.shown));
    let series = api.series(all).await?.0.into_iter().find(|series| series.from.is_none() && series.system == identity);
    let stored = series.map(|series| series.backups).unwrap_or_default();
    // As soon as there is a backup, another node can take the system over while this one is off.
    let note = RecordReplicaRequest { system: order.system, node: None, exists: true };
    api.service("hypervisor").call::<RecordReplica>(note).await?;
    let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system: order.system }).await?.layers;
    let attempt = Attempt {
        api,
        job,
        order,
        repository: &repository,
        system,
        stored,
        layers,
        restore_point: new_uid(),
        sequence,
    };
    let done = attempt.run().await;
    // The new restore point replaces the last one as the base of the next backup. If the backup has failed, the last one stays.
    let base = if done.is_ok() { Some(attempt.restore_point) } else { attempt.last_base() };
    // A full copy does not tell what has changed since.
    let base = base.filter(|_base| !attempt.system.is_copied);
    let request = SetBaseRequest { system: order.system, base_for: repository.uid, restore_point: base };
    if let Err(failure) = api.service("storage").call::<SetBase>(request).await {
        tracing::warn!(system = %attempt.system.name, %failure, "cannot release the base of earlier backups; the next backup does it");
    }
    match done {
        Ok(new) => {
            attempt.remove_old(Some(&new)).await;
            repository.add(new);
            Ok(())
        }
        Err(failure) => {
            if failure.code == Code::ResourceExhausted && repository.is_occupied() {
                attempt.make_room().await;
            }
            Err(failure)
        }
    }
}

/// A system on this node.
struct System {
    name: Name,
    /// Whether its restore points are full copies.
    is_copied: bool,
    disks: Vec<Disk>,
    /// Its object with names instead of ids. It includes the secrets, because a restored container needs them.
    shown: Object,
    /// Other objects to which it refers, without secrets.
    references: Vec<Object>,
}

impl System {
    async fn find(api: &Api, uid: Uid) -> Result<Self, Failure> {
        let (object, disks) = api.disks(uid).await?;
        let gone = || Failure::not_found(format!("system {} was deleted", object.name));
        let mut shown = api.find(Kind::System, &uid.to_string()).await?.ok_or_else(gone)?;
        let unreadable = |error: &dyn std::fmt::Display| Failure::internal(format!("system {}: {error}", object.name));
        let name: Name = object.name.parse().map_err(|error| unreadable(&error))?;
        let spec: SystemSpec = shown.spec_as().map_err(|error| unreadable(&error))?;
        let is_copied = spec.copies_disks();
        shown.slots.clear();
        let references = crate::references::of_system(api, spec).await?;
        Ok(Self { name, is_copied, disks, shown, references })
    }
}

/// One backup.
struct Attempt<'a> {
    api: &'a Api,
    job: &'a JobHandle,
    order: &'a JobDetail,
    repository: &'a Arc<Repository>,
    system: System,
    /// Earlier backups of the system.
    stored: Vec<StoredBackup>,
    layers: Vec<FrozenLayer>,
    restore_point: Uid,
    sequence: u64,
}

impl Attempt<'_> {
    async fn run(&self) -> Result<StoredBackup, Failure> {
        self.job.step("freezing the disks", None);
        let request = TakeRestorePointRequest {
            name: self.system.name.clone(),
            restore_point: self.restore_point,
            base_for: self.repository.uid,
            is_scheduled: self.order.schedule.is_some(),
        };
        let mut hold = freezing::freeze(self.api, request).await?;
        let taken_ms = wall_now().0;
        point("backup.create.frozen")?;
        // While this call is open, nothing changes the layers.
        let store = async {
            match self.store(taken_ms, true).await {
                Err(failure) if failure.code == Code::DataLoss => {
                    tracing::warn!(system = %self.system.name, %failure, "reading all data, because earlier backups are damaged");
                    self.store(taken_ms, false).await
                }
                stored => stored,
            }
        };
        tokio::select! {
            stored = store => stored,
            failure = freezing::ended(&mut hold) => Err(failure.context(GAVE_WAY)),
        }
    }

    /// Passes all disks to the worker, and waits until the backup is complete. Reads only what has changed since earlier
    /// backups, if `is_increment` is set.
    async fn store(&self, taken_ms: u64, is_increment: bool) -> Result<StoredBackup, Failure> {
        self.job.step("finding the changes", None);
        let (mut disks, mut fds, mut states) = (Vec::new(), Vec::new(), std::collections::BTreeMap::new());
        for disk in &self.system.disks {
            let parent = common(disk, &self.layers, &self.stored).filter(|_parent| is_increment);
            fds.extend(self.open(disk, parent.map(|parent| parent.state.restore_point)).await?);
            let state = firmware::of_layer(self.api, disk, self.restore_point).await?;
            states.extend((!state.is_empty()).then_some((&disk.name, state)));
            disks.push(BackupDisk { name: disk.name.clone(), parent: parent.map(|parent| parent.id.clone()) });
        }
        let state = BackedUpState {
            cluster: self.api.cluster().await?,
            system: self.order.system,
            identity: Some(identity_of(&self.system.shown)).filter(|identity| *identity != self.order.system),
            system_name: self.system.name.clone(),
            restore_point: self.restore_point,
            sequence: self.sequence,
            taken_ms,
            until_ms: self.order.until_ms,
            schedule: self.order.schedule.clone(),
        };
        fds.push(to_file(SYSTEM_FILE, &self.system.shown)?);
        fds.push(to_file(OBJECTS_FILE, &self.system.references)?);
        let of_firmware = (!states.is_empty()).then_some(firmware::FILE);
        fds.extend(of_firmware.map(|name| to_file(name, &states)).transpose()?);
        let names = [SYSTEM_FILE, OBJECTS_FILE].into_iter().chain(of_firmware);
        let files = names.map(str::parse).collect::<Result<Vec<Name>, _>>();
        let files = files.map_err(|error| Failure::internal(format!("the name of a file: {error}")))?;
        let request = BackupRequest { state, disks, files };
        self.repository.set_occupied(true);
        let mut replies =
            self.repository.worker().deadline(BACKUP_LIMIT).stream_fds::<Backup>(request, fds).await?.bounded();
        while let Some(reply) = replies.next().await {
            let reply = reply?;
            if let Some(error) = reply.error {
                return Err(error.to_failure());
            }
            if let Some(done) = reply.done {
                self.repository.set_occupied(false);
                return Ok(done);
            }
            self.job.step("storing the changes", Some(reply.percent));
        }
        Err(Failure::unavailable("the repository's worker has ended; nothing of the backup counts"))
    }

    /// Opens a disk. Returns the two file descriptors that the worker needs.
    async fn open(&self, disk: &Disk, since: Option<Uid>) -> Result<[OwnedFd; 2], Failure> {
        let (pool, volume, restore_point) = (disk.pool.clone(), disk.volume.clone(), self.restore_point);
        let storage = self.api.service("storage").deadline(OPEN_LAYER_MAX);
        let request = OpenLayerRequest { pool, volume, restore_point, since };
        let (reply, mut fds) = storage.call_fds::<OpenLayer>(request, Vec::new()).await?;
        let socket = fds.pop().ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?;
        Ok([socket, to_file("changes", &reply.extents)?])
    }

    /// Returns the restore point on which the next backup can be based if this one has failed.
    fn last_base(&self) -> Option<Uid> {
        let bases = self.system.disks.iter().filter_map(|disk| common(disk, &self.layers, &self.stored));
        bases.max_by_key(|backup| backup.state.sequence).map(|backup| backup.state.restore_point)
    }

    /// Deletes unused data of a full repository, so that one large system does not prevent the backups of all others. This
    /// includes the data that this attempt has stored.
    async fn make_room(&self) {
        if self.repository.spec.append_only {
            return;
        }
        self.job.step("deleting unused data, because the repository is full", None);
        let pruned = async {
            self.repository.end_occupied().await?;
            self.repository.open().await?;
            // The retention may have been changed to make room.
            self.remove_old(None).await;
            prune(self.repository).await
        };
        if let Err(failure) = pruned.await {
            tracing::warn!(repository = %self.repository.name, %failure, "cannot delete unused data of a full repository");
        }
    }

    /// Deletes the backups that exceed the retention of the schedule. A failure is repeated after the next backup.
    async fn remove_old(&self, new: Option<&StoredBackup>) {
        let Some(schedule) = self.order.schedule.as_ref().filter(|_schedule| !self.repository.spec.append_only) else {
            return;
        };
        let removed = async {
            let request = acp_wire_api::cluster::GetRequest::named(Kind::Schedule, schedule);
            let object = self.api.service("cluster").call::<acp_wire_api::cluster::Get>(request).await?.object;
            let spec: ScheduleSpec =
                object.spec_as().map_err(|error| Failure::internal(format!("schedule: {error}")))?;
            let own = self.stored.iter().chain(new).filter(|backup| backup.state.schedule.as_ref() == Some(schedule));
            let own: Vec<&StoredBackup> = own.collect();
            let backups = self.repository.record().exceeding(&spec.keep, wall_now(), &own);
            if backups.is_empty() {
                return Ok(());
            }
            self.api.forget(self.repository, backups).await
        };
        if let Err::<(), Failure>(failure) = removed.await {
            tracing::warn!(system = %self.system.name, %failure, "cannot delete old backups; trying again after the next one");
        }
    }
}
