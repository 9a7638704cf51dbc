//! A repository of this node, and its worker.

use crate::api::Api;
use acp_wire_model::{Kind, object::Facet, repository::RepositoryStats};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Name, Uid, WallTime};
use acp_core_system::{series::order, takeover::RepositoryContent};
use acp_io_daemon::{Context, wall_now};
use acp_io_rpc::{ServiceClient, Unit};
use acp_wire_api::{
    Empty,
    backup::worker::{List, ListReply, ListRequest, Open, OpenReply, OpenRequest, StoredBackup, Takeover},
    cluster::GetStatus,
    framework::{CreateDirectory, CreateDirectoryRequest, SpawnUnitRequest},
};
use acp_wire_model::{
    object::DeclaredObject,
    repository::{Location, RepositorySpec},
};
use tokio::sync::{MutexGuard, Notify};

use crate::maintenance::Record;

/// Program of the worker. It lies beside the program of this daemon.
const PROGRAM: &str = "acp-backup-worker";

/// Format version of the records.
const VERSION: u64 = 1;

/// Time limit for calls that read the index of a repository. A large one on a slow server takes minutes.
pub(crate) const WORKER_LIMIT: Duration = Duration::from_secs(600);

/// A repository of this node.
#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    pub(crate) version: u64,
    pub(crate) spec: RepositorySpec,
    context: Context,
    pub(crate) shared: Arc<Shared>,
}

/// State that all versions of a repository's spec share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// Held by the backup that is running, and by upkeep. Only one at a time keeps the memory use low.
    turn: tokio::sync::Mutex<()>,
    /// Held by the restore that is running. It does not wait for backups, but the next backup waits for it.
    pub(crate) restoring: tokio::sync::Mutex<()>,
    /// Held by the deletion of unused data and the verification.
    pub(crate) upkeep: Arc<tokio::sync::Mutex<()>>,
    /// Notified when its backups have changed.
    pub(crate) changed: Notify,
    /// Whether somebody has deleted backups since unused data was last deleted.
    pub(crate) has_unused: AtomicBool,
    /// Whether the first look has ended, with or without success.
    pub(crate) has_looked: AtomicBool,
    /// Whether the worker may still be occupied with a backup that has failed or was cancelled.
    is_occupied: AtomicBool,
    /// Whether the worker has a limit for its rate.
    is_limited: AtomicBool,
    /// The last reply of the worker to `Open`.
    opened: Mutex<Option<OpenReply>>,
    /// Times of the last verification, and until which the files are locked, at the last look.
    pub(crate) times: Mutex<(Option<u64>, Option<u64>)>,
    /// When a test or a repair was last attempted, by the identities of the series.
    attempts: Mutex<BTreeMap<(&'static str, Uid), WallTime>>,
    /// Complete backups at the last look; `None` before the first one.
    listed: Mutex<Option<Vec<StoredBackup>>>,
    /// Takeovers at the last look.
    takeovers: Mutex<Vec<Takeover>>,
    /// Ids of the objects of kind `backup` that this node reports.
    reported: Mutex<BTreeSet<Uid>>,
    /// Systems whose last backup has failed or was cancelled.
    failures: Mutex<BTreeMap<Uid, LastFailure>>,
}

#[derive(Debug)]
struct LastFailure {
    at: WallTime,
    /// Number of failures in a row.
    count: u32,
    /// Empty if the backup was cancelled.
    reason: String,
}

impl Shared {
    /// Waits for the turn of a backup or of upkeep. Restores are more urgent.
    pub(crate) async fn turn(&self) -> MutexGuard<'_, ()> {
        let turn = self.turn.lock().await;
        drop(self.restoring.lock().await);
        turn
    }
}

impl Repository {
    /// `shared` comes from the previous version of the spec, if there is one.
    pub(crate) fn new(context: &Context, declared: DeclaredObject<RepositorySpec>, shared: Arc<Shared>) -> Self {
        let DeclaredObject { uid, name, version, spec, .. } = declared;
        Self { uid, name, version, spec, context: context.clone(), shared }
    }

    /// Returns a repository that no object declares. Its name is an ID, which no declared one can have.
    pub(crate) fn undeclared(context: &Context, spec: RepositorySpec) -> Result<Self, Failure> {
        let uid = Uid::from_u128(0);
        Ok(Self {
            uid,
            name: crate::api::to_name(&uid.to_string())?,
            version: 0,
            spec,
            context: context.clone(),
            shared: Arc::default(),
        })
    }

    pub(crate) fn check_writable(&self) -> Result<(), Failure> {
        let refusal = || Failure::precondition(format!("repository {} is read-only", self.name));
        if self.spec.read_only { Err(refusal()) } else { Ok(()) }
    }

    pub(crate) async fn start_worker(&self) -> Result<ServiceClient, Failure> {
        self.unit().ensure(SpawnUnitRequest::default()).await.map(|_status| self.worker()).map_err(explain)
    }

