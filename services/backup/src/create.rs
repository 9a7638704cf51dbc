//! The job `backup-create`: freezes the disks of a system, and has the worker store what has changed.
//!
//! **Invariants**: nothing records the last backup. Each run compares the layers of the pool with the repository. The guest
//! never waits for the repository.

use crate::{api::has_tag, destination::Destination, images, kit, shares};
use acp_wire_model::{
    repository::{BackupKind, NO_BACKUP},
    system::{PowerIntent, SystemStatus},
};
use std::{os::fd::OwnedFd, sync::Arc};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::{new_uid, wall_now};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{
        BackedUpState,
        worker::{BackupDisk, BackupRequest, StoredBackup},
    },
    hypervisor::{RecordReplica, RecordReplicaRequest, TakeRestorePointRequest},
    jobs::StartedJob,
    storage::{
        FrozenLayer, ListLayers, ListLayersRequest, OPEN_LAYER_MAX, OpenLayer, OpenLayerRequest, SetBase,
        SetBaseRequest,
    },
};
use acp_wire_model::{Kind, Object, system::SystemSpec};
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

/// Stored detail of the job. It starts again after a restart of the daemon.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetail {
    pub(crate) repository: Uid,
    #[serde(default)]
    pub(crate) kind: BackupKind,
    /// Id of the system, the share, the volume, the image or the cluster.
    pub(crate) system: Uid,
    /// The schedule that has requested it.
    pub(crate) schedule: Option<Name>,
    pub(crate) until_ms: Option<u64>,
    /// The snapshot to store; absent: the present state.
    #[serde(default)]
    pub(crate) snapshot: Option<Name>,
}

/// The backups of one job, in the order in which it makes them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Orders {
    #[serde(flatten)]
    pub(crate) first: JobDetail,
    /// The other data that the system of the first one writes to, each with its name in the repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) further: Vec<(String, JobDetail)>,
}

/// Starts the job for one backup.
pub(crate) fn start(
    api: &Api,
    repository: &Repository,
    system: &Name,
    order: JobDetail,
) -> Result<StartedJob, Failure> {
    start_all(api, repository, system, Orders { first: order, further: Vec::new() })
}

/// Starts the job for a backup and those that belong to it.
pub(crate) fn start_all(
    api: &Api,
    repository: &Repository,
    system: &Name,
    orders: Orders,
) -> Result<StartedJob, Failure> {
    api.start((VERB, Kind::Backup, &format!("{}/{}", repository.name, orders.first.kind.path(system))), orders, run)
}

/// Performs the job. If the daemon shuts down, the job is started again afterwards.
pub(crate) async fn run(api: Api, job: JobHandle, Orders { first, further }: Orders) {
    let all = async {
        attempt(&api, &job, &first).await?;
        for (path, order) in &further {
            attempt(&api, &job, order).await.map_err(|failure| failure.context(format!("cannot back up {path}")))?;
        }
        Ok(())
    };
    job.finish(all.await);
}

/// Makes one backup, and records its result.
async fn attempt(api: &Api, job: &JobHandle, order: &JobDetail) -> Result<(), Failure> {
    let result = tokio::select! {
        () = job.cancelled() => Err(Failure::new(Code::Cancelled, "the backup was cancelled")),
        result = perform(api, job, order) => result,
    };
    if let Ok(repository) = api.repository_by_id(order.repository).await {
        repository.note(order.system, &result);
    }
    result
}

async fn perform(api: &Api, job: &JobHandle, order: &JobDetail) -> Result<(), Failure> {
    let shared = Arc::clone(&api.repository_by_id(order.repository).await?.shared);
    job.step("waiting for another backup or restore", None);
    let _turn = shared.turn().await;
    job.step("comparing with the repository", None);
    // It may have changed during the wait.
    let repository = api.repository_by_id(order.repository).await?;
    let to = || Destination::open(api, job, order, &repository);
    match order.kind {
        BackupKind::System => back_up_system(api, job, order, &repository).await,
        BackupKind::Image => images::store(&to().await?, order.system).await,
        BackupKind::Share => shares::store(&to().await?).await,
        BackupKind::Volume => crate::volumes::store(&to().await?).await,
        BackupKind::Cluster => kit::store_configuration(&to().await?).await,
    }
}

