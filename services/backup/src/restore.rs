//! The job `backup-restore`: fetches a backup as a snapshot, and reverts the system to it, or creates a system from it. Only
//! chunks are fetched that differ from the newest state that the pool still has.

pub(crate) mod image;
pub(crate) mod in_place;
pub(crate) mod space;
pub(crate) mod volumes;

use crate::selection::Selection;
use acp_wire_api::backup::RestoreBackupRequest;
use acp_wire_model::volume::Extent;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::revert::restored_state_names;
use acp_io_daemon::wall_now;
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{Backoff, UpgradedStream, while_passing};
use acp_io_sparse_transfer::{deliver, pass_changes};
use acp_wire_api::{
    backup::worker::{Read, ReadReply, ReadRequest, StoredBackup},
    hypervisor::StartSystem,
    jobs::{JobRequest, StartedJob, Watch},
    storage::{
        FrozenLayer, ListLayers, ListLayersRequest, NameSnapshot, NameSnapshotRequest, WriteLayer, WriteLayerRequest,
        WriteVolumeEnd,
    },
};
use acp_wire_model::{
    Kind,
    snapshot::{Consistency, Label},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::{in_place::InPlace, space::Demand};
use crate::{
    api::Api,
    firmware, instant, new_system,
    parents::{Disk, common, has_layer},
    repository::Repository,
    selection::NewSystem,
    takeover,
};

pub(crate) const VERB: &str = "backup-restore";

/// Number of attempts to fetch a disk.
const ATTEMPTS_MAX: u32 = 5;

/// Pause before an attempt is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Maximum time to wait while somebody else locks the repository, and the interval in which this is checked.
const LOCKED_LIMIT: Duration = Duration::from_secs(3_600);
const LOCKED_PAUSE: Duration = Duration::from_secs(5);

/// Maximum time until the worker of the repository has restarted.
const RESTART_LIMIT: Duration = Duration::from_secs(60);

/// Maximum time without progress of a transfer.
const SILENCE: Duration = Duration::from_secs(300);

/// Time limit for writing the last data to disk.
const END_LIMIT: Duration = Duration::from_secs(600);

/// Stored detail of the job. It starts again after a restart of the daemon, and finds the disks that are already there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetail {
    pub(crate) repository: Uid,
    /// The existing system, or else the one that was backed up.
    pub(crate) system: Uid,
    /// Objects that a new system needs, and that are created before it.
    #[serde(default)]
    pub(crate) missing: Vec<acp_wire_model::Object>,
    /// Backups of the missing images and shares.
    #[serde(default)]
    pub(crate) data: Vec<(Name, StoredBackup)>,
    /// Whether lost data is restored as zeros.
    #[serde(default)]
    pub(crate) salvage: bool,
    /// Id of the backup.
    pub(crate) backup: String,
    /// The only disk to restore.
    pub(crate) disk: Option<Name>,
    /// Whether only disks with lost volumes are restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lost_only: bool,
    pub(crate) restart: bool,
    /// Whether to start the system.
    pub(crate) start: bool,
    /// The system to create; absent: the existing one is restored in place.
    pub(crate) new: Option<NewSystem>,
    /// Whether the backup is only fetched, so that this node can take the system over.
    #[serde(default)]
    pub(crate) is_takeover: bool,
    /// User who requested the restore.
    pub(crate) by: String,
}

impl JobDetail {
    pub(crate) fn new(selection: &Selection, request: &RestoreBackupRequest, by: String) -> Self {
        Self {
            repository: selection.repository.uid,
            system: selection.system,
            missing: Vec::new(),
            data: Vec::new(),
            salvage: request.salvage,
            backup: selection.backup.id.clone(),
            disk: request.disk.clone(),
            lost_only: request.if_empty,
            restart: request.restart || request.start,
            start: request.start,
            new: selection.new.clone(),
            is_takeover: false,
            by,
        }
    }

    /// Returns the object of the job. Only one job works on it, but a copy can be created during a backup of the original.
    pub(crate) fn object(&self, repository: &Repository, system: &Name) -> (Kind, String) {
        match &self.new {
            Some(new) => (Kind::System, new.name.to_string()),
            None => (Kind::Backup, format!("{}/{system}", repository.name)),
        }
    }
}

/// Starts the job.
pub(crate) fn start(
    api: &Api,
    repository: &Repository,
    system: &Name,
    order: JobDetail,
) -> Result<StartedJob, Failure> {
    let (kind, name) = order.object(repository, system);
    api.start((VERB, kind, &name), order, run)
}

