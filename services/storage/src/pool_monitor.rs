//! Monitor of a pool: keeps the unit of its worker running, scans the pool, and reports its state to the service.
//!
//! **Invariant**: a worker that does not answer in time is replaced. A worker that answers with a failure keeps running.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_storage::{Verdict, judge, overlap};
use acp_io_daemon::Context;
use acp_io_rpc::{Helper, Unit, while_passing};
use acp_wire_api::{
    block_store::{Check, CheckRequest},
    framework::SpawnUnitRequest,
    worker::{Scan, ScanReply, ScanRequest},
};
use acp_wire_model::pool::PoolDriver;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    Config, block_store, metrics,
    persist::Records,
    thin_pool::{self, ThinSpace},
    view::{PoolView, SHORT_INTERVAL, View, id},
    worker::Pool,
};

/// Returns the template of a pool's worker. Only workers that mount a file system have the capability to do so.
pub(crate) const fn template(driver: PoolDriver) -> &'static str {
    match driver {
        PoolDriver::Directory | PoolDriver::Lvm | PoolDriver::Rbd | PoolDriver::Mirror => "storage-worker",
        PoolDriver::Btrfs | PoolDriver::Nfs | PoolDriver::Zfs | PoolDriver::LvmThin | PoolDriver::Cephfs => {
            "storage-mount"
        }
    }
}

fn parameters(pool: &Pool) -> Result<SpawnUnitRequest, Failure> {
    let pool = serde_json::to_string(pool)
        .map_err(|error| Failure::internal(format!("cannot read the request to the worker: {error}")))?;
    Ok(SpawnUnitRequest {
        environment: BTreeMap::from([(Pool::VARIABLE.to_owned(), pool)]),
        ..SpawnUnitRequest::default()
    })
}

/// Maximum number of queued scan requests. All requests that arrive during a scan are answered by the next one.
const REQUESTS_MAX: usize = 64;

/// Time after which a pool that waits for LVM counts as failed. Creating one on a hard disk takes half of it.
const LVM_PATIENCE: Duration = Duration::from_secs(45);

/// The same for a node that joins a pool on block storage. sanlock takes 20 s on the first node, and then on the others.
const JOIN_PATIENCE: Duration = Duration::from_secs(120);

/// Interval of the checks whether it has joined.
const START_POLL: Duration = Duration::from_millis(250);

/// Requests scans from a monitor.
#[derive(Clone, Debug)]
pub(crate) struct PoolMonitorHandle(mpsc::Sender<oneshot::Sender<()>>, mpsc::Sender<ResetReply>);

/// Gets the reason if a pool has not begun again.
type ResetReply = oneshot::Sender<Result<(), String>>;

impl PoolMonitorHandle {
    /// Scans the pool, and returns when the result is published. Returns immediately if the monitor has stopped.
    pub(crate) async fn look(&self) {
        let (done, is_done) = oneshot::channel();
        if self.0.send(done).await.is_ok() && is_done.await.is_err() {
            tracing::debug!("the monitor of a pool stopped before it had scanned the pool");
        }
    }

    /// Treats the pool as a new one for one scan, and returns when the result is published.
    pub(crate) async fn reset(&self) -> Result<(), String> {
        let (reply, result) = oneshot::channel();
        // Without a monitor, the reply is dropped.
        drop(self.1.send(reply).await);
        result.await.unwrap_or_else(|_dropped| Err("it was changed meanwhile; try again".to_owned()))
    }

    /// Requests a scan without waiting for it.
    pub(crate) fn suspect(&self) {
        let (done, _nobody_waits) = oneshot::channel();
        if self.0.try_send(done).is_err() {
            tracing::trace!("a scan of the pool is already pending");
        }
    }
}

/// Result of a scan.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) pool: Uid,
    pub(crate) result: Result<Arc<ScanReply>, String>,
    /// Notified when the result is published.
    pub(crate) published: oneshot::Sender<()>,
}

