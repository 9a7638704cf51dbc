//! Instant restore: a new virtual machine starts with empty disks, below which QEMU reads the backup. QEMU copies the data
//! while the guest runs.
//!
//! **Invariants**: a disk keeps the mark `restoring` in the spec until all its data is on disk. Until then, the job ends only if
//! the system is deleted, because the system cannot run without it.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{Backoff, Unit, persistently};
use acp_wire_api::{
    backup::{DiskSocketReply, DiskSocketRequest, STEP_RUNNING, worker::StoredBackup},
    cluster::{Update, UpdateRequest},
    hypervisor::{FetchDisks, FetchDisksRequest},
};
use acp_wire_model::{
    Kind,
    system::{SystemSpec, SystemState, SystemStatus},
};
use serde_json::{Map, json};

use crate::{
    api::Api,
    disk_socket::{self, DiskSocket, Source},
    firmware,
    new_system::DISKS_LIMIT,
    parents::Disk,
    repository::Repository,
    restore::{JobDetail, read, space::Demand, start_system},
    selection::NewSystem,
};

/// First and longest pause after a failure, or while the system is off.
const RETRY: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];

/// Changes the spec of a new system, so that its disks are created empty and are marked as being restored.
pub(crate) async fn prepare(
    api: &Api,
    repository: &Repository,
    backup: &StoredBackup,
    disks: &[Disk],
    spec: &mut SystemSpec,
) -> Result<(), Failure> {
    // Without its image, the system would lose its disk for cloud-init.
    if spec.is_seeded() {
        spec.vm.cloud_init.get_or_insert_default();
    }
    let mut needed = Vec::new();
    for disk in disks {
        let (stored, _changes) = read(repository, backup, false, &disk.name, None).await?;
        needed.push((disk.clone(), stored.changed_bytes));
        if let Some(disk) = spec.disks.0.get_mut(&disk.name) {
            (disk.image, disk.snapshot, disk.restoring) = (None, None, Some(repository.name.clone()));
            disk.size_bytes = disk.size_bytes.max(Some(stored.size_bytes));
        }
    }
    Demand::of_volumes(needed).check(api).await
}

/// Returns the spec and the state of a system, or `None` if it was deleted. Waits for the cluster service.
async fn look(api: &Api, system: Uid) -> Option<(SystemSpec, Option<SystemState>)> {
    let id = system.to_string();
    let object = persistently(RETRY[1], "a system that is being restored", || api.find(Kind::System, &id)).await?;
    Some((object.spec_as().ok()?, object.status_as::<SystemStatus>().map(|status| status.state)))
}

/// Returns whether a system exists and still lacks data of its backup.
pub(crate) async fn is_restoring(api: &Api, system: Uid) -> bool {
    look(api, system).await.is_some_and(|(spec, _state)| spec.is_restoring())
}

/// Returns the socket of a disk that is being restored, after restoring its firmware state.
/// Fails if its repository cannot be read.
pub(crate) async fn find_socket(api: Api, request: DiskSocketRequest) -> Result<DiskSocketReply, Failure> {
    let DiskSocketRequest { system, disk } = request;
    let source = api.shared.running_from.lock().get(&system).cloned();
    let idle = || Failure::unavailable(format!("disk {disk} is incomplete, and no restore is running for it"));
    let (repository, backup) = source.ok_or_else(idle)?;
    check_repository(&api, repository).await?;
    let volume = api.disks(system).await?.1.into_iter().find(|one| one.name == disk).ok_or_else(idle)?;
    firmware::restore_missing(&api, &*api.repository_by_id(repository).await?, &backup, &volume).await?;
    Ok(DiskSocketReply { path: disk_socket::path(&api, system, &disk).display().to_string() })
}

/// Fails with the reason if a repository cannot be read. QEMU only reports that its connection was closed.
async fn check_repository(api: &Api, repository: Uid) -> Result<(), Failure> {
    let repository = api.repository_by_id(repository).await?;
    let away = |failure: Failure| {
        Failure::unavailable(format!("the restore needs repository {}: {}", repository.name, failure.message))
    };
    repository.open().await.map(drop).map_err(away)
}