    /// Notes whether the worker has a limit for its rate. Returns whether it had one.
    pub(crate) fn set_limited(&self, is_limited: bool) -> bool {
        self.shared.is_limited.swap(is_limited, Ordering::Relaxed)
    }

    /// Reports the measurements. `sending_ms` is the time if a backup runs under a limit.
    pub(crate) fn report_stats(&self, api: &Api, sending_ms: Option<u64>) {
        let free_bytes = self.shared.opened.lock().as_ref().and_then(|opened| opened.free_bytes).map(|free| free.0);
        let backups =
            self.shared.listed.lock().as_ref().map_or(0, |backups| u32::try_from(backups.len()).unwrap_or(u32::MAX));
        api.reporter.put(
            Kind::Repository,
            self.uid,
            None,
            Facet::Stats,
            &RepositoryStats { free_bytes, backups, sending_ms },
        );
    }

    /// Notes an attempt of some work on a series, unless there was one recently. Returns whether it may be made.
    pub(crate) fn attempt(&self, work: &'static str, identity: Uid) -> bool {
        let (mut attempts, now) = (self.shared.attempts.lock(), wall_now());
        attempts.retain(|_series, at| now.0.abs_diff(at.0) < crate::schedules::RETRY_MS);
        !attempts.contains_key(&(work, identity)) && attempts.insert((work, identity), now).is_none()
    }

