//! Fake hub that is the only voter. It orders entries itself, and serves its log like the real hub.
//!
//! The state machine and the signing key are real. The log is in a file, so that it survives a restart of the tested
//! daemon. Raft, permissions and members are not simulated; they have their own tests.

mod log;
mod serve;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use acp_base::{Failure, Mutex, Name, Uid};
use acp_core_cdb::State;
use acp_io_daemon::Router;
use acp_io_pki::CheckpointKey;
use acp_wire_api::{
    Empty, Interface, Method,
    cluster::{Checkpoint, ControllerKey, FollowReply},
    hub::{
        Bootstrap, BootstrapReply, BootstrapRequest, Follow, GetQuorum, ProposalResult, Propose, ProposeReply,
        QuorumStatus, ReadIndex, ReadIndexReply, Retire,
    },
};
use acp_wire_model::entry::Action;
use tokio::sync::watch;

use self::log::Log;

/// Function of a test that changes replies to a follower. With `None`, the reply is dropped.
type Tamper = Box<dyn FnMut(FollowReply) -> Option<FollowReply> + Send>;

/// Hub with a single voter. It is cheap to clone. Clones refer to the same hub.
#[derive(Clone)]
pub struct HubStandIn {
    shared: Arc<Shared>,
}

struct Shared {
    log: Mutex<Log>,
    key: CheckpointKey,
    /// Reason for which the hub rejects changes; empty if it accepts them.
    degraded: Mutex<String>,
    tamper: Mutex<Option<Tamper>>,
    /// Whether a leader has prepared this hub to join its log.
    is_prepared: AtomicBool,
    /// Counter of changes, which notifies followers.
    changes: watch::Sender<u64>,
}

impl std::fmt::Debug for HubStandIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HubStandIn").finish_non_exhaustive()
    }
}

