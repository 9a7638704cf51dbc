//! Helper of a pool with the driver `lvm` or `rbd` (ADR 0034). It runs as root, and opens volumes for the pool's worker.
//!
//! The locks, the metadata and the devices belong to LVM or Ceph, and to the kernel. So the helper can end at any time.
//!
//! **Invariant**: a node has a lock on a volume while a descriptor of the volume is open there, or the descriptor no longer works.

mod attachments;
mod lvm;
mod rbd;

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Uid, sentence};
use acp_client::Connection;
use acp_io_command::{Command, Output};
use acp_io_daemon::{Context, Daemon, Fatal, Router, boot_now};
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Empty, Interface, block_store as api,
    hub::{MemberLiveness, NodeFilter, NodePresence},
};
use acp_wire_model::pool::PoolDriver;
use attachments::Attachments;
pub(crate) use attachments::IS_OPEN;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::io::Errno;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::worker::Pool;

/// Template of the helper.
pub(crate) const TEMPLATE: &str = "block-store";

/// Volume whose exclusive lock is the lock on changes of the pool. Its metadata contains the labels and the owners.
pub const POOL_VOLUME: &str = "acp.pool";
/// Size of that volume. Nothing is written to it.
pub const POOL_VOLUME_BYTES: u64 = 4 << 20;

/// Entry in the metadata of that volume with the format of the pool.
pub const FORMAT_KEY: &str = "format";

/// Entry in the metadata of a layer that asks another node to stop its merge.
pub(crate) const WANTED_KEY: &str = "wanted";

/// Number of bytes of a qcow2 file that a list contains.
pub const HEAD_BYTES: usize = 4_096;

/// Interval at which unused locks are released.
const TICK: Duration = Duration::from_millis(500);
/// Number of ticks between two checks whether this node has lost its locks.
const CHECK_TICKS: u32 = 4;

/// Time for which a helper that stops waits for the worker to close its volumes. Those of running guests stay open.
const LEAVE_LIMIT: Duration = Duration::from_secs(3);

/// Shortest and longest pause between two attempts to join the pool.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Time limit for the control plane to list the offline nodes.
const PRESENCE_LIMIT: Duration = Duration::from_secs(5);

/// Time limit of a tool. The removal of a large RBD image takes the longest.
const TOOL_LIMIT: Duration = Duration::from_secs(3_600);

/// Lock of a node on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    /// Excludes exclusive locks.
    Shared,
    /// Excludes all other locks.
    Exclusive,
}

/// For the start of a system: the nodes that the cluster has lost. Only these are fenced for a short silence.
pub type Takeover<'a> = Option<&'a [Uid]>;

/// LVM or Ceph, as one node sees it. All calls block. Errors are sentences for operators.
pub trait Engine: fmt::Debug + Send + Sync {
    /// Checks that the storage belongs to the pool, and prepares this node for locks. With `may_create`, prepares empty storage.
    /// If the node has lost its locks, calls `on_lost`, and disables the devices for good. `WouldBlock`: another node has to act.
    fn join(&self, may_create: bool, on_lost: &dyn Fn() -> io::Result<()>) -> io::Result<()>;
    /// Returns whether this node has lost its locks.
    fn has_lost_locks(&self) -> io::Result<bool>;
    /// Ends the membership of a node that has no locks.
    fn leave(&self) -> io::Result<()>;
    /// Lists the volumes.
    fn list(&self) -> io::Result<api::ListReply>;
    /// Creates a volume. Returns the lock that this node has got with it.
    fn create(&self, request: &api::CreateRequest) -> io::Result<Option<Lock>>;
    /// Changes an entry of the metadata.
    fn set_metadata(&self, request: &api::SetMetadataRequest) -> io::Result<()>;
    /// Changes the size of a volume on which this node has a lock, and that of its device.
    fn resize(&self, request: &api::ResizeRequest) -> io::Result<()>;
    /// Removes a volume on which no node has a lock, if it exists.
    fn remove(&self, volume: &str) -> io::Result<()>;
    /// Takes or converts the lock on a volume. Returns `false` if another node prevents that.
    fn lock(&self, volume: &str, lock: Lock, takeover: Takeover<'_>) -> io::Result<bool>;
    /// Returns the number of the device of a locked volume, with at least this size.
    fn device(&self, volume: &str, size_bytes: u64) -> io::Result<u64>;
    /// Removes the device of a volume, and releases the lock. Fails while the device is open.
    fn unlock(&self, volume: &str) -> io::Result<()>;
    /// Lists the volumes that have a device.
    fn attached(&self) -> io::Result<Vec<String>>;
}

/// Contents of `block-store.toml`. There are no settings.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlockStoreConfig {}

/// The helper as a daemon. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BlockStoreHelper {
    engine: Arc<dyn Engine>,
    attachments: Arc<tokio::sync::Mutex<Attachments>>,
    /// Held during a list, so that commands do not pile up while the storage hangs.
    listing: Arc<tokio::sync::Mutex<()>>,
    /// Directory of the device nodes.
    nodes: Arc<PathBuf>,
    may_create: Arc<Mutex<Option<bool>>>,
    /// The reason why this node has not joined the pool.
    joined: Arc<Mutex<Result<(), Failure>>>,
    cluster: Connection,
}

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<BlockStoreHelper>()
}

