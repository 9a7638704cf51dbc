//! Worker: the process that performs all file operations of one pool.
//!
//! If a file system hangs, only this process hangs. The daemon notices that by a deadline and replaces the process. The daemon also handles
//! specs, users and jobs, and only the daemon may call a worker.
//!
//! **Invariants**: every path is opened below the pool's directory without following links (`directory`). A file appears in `images/` or
//! `volumes/` complete and durable or not at all (`staged`). `qemu-img` receives file descriptors and never resolves names in the pool.

mod config;
mod directory;
mod drivers;
mod enlarge;
mod error;
mod images;
mod inventory;
mod layers;
pub(crate) mod lock;
mod migration;
mod mirror;
mod provisioning;
mod reservation;
mod send;
mod set_aside;
mod share;
mod sidecar;
mod staged;
mod store;
mod tool;
mod transfer;
mod trust;
mod volume;

use std::{
    collections::BTreeSet,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use acp_base::{ByteSize, Failure, Mutex, Uid};
use acp_core_storage::PoolFile;
use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::{Empty, Interface, worker as api};
use acp_wire_model::pool::PoolDriver;
pub use config::WorkerConfig;
use directory::Directory;
pub use drivers::mount::main;
use drivers::write_check;
pub(crate) use drivers::{
    ceph::rbd_access,
    mount::{check_size, finds_nothing},
};
pub(crate) use error::OUT_OF_INODES;
pub use error::WorkerError;
pub(crate) use images::digest::ZEROS_HASHED_MAX;
use images::scratch;
use inventory::Inventory;
use layers::{covered, reading};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

/// The worker as a daemon.
#[derive(Clone, Copy, Debug)]
pub struct StorageWorker;

impl Daemon for StorageWorker {
    const NOUN: &'static str = "storage-worker";
    const INTERFACES: fn() -> Vec<Interface> = || vec![api::interface()];
    type Config = WorkerConfig;

    async fn run(config: WorkerConfig, context: Context) -> Result<(), Fatal> {
        let pool = Pool::from_environment()?;
        tracing::info!(path = %pool.path.display(), "worker started");
        serve(config, pool, &context)?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Configuration of a worker, passed on by the storage service: the pool and its location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    /// Uid of the pool, which is also in the marker file of its directory.
    pub uid: Uid,
    /// Storage driver.
    pub driver: PoolDriver,
    /// Path of the directory or device, or the exported directory of the server.
    pub path: PathBuf,
    /// Whether workers of other nodes use the same files.
    pub shared: bool,
    /// Space that new files may not use, so that the thin-provisioned disks of running systems can still grow.
    pub reserve_bytes: ByteSize,
    /// Limit for the total size of all volumes, in percent of the capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provision_max_percent: Option<u32>,
    /// Whether the directory was marked before. In that case, a missing marker file means that the file system is not mounted.
    pub is_prepared: bool,
    /// Whether this node has used the pool under format 1. The files of a pool do not always show that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_format_1: bool,
    /// Whether another node creates the volume group. No lock exists on an empty LUN, so only the pool's first node does that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_joins: bool,
    /// Number of this node in the locks of a volume group; 0 in other pools.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub host_id: u32,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Pool {
    /// Environment variable with a pool as JSON.
    pub const VARIABLE: &'static str = "ACP_POOL";

    /// Creates the configuration of a new pool in this directory, without a reserve.
    pub fn for_test(path: PathBuf) -> Self {
        let (driver, reserve_bytes) = (PoolDriver::Directory, ByteSize(0));
        Self {
            uid: Uid::from_u128(1),
            driver,
            path,
            shared: false,
            reserve_bytes,
            provision_max_percent: None,
            is_prepared: false,
            was_format_1: false,
            only_joins: false,
            host_id: 0,
        }
    }

    pub(crate) fn from_environment() -> Result<Self, Fatal> {
        let wrong = |reason: &dyn std::fmt::Display| Fatal::config(format!("{}: {reason}", Self::VARIABLE));
        let text = std::env::var(Self::VARIABLE).map_err(|error| wrong(&error))?;
        let pool: Self = serde_json::from_str(&text).map_err(|error| wrong(&error))?;
        if pool.driver == PoolDriver::Directory {
            acp_core_storage::check_path(&pool.path.to_string_lossy()).map_err(|error| wrong(&error))?;
        }
        Ok(pool)
    }
}

/// Serves the worker's interface for a pool. Returns immediately; serving ends when the context is drained.
pub fn serve(config: WorkerConfig, pool: Pool, context: &Context) -> Result<(), Fatal> {
    let worker = Worker::new(config, pool, context);
    context.tasks.spawn("tidy", worker.clone().keep_tidy(context.drain.clone()));
    context.tasks.spawn("reservations", worker.clone().keep_reserved(context.drain.clone()));
    context.tasks.spawn("removals", worker.clone().keep_removing(context.drain.clone()));
    context.serve(worker.routes()).map(drop)
}

/// State that all operations of a worker share.
#[derive(Clone, Debug)]
struct Worker {
    config: Arc<WorkerConfig>,
    context: Context,
    pool: Arc<directory::Root>,
    /// Held from checking the pool until the resulting change is complete, so that two calls never use the same free name.
    changes: Arc<tokio::sync::Mutex<()>>,
    merging: layers::MergeLock,
    readers: reading::Readers,
    /// Whether the pool was full at the last scan.
    is_full: Arc<AtomicBool>,
    cleanup_failures: Arc<Mutex<layers::failures::CleanupFailures>>,
    /// Files for which an unreadable header or label has already been logged.
    told: Arc<Mutex<BTreeSet<PoolFile>>>,
    layers: Arc<Mutex<covered::Layers>>,
    reservations: Arc<reservation::Reservations>,
    write_check: write_check::WriteCheck,
    migration: Arc<migration::Migration>,
}

impl Worker {
    fn new(config: WorkerConfig, pool: Pool, context: &Context) -> Self {
        scratch::sweep(&context.paths.state);
        let block = pool.driver.is_block().then(|| {
            let helper = context.client.instance(crate::block_store::TEMPLATE, &pool.uid.simple());
            let node = context.node_uid().unwrap_or(pool.uid);
            Arc::new(store::BlockStore::new(
                helper,
                context.drain.clone(),
                node,
                pool.reserve_bytes.0,
                config.lock_limit(pool.driver),
            ))
        });
        let pool =
            Arc::new(directory::Root::new(pool).noted(&context.paths.state).on(context.node_file.clone(), block));
        let (changes, merging, readers, is_full, cleanup_failures, told, layers, reservations, write_check) =
            Default::default();
        let (config, context) = (Arc::new(config), context.clone());
        Self {
            config,
            context,
            pool,
            changes,
            merging,
            readers,
            is_full,
            cleanup_failures,
            told,
            layers,
            reservations,
            write_check,
            migration: Arc::default(),
        }
    }

    fn routes(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<api::Scan, _>(|own, call| answer(own.scan(call.request)));
        routes.once::<api::Create, _>(|own, call| answer(own.create(call.request)));
        routes.stream::<api::Copy, _>(|own, call, sink| own.copy(call.request, sink));
        routes.once::<api::Expand, _>(|own, call| answer(own.expand(call.request)));
        routes.once::<api::Remove, _>(|own, call| answer(own.remove(call.request.file, false)));
        routes.once::<api::CheckRemove, _>(|own, call| answer(own.remove(call.request.file, true)));
        routes.once_fds::<api::Open, _>(|own, call| answer(own.open(call.request)));
        routes.once_fds::<api::OpenFirmware, _>(|own, call| answer(own.open_firmware(call.request)));
        routes.once::<api::ReadFirmware, _>(|own, call| answer(own.read_firmware(call.request)));
        routes.once::<api::ResetTpm, _>(|own, call| answer(own.reset_tpm(call.request.file)));
        routes.once::<api::Trust, _>(|own, call| answer(own.trust(call.request.file)));
        routes.once::<api::WriteFirmware, _>(|own, call| answer(own.write_firmware(call.request)));
        routes.once_fds::<api::OpenShare, _>(|own, call| answer(own.open_share(call.request)));
        routes.once_fds::<api::OpenMirror, _>(|own, call| answer(own.open_mirror(call.request)));
        routes.once::<api::RemoveMirror, _>(|own, call| answer(own.remove_mirror(call.request)));
        routes.once_fds::<api::Freeze, _>(|own, call| answer(own.freeze(call.request)));
        routes.once::<api::FreezeFiles, _>(|own, call| answer(own.freeze_files(call.request)));
        routes.once::<api::SetAside, _>(|own, call| answer(own.set_aside(call.request)));
        routes.once_fds::<api::OpenMemory, _>(|own, call| answer(own.open_memory(call.request.file)));
        routes.once::<api::Keep, _>(|own, call| answer(own.keep(call.request)));
        routes.once_fds::<api::FindMerge, _>(|own, call| answer(own.find_merge(call.request.file)));
        routes.once::<api::EndMerge, _>(|own, call| answer(own.end_merge(call.request)));
        routes.once_fds::<api::OpenUnused, _>(|own, call| answer(own.open_unused(call.request)));
        routes.once_fds::<api::OpenLayer, _>(|own, call| answer(own.open_layer(call.request)));
        routes.upgrade::<api::WriteLayer, _, _, _>(|own, call| answer(own.write_layer(call.request)));
        routes.stream::<api::ExportLayers, _>(|own, call, sink| own.export_layers(call.request, sink));
        routes.stream::<api::ImportLayers, _>(|own, call, sink| own.import_layers(call.request, call.fds, sink));
        routes.stream::<api::Import, _>(|own, call, sink| own.import(call.request, call.fds, sink));
        routes.upgrade::<api::Read, _, _, _>(|own, call| answer(own.read(call.request)));
        router
    }

    /// Opens the pool's directory, whatever its format is. Creates and checks it if necessary.
    async fn open_directory(&self) -> Result<Directory, WorkerError> {
        let (pool, context) = (Arc::clone(&self.pool), self.context.clone());
        blocking(move || match &pool.block {
            Some(block) => pool.open_block(block, scratch::open(&context.paths.state)?),
            None => pool.open(),
        })
        .await
    }

    /// Makes the layers of a guest bypass the page cache, if the pool needs that.
    fn set_cache_mode(&self, layers: &[OwnedFd]) -> Result<(), WorkerError> {
        let mut layers = layers.iter().filter(|_layer| self.pool.needs_direct_io());
        let set = layers.try_for_each(|layer| rustix::fs::fcntl_setfl(layer, OFlags::DIRECT));
        set.map_err(WorkerError::errno("turn off the page cache for a disk"))
    }

    /// Reads all files of the pool.
    async fn inventory(&self, directory: &Directory) -> Result<Inventory, WorkerError> {
        let directory = directory.clone();
        let inventory = blocking(move || Inventory::read(&directory)).await?;
        self.layers().note(&inventory);
        let mut told = self.told.lock();
        for (layer, failure) in &inventory.unclear {
            if told.insert(layer.clone()) {
                tracing::warn!(%layer, %failure, "keeping a layer whose label cannot be read");
            }
        }
        for file in inventory.files.unread().filter(|file| !inventory.vanished.contains(file)) {
            if told.insert(file.clone()) {
                tracing::warn!(%file, "cannot read this file; all layers are kept meanwhile, because it may depend on any of them");
            }
        }
        drop(told);
        Ok(inventory)
    }

    async fn scan(self, request: api::ScanRequest) -> Result<api::ScanReply, WorkerError> {
        self.compare().await?;
        self.migration.retry_mark();
        let directory = self.directory().await?;
        let (inventory, pool) = (self.inventory(&directory).await?, directory.clone());
        let (unreadable, inventory) = blocking(move || Ok((sidecar::problem(&pool, &inventory), inventory))).await?;
        let space = directory.clone();
        let space = blocking(move || space.limit_space(request.thin_free_bytes)).await?;
        if self.may_be_untidy(&inventory) {
            self.merging.look();
        }
        let (volumes, images) = inventory.counts();
        let is_full = space.is_full(self.is_full.load(Ordering::Relaxed));
        self.is_full.store(is_full, Ordering::Relaxed);
        let stats = acp_wire_model::pool::PoolStats {
            capacity_bytes: space.capacity_bytes,
            free_bytes: space.usable_bytes(),
            used_percent: space.used_percent(),
            provisioned_bytes: inventory.promised(),
            provisioned_percent: acp_wire_model::pool::provisioned_percent(inventory.promised(), space.capacity_bytes),
            volumes_bytes: inventory.taken(|place| !matches!(place, PoolFile::Image(_)) && !inventory.is_kept(place)),
            snapshots_bytes: inventory.taken(|place| inventory.is_kept(place)),
            images_bytes: inventory.taken(|place| matches!(place, PoolFile::Image(_))),
            trash_bytes: 0,
            volumes,
            images,
        };
        let identity = directory.identity();
        let (path, is_out_of_inodes, is_read_only) = (self.pool.path(), space.is_out_of_inodes(), space.is_read_only);
        let warning = match directory.block() {
            Some(block) => block.warning(),
            None => self.reservations.update(request.reserved, &inventory),
        };
        let files = inventory.infos();
        let warning = self.write_check.update(&directory, &files).unwrap_or(warning);
        let warning = if warning.is_empty() { inventory.left_copy.clone() } else { warning };
        // The warning of a full pool is its remedy.
        let warning = if warning.is_empty() && !is_full { unreadable } else { warning };
        let warning = if warning.is_empty() && !is_full { self.cleanup_problem(&inventory) } else { warning };
        Ok(api::ScanReply { path, identity, is_full, is_out_of_inodes, is_read_only, warning, stats, files })
    }

    async fn remove(self, file: api::FileRef, is_check: bool) -> Result<Empty, WorkerError> {
        self.remove_file(&inventory::place(&file)?, is_check).await.map(|()| Empty {})
    }
}

async fn answer<T>(work: impl Future<Output = Result<T, WorkerError>>) -> Result<T, Failure> {
    work.await.map_err(Failure::from)
}

/// Runs blocking work on a separate thread.
async fn blocking<T, F>(work: F) -> Result<T, WorkerError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, WorkerError> + Send + 'static,
{
    let result = on_thread(Box::new(|| Ok(Box::new(work()?)))).await?;
    Ok(*result.downcast().expect("the work returns this type"))
}

/// Result of blocking work. Its type is erased, so that tokio's code for tasks is compiled once instead of 90 times.
type AnyResult = Result<Box<dyn std::any::Any + Send>, WorkerError>;

async fn on_thread(work: Box<dyn FnOnce() -> AnyResult + Send>) -> AnyResult {
    tokio::task::spawn_blocking(work).await.map_err(|error| WorkerError::Defect(error.to_string()))?
}
