//! Task that owns this node's part of the group. It opens the store, runs openraft on it, and restarts both when the
//! store has failed.
//!
//! A disk error stops the openraft core. The machine is returned intact, the database is closed and opened again, and a
//! new core continues from the data on disk. No confirmed entry is lost, because confirmed entries are on disk.

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc, time::Duration};

use acp_base::Uid;
use openraft::{CommittedLeaderId, Config, EmptyNode, SnapshotPolicy};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};
use uuid::Uuid;

use crate::{
    applier::{Applier, Replica},
    elector::Elector,
    error::{BootstrapError, OpenError},
    network::{ConnectionFactory, Network},
    options::Options,
    serve::RunningCore,
    state_machine::Machine,
    status::{Role, Status, status_of},
    store::{Log, LogLocation, RecoveredState, Store},
    types::{Core, LogId, Membership, SnapshotMeta, Voter},
};

/// First delay before the store is opened again. The delay doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Maximum delay. It is short, so that the log works soon after an operator has freed disk space.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Time limit for one message of a snapshot. The last message is answered after the snapshot was installed.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(15);

/// Size of the part of a snapshot in one message, in bytes.
const SNAPSHOT_PIECE_BYTES: u64 = 256 << 10;

/// Maximum number of entries in one message. The log reader limits their size.
const MESSAGE_ENTRIES_MAX: u64 = 512;

/// Time limit for openraft to stop and to return the machine. At most one batch of entries has to be applied.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Request to the task.
pub(crate) enum NodeCommand {
    Bootstrap { image: Option<Vec<u8>>, done: oneshot::Sender<Result<(), BootstrapError>> },
    Forget { done: oneshot::Sender<Result<(), BootstrapError>> },
    End { done: oneshot::Sender<()> },
}

/// State of the task, as seen by others.
#[derive(Clone, Default)]
pub(crate) enum State {
    /// The store is open, and openraft is starting.
    Starting,
    /// Openraft is running.
    Running(RunningCore),
    /// The store has failed for this reason.
    Failed(String),
    #[default]
    Ended,
}

/// An open store with the data recovered from it.
pub(crate) type OpenStore = (Store, RecoveredState);

/// Task that owns this node's part of the group.
pub(crate) struct Node<M: Machine> {
    pub(crate) options: Arc<Options>,
    pub(crate) place: LogLocation,
    pub(crate) network: Network,
    pub(crate) replica: Option<Replica<M>>,
    pub(crate) orders: mpsc::Receiver<NodeCommand>,
    pub(crate) state: watch::Sender<State>,
    pub(crate) status: watch::Sender<Status>,
    /// Index of the last applied entry.
    pub(crate) applied: watch::Sender<u64>,
}

