//! Target node of a migration: prepares for the system, receives its disks and memory, and asks the log which node has
//! it.
//!
//! The source node's part is in `migration_source`. The owner task takes over a system that has arrived.
//!
//! **Invariants**: complete data is never deleted as long as the log can still give this node the system because of
//! this migration. Incomplete data is never used. Nothing that existed on this node before is written or deleted.

mod driver;
mod incoming;
mod parts;
mod preflight;
mod spec_change;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use acp_base::{ByteSize, Code, Failure, Mutex, Uid};
use acp_core_system::migration_target::{self, Action};
use acp_io_daemon::{Call, Caller, Context, Sink};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetReply, GetRequest, GetStatus},
    hypervisor::{
        CommitMigration, CommitMigrationRequest, FreezePart, FreezePartRequest, FreezePartWithMemory, Part,
        ReceiveSystem, ReceiveSystemReply, ReceiveSystemRequest, TransferPart, TransferPartRequest,
    },
};
use acp_wire_model::{Kind, system::SystemSpec};
use futures_util::future::BoxFuture;
use incoming::{Calls, ExpectedDisks, IncomingMigration, KeepCall, being_deleted, expected};
use tokio::{
    io::AsyncWriteExt as _,
    sync::{oneshot, watch},
};
use tokio_util::sync::CancellationToken;

use super::migration_stream::Traffic;
use crate::{
    guest::subject::Subject,
    host::accelerator::Verdict,
    operations::migration_stream::BUSY_RECEIVING,
    persist::{Record, Store},
    port::{Change, OwnerHandle},
};

/// Maximum number of systems that are received at the same time. Each has a QEMU, and they share the network.
const ARRIVALS_MAX: usize = 4;

/// Pause before a failed action is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// All systems that are being migrated to this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct IncomingMigrations {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    context: Context,
    owner: OwnerHandle,
    store: Store,
    verdict: watch::Receiver<Option<Verdict>>,
    live: Mutex<BTreeMap<Uid, Arc<IncomingMigration>>>,
}

impl IncomingMigrations {
    /// Continues the migrations that a restart of this service has interrupted.
    pub(crate) fn open(
        context: &Context,
        owner: OwnerHandle,
        store: Store,
        verdict: watch::Receiver<Option<Verdict>>,
        known: Vec<Record>,
    ) -> Self {
        let shared = Shared { context: context.clone(), owner, store, verdict, live: Mutex::default() };
        let arrivals = Self { shared: Arc::new(shared) };
        for record in known {
            let (arrival, calls) =
                IncomingMigration::new(record, None, ExpectedDisks::default(), CancellationToken::new());
            let (own, arrival) = (arrivals.clone(), Arc::new(arrival));
            arrivals.shared.live.lock().insert(arrival.uid, Arc::clone(&arrival));
            arrivals.spawn(async move { own.recover(&arrival, calls).await });
        }
        arrivals
    }

    /// Returns whether a system is being migrated to this node. If so, wakes up its driver, since the log has news
    /// about the system.
    pub(crate) fn has(&self, system: Uid) -> bool {
        let arrival = self.shared.live.lock().get(&system).cloned();
        if let Some(arrival) = &arrival {
            arrival.told.notify_one();
        }
        arrival.is_some()
    }

    /// Returns the memory sizes of the guests that are being migrated to this node. Their memory is allocated only as
    /// it arrives.
    pub(crate) fn memory(&self) -> Vec<(Uid, ByteSize)> {
        self.shared.live.lock().values().filter_map(|arrival| Some((arrival.uid, arrival.memory?))).collect()
    }

    /// Lists the huge pages of the guests that are being migrated to this node.
    pub(crate) fn huge_memory(&self) -> Vec<(Uid, ByteSize)> {
        self.shared.live.lock().values().map(|arrival| (arrival.uid, arrival.huge_memory)).collect()
    }

