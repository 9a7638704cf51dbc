//! Server of a pool with the driver `lvm` or `rbd` (ADR 0034). It runs as root, and outlives the storage service and the
//! pool's worker, because guests depend on its heartbeat.

use std::{io, os::fd::OwnedFd, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_blockpool::{BlockPool, Config, Lvm, Rbd, Store};
use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_io_rpc::Backoff;
use acp_wire_api::{Empty, Interface, block_pool as api};
use acp_wire_model::pool::PoolDriver;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::worker::{Pool, rbd_access};

/// Template of the server.
pub(crate) const TEMPLATE: &str = "block-pool";

/// Interval of the heartbeat. A silent node is evicted after 60 s, or after 4 s by a failover.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// Shortest and longest pause between two attempts to join the pool.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Free space that an RBD image gets at a time. Ceph allocates only what is written.
const RBD_GROWTH_BYTES: u64 = 64 << 30;

/// Contents of `block-pool.toml`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BlockPoolConfig {
    /// Minimum free space that a logical volume gets at a time, in bytes. Each disk keeps about this much unused.
    pub growth_bytes: u64,
}

impl Default for BlockPoolConfig {
    fn default() -> Self {
        Self { growth_bytes: 1 << 30 }
    }
}

/// Returns the store of a pool for a node and the number of its session.
pub type NewStore = fn(&Pool, Uid, u64) -> Box<dyn Store>;

/// The server as a daemon. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BlockPoolServer {
    spec: Arc<Pool>,
    may_create: Arc<Mutex<Option<bool>>>,
    /// The pool, or the reason why this node has not joined it.
    joined: Arc<Mutex<Result<Arc<BlockPool>, Failure>>>,
}

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<BlockPoolServer>()
}

impl Daemon for BlockPoolServer {
    const NOUN: &'static str = TEMPLATE;
    const INTERFACES: fn() -> Vec<Interface> = || vec![api::interface()];
    type Config = BlockPoolConfig;

    async fn run(config: BlockPoolConfig, context: Context) -> Result<(), Fatal> {
        Self::serve(config, context, store).await
    }
}

impl BlockPoolServer {
    /// Serves the pool in the environment until the context is drained.
    pub async fn serve(config: BlockPoolConfig, context: Context, store: NewStore) -> Result<(), Fatal> {
        let (spec, may_create) = (Arc::new(Pool::from_environment()?), Arc::default());
        let starting = Failure::unavailable(format!("waiting for {}: {}", spec.path.display(), remedy(&spec)));
        let server = Self { spec, may_create, joined: Arc::new(Mutex::new(Err(starting))) };
        let config = Config {
            node: context.node_uid().ok_or_else(|| Fatal::temporary("this node does not know its ID yet"))?,
            node_name: context.node().to_string(),
            state: context.paths.state.clone(),
            heartbeat: HEARTBEAT,
            growth_bytes: if server.spec.driver == PoolDriver::Rbd { RBD_GROWTH_BYTES } else { config.growth_bytes },
        };
        context.serve(server.routes())?;
        context.ready();
        let Some(pool) = context.drain.run_until_cancelled(server.join(config, store)).await else { return Ok(()) };
        let mut looks = tokio::time::interval(HEARTBEAT);
        while context.drain.run_until_cancelled(looks.tick()).await.is_some() {
            if pool.is_stopped() {
                return Err(Fatal::temporary("other nodes have evicted this node from the pool; it joins again"));
            }
        }
        if let Err(failure) = blocking(move || pool.leave()).await {
            tracing::warn!(%failure, "cannot leave the pool; other nodes will fence this node");
        }
        Ok(())
    }

    async fn join(&self, config: Config, store: NewStore) -> Arc<BlockPool> {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            backoff.wait().await;
            let (spec, config, may_create) = (Arc::clone(&self.spec), config.clone(), *self.may_create.lock());
            let start = move || {
                BlockPool::start(
                    config.clone(),
                    &|session| store(&spec, config.node, session),
                    may_create == Some(true),
                )
            };
            match blocking(start).await {
                Ok(pool) => {
                    tracing::info!(source = %self.spec.path.display(), "joined the pool");
                    *self.joined.lock() = Ok(Arc::clone(&pool));
                    return pool;
                }
                // The storage service has not said yet whether the pool is new.
                Err(_failure) if may_create.is_none() => {}
                failed => *self.joined.lock() = failed,
            }
        }
    }

    fn routes(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<api::Check, _>(|own, call| {
            *own.may_create.lock() = Some(call.request.may_create);
            std::future::ready(own.healthy().map(|(_pool, warning)| api::CheckReply { warning }))
        });
        routes
            .once::<api::Claim, _>(|own, call| own.call(move |pool| pool.claim(call.request.inode).map(|()| Empty {})));
        routes.once_fds::<api::Mount, _>(|own, call| own.call(move |pool| pool.mount(call.caller.uid).map(with_fd)));
        routes.once_fds::<api::OpenDevice, _>(|own, call| {
            own.call(move |pool| pool.open_device(call.request.inode, call.request.is_writable).map(with_fd))
        });
        router
    }

    /// Returns the pool and its warning, if its heartbeat works.
    fn healthy(&self) -> Result<(Arc<BlockPool>, String), Failure> {
        let pool = self.joined.lock().clone()?;
        let failed = |reason| {
            Failure::precondition(format!(
                "cannot write to {} ({reason}): {}",
                self.spec.path.display(),
                remedy(&self.spec)
            ))
        };
        pool.health().map(|warning| (pool, warning)).map_err(failed)
    }

    async fn call<T: Send + 'static>(
        self,
        work: impl FnOnce(Arc<BlockPool>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let (pool, _warning) = self.healthy()?;
        blocking(move || work(pool)).await
    }
}

fn store(spec: &Pool, node: Uid, session: u64) -> Box<dyn Store> {
    match spec.driver {
        PoolDriver::Rbd => Box::new(Rbd::new(spec.uid, spec.path.display().to_string(), session, rbd_access)),
        _ => Box::new(Lvm::new(spec.uid, &spec.path, node, session)),
    }
}

/// Returns the advice for storage that does not answer.
pub(crate) const fn remedy(spec: &Pool) -> &'static str {
    match spec.driver {
        PoolDriver::Rbd => "check `ceph status`, the free space of Ceph, and the network",
        _ => "check the paths to the LUN with `multipath -ll` and `dmesg`",
    }
}

fn with_fd(fd: impl Into<OwnedFd>) -> (Empty, Vec<OwnedFd>) {
    (Empty {}, vec![fd.into()])
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        let code = if error.kind() == io::ErrorKind::WouldBlock { Code::Unavailable } else { Code::FailedPrecondition };
        Failure::new(code, error.to_string())
    })
}