/// Performs the job. If the daemon shuts down, the job is started again afterwards.
pub(crate) async fn run(api: Api, job: JobHandle, order: JobDetail) {
    let result = tokio::select! {
        () = job.cancelled() => Err(Failure::new(Code::Cancelled, "the restore was cancelled; the system has not changed")),
        result = perform(&api, &job, &order) => result,
    };
    match (&result, &order.new) {
        _ if order.is_takeover => takeover::release(&api, order.repository, order.system).await,
        (Err(_), Some(new)) => new_system::discard(&api, &order, new).await,
        (Err(_), None) => in_place::discard(&api, &order).await,
        (Ok(()), Some(new)) => new_system::protection::add_second_copy(&api, new, &order.by).await,
        (Ok(()), None) => {}
    }
    job.finish(result);
}

async fn perform(api: &Api, job: &JobHandle, order: &JobDetail) -> Result<(), Failure> {
    // A system that already runs from its backup depends on this job, whether or not the repository responds now.
    if let Some(new) = &order.new
        && instant::is_restoring(api, new.uid).await
    {
        return instant::run(api, job, order, new, false).await;
    }
    let shared = Arc::clone(&api.repository_by_id(order.repository).await?.shared);
    job.step("waiting for another restore", None);
    let turn = shared.restoring.lock().await;
    job.step("comparing with the pool", None);
    let repository = api.repository_by_id(order.repository).await?;
    let list = || async {
        repository.open().await?;
        repository.list(None).await
    };
    let stored =
        while_passing(Instant::now() + RESTART_LIMIT, RETRY_PAUSE, "the worker of the repository", list).await?;
    let gone = || Failure::not_found(format!("the repository has no backup {} any more", order.backup));
    let backup = stored.iter().find(|backup| backup.id == order.backup).ok_or_else(gone)?;
    if let Some(new) = &order.new {
        let created = new_system::create(api, job, &repository, order, new, backup).await;
        if instant::is_restoring(api, new.uid).await {
            // Other systems must not wait with their start until this one has all its data.
            drop(turn);
            return instant::run(api, job, order, new, true).await;
        }
        created?;
    } else if order.is_takeover {
        takeover::fetch(api, job, &repository, order.system, backup).await?;
    } else {
        InPlace::choose(api, &repository, order, backup).await?.perform(job, &stored).await?;
    }
    if order.start {
        job.step("starting the system", None);
        start_system(api, order.new.as_ref().map_or(order.system, |new| new.uid), &order.by).await?;
    }
    Ok(())
}

/// Starts a system unless it runs, and waits for that.
pub(crate) async fn start_system(api: &Api, system: Uid, by: &str) -> Result<(), Failure> {
    let name = api.disks(system).await?.0.name;
    let name: Name = name.parse().map_err(|error| Failure::internal(format!("{name}: {error}")))?;
    match api.service("hypervisor").by(by).call::<StartSystem>(name.into()).await?.job {
        Some(job) => follow(api, job).await,
        None => Ok(()),
    }
}