/// Reason why a scan failed.
#[derive(Debug)]
enum ScanError {
    /// The worker cannot be started.
    Unstarted(Failure),
    /// The worker answered with a failure.
    Refused(Failure),
    /// The worker does not answer.
    Hung(Failure),
}

/// Monitor of a pool.
#[derive(Debug)]
pub(crate) struct PoolMonitor {
    pub(crate) config: Config,
    pub(crate) context: Context,
    pub(crate) records: Records,
    pub(crate) pool: Pool,
    /// View of the service, with the other pools of the node.
    pub(crate) view: watch::Receiver<View>,
    pub(crate) findings: mpsc::Sender<Finding>,
    /// Cancelled when the pool is no longer declared.
    pub(crate) removed: CancellationToken,
    /// Cancelled when this monitor has stopped.
    pub(crate) ended: CancellationToken,
    /// Cancelled when the previous monitor of this pool has stopped. Its worker must be gone first.
    pub(crate) predecessor: Option<CancellationToken>,
}

impl PoolMonitor {
    /// Starts the task of the monitor.
    pub(crate) fn start(self) -> PoolMonitorHandle {
        let (requests, incoming) = mpsc::channel(REQUESTS_MAX);
        let (context, (resets, incoming_resets)) = (self.context.clone(), mpsc::channel(1));
        context.tasks.spawn("pool monitor", self.run(incoming, incoming_resets));
        PoolMonitorHandle(requests, resets)
    }

    async fn run(self, mut incoming: mpsc::Receiver<oneshot::Sender<()>>, mut resets: mpsc::Receiver<ResetReply>) {
        let _ended = self.ended.clone().drop_guard();
        let (drain, removed) = (self.context.drain.clone(), self.removed.clone());
        tokio::select! {
            () = drain.cancelled() => {}
            () = self.keep(&mut incoming, &mut resets) => {}
            () = removed.cancelled() => self.remove_units().await.unwrap_or_else(|failure| {
                tracing::warn!(pool = %self.pool.uid, reason = %failure, "cannot stop the worker of a removed pool; it may still run");
            }),
        }
    }

    async fn keep(&self, incoming: &mut mpsc::Receiver<oneshot::Sender<()>>, resets: &mut mpsc::Receiver<ResetReply>) {
        if let Some(predecessor) = &self.predecessor {
            predecessor.cancelled().await;
        }
        // Overlapping directories can be detected only when all pools are known.
        if self.view.clone().wait_for(|view| view.is_synced).await.is_err() {
            return;
        }
        let (mut is_spawned, mut first) = (false, None);
        let mut pause = self.config.retry_pause();
        let (mut waiting, mut helper) = (Vec::new(), self.helper());
        loop {
            while self.is_unmounted_mirror() {
                // A failover must not wait for the start of the worker.
                is_spawned = self.spawn_unit().await.is_ok();
                waiting.clear();
                waiting.extend(incoming.recv().await);
            }
            let looked = self.look(&mut is_spawned, helper.as_mut()).await;
            let interval = match &looked {
                Ok(scan) if scan.stats.free_bytes == 0 || self.is_new(&mut first) => {
                    SHORT_INTERVAL.min(self.config.scan_interval())
                }
                Ok(_) => self.config.scan_interval(),
                Err(_) => pause,
            };
            pause = match &looked {
                Ok(_) => self.config.retry_pause(),
                Err(_) => (pause * 2).min(self.config.scan_interval()),
            };
            let is_hung = matches!(looked, Err(ScanError::Hung(_)));
            self.say(looked.map_err(|problem| self.sentence(&problem)), &mut waiting).await;
            if is_hung {
                is_spawned = false;
                // Publish the failure first: it takes time to stop a hung worker, and callers must not see a ready pool meanwhile.
                metrics::worker_replaced();
                if let Err(failure) = self.unit().remove().await {
                    self.say(Err(format!("its worker cannot be stopped: {failure}")), &mut waiting).await;
                }
            }
            let next = Instant::now() + interval;
            // After a worker was replaced, wait for the whole pause, regardless of any requests: replacing a worker is expensive.
            let is_open = is_spawned;
            tokio::select! {
                () = sleep_until(next) => {}
                Some(request) = incoming.recv(), if is_open => waiting.push(request),
                // The caller may have given up.
                Some(reply) = resets.recv() => drop(reply.send(self.reset(&mut is_spawned, helper.as_mut()).await)),
            }
            while let Ok(request) = incoming.try_recv() {
                waiting.push(request);
            }
        }
    }