impl<M: Machine> Node<M> {
    /// Runs until it is told to stop.
    pub(crate) async fn run(mut self, first: OpenStore) {
        let mut opened: Result<OpenStore, OpenError> = Ok(first);
        let mut pause = PAUSE_MIN;
        loop {
            let began = Instant::now();
            let ended = match opened {
                Ok(opened) => self.serve(opened).await,
                Err(error) => ControlFlow::Continue(Some(error.to_string())),
            };
            match ended {
                ControlFlow::Break(()) => break,
                ControlFlow::Continue(None) => pause = PAUSE_MIN,
                ControlFlow::Continue(Some(reason)) => {
                    pause = if began.elapsed() > PAUSE_MAX { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
                    self.fail(reason);
                    if self.pause(pause).await.is_break() {
                        break;
                    }
                }
            }
            if self.replica.is_none() {
                self.fail("the state machine panicked while applying an entry; the service must be restarted".into());
                while self.pause(PAUSE_MAX).await.is_continue() {}
                break;
            }
            opened = Store::open(self.place.clone()).await;
        }
        self.state.send_replace(State::Ended);
        self.status.send_modify(|status| status.role = Role::Ended);
    }

    fn fail(&self, reason: String) {
        if !matches!(&*self.state.borrow(), State::Failed(before) if *before == reason) {
            tracing::error!(reason, "the log has failed; trying to open it until it works");
        }
        self.status.send_modify(|status| status.role = Role::Failed(reason.clone()));
        self.state.send_replace(State::Failed(reason));
    }

    /// Waits before the next attempt. In the meantime, requests are answered with an error.
    async fn pause(&mut self, pause: Duration) -> ControlFlow<()> {
        let reason = match &*self.state.borrow() {
            State::Failed(reason) => reason.clone(),
            State::Starting | State::Running(_) | State::Ended => String::new(),
        };
        let until = Instant::now() + pause;
        loop {
            let order = match tokio::time::timeout_at(until, self.orders.recv()).await {
                Err(_elapsed) => return ControlFlow::Continue(()),
                Ok(None) => return ControlFlow::Break(()),
                Ok(Some(order)) => order,
            };
            match order {
                NodeCommand::Bootstrap { done, .. } | NodeCommand::Forget { done } => {
                    send_result(done, Err(BootstrapError::Failed(reason.clone())));
                }
                NodeCommand::End { done } => {
                    send_result(done, ());
                    return ControlFlow::Break(());
                }
            }
        }
    }

    /// Runs openraft on an open store until it stops. Returns `Break` if the node must stop, `Continue(None)` if
    /// openraft must run again after a request, and `Continue(Some(reason))` after a failure.
    async fn serve(&mut self, (store, recovered): OpenStore) -> ControlFlow<(), Option<String>> {
        self.state.send_replace(State::Starting);
        let Some(mut replica) = self.replica.take() else { return ControlFlow::Continue(None) };
        if let Some((meta, image)) = &recovered.snapshot
            && meta.last_log_id > replica.applied
            && let Err(reason) = replica.restore(meta, image)
        {
            self.replica = Some(replica);
            store.close().await;
            return ControlFlow::Continue(Some(format!("the snapshot cannot be used: {reason}")));
        }
        if replica.applied > recovered.last.max(recovered.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id)) {
            self.replica = Some(replica);
            store.close().await;
            return ControlFlow::Continue(Some("the disk has lost entries that had been stored".into()));
        }
        {
            let mut heard = self.network.links.lock();
            (heard.group, heard.learns) = (recovered.group, recovered.learns);
            (heard.silent, heard.leader) = (false, None);
        }
        let me = Voter(self.options.node);
        let log = Log::new(store.clone(), &recovered, me);
        let is_large = Arc::new(Notify::new());
        let (applier, back) = Applier::lend(
            replica,
            store.clone(),
            self.options.snapshot_bytes,
            Arc::clone(&is_large),
            self.applied.clone(),
        );
        let lines = ConnectionFactory { network: self.network.clone(), durable: log.durable().clone() };
        let last_word = log.clone();
        let core = Core::new(me, Arc::new(self.config()), lines, log.clone(), applier).await;
        let (ended, order) = match core {
            Err(error) => (ControlFlow::Continue(Some(error.to_string())), None),
            Ok(core) => {
                let links = Arc::clone(&self.network.links);
                let desk = RunningCore { core, log, store: store.clone(), links, lease: self.options.lease };
                self.monitor_core(&desk, &is_large).await
            }
        };
        self.replica = match tokio::time::timeout(END_LIMIT, back).await {
            Ok(Ok(replica)) => Some(replica),
            Ok(Err(_)) | Err(_) => None,
        };
        let committed = last_word.committed();
        // If the store is already closed, it has stored this value itself.
        drop(store.send(Box::new(move |disk| disk.committed = committed)).await);
        let ended = self.finish(&store, order).await.unwrap_or(ended);
        store.close().await;
        ended
    }

    /// Monitors a running core. Returns the reason for which it was stopped, and the request that stopped it.
    async fn monitor_core(
        &mut self,
        desk: &RunningCore,
        is_large: &Notify,
    ) -> (ControlFlow<(), Option<String>>, Option<NodeCommand>) {
        let elector = Elector::new(desk.core.clone(), self.network.clone(), desk.log.clone(), &self.options);
        let mut elections = std::pin::pin!(elector.run());
        let (mut standing, mut numbers) = (desk.core.server_metrics(), desk.core.data_metrics());
        self.observe(desk);
        self.state.send_replace(State::Running(desk.clone()));
        // Update the status regularly, because the time since the last contact with a majority grows even without
        // events.
        let (age, heartbeat) = (self.options.status_age, self.options.heartbeat);
        let (mut elections_end, mut is_news, mut due) = (false, false, Instant::now() + heartbeat);
        let ended = loop {
            tokio::select! {
                changed = standing.changed() => {
                    if changed.is_err() {
                        let failed = desk.core.metrics().borrow().running_state.as_ref().err().map(ToString::to_string);
                        let reason = failed.unwrap_or_else(|| "the log stopped".into());
                        break (ControlFlow::Continue(Some(reason)), None);
                    }
                    self.observe(desk);
                    // The core publishes this change before its other metrics, so read them again a moment later.
                    (is_news, due) = (true, due.min(Instant::now() + age));
                }
                // If the core has stopped, the other channel is closed too.
                Ok(()) = numbers.changed(), if !is_news => (is_news, due) = (true, due.min(Instant::now() + age)),
                () = sleep_until(due) => {
                    (is_news, due) = (false, Instant::now() + heartbeat);
                    self.observe(desk);
                }
                // The log of a leader confirms entries before they are stored. So openraft does not notice a disk error
                // until its next request.
                reason = desk.log.durable().failed() => break (ControlFlow::Continue(Some(reason)), None),
                () = &mut elections, if !elections_end => elections_end = true,
                () = is_large.notified() => {
                    // The branch above handles a core that has stopped.
                    drop(desk.core.trigger().snapshot().await);
                }
                order = self.orders.recv() => match order {
                    None => break (ControlFlow::Break(()), None),
                    Some(NodeCommand::Bootstrap { done, .. }) if self.network.links.lock().group.is_some() => {
                        let group = self.network.links.lock().group.unwrap_or_else(|| Uid::from_u128(0));
                        send_result(done, Err(BootstrapError::Founded(group)));
                    }
                    Some(order) => break (ControlFlow::Continue(None), Some(order)),
                },
            }
        };
        if let Err(error) = desk.core.shutdown().await {
            tracing::warn!(%error, "the core of the log did not stop cleanly");
        }
        ended
    }