impl Daemon for BlockStoreHelper {
    const NOUN: &'static str = TEMPLATE;
    const INTERFACES: fn() -> Vec<Interface> = || vec![api::interface()];
    type Config = BlockStoreConfig;

    async fn run(_config: BlockStoreConfig, context: Context) -> Result<(), Fatal> {
        Self::serve(context, |pool, node| match pool.driver {
            PoolDriver::Rbd => Arc::new(rbd::Rbd::new(pool, node)),
            _ => Arc::new(lvm::Lvm::new(pool)),
        })
        .await
    }
}

impl BlockStoreHelper {
    /// Serves the pool in the environment until the context is drained. `engine` also gets the ID of the node.
    pub async fn serve(context: Context, engine: fn(&Pool, Uid) -> Arc<dyn Engine>) -> Result<(), Fatal> {
        let pool = Pool::from_environment()?;
        let node = context.node_uid().ok_or_else(|| Fatal::temporary("this node does not know its ID yet"))?;
        let (engine, nodes) = (engine(&pool, node), PathBuf::from(format!("/dev/acp/{}-{}", node.tail(12), pool.uid)));
        let attachments = Arc::new(Attachments::new(Arc::clone(&engine), nodes.clone()).into());
        let (listing, may_create, joined) = (Arc::default(), Arc::default(), Arc::new(Mutex::new(Err(joining(&pool)))));
        let cluster = Connection::over(context.client.clone(), context.node(), PRESENCE_LIMIT);
        let helper = Self { engine, attachments, listing, nodes: nodes.into(), may_create, joined, cluster };
        context.serve(helper.routes())?;
        context.ready();
        let marker = context.paths.run.join(TEMPLATE).join(format!("{}.lost", pool.uid.simple()));
        context.drain.run_until_cancelled(helper.maintain(&pool, &marker)).await;
        let (mut pause, until) = (Backoff::new(TICK, TICK), tokio::time::Instant::now() + LEAVE_LIMIT);
        while let Err(failure) = helper.with(Attachments::leave).await {
            if !pause.until(until).await {
                // Running guests keep their volumes.
                if failure.code == Code::Unavailable {
                    tracing::info!(%failure, "this node stays in the pool");
                } else {
                    tracing::warn!(%failure, "cannot leave the pool");
                }
                break;
            }
        }
        Ok(())
    }

    async fn maintain(&self, pool: &Pool, marker: &Path) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            self.join(marker).await;
            for tick in 1_u32.. {
                ticks.tick().await;
                let is_check = tick.is_multiple_of(CHECK_TICKS);
                if is_check && self.unchecked(|all| all.has_lost_locks()).await.is_ok_and(|is_lost| is_lost) {
                    break;
                }
                if !self.attachments.lock().await.is_empty() {
                    drop(self.unchecked(Attachments::release_unused).await);
                }
            }
            tracing::warn!("this node has lost its locks, and joins the pool again");
            *self.joined.lock() = Err(joining(pool));
        }
    }

    async fn join(&self, marker: &Path) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let (may_create, marker) = (*self.may_create.lock(), marker.to_owned());
            // The hypervisor restarts the guests that are older than the time in this file.
            let mark = move || {
                fs::write(&marker, (boot_now().as_nanos() / 1_000_000).to_string())?;
                fs::set_permissions(&marker, std::os::unix::fs::PermissionsExt::from_mode(0o644))
            };
            let joined = self.unchecked(move |all| all.join(may_create == Some(true), &mark)).await;
            // Otherwise the storage service has not said yet whether the pool is new.
            if joined.is_ok() || may_create.is_some() {
                self.joined.lock().clone_from(&joined);
            }
            if joined.is_ok() {
                return tracing::info!("joined the pool");
            }
            backoff.wait().await;
        }
    }

    fn routes(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<api::Check, _>(|own, call| {
            *own.may_create.lock() = Some(call.request.may_create);
            std::future::ready(own.joined.lock().clone().map(|()| Empty {}))
        });
        routes.once::<api::List, _>(|own, _call| own.list());
        routes.once::<api::Create, _>(|own, call| own.change(move |all| all.create(&call.request)));
        routes.once::<api::SetMetadata, _>(|own, call| own.change(move |all| all.set_metadata(&call.request)));
        routes.once::<api::Resize, _>(|own, call| own.change(move |all| all.resize(&call.request)));
        routes.once::<api::Remove, _>(|own, call| own.remove(call.request.volume));
        routes.once_fds::<api::Open, _>(|own, call| async move {
            let (request, owner, nodes) = (call.request, call.caller.uid, Arc::clone(&own.nodes));
            let opened = match request.access {
                api::Access::Inspect => blocking(move || attachments::inspect(&nodes, &request.volume)).await?,
                api::Access::Takeover => {
                    let offline = own.offline_nodes().await;
                    own.with(move |all| all.open(&request, owner, Some(&offline))).await?
                }
                _ => own.with(move |all| all.open(&request, owner, None)).await?,
            };
            Ok((Empty {}, opened.into_iter().map(Into::into).collect()))
        });
        router
    }

    /// Returns no node if the control plane does not answer.
    async fn offline_nodes(&self) -> Vec<Uid> {
        let reply = self.cluster.nodes().presence(NodeFilter::default()).await;
        let reply = reply.inspect_err(|failure| tracing::warn!(%failure, "cannot list the offline nodes"));
        // A frozen node keeps its session for a while.
        let is_down =
            |node: &NodePresence| node.liveness.as_ref().is_some_and(|judged| judged.state == MemberLiveness::Down);
        let nodes = reply.into_iter().flat_map(|reply| reply.nodes);
        nodes.filter(|node| !node.online || is_down(node)).map(|presence| presence.node.uid).collect()
    }

    async fn list(self) -> Result<api::ListReply, Failure> {
        self.joined.lock().clone()?;
        let listing = self.listing.lock_owned().await;
        blocking(move || self.engine.list().inspect(|_reply| drop(listing))).await
    }

    /// Does not delay other calls, because Ceph takes long for a large image.
    async fn remove(self, volume: String) -> Result<Empty, Failure> {
        let released = volume.clone();
        self.with(move |all| all.release(&released)).await?;
        blocking(move || self.engine.remove(&volume)).await.map(|()| Empty {})
    }

    async fn change(
        self,
        work: impl FnOnce(&mut Attachments) -> io::Result<()> + Send + 'static,
    ) -> Result<Empty, Failure> {
        self.with(work).await.map(|()| Empty {})
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Attachments) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        self.joined.lock().clone()?;
        self.unchecked(work).await
    }

    async fn unchecked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Attachments) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let mut attachments = Arc::clone(&self.attachments).lock_owned().await;
        blocking(move || work(&mut attachments)).await
    }
}