    /// Scans the pool as if it had never been prepared. After a failure, an empty directory is refused again.
    async fn reset(&self, is_spawned: &mut bool, helper: Option<&mut Helper>) -> Result<(), String> {
        // The worker has a record of its own.
        self.unit().erase().await.map_err(|failure| format!("its worker cannot be stopped: {failure}"))?;
        *is_spawned = false;
        let was_prepared = self.records.is_prepared(self.pool.uid);
        self.records.forget_pool(self.pool.uid);
        match self.look(is_spawned, helper).await {
            Ok(scan) => {
                self.say(Ok(scan), &mut Vec::new()).await;
                Ok(())
            }
            Err(problem) => {
                let reason = self.sentence(&problem);
                if was_prepared {
                    self.records.set_prepared(self.pool.uid);
                }
                *is_spawned = false;
                self.unit()
                    .remove()
                    .await
                    .map_err(|failure| format!("{reason}; its worker cannot be stopped: {failure}"))?;
                Err(reason)
            }
        }
    }

    fn is_unmounted_mirror(&self) -> bool {
        self.view.borrow().pools.get(&id(self.pool.uid)).is_some_and(PoolView::is_unmounted_mirror)
    }

    /// Returns the free space of the local pool below a mirror, including its reserve.
    fn space_below_mirror(&self) -> Option<u64> {
        let view = self.view.borrow();
        let local = view.pools.get(&view.mirrors.get(&self.pool.uid)?.system.mirror.local_pool)?;
        let scan = crate::slots::ready_scan(&local.status)?;
        Some(if scan.is_full { 0 } else { scan.stats.free_bytes + local.kept.reserve_bytes.0 })
    }

    /// Returns whether the shared pool is so new that reports of the other nodes may still be missing.
    fn is_new(&self, first: &mut Option<Instant>) -> bool {
        self.pool.shared && first.get_or_insert_with(Instant::now).elapsed() <= SHORT_INTERVAL * 2
    }

    async fn say(&self, result: Result<Arc<ScanReply>, String>, waiting: &mut Vec<oneshot::Sender<()>>) {
        let (published, is_published) = oneshot::channel();
        let finding = Finding { pool: self.pool.uid, result, published };
        if self.findings.send(finding).await.is_err() || is_published.await.is_err() {
            tracing::debug!(pool = %self.pool.uid, "the state of the pool was not published, because the service has stopped");
        }
        for waiter in waiting.drain(..) {
            if waiter.send(()).is_err() {
                tracing::trace!("the caller no longer waits for the scan");
            }
        }
    }