/// Serves the backup to a declared system until its disks are complete. With `starts`, starts the system first.
pub(crate) async fn run(
    api: &Api,
    job: &JobHandle,
    order: &JobDetail,
    new: &NewSystem,
    starts: bool,
) -> Result<(), Failure> {
    job.set_cancellable(false);
    let (spec, _state) = look(api, new.uid).await.ok_or_else(deleted)?;
    let restoring = spec.disks.0.into_iter().filter(|(_name, disk)| disk.is_restoring());
    let disks: Vec<(Name, u32)> = restoring.filter_map(|(name, disk)| Some((name, disk.slot?.get()))).collect();
    let open = |(disk, _slot): &(Name, u32)| {
        let source = Source::Backup { repository: order.repository, backup: order.backup.clone(), disk: disk.clone() };
        let qemu = Unit::new(api.client(), "qemu", new.uid.simple());
        DiskSocket::open(api, disk_socket::path(api, new.uid, disk), qemu, source)
    };
    let sockets = || std::future::ready(disks.iter().map(open).collect::<Result<Vec<_>, _>>());
    let _sockets = persistently(RETRY[1], "the sockets of a restore", sockets).await;
    api.shared.running_from.lock().insert(new.uid, (order.repository, order.backup.clone()));
    let restore = Restore { api, job, repository: order.repository, system: new.uid, disks: &disks };
    let mut reason = "it has not been started".to_owned();
    if starts {
        job.step("starting the system", None);
        reason =
            start_system(api, new.uid, &order.by).await.err().map_or("it is off".to_owned(), |failure| failure.message);
    }
    let done = restore.complete(&order.by, &reason).await;
    api.shared.running_from.lock().remove(&new.uid);
    done
}

struct Restore<'a> {
    api: &'a Api,
    job: &'a JobHandle,
    repository: Uid,
    system: Uid,
    /// Names and slots of the disks.
    disks: &'a [(Name, u32)],
}

impl Restore<'_> {
    /// Fetches the disks, and removes their marks. `reason` says why the system may be off.
    async fn complete(&self, by: &str, reason: &str) -> Result<(), Failure> {
        let (mut pause, mut is_marked) = (Backoff::new(RETRY[0], RETRY[1]), true);
        loop {
            let (_spec, state) = look(self.api, self.system).await.ok_or_else(deleted)?;
            let is_off = matches!(state, Some(SystemState::Stopped | SystemState::Failed));
            let done = match (is_off, is_marked) {
                (true, true) => {
                    Err(Failure::precondition(format!("the restore continues when the system runs; {reason}")))
                }
                (true, false) => return Ok(()),
                (false, true) => self.fetch_and_unmark(by).await,
                // A QEMU that has started just before the marks were removed still refers to the backup.
                (false, false) => self.fetch().await,
            };
            match done {
                Ok(()) if is_marked => is_marked = false,
                Ok(()) => return Ok(()),
                Err(_failure) if !is_marked && !matches!(state, Some(SystemState::Starting)) => return Ok(()),
                Err(failure) => {
                    self.job.step(&format!("waiting: {}", failure.message), None);
                    pause.wait().await;
                }
            }
        }
    }

    async fn fetch(&self) -> Result<(), Failure> {
        let request = FetchDisksRequest { system: self.system, slots: self.disks.iter().map(|disk| disk.1).collect() };
        let mut replies = self.api.service("hypervisor").stream::<FetchDisks>(request).await?;
        let is_away = AtomicBool::new(false);
        let follow = async {
            while let Some(reply) = replies.next().await {
                let reply = reply?;
                if reply.is_done {
                    return Ok(());
                }
                if !is_away.load(Ordering::Relaxed) {
                    self.job.step(STEP_RUNNING, Some(reply.percent));
                }
            }
            Err(Failure::unavailable("the hypervisor has ended the call"))
        };
        // QEMU waits for a repository that is away, and does not say so.
        let explain = async {
            let mut pause = Backoff::new(RETRY[1], RETRY[1]);
            loop {
                pause.wait().await;
                let checked = check_repository(self.api, self.repository).await;
                is_away.store(checked.is_err(), Ordering::Relaxed);
                if let Err(failure) = checked {
                    self.job.step(&format!("waiting: {}", failure.message), None);
                }
            }
        };
        tokio::select! {
            followed = follow => followed,
            never = explain => never,
        }
    }

    async fn fetch_and_unmark(&self, by: &str) -> Result<(), Failure> {
        point("backup.instant.started")?;
        self.fetch().await?;
        point("backup.instant.fetched")?;
        let disks: Map<_, _> =
            self.disks.iter().map(|(name, _slot)| (name.to_string(), json!({ "restoring": null }))).collect();
        let request = UpdateRequest {
            kind: Kind::System,
            uid: self.system,
            patch: json!({ "disks": disks }),
            runtime: None,
            if_version: None,
        };
        let version = self.api.service("cluster").by(by).call::<Update>(request).await?.index;
        let connection = Connection::over(self.api.client().clone(), self.api.context.node(), DISKS_LIMIT);
        if let Err(failure) = connection.objects().settled(Kind::System, self.system, version, DISKS_LIMIT).await {
            tracing::info!(system = %self.system, %failure, "a restored system reports a problem");
        }
        Ok(())
    }
}

fn deleted() -> Failure {
    Failure::new(Code::Cancelled, "the system was deleted before its disks were complete")
}