impl HubStandIn {
    /// Opens a hub with the log in this directory. In an empty directory, it has no log.
    ///
    /// # Panics
    /// If the directory cannot be used.
    pub fn open(directory: &Path) -> Self {
        std::fs::create_dir_all(directory).expect("a directory");
        let key = CheckpointKey::ensure(&directory.join("checkpoint.key")).expect("a key");
        let shared = Shared {
            log: Mutex::new(Log::open(&directory.join("stand-in.log"))),
            key,
            degraded: Mutex::default(),
            tamper: Mutex::default(),
            is_prepared: AtomicBool::new(false),
            changes: watch::Sender::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the interfaces of the hub.
    pub fn interfaces() -> Vec<Interface> {
        let mut interface = acp_wire_api::hub::interface();
        let names = [Bootstrap::NAME, Retire::NAME, Propose::NAME, ReadIndex::NAME, Follow::NAME, GetQuorum::NAME];
        interface.methods.retain(|method| names.contains(&method.name));
        vec![interface]
    }

    /// Returns the methods of the hub.
    pub fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<Bootstrap, _>(|hub, call| std::future::ready(hub.found(call.request)));
        routes.once::<Retire, _>(|hub, _call| {
            hub.shared.log.lock().forget();
            hub.shared.is_prepared.store(false, Ordering::Relaxed);
            hub.changed();
            std::future::ready(Ok(Empty {}))
        });
        routes.once::<Propose, _>(|hub, call| {
            let outcomes = call.request.entries.into_iter().map(|proposal| {
                let action = serde_json::from_value(proposal.action);
                match action {
                    Ok(action) => hub.order(&proposal.actor, &proposal.request, action),
                    Err(error) => Ok(malformed(&error)),
                }
            });
            let outcomes: Result<Vec<_>, _> = outcomes.collect();
            std::future::ready(outcomes.map(|outcomes| ProposeReply { outcomes }))
        });
        routes.once::<ReadIndex, _>(|hub, _call| {
            let index = hub.orders().map(|()| ReadIndexReply { index: hub.shared.log.lock().state().index() });
            std::future::ready(index)
        });
        routes.once::<GetQuorum, _>(|hub, _call| std::future::ready(hub.quorum()));
        routes.stream::<Follow, _>(|hub, call, sink| serve::follow(hub, call.request, sink));
        router
    }

    /// Returns the public key with which the hub signs.
    pub fn controller(&self, uid: Uid, name: &Name) -> ControllerKey {
        ControllerKey { uid, name: name.clone(), key: self.shared.key.public() }
    }

    /// Returns the applied state.
    pub fn state(&self) -> State {
        self.shared.log.lock().state().clone()
    }

    /// Orders an action.
    ///
    /// # Errors
    /// The hub is degraded or has no log.
    pub fn order(&self, actor: &str, request: &str, action: Action) -> Result<ProposalResult, Failure> {
        self.orders()?;
        let outcome = self.shared.log.lock().order(actor, request, action)?;
        self.changed();
        Ok(outcome)
    }

    /// Prepares the hub to join the log of a leader. It does not create its own log until it was retired.
    pub fn prepare(&self) {
        self.shared.is_prepared.store(true, Ordering::Relaxed);
    }

    /// Creates a log, like the method `Bootstrap`.
    ///
    /// # Errors
    /// The image is invalid.
    pub fn begin(&self, request: BootstrapRequest) -> Result<BootstrapReply, Failure> {
        self.found(request)
    }

    /// Creates a log with this initial state, like a recovery.
    ///
    /// # Panics
    /// If the state does not belong to a cluster.
    pub fn begin_with(&self, state: &State) {
        let image = state.image().expect("a state of a cluster").encode();
        self.shared.log.lock().begin(image).expect("its own image is readable");
        self.changed();
    }

    /// Replaces all entries with a snapshot, so that followers that are behind need the snapshot.
    ///
    /// # Panics
    /// If there is no log.
    pub fn compact(&self) {
        let state = self.state();
        self.begin_with(&state);
    }

    /// Rejects all changes from now on with this reason. An empty reason accepts them again.
    pub fn degrade(&self, reason: &str) {
        reason.clone_into(&mut self.shared.degraded.lock());
        self.changed();
    }

    /// Applies this function to all replies to followers.
    pub fn tamper(&self, tamper: impl FnMut(FollowReply) -> Option<FollowReply> + Send + 'static) {
        *self.shared.tamper.lock() = Some(Box::new(tamper));
        self.changed();
    }

    /// Signs this position as a controller.
    ///
    /// # Panics
    /// If signing fails.
    pub fn sign(&self, unsigned: Checkpoint) -> Checkpoint {
        let message = acp_core_cdb::checkpoint_message(&unsigned);
        let signature = self.shared.key.sign(&message).expect("a signature");
        Checkpoint { signature, ..unsigned }
    }

    fn found(&self, request: BootstrapRequest) -> Result<BootstrapReply, Failure> {
        if self.shared.is_prepared.load(Ordering::Relaxed) {
            return Err(Failure::precondition("this hub is about to have a part in another log"));
        }
        let mut log = self.shared.log.lock();
        match request.image {
            _ if log.state().identity().is_some() => {}
            Some(image) => {
                let image = acp_base::from_base64(&image).ok_or_else(|| Failure::invalid("image: no base64"))?;
                log.begin(image)?;
            }
            None => log.found(request.node, &request.name)?,
        }
        let identity = log.state().identity().cloned().ok_or_else(no_log)?;
        let epoch = log.state().epoch().map(|epoch| epoch.to_string()).unwrap_or_default();
        drop(log);
        self.changed();
        let controllers = vec![self.controller(request.node, &request.name)];
        Ok(BootstrapReply { cluster: identity.cluster, epoch, controllers })
    }

    fn quorum(&self) -> Result<QuorumStatus, Failure> {
        let log = self.shared.log.lock();
        let identity = log.state().identity().ok_or_else(no_log)?;
        Ok(QuorumStatus {
            node: identity.node_name.clone(),
            epoch: log.state().epoch().map(|epoch| epoch.to_string()).unwrap_or_default(),
            term: 1,
            leader: Some(identity.node_name.clone()),
            degraded: self.reason(),
            applied: log.state().index(),
            max_voters: 1,
            voters: Vec::new(),
        })
    }

    fn orders(&self) -> Result<(), Failure> {
        let reason = self.reason();
        if reason.is_empty() { Ok(()) } else { Err(Failure::unavailable(reason)) }
    }

    fn reason(&self) -> String {
        self.shared.degraded.lock().clone()
    }

    fn changed(&self) {
        self.shared.changes.send_modify(|count| *count += 1);
    }
}

fn no_log() -> Failure {
    Failure::precondition("this hub has no part in any log")
}

fn malformed(error: &serde_json::Error) -> ProposalResult {
    ProposalResult { index: 0, code: Some("InvalidArgument".to_owned()), refused: Some(error.to_string()) }
}