    /// Scans the pool once, and starts its worker if necessary.
    async fn look(&self, is_spawned: &mut bool, helper: Option<&mut Helper>) -> Result<Arc<ScanReply>, ScanError> {
        self.is_apart().map_err(ScanError::Refused)?;
        let thin = match helper {
            Some(helper) => Some(self.thin_space(helper).await.map_err(ScanError::Refused)?),
            None => None,
        };
        let warning = thin.as_ref().map(|thin| thin.warning.clone()).unwrap_or_default();
        self.check_block_store().await.map_err(ScanError::Refused)?;
        if !*is_spawned {
            self.spawn_unit().await.map_err(ScanError::Unstarted)?;
            *is_spawned = true;
        }
        let worker = self.context.client.instance(template(self.pool.driver), &self.pool.uid.simple());
        let reserved = self.view.borrow().reserved_in(self.pool.uid);
        let thin_free_bytes = thin.as_ref().map(|thin| thin.free_bytes).or_else(|| self.space_below_mirror());
        let request = ScanRequest { thin_free_bytes, reserved };
        let scanned = worker.deadline(self.config.scan_limit(self.pool.driver)).call::<Scan>(request).await;
        let failure = match scanned {
            Ok(scan) => {
                self.records.set_prepared(self.pool.uid);
                let warning = if warning.is_empty() { scan.warning.clone() } else { warning };
                return Ok(Arc::new(ScanReply { warning, ..scan }));
            }
            Err(failure) => failure,
        };
        Err(match judge(Some(failure.code)) {
            Verdict::Refused | Verdict::Ready => ScanError::Refused(failure),
            Verdict::Hung => ScanError::Hung(failure),
        })
    }

    /// Prepares the thin pool. A slow command of LVM is reported but not killed, because it may have suspended a device.
    async fn thin_space(&self, helper: &mut Helper) -> Result<ThinSpace, Failure> {
        let pool = Pool { is_prepared: self.records.is_prepared(self.pool.uid), ..self.pool.clone() };
        let node = self.context.node_uid().ok_or_else(|| Failure::unavailable("this node does not know its ID yet"))?;
        let request = (pool, node);
        let mut reply = pin!(helper.call(&request, thin_pool::LIMIT));
        if let Ok(reply) = timeout(LVM_PATIENCE, &mut reply).await {
            return reply;
        }
        let reason =
            "waiting for LVM, which may be checking the thin pool; if this lasts, check its disks with `dmesg`";
        self.say(Err(reason.to_owned()), &mut Vec::new()).await;
        reply.await
    }

    /// Starts the helper of a pool on block storage, and waits until this node has joined the pool.
    async fn check_block_store(&self) -> Result<(), Failure> {
        let Some(unit) = self.block_store() else { return Ok(()) };
        // A change of the limits must not restart it, because joining again is slow.
        let pool = Pool {
            reserve_bytes: acp_base::ByteSize(0),
            provision_max_percent: None,
            only_joins: false,
            ..self.pool.clone()
        };
        unit.ensure(parameters(&pool)?).await?;
        let server = self.context.client.instance(block_store::TEMPLATE, &self.pool.uid.simple());
        let may_create = !self.pool.only_joins && !self.records.is_prepared(self.pool.uid);
        let check = || server.call::<Check>(CheckRequest { may_create });
        while_passing(Instant::now() + JOIN_PATIENCE, START_POLL, "the helper of a pool", check).await.map(drop)
    }

    fn block_store(&self) -> Option<Unit> {
        self.pool
            .driver
            .is_block()
            .then(|| Unit::new(&self.context.client, block_store::TEMPLATE, self.pool.uid.simple()))
    }

    fn helper(&self) -> Option<Helper> {
        let unit = Unit::new(&self.context.client, thin_pool::TEMPLATE, self.pool.uid.simple());
        (self.pool.driver == PoolDriver::LvmThin).then(|| Helper::new(unit))
    }

    async fn remove_units(&self) -> Result<(), Failure> {
        let removed = self.unit().remove().await;
        // A changed pool gets a new monitor, and keeps its helper.
        let is_declared = self.view.borrow().pools.iter().any(|(_name, pool)| pool.uid == self.pool.uid);
        if let Some(server) = self.block_store().filter(|_server| !is_declared) {
            server.remove().await?;
        }
        let Some(mut helper) = self.helper() else { return removed };
        helper.stop().await.and(removed)
    }