    /// Replies with the obstacles of a migration. If there are none and the request contains disks, prepares for the
    /// system, and keeps the received data as long as the call is open.
    pub(crate) async fn receive(
        self,
        call: Call<ReceiveSystem>,
        sink: Sink<ReceiveSystem>,
    ) -> Result<ReceiveSystemReply, Failure> {
        let from = call.caller.node();
        let request = call.request;
        let declared = self.declared(&request, from).await?;
        let object = &declared.object;
        let unreadable = |error| Failure::internal(format!("the spec of {} cannot be read: {error}", object.name));
        let spec: SystemSpec = object.spec_as().map_err(unreadable)?;
        let obstacles = self.obstacles(&request, object, &spec).await?;
        let Some(disks) = request.disks.clone().filter(|_| obstacles.is_empty()) else {
            return Ok(ReceiveSystemReply { obstacles, is_ready: false });
        };
        let record = expected(&request, object, spec, &disks)?;
        let (here, released) = (self.here().await?, CancellationToken::new());
        let mut additions = acp_core_system::additions::Additions::from_ids(&request.additions);
        if let Some(guest) = &request.machine {
            (additions.cpu_flags, additions.disk_generation) = (guest.cpu_features.clone(), guest.disk_generation);
        }
        let parts = ExpectedDisks {
            sizes: disks,
            bases: request.bases.unwrap_or_default(),
            has_snapshots: request.has_snapshots,
            additions,
        };
        let (arrival, calls) = self.begin(record, from, parts, released.clone())?;
        let _caller = released.drop_guard();
        let (ready, is_ready) = oneshot::channel();
        let (own, coming) = (self.clone(), Arc::clone(&arrival));
        self.spawn(async move {
            let record = Change::Comes(Box::new(coming.record().clone()));
            if let Err(failure) = own.shared.owner.persist(coming.uid, record).await {
                // The caller may have ended the call.
                drop(ready.send(Err(failure)));
                // The record may have been written despite the failure.
                return own.settle(&coming).await;
            }
            let machine = migration_target::MigrationTarget::new(here, request.version);
            own.drive(&coming, (machine, Action::MakeRoom), calls, Some(ready)).await;
        });
        is_ready.await.map_err(|_dropped| Failure::unavailable("the hypervisor is ending"))??;
        sink.send(ReceiveSystemReply { obstacles, is_ready: true }).await?;
        // The source ends its job after this reply, so that the user finds the guest running.
        arrival.over.cancelled().await;
        Ok(ReceiveSystemReply { obstacles: Vec::new(), is_ready: true })
    }

