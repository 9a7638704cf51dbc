//! Backups of volumes that no system has. Nothing writes to such a volume, so one backup is enough until it was attached again.
//!
//! **Invariant**: storage refuses writers while it is read. So the backup gives way as soon as a system gets the volume.

use std::{collections::BTreeSet, os::unix::net::UnixStream, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_rpc::Backoff;
use acp_io_sparse_transfer::deliver;
use acp_wire_api::{
    backup::worker::{BackupDisk, BackupRequest, StoredBackup},
    storage::{
        FirmwareContent, OPEN_LAYER_MAX, OpenUnusedVolume, ReadFirmware, ReadFirmwareRequest, VolumeRequest,
        WriteVolume, WriteVolumeEnd, WriteVolumeRequest,
    },
};
use acp_wire_model::{
    Kind,
    image::DiskFormat,
    repository::BackupKind,
    system::{SystemSpec, SystemStatus},
    volume::VolumeStatus,
};
use serde::{Deserialize, Serialize};

use crate::{
    api::{Api, to_name},
    create::{GAVE_WAY, conclude},
    destination::Destination,
    files::{from_file, to_file},
    images::{CHECK_LIMIT, CONTENT, send_pieces},
    new_system,
    repository::Repository,
    restore,
};

/// Name of the file with the [`Description`].
const DESCRIPTION_FILE: &str = "volume.json";

/// Interval at which a backup checks whether a system has got the volume.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

/// Everything that a restore needs besides the content.
#[derive(Debug, Serialize, Deserialize)]
struct Description {
    pool: Name,
    #[serde(default)]
    firmware: Vec<FirmwareContent>,
}

/// A volume that this node can read, and that no system has.
#[derive(Clone, Debug)]
pub(crate) struct DetachedVolume {
    pub(crate) uid: Uid,
    /// Name of its backups: its own, or its ID if a volume of another pool has that name too.
    pub(crate) name: Name,
    pub(crate) status: VolumeStatus,
}

/// Lists the detached volumes of this node.
pub(crate) async fn detached(api: &Api) -> Result<Vec<DetachedVolume>, Failure> {
    let all = api.list(Kind::Volume).await?.into_iter();
    let all = all.filter_map(|volume| Some((volume.uid, volume.status_as::<VolumeStatus>()?)));
    let (mut names, mut found) = (BTreeSet::new(), Vec::new());
    for (uid, status) in all.filter(|(_uid, status)| status.detached_since_ms().is_some()) {
        let name = if names.insert(status.volume.clone()) { status.volume.clone() } else { to_name(&uid.to_string())? };
        found.push(DetachedVolume { uid, name, status });
    }
    Ok(found)
}

/// Lists those that a schedule stores. The copy of a disk that is being moved looks detached too, until the move is done.
pub(crate) async fn scheduled(api: &Api) -> Result<Vec<DetachedVolume>, Failure> {
    let mut volumes = detached(api).await?;
    if !volumes.is_empty() {
        let systems = api.list_everywhere(Kind::System, Vec::new()).await?.into_iter();
        let busy = systems.filter(|system| system.status_as().is_some_and(|status: SystemStatus| status.job.is_some()));
        let disks = busy.filter_map(|system| system.spec_as::<SystemSpec>().ok()).flat_map(|spec| spec.disks.0);
        let moving: BTreeSet<Name> = disks.filter_map(|(_name, disk)| disk.volume).collect();
        volumes.retain(|volume| volume.status.system.is_some() || !moving.contains(&volume.status.volume));
    }
    Ok(volumes)
}

/// Returns the ID of the detached volume that a request means.
pub(crate) async fn named(api: &Api, name: &Name) -> Result<Uid, Failure> {
    let is_meant = |volume: &DetachedVolume| volume.name == *name || volume.uid.to_string() == name.as_str();
    let text =
        format!("node {} has no detached volume {name}; a disk is in the backups of its system", api.context.node());
    detached(api).await?.into_iter().find(is_meant).map(|volume| volume.uid).ok_or_else(|| Failure::not_found(text))
}

async fn find(api: &Api, uid: Uid) -> Result<Option<DetachedVolume>, Failure> {
    Ok(detached(api).await?.into_iter().find(|volume| volume.uid == uid))
}

/// Stores the volume of a job.
pub(crate) async fn store(to: &Destination<'_>) -> Result<(), Failure> {
    let (api, uid) = (to.api, to.order.system);
    let gone = || Failure::new(Code::Conflict, "the volume was attached to a system, or deleted");
    let volume = find(api, uid).await?.ok_or_else(gone)?;
    let until_gone = async {
        let mut pause = Backoff::new(CHECK_PAUSE, CHECK_PAUSE);
        while !matches!(find(api, uid).await, Ok(None)) {
            pause.wait().await;
        }
    };
    tokio::select! {
        done = send(to, &volume) => conclude(to, uid, done).await,
        () = until_gone => to.repository.end_occupied().await.and(Err(gone().context(GAVE_WAY))),
    }
}

async fn send(
    to: &Destination<'_>,
    DetachedVolume { uid, status, .. }: &DetachedVolume,
) -> Result<StoredBackup, Failure> {
    let (storage, pool, volume) = (to.api.service("storage"), status.pool.clone(), status.volume.clone());
    let request = ReadFirmwareRequest { pool: pool.clone(), volume: volume.clone(), restore_point: None };
    let description =
        Description { pool: pool.clone(), firmware: storage.call::<ReadFirmware>(request).await?.firmware };
    let state = to.state(BackupKind::Volume, (*uid, *uid), volume.clone());
    let (reply, mut fds) = storage
        .deadline(OPEN_LAYER_MAX)
        .call_fds::<OpenUnusedVolume>(VolumeRequest { pool, volume }, Vec::new())
        .await?;
    let socket =
        UnixStream::from(fds.pop().ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?);
    acp_io_nbd::request_default_disk(&socket)
        .map_err(|error| Failure::unavailable(format!("volume {} cannot be read: {error}", status.volume)))?;
    let fds = vec![socket.into(), to_file("changes", &reply.extents)?, to_file(DESCRIPTION_FILE, &description)?];
    let (disks, files) = (vec![BackupDisk { name: to_name(CONTENT)?, parent: None }], vec![to_name(DESCRIPTION_FILE)?]);
    to.send(BackupRequest { state, disks, files, parent: None }, fds).await
}

async fn description(repository: &Repository, backup: &StoredBackup) -> Result<Description, Failure> {
    from_file(DESCRIPTION_FILE, new_system::read(repository, &backup.id, DESCRIPTION_FILE).await?)
}

/// Checks that a backup can become a volume of this name, by default in the pool that it had. Returns the effect as a sentence.
pub(crate) async fn plan_restore(
    api: &Api,
    (repository, backup): (&Repository, &StoredBackup),
    (name, pool): (&Name, Option<Name>),
    is_admin: bool,
) -> Result<String, Failure> {
    // This service creates the volume with its own rights, to which no quota applies.
    if !is_admin {
        return Err(Failure::new(Code::PermissionDenied, "restoring a volume needs the scope admin"));
    }
    let (pool, here) = (pool.unwrap_or(description(repository, backup).await?.pool), api.context.node());
    if api.find(Kind::Pool, pool.as_str()).await?.is_none() {
        return Err(Failure::not_found(format!(
            "there is no pool {pool} on node {here}: choose another one with --pool"
        )));
    }
    let place = format!("{pool}/{name}");
    if api.list(Kind::Volume).await?.iter().any(|volume| volume.name == place) {
        let text = format!("volume {place} already exists on {here}: choose another name with --as");
        return Err(Failure::new(Code::AlreadyExists, text));
    }
    Ok(format!("volume {place} is restored on {here}"))
}

/// Returns whether a recovery still has to restore a backup on this node. Fails with `NotFound` if the volume was in another pool
/// than this one.
pub(crate) async fn is_missing(
    repository: &Repository,
    backup: &StoredBackup,
    pool: Option<&Name>,
) -> Result<bool, Failure> {
    let own = description(repository, backup).await?.pool;
    if let Some(pool) = pool.filter(|pool| **pool != own) {
        return Err(Failure::not_found(format!("{} was in pool {own}, not in {pool}", backup.state.path())));
    }
    Ok(repository.record().restored_shares.get(&backup.state.system) != Some(&backup.id))
}

/// Creates a volume from a backup.
pub(crate) async fn restore(
    api: &Api,
    repository: &Repository,
    backup: &StoredBackup,
    name: &Name,
    pool: Option<Name>,
) -> Result<(), Failure> {
    let (description, content) = (description(repository, backup).await?, to_name(CONTENT)?);
    let (reply, changes) = restore::read(repository, backup, false, &content, None).await?;
    let request = WriteVolumeRequest {
        pool: pool.unwrap_or(description.pool),
        volume: name.clone(),
        file_bytes: reply.size_bytes,
        format: Some(DiskFormat::Raw),
        job: None,
        system: None,
        firmware: description.firmware,
        // A virtual machine may have written the file system, so an admin has to vouch for it.
        has_files: false,
    };
    let (_empty, upload) = api.service("storage").upgrade::<WriteVolume>(request).await?;
    match deliver(upload, CHECK_LIMIT, |to| send_pieces(changes, to, reply.size_bytes.0)).await {
        Ok(end) => {
            WriteVolumeEnd::read(&end)?;
            let mut record = repository.record();
            record.restored_shares.insert(backup.state.system, backup.id.clone());
            repository.save(&record)
        }
        Err(error) => {
            // The worker knows by now whether the backup is damaged.
            restore::read(repository, backup, false, &content, None).await?;
            Err(Failure::unavailable(format!("volume {name} was not fetched: {error}")))
        }
    }
}