    /// Checks that the directory does not overlap with that of an older pool. Otherwise the pools would treat each other's files as their
    /// own.
    fn is_apart(&self) -> Result<(), Failure> {
        let (view, own) = (self.view.borrow(), self.pool.path.to_string_lossy());
        let mut older = view.pools.iter().filter(|(_, other)| other.uid < self.pool.uid);
        match older.find(|(_, other)| overlap(&other.path(), &own)) {
            None => Ok(()),
            Some((name, other)) => Err(Failure::precondition(format!(
                "its directory {own} overlaps with that of pool {name}, {}: choose another one",
                other.path()
            ))),
        }
    }

    /// Describes a problem for the status of the pool.
    fn sentence(&self, problem: &ScanError) -> String {
        let limit = self.config.scan_limit(self.pool.driver).as_secs();
        match problem {
            ScanError::Unstarted(failure) => format!("its worker cannot be started: {failure}"),
            ScanError::Refused(failure) if failure.code == Code::DataLoss && self.pool.driver.can_begin_again() => {
                format!(
                    "{}; to restore its data on a new disk: acpctl recover pool {} --on {}",
                    failure.message,
                    self.name(),
                    self.context.node()
                )
            }
            ScanError::Refused(failure) => failure.message.clone(),
            ScanError::Hung(failure) if failure.code != Code::DeadlineExceeded => {
                tracing::warn!(pool = %self.name(), reason = %failure, "restarting a worker that has stopped unexpectedly");
                "its worker has ended unexpectedly and is being restarted; guests continue to run".to_owned()
            }
            ScanError::Hung(failure) => {
                tracing::warn!(pool = %self.name(), reason = %failure, "replacing a worker that does not answer");
                match self.pool.driver {
                    PoolDriver::Cephfs => format!(
                        "Ceph has not answered for {limit} s: check `ceph status`; after the loss of a node, this lasts until \
                         Ceph has evicted it"
                    ),
                    PoolDriver::Lvm | PoolDriver::Rbd => {
                        format!("its storage has not answered for {limit} s: {}", block_store::remedy(&self.pool))
                    }
                    PoolDriver::Mirror => format!("its writes have waited for {limit} s; see: acpctl mirror list"),
                    PoolDriver::Nfs => format!(
                        "{} has not answered for {limit} s: check that the server runs and can be reached from this \
                         node; guests wait for it and then continue by themselves",
                        self.pool.path.display()
                    ),
                    PoolDriver::Directory | PoolDriver::Btrfs | PoolDriver::Zfs | PoolDriver::LvmThin => format!(
                        "its worker did not answer within {limit} s, for example because the file system hangs; it is \
                         being replaced"
                    ),
                }
            }
        }
    }

    /// Starts the worker's unit, or finds it running. A unit with other parameters is replaced.
    async fn spawn_unit(&self) -> Result<(), Failure> {
        let (unit, is_prepared) = (self.unit(), self.records.is_prepared(self.pool.uid));
        match unit.spawn(self.parameters(is_prepared)?).await {
            Err(failure) if matches!(failure.code, Code::AlreadyExists | Code::Conflict) => {}
            result => return result.map(drop),
        }
        // A worker that was started before its pool was prepared has prepared the pool itself, so it can stay.
        if is_prepared && unit.spawn(self.parameters(false)?).await.is_ok() {
            return Ok(());
        }
        unit.ensure(self.parameters(is_prepared)?).await.map(drop)
    }

    fn parameters(&self, is_prepared: bool) -> Result<SpawnUnitRequest, Failure> {
        parameters(&Pool { is_prepared, was_format_1: self.records.was_format_1(self.pool.uid), ..self.pool.clone() })
    }

    /// Returns the unit of the worker. It is named by the pool's uid, so a rename of the pool does not affect it.
    fn unit(&self) -> Unit {
        Unit::new(&self.context.client, template(self.pool.driver), self.pool.uid.simple())
    }

    /// Returns the current name of the pool, for the log.
    fn name(&self) -> Name {
        self.view.borrow().pools.name(&id(self.pool.uid))
    }
}