async fn back_up_system(api: &Api, job: &JobHandle, order: &JobDetail, repository: &Repository) -> Result<(), Failure> {
    let (system, mut to) =
        (System::find(api, order.system).await?, Destination::open(api, job, order, repository).await?);
    for image in &system.images {
        if !images::is_stored(&to, *image) {
            images::store(&to, *image).await?;
            to = Destination::open(api, job, order, repository).await?;
        }
    }
    // As soon as there is a backup, another node can take the system over while this one is off.
    let note = RecordReplicaRequest { system: order.system, node: None, exists: true };
    api.service("hypervisor").call::<RecordReplica>(note).await?;
    let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system: order.system }).await?.layers;
    let stored = to.stored(identity_of(&system.shown)).to_vec();
    let find = |name: &Name| {
        let label = layers.iter().map(|layer| &layer.label).find(|label| label.snapshot.as_ref() == Some(name));
        label.cloned().ok_or_else(|| Failure::precondition(format!("snapshot {}/{name} was deleted", system.name)))
    };
    let snapshot = order.snapshot.as_ref().map(find).transpose()?;
    let restore_point = snapshot.as_ref().map_or_else(new_uid, |label| label.restore_point);
    let mut attempt = Attempt { api, job, to: &to, repository, system, stored, layers, restore_point };
    let done = match snapshot {
        // Its layers are copies, which no merge changes.
        Some(label) => attempt.store(label.taken_ms, false).await,
        None => attempt.run().await,
    };
    // The new restore point replaces the last one as the base of the next backup. If the backup has failed, the last one stays.
    let base = if done.is_ok() { Some(attempt.restore_point) } else { attempt.last_base() };
    // A full copy does not tell what has changed since.
    let base = base.filter(|_base| !attempt.system.is_copied && !attempt.system.disks.is_empty());
    let request = SetBaseRequest { system: order.system, base_for: repository.uid, restore_point: base };
    if let Err(failure) = api.service("storage").call::<SetBase>(request).await {
        tracing::warn!(system = %attempt.system.name, %failure, "cannot release the base of earlier backups; the next backup does it");
    }
    conclude(&to, identity_of(&attempt.system.shown), done).await
}

/// Applies the retention after a backup. If the repository is full, deletes its unused data, so that one large system does not
/// prevent the backups of all others. This includes the data that this attempt has stored.
pub(crate) async fn conclude(
    to: &Destination<'_>,
    identity: Uid,
    done: Result<StoredBackup, Failure>,
) -> Result<(), Failure> {
    let repository = to.repository;
    match &done {
        Ok(new) => to.finish(new).await,
        Err(failure)
            if failure.code == Code::ResourceExhausted && repository.is_occupied() && !repository.spec.append_only =>
        {
            to.job.step("deleting unused data, because the repository is full", None);
            let pruned = async {
                repository.end_occupied().await?;
                repository.open().await?;
                // The retention may have been changed to make room.
                to.remove_old(identity).await;
                prune(to.api, repository).await
            };
            if let Err(failure) = pruned.await {
                tracing::warn!(repository = %repository.name, %failure, "cannot delete unused data of a full repository");
            }
        }
        Err(_other) => {}
    }
    match done?.unreadable.as_slice() {
        [] => Ok(()),
        files => Err(Failure::precondition(format!("the backup is partial: it lacks {}", files.join("; ")))),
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
    /// Disks with `backup=no`.
    omitted: Vec<Name>,
    /// Ids of the images that it needs to start.
    images: Vec<Uid>,
    was_running: bool,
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
        let was_running = shown.status_as::<SystemStatus>().is_some_and(|status| status.intent == PowerIntent::On);
        shown.slots.clear();
        let omitted = spec
            .disks
            .0
            .iter()
            .filter(|(_name, disk)| disk.backup == Some(false))
            .map(|(name, _disk)| name.clone())
            .collect();
        let (needed, references) = (spec.images_to_start(), crate::references::of_system(api, spec.clone()).await?);
        let is_needed = |one: &&Object| one.kind == Kind::Image && needed.iter().any(|name| one.name == name.as_str());
        let images = references
            .iter()
            .filter(is_needed)
            .filter(|image| !has_tag(image, NO_BACKUP))
            .map(|image| image.uid)
            .collect();
        Ok(Self { name, is_copied, disks, shown, references, omitted, images, was_running })
    }
}