    /// Connects the source with the QEMU that receives the system.
    pub(crate) async fn connect_stream(
        self,
        call: Call<TransferPart>,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> BoxFuture<'static, ()> + Send), Failure> {
        let TransferPartRequest { system, part, channels } = call.request;
        let arrival = self.find(system, &call.caller)?;
        let way = match part {
            Part::Frozen => self.disk_stream(&arrival).await?,
            Part::Disk => {
                self.clone().expect_guest(&arrival).await?;
                self.disk_stream(&arrival).await?
            }
            Part::Memory => self.memory_stream(&arrival, channels).await?,
            Part::MemoryChannel => {
                arrival.channels.lock().pop().ok_or_else(|| Failure::invalid("part: all channels are connected"))?
            }
        };
        Ok((Empty {}, move |stream: UpgradedStream| -> BoxFuture<'static, ()> {
            // A QEMU that waits for a channel does not even end on request.
            Box::pin(async move {
                let joined = crate::operations::migration_stream::join(stream, way, Traffic::new());
                let _ended = arrival.closing.run_until_cancelled(joined).await;
            })
        }))
    }

    /// Creates a snapshot of a disk from the data received so far.
    pub(crate) async fn freeze(self, call: Call<FreezePart>) -> Result<Empty, Failure> {
        let FreezePartRequest { system, disk, label } = call.request;
        let arrival = self.find(system, &call.caller)?;
        if label.system != system {
            return Err(Failure::invalid("label: it belongs to another system"));
        }
        self.freeze_disk(&arrival, &disk, &label, None).await?;
        Ok(Empty {})
    }

    /// Does the same for a snapshot with memory.
    pub(crate) fn freeze_with_memory(
        self,
        call: Call<FreezePartWithMemory>,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> BoxFuture<'static, ()> + Send + use<>), Failure> {
        let FreezePartRequest { system, disk, label } = call.request;
        let arrival = self.find(system, &call.caller)?;
        if label.system != system {
            return Err(Failure::invalid("label: it belongs to another system"));
        }
        Ok((Empty {}, move |mut stream: UpgradedStream| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                match arrival
                    .closing
                    .run_until_cancelled(self.freeze_disk(&arrival, &disk, &label, Some(&mut stream)))
                    .await
                {
                    // The source fails without this answer.
                    Some(Ok(())) => drop(stream.write_u8(1).await.and(stream.shutdown().await)),
                    Some(Err(failure)) => tracing::warn!(%system, %failure, "cannot store a snapshot with memory"),
                    None => {}
                }
            })
        }))
    }

    /// Stores that all data has arrived. After that, the log may give the system to this node.
    pub(crate) async fn keep(self, call: Call<CommitMigration>) -> Result<Empty, Failure> {
        let CommitMigrationRequest { system, version } = call.request;
        let arrival = self.find(system, &call.caller)?;
        self.check_disks(&arrival.known()?, version).await?;
        let (reply, kept) = oneshot::channel();
        arrival.keep.send(KeepCall { version, reply }).await.map_err(|_closed| being_deleted())?;
        kept.await.map_err(|_dropped| being_deleted())??;
        Ok(Empty {})
    }

    /// Returns the system's declaration. Refuses callers other than the node that has the system.
    async fn declared(&self, request: &ReceiveSystemRequest, from: Option<Uid>) -> Result<GetReply, Failure> {
        let declared = self.look(request.system, Some(request.version)).await?;
        let object = &declared.object;
        if object.version != request.version {
            let text = format!("system {} was changed meanwhile: try again", object.name);
            return Err(Failure::new(Code::Conflict, text));
        }
        if from.is_some() && from == declared.node {
            return Ok(declared);
        }
        let node = object.spec["node"].as_str().unwrap_or_default();
        let text = format!("system {} is on {node}, and only that node can give it away", object.name);
        Err(Failure::new(Code::PermissionDenied, text))
    }

    /// Returns the ID of this node.
    async fn here(&self) -> Result<Uid, Failure> {
        Ok(self.shared.context.client.service("cluster").call::<GetStatus>(Empty {}).await?.node_uid)
    }

    /// Returns the system from the local replica, after that has reached `min_index`.
    async fn look(&self, system: Uid, min_index: Option<u64>) -> Result<GetReply, Failure> {
        self.get(system, min_index, false).await
    }

    async fn get(&self, system: Uid, min_index: Option<u64>, linearizable: bool) -> Result<GetReply, Failure> {
        let request = GetRequest {
            min_index,
            linearizable,
            local: Some(true),
            uids: true,
            ..GetRequest::of(Kind::System, system)
        };
        self.shared.context.client.service("cluster").call::<Get>(request).await
    }

    fn begin(
        &self,
        record: Record,
        from: Option<Uid>,
        parts: ExpectedDisks,
        released: CancellationToken,
    ) -> Result<(Arc<IncomingMigration>, Calls), Failure> {
        let mut live = self.shared.live.lock();
        if live.len() >= ARRIVALS_MAX || live.contains_key(&record.uid) {
            let text = format!("{} systems are being migrated to this node: wait for them", live.len());
            return Err(Failure::new(Code::ResourceExhausted, text).busy_with(BUSY_RECEIVING));
        }
        let (arrival, calls) = IncomingMigration::new(record, from, parts, released);
        let arrival = Arc::new(arrival);
        live.insert(arrival.uid, Arc::clone(&arrival));
        Ok((arrival, calls))
    }

    /// Finds a system that is being migrated from the caller's node.
    fn find(&self, system: Uid, caller: &Caller) -> Result<Arc<IncomingMigration>, Failure> {
        let found = self.shared.live.lock().get(&system).filter(|arrival| arrival.from == caller.node()).cloned();
        found.ok_or_else(|| Failure::not_found("this system is not being migrated to this node"))
    }

    /// Ends an incoming migration. From now on, the owner task handles changes of the system.
    pub(crate) fn forget(&self, system: Uid) {
        let socket = self.socket(system);
        if let Err(error) = std::fs::remove_file(&socket)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %socket.display(), %error, "cannot remove a socket");
        }
        let arrival = self.shared.live.lock().remove(&system);
        if let Some(arrival) = arrival {
            arrival.over.cancel();
        }
    }

    /// Path of the socket at which the system's QEMU accepts connections for disks.
    fn socket(&self, system: Uid) -> PathBuf {
        crate::guest::effects::disk_server::socket(&self.shared.context.paths.state, system)
    }

    fn aside(&self, record: &Record) -> Subject {
        Subject {
            is_held: false,
            disk_generation: record.runtime.disk_generation.unwrap_or_default(),
            uid: record.uid,
            name: record.name.clone(),
            spec: record.spec.clone(),
            made: record.made.clone(),
            memory: self.shared.store.memory(record.uid),
            reverts: None,
            replicas: Vec::new(),
            verdict: self.shared.verdict.clone(),
        }
    }

    /// Runs a task until the service drains. After a restart, the migration continues from its record.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.shared.context.spawn("arrival of a system", work);
    }
}