    /// Returns the template of the worker's unit. Only workers that mount something get the capability for it.
    fn template(&self) -> &'static str {
        if matches!(self.spec.location.parse(), Ok(Location::Nfs(_))) { "backup-mount" } else { "backup-worker" }
    }

    pub(crate) fn worker(&self) -> ServiceClient {
        self.context.client.instance(self.template(), self.name.as_str()).deadline(WORKER_LIMIT)
    }

    pub(crate) fn unit(&self) -> Unit {
        Unit::new(&self.context.client, self.template(), self.name.as_str())
    }

    /// Starts the worker, and opens the repository. The repository is created only once: later, a missing one means that
    /// its file system is not mounted.
    pub(crate) async fn open(&self) -> Result<OpenReply, Failure> {
        let worker = self.start_worker().await?;
        if self.spec.location.starts_with('/') && !self.spec.read_only && self.version > 0 && !self.path().exists() {
            let request = CreateDirectoryRequest { path: self.spec.location.clone() };
            // If the directory is missing then, the worker reports how to create it.
            if let Err(failure) = self.context.client.service("framework").call::<CreateDirectory>(request).await {
                tracing::debug!(%failure, "the directory of a repository was not created");
            }
        }
        let request = OpenRequest {
            location: self.spec.location.clone(),
            login: self.spec.login.clone(),
            key: self.spec.key.clone().unwrap_or_default(),
            node: self.context.node(),
            cluster: self.context.client.service("cluster").call::<GetStatus>(Empty {}).await?.cluster,
            create: !self.path().exists(),
            append_only: self.spec.append_only,
            read_only: self.spec.read_only,
            immutable_s: self.spec.immutable_s.map(|seconds| seconds.get()),
        };
        let opened = worker.call::<Open>(request).await.map_err(explain)?;
        let mut record = self.record();
        if self.version > 0 && std::mem::replace(&mut record.id, opened.id.clone()) != opened.id {
            self.save(&record)?;
        }
        *self.shared.opened.lock() = Some(opened.clone());
        Ok(opened)
    }

    /// Notes that the worker begins a backup, or that it has completed it.
    pub(crate) fn set_occupied(&self, is_occupied: bool) {
        self.shared.is_occupied.store(is_occupied, Ordering::Relaxed);
    }

    pub(crate) fn is_occupied(&self) -> bool {
        self.shared.is_occupied.load(Ordering::Relaxed)
    }

    /// Ends a worker that is still occupied with a failed or cancelled backup. It would refuse the next one. Only the holder
    /// of `turn` may call this.
    pub(crate) async fn end_occupied(&self) -> Result<(), Failure> {
        if self.is_occupied() {
            self.unit().remove().await?;
            self.set_occupied(false);
        }
        Ok(())
    }

    /// File that exists as soon as this node has used the repository once.
    fn path(&self) -> PathBuf {
        self.context.paths.state.join("repositories").join(format!("{}.json", self.uid))
    }

    /// Returns the durable state. A damaged one is replaced.
    pub(crate) fn record(&self) -> Record {
        let read = acp_io_state_file::read(&self.path(), VERSION)
            .inspect_err(|error| tracing::error!(%error, "cannot read the state of a repository; starting a new one"));
        read.ok().flatten().unwrap_or_else(Record::new)
    }

    pub(crate) fn save(&self, record: &Record) -> Result<(), Failure> {
        let written = acp_io_state_file::write(&self.path(), VERSION, record);
        written.map_err(|error| Failure::unavailable(format!("cannot record the state of {}: {error}", self.name)))
    }

    /// Forgets a deleted repository. Its backups stay.
    pub(crate) async fn forget(&self) -> Result<(), Failure> {
        self.unit().remove().await?;
        let removed = acp_io_state_file::remove(&self.path());
        removed.map_err(|error| Failure::unavailable(format!("cannot delete {}: {error}", self.path().display())))
    }

    /// Lists the complete backups, in the order in which they were made.
    pub(crate) async fn list(&self, system: Option<Uid>) -> Result<Vec<StoredBackup>, Failure> {
        let mut replies = self.worker().stream::<List>(ListRequest { system }).await?.bounded();
        let (mut backups, mut last) = (Vec::new(), ListReply::default());
        while let Some(reply) = replies.next().await {
            last = reply?;
            backups.append(&mut last.backups);
        }
        *self.shared.times.lock() = (last.verified_ms, last.locked_until_ms);
        *self.shared.takeovers.lock() = last.takeovers;
        backups.sort_by_key(order);
        if system.is_none() {
            *self.shared.listed.lock() = Some(backups.clone());
        }
        Ok(backups)
    }

    /// Adds a new backup to those of the last look. Otherwise, it might be due again until the next one.
    pub(crate) fn add(&self, new: StoredBackup) {
        let mut listed = self.shared.listed.lock();
        if let Some(listed) = listed.as_mut() {
            listed.push(new);
        }
    }

    /// Returns the backups at the last look.
    pub(crate) fn listed(&self) -> Option<Vec<StoredBackup>> {
        self.shared.listed.lock().clone()
    }

    /// Returns whether every look has failed. Before the first one has ended, nothing is known.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.shared.has_looked.load(Ordering::Acquire) && self.shared.listed.lock().is_none()
    }

    /// Returns the takeovers at the last look.
    pub(crate) fn takeovers(&self) -> Vec<Takeover> {
        self.shared.takeovers.lock().clone()
    }

    /// Returns what the last look says about takeovers of a system; `None` before the first one.
    pub(crate) fn content(&self, identity: Uid) -> Option<RepositoryContent> {
        let is_local = self.shared.opened.lock().as_ref()?.is_local;
        let (listed, here) = (self.shared.listed.lock(), self.context.node());
        let backups = listed.as_ref()?;
        let is_only_here = self.spec.nodes.as_ref().is_some_and(|nodes| nodes.len() == 1);
        Some(RepositoryContent {
            takeovers: self.takeovers(),
            has_backup: backups.iter().any(|backup| backup.state.identity() == identity),
            is_read_only: self.spec.read_only,
            may_differ_by_node: is_local && !is_only_here && backups.iter().all(|backup| backup.node == here.as_str()),
        })
    }

    /// Records the result of the last backup of a system.
    pub(crate) fn note(&self, system: Uid, result: &Result<(), Failure>) {
        let mut failures = self.shared.failures.lock();
        match result {
            Ok(()) => drop(failures.remove(&system)),
            Err(failure) => {
                let interruptions = [crate::create::GAVE_WAY, acp_wire_api::vmm::GUEST_ENDED];
                let is_wanted =
                    failure.code == Code::Cancelled || interruptions.iter().any(|text| failure.message.contains(text));
                let reason = if is_wanted { String::new() } else { failure.message.clone() };
                let count = failures.get(&system).map_or(0, |last| last.count) + u32::from(!is_wanted);
                failures.insert(system, LastFailure { at: wall_now(), count, reason });
            }
        }
        drop(failures);
        self.shared.changed.notify_one();
    }

    /// Returns why the last backup of a system has failed; empty if it was successful.
    pub(crate) fn failure(&self, system: Uid) -> String {
        self.shared.failures.lock().get(&system).map(|failure| failure.reason.clone()).unwrap_or_default()
    }

    /// Returns how many backups of an object have failed in a row.
    pub(crate) fn failures(&self, system: Uid) -> u32 {
        self.shared.failures.lock().get(&system).map_or(0, |failure| failure.count)
    }

    /// Records which objects this node reports for the backups. Returns the previous ones.
    pub(crate) fn set_reported(&self, objects: BTreeSet<Uid>) -> BTreeSet<Uid> {
        std::mem::replace(&mut *self.shared.reported.lock(), objects)
    }

    /// Returns when the last backup of a system has failed or was cancelled.
    pub(crate) fn failed_at(&self, system: Uid) -> Option<WallTime> {
        self.shared.failures.lock().get(&system).map(|failure| failure.at)
    }
}

/// Replaces the failure if the program of the worker is missing. Packages contain it, but in a checkout it is built
/// after the node has started.
fn explain(failure: Failure) -> Failure {
    match std::env::current_exe() {
        Ok(own) if !own.with_file_name(PROGRAM).exists() => Failure::precondition(format!(
            "this node lacks the program {PROGRAM}, which stores backups; install the package acp again, or in a checkout let `cargo xtask up` finish"
        )),
        Ok(_) | Err(_) => failure,
    }
}