    /// Publishes the status of the core.
    fn observe(&self, desk: &RunningCore) {
        let metrics = desk.core.metrics().borrow().clone();
        let status = {
            let mut heard = self.network.links.lock();
            let membership = metrics.membership_config.membership();
            let configs = membership.get_joint_config().iter();
            heard.configs = configs.map(|voters| voters.iter().map(|voter| voter.0).collect::<BTreeSet<_>>()).collect();
            heard.learners = membership.learner_ids().map(|learner| learner.0).collect();
            status_of(&metrics, &heard, desk.log.committed(), self.options.node)
        };
        self.status.send_if_modified(|before| {
            let changed = *before != status;
            *before = status;
            changed
        });
    }

    /// Executes the request that required openraft to stop.
    async fn finish(&mut self, store: &Store, order: Option<NodeCommand>) -> Option<ControlFlow<(), Option<String>>> {
        match order? {
            NodeCommand::Bootstrap { image, done } => {
                self.state.send_replace(State::Starting);
                let founded = self.found(store, image).await;
                send_result(done, founded);
            }
            NodeCommand::Forget { done } => {
                self.state.send_replace(State::Starting);
                let forgotten = store.run(|disk| disk.forget()).await;
                if forgotten.is_ok()
                    && let Some(replica) = &mut self.replica
                {
                    (replica.applied, replica.membership) = (None, Membership::default());
                }
                send_result(done, forgotten.map_err(|error| BootstrapError::Failed(error.to_string())));
            }
            NodeCommand::End { done } => {
                store.clone().close().await;
                send_result(done, ());
                return Some(ControlFlow::Break(()));
            }
        }
        None
    }

    /// Writes the first snapshot of a group that consists only of this node. It has index 0, before all entries, and
    /// contains the membership. So nodes that join later always start with a snapshot, and not with the previous state
    /// of their machine.
    async fn found(&mut self, store: &Store, image: Option<Vec<u8>>) -> Result<(), BootstrapError> {
        let replica = self.replica.as_mut().ok_or(BootstrapError::Ended)?;
        let voters = BTreeSet::from([Voter(self.options.node)]);
        let first = LogId::new(CommittedLeaderId::new(0, Voter(self.options.node)), 0);
        let membership = openraft::Membership::<Voter, EmptyNode>::new(vec![voters], ());
        let meta = SnapshotMeta {
            last_log_id: Some(first),
            last_membership: Membership::new(Some(first), membership),
            snapshot_id: Uuid::now_v7().simple().to_string(),
        };
        let image = match image {
            Some(image) => image,
            None => replica.machine.image()(),
        };
        replica.restore(&meta, &image).map_err(BootstrapError::Image)?;
        let group = Uid::from(Uuid::now_v7());
        let written = store.run(move |disk| disk.begin_with(group, &meta, &image, &[])).await;
        if let Err(error) = written {
            (replica.applied, replica.membership) = (None, Membership::default());
            return Err(BootstrapError::Failed(error.to_string()));
        }
        tracing::info!(%group, "created a group");
        Ok(())
    }

    fn config(&self) -> Config {
        let options = &self.options;
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Config {
            cluster_name: "acp".into(),
            // The elector handles elections and heartbeats. The remaining timeouts limit the answers to a leader and to
            // a candidate, and define the lease.
            enable_elect: false,
            enable_heartbeat: false,
            heartbeat_interval: ms(options.lease * 9 / 10),
            election_timeout_min: ms(options.lease * 19 / 20),
            election_timeout_max: ms(options.lease),
            install_snapshot_timeout: ms(SNAPSHOT_LIMIT),
            snapshot_max_chunk_size: SNAPSHOT_PIECE_BYTES,
            max_payload_entries: MESSAGE_ENTRIES_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_entries),
            max_in_snapshot_log_to_keep: options.entries_kept,
            replication_lag_threshold: options.snapshot_entries.saturating_mul(2),
            ..Config::default()
        }
    }
}

/// Opens the store for the first time.
pub(crate) async fn open(place: &LogLocation) -> Result<OpenStore, OpenError> {
    Store::open(place.clone()).await
}

/// Sends the result. The receiver may no longer exist.
fn send_result<T>(done: oneshot::Sender<T>, answer: T) {
    if done.send(answer).is_err() {
        tracing::debug!("the requester no longer waits for the result");
    }
}