/// Fetches the disks that the pools do not have yet. `owner` is the system to which the layers belong, with the image
/// that their labels name.
pub(crate) async fn fetch_all(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    disks: &[Disk],
    owner: (Uid, &Name, Option<Uid>),
    (backup, salvage): (&StoredBackup, bool),
    stored: &[StoredBackup],
) -> Result<(), Failure> {
    // The attempts below wait for a repository that cannot be read now, or report why.
    if let Ok(demand) = Demand::measure(api, repository, (owner.0, disks), (backup, salvage), stored).await {
        demand.check(api).await?;
    }
    let (locked_until, mut lost) = (Instant::now() + LOCKED_LIMIT, Vec::new());
    for disk in disks {
        let mut attempts = 1;
        loop {
            let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system: owner.0 }).await?.layers;
            if has_layer(disk, &layers, backup.state.restore_point) {
                break;
            }
            job.step(&format!("fetching disk {}", disk.name), None);
            match fetch(api, repository, disk, owner, (backup, salvage), &layers, stored).await {
                Ok(ranges) => {
                    let describe = |range: &Extent| {
                        format!("disk {}: {} at byte {}", disk.name, ByteSize(range.bytes), range.offset)
                    };
                    lost.extend(ranges.iter().map(describe));
                    if !lost.is_empty() {
                        job.set_result(serde_json::json!({ "note": format!("these parts are lost, and contain zeros: {}", lost.join("; ")) }));
                    }
                    point("backup.restore.fetched")?;
                    break;
                }
                // The worker restarts when a backup fails.
                Err(failure) if failure.code == Code::Unavailable && attempts < ATTEMPTS_MAX => {
                    tracing::info!(disk = %disk.name, %failure, "a disk was not fetched completely; fetching it again");
                    attempts += 1;
                    Backoff::new(RETRY_PAUSE, RETRY_PAUSE).wait().await;
                    repository.open().await?;
                }
                // Unused data of a full repository is being deleted.
                Err(failure) if failure.code == Code::Conflict && Instant::now() < locked_until => {
                    job.step(&format!("waiting: {}", failure.message), None);
                    Backoff::new(LOCKED_PAUSE, LOCKED_PAUSE).wait().await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }
    Ok(())
}

/// Makes the fetched backup a snapshot of this system. Returns its name.
pub(crate) async fn name_snapshot(
    api: &Api,
    prefix: &str,
    system: Uid,
    backup: &StoredBackup,
    keep_ms: u64,
) -> Result<Name, Failure> {
    let [usual, other] = restored_state_names(prefix, backup.state.taken_ms, &backup.id);
    let name_as = async |snapshot: String| {
        let snapshot =
            snapshot.parse().map_err(|error| Failure::invalid(format!("the name of the snapshot: {error}")))?;
        let until_ms = Some(wall_now().0 + keep_ms);
        let request = NameSnapshotRequest { system, restore_point: backup.state.restore_point, snapshot, until_ms };
        api.service("storage").call::<NameSnapshot>(request).await.map(|reply| reply.snapshot)
    };
    match name_as(usual).await {
        // Another backup was taken in the same second, or a user has chosen that name.
        Err(failure) if failure.code == Code::AlreadyExists => name_as(other).await,
        named => named,
    }
}

/// Opens the content of a disk, or the differences to another backup of it.
pub(crate) async fn read(
    repository: &Repository,
    backup: &StoredBackup,
    salvage: bool,
    disk: &Name,
    base: Option<&StoredBackup>,
) -> Result<(ReadReply, UpgradedStream), Failure> {
    let base = base.map(|base| base.id.clone());
    let read = repository
        .worker()
        .upgrade::<Read>(ReadRequest { backup: backup.id.clone(), disk: disk.clone(), base, salvage })
        .await;
    // The monitor reports new damage, and starts its repair.
    if backup.damage.is_none()
        && read.as_ref().map_or_else(|failure| failure.code == Code::DataLoss, |read| !read.0.lost.is_empty())
    {
        repository.shared.changed.notify_one();
    }
    read
}

/// Creates a frozen layer with the content of a disk in the backup. Returns the parts that are lost.
async fn fetch(
    api: &Api,
    repository: &Repository,
    disk: &Disk,
    (system, system_name, image): (Uid, &Name, Option<Uid>),
    (backup, salvage): (&StoredBackup, bool),
    layers: &[FrozenLayer],
    stored: &[StoredBackup],
) -> Result<Vec<Extent>, Failure> {
    let base = common(disk, layers, stored).filter(|base| base.damage.is_none());
    let firmware = firmware::of_backup(repository, &backup.id, disk).await?;
    let has_files = new_system::backed_up(repository, backup).await?.1.is_container();
    let (reply, changes) = read(repository, backup, salvage, &disk.name, base).await?;
    Demand::of_volumes(vec![(disk.clone(), reply.changed_bytes)]).check(api).await?;
    let label = Label {
        restore_point: backup.state.restore_point,
        snapshot: None,
        // Keeps the layer until the snapshot has its name.
        base_for: BTreeSet::from([repository.uid]),
        system,
        system_name: system_name.clone(),
        taken_ms: backup.state.taken_ms,
        until_ms: None,
        consistency: Consistency::Crash,
        schedule: None,
        started_ms: None,
        replica: None,
        image,
    };
    let request = WriteLayerRequest {
        pool: disk.pool.clone(),
        volume: disk.volume.clone(),
        label,
        has_files,
        firmware,
        backing: base.map(|base| base.state.restore_point),
        size_bytes: reply.size_bytes,
    };
    let (_reply, layer) = api.service("storage").upgrade::<WriteLayer>(request).await?;
    let sent = deliver(layer, END_LIMIT, |to| pass_changes(changes, to, SILENCE)).await;
    let said = sent.map_err(|error| Failure::unavailable(format!("disk {} was not fetched: {error}", disk.name)))?;
    WriteVolumeEnd::read(&said).map(|()| reply.lost)
}

/// Waits for the job of the hypervisor that starts the system again.
pub(crate) async fn follow(api: &Api, job: Uid) -> Result<(), Failure> {
    let mut states = api.service("hypervisor").stream::<Watch>(JobRequest { id: job }).await?;
    while let Some(state) = states.next().await {
        let job = state?.job;
        if job.state.is_final() {
            return job.error.map_or(Ok(()), |error| Err(error.to_failure()));
        }
    }
    Err(Failure::unavailable("the hypervisor has ended; the disks are restored, and the system may have to be started"))
}