fn joining(pool: &Pool) -> Failure {
    let source = pool.path.display();
    Failure::unavailable(format!(
        "joining {source}, which takes up to 4 minutes after a crash; otherwise {}",
        remedy(pool)
    ))
}

/// Returns the advice for storage that does not answer.
pub(crate) const fn remedy(pool: &Pool) -> &'static str {
    match pool.driver {
        PoolDriver::Rbd => "check `ceph status`, the free space of Ceph, and the network",
        _ => "check the paths to the LUN with `multipath -ll` and `dmesg`",
    }
}

/// Encodes the beginning of a volume for a list.
pub fn encode_head(head: &[u8]) -> String {
    STANDARD.encode(&head[..head.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)])
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        let code = if error.kind() == io::ErrorKind::WouldBlock { Code::Unavailable } else { Code::FailedPrecondition };
        Failure::new(code, error.to_string())
    })
}

fn failure<T>(sentence: impl Into<String>) -> io::Result<T> {
    Err(io::Error::other(sentence.into()))
}

/// Returns an error unless this node has the tools, each given with its package.
fn require(tools: &[(&str, &str)]) -> io::Result<()> {
    let exists = |tool| ["/usr/sbin", "/usr/bin"].iter().any(|directory| Path::new(directory).join(tool).exists());
    let missing: Vec<&str> =
        tools.iter().filter(|(tool, _package)| !exists(tool)).map(|(_tool, package)| *package).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        failure(format!("this node lacks tools: apt install {}", missing.join(" ")))
    }
}

/// Runs a tool, whatever its exit status is.
fn try_run(command: Command) -> io::Result<Output> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let command = command.env("LC_ALL", "C").time_limit(TOOL_LIMIT);
    runtime.block_on(command.run()).map_err(|error| io::Error::other(sentence(&error)))
}

/// Runs a tool that must succeed, and returns its output.
fn run(tool: &str, arguments: &[&str]) -> io::Result<String> {
    stdout(tool, &try_run(Command::new(tool).args(arguments))?)
}

fn stdout(tool: &str, output: &Output) -> io::Result<String> {
    if output.status.success() {
        return Ok(output.text());
    }
    failure(format!("{tool} has failed: {}", output.stderr.split_whitespace().collect::<Vec<_>>().join(" ")))
}

/// Lists a directory of sysfs. A missing directory is empty.
fn entries(directory: impl AsRef<Path>) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect(),
    }
}

/// Reads a file of sysfs. That of a device which has just disappeared is empty.
fn attribute(path: String) -> io::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV | Errno::INVAL)) => {
            Ok(String::new())
        }
        read => read.map(|text| text.trim().to_owned()),
    }
}

/// Returns the number of a block device, like `dm-3`.
pub fn device_number(device: &str) -> io::Result<u64> {
    let text = attribute(format!("/sys/block/{device}/dev"))?;
    let numbers = text.split_once(':').and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok()));
    numbers.map_or_else(
        || failure(format!("{device} has disappeared")),
        |(major, minor)| Ok(rustix::fs::makedev(major, minor)),
    )
}

/// Returns the size of a block device, in bytes.
fn device_bytes(device: &str) -> io::Result<u64> {
    Ok(attribute(format!("/sys/block/{device}/size"))?.parse::<u64>().map_err(io::Error::other)? * 512)
}