/// One backup.
struct Attempt<'a> {
    api: &'a Api,
    job: &'a JobHandle,
    to: &'a Destination<'a>,
    repository: &'a Repository,
    system: System,
    /// Earlier backups of the system.
    stored: Vec<StoredBackup>,
    layers: Vec<FrozenLayer>,
    restore_point: Uid,
}

impl Attempt<'_> {
    async fn run(&mut self) -> Result<StoredBackup, Failure> {
        if self.system.disks.is_empty() {
            return self.store(wall_now().0, false).await;
        }
        self.job.step("freezing the disks", None);
        let request = TakeRestorePointRequest {
            name: self.system.name.clone(),
            restore_point: self.restore_point,
            base_for: self.repository.uid,
            is_scheduled: self.to.order.schedule.is_some(),
        };
        let (mut hold, restore_point) = freezing::freeze(self.api, request).await?;
        self.restore_point = restore_point;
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
            let is_omitted = self.system.omitted.contains(&disk.name);
            let parent = common(disk, &self.layers, &self.stored).filter(|_parent| is_increment && !is_omitted);
            // Nothing has changed since the restore point itself, so the disk is stored as an empty one.
            let since =
                if is_omitted { Some(self.restore_point) } else { parent.map(|parent| parent.state.restore_point) };
            fds.extend(self.open(disk, since).await?);
            let state = firmware::of_layer(self.api, disk, self.restore_point).await?;
            states.extend((!state.is_empty()).then_some((&disk.name, state)));
            disks.push(BackupDisk { name: disk.name.clone(), parent: parent.map(|parent| parent.id.clone()) });
        }
        let System { name, shown, omitted, images, was_running, .. } = &self.system;
        let state = BackedUpState {
            restore_point: self.restore_point,
            taken_ms,
            was_running: *was_running,
            stack_snapshot: self.to.order.snapshot.clone(),
            omitted_disks: omitted.clone(),
            images: images.clone(),
            ..self.to.state(BackupKind::System, (shown.uid, identity_of(shown)), name.clone())
        };
        fds.push(to_file(SYSTEM_FILE, &self.system.shown)?);
        fds.push(to_file(OBJECTS_FILE, &self.system.references)?);
        let of_firmware = (!states.is_empty()).then_some(firmware::FILE);
        fds.extend(of_firmware.map(|name| to_file(name, &states)).transpose()?);
        let names = [SYSTEM_FILE, OBJECTS_FILE].into_iter().chain(of_firmware);
        let files = names.map(str::parse).collect::<Result<Vec<Name>, _>>();
        let files = files.map_err(|error| Failure::internal(format!("the name of a file: {error}")))?;
        self.to.send(BackupRequest { state, disks, files, parent: None }, fds).await
    }

    /// Opens a disk. Returns the two file descriptors that the worker needs.
    async fn open(&self, disk: &Disk, since: Option<Uid>) -> Result<[OwnedFd; 2], Failure> {
        let (pool, volume, restore_point) = (disk.pool.clone(), disk.volume.clone(), self.restore_point);
        let storage = self.api.service("storage").deadline(OPEN_LAYER_MAX);
        let request = OpenLayerRequest { pool, volume, restore_point, since };
        let (reply, mut fds) = storage.call_fds::<OpenLayer>(request, Vec::new()).await?;
        let socket = fds.pop().ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?;
        // The worker gets the socket only when the changes of all disks are known, which takes long with large ones.
        let socket = std::os::unix::net::UnixStream::from(socket);
        acp_io_nbd::request_default_disk(&socket)
            .map_err(|error| Failure::unavailable(format!("disk {} cannot be read: {error}", disk.name)))?;
        Ok([socket.into(), to_file("changes", &reply.extents)?])
    }

    /// Returns the restore point on which the next backup can be based if this one has failed.
    fn last_base(&self) -> Option<Uid> {
        let bases = self.system.disks.iter().filter_map(|disk| common(disk, &self.layers, &self.stored));
        bases.max_by_key(|backup| backup.state.sequence).map(|backup| backup.state.restore_point)
    }
}
