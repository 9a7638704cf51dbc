//! Finds services by name, on this node or another one, and reuses their connections.

use acp_base::Uid;
use acp_wire_api::delegation::JobAccess;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use acp_base::Name;
use acp_io_varlink::current_request;
use acp_wire_api::agent::AgentStatus;
use tokio::sync::OnceCell;

use crate::{
    CallTrace, ServiceClient,
    idle::IdlePool,
    remote::Remote,
    route::{Key, Route, Secret},
    trace::Sink,
};

/// Client that calls services by name. It is cheap to clone. Clones share their idle connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    request_id: Option<Arc<str>>,
    node: Option<Name>,
    key: Option<Key>,
    pub(crate) sink: Option<Sink>,
    pub(crate) is_planning: bool,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) run_dir: PathBuf,
    /// Transport that replaces all sockets, for a caller outside the cluster.
    pub(crate) remote: Option<Arc<dyn Remote>>,
    pub(crate) idle: IdlePool,
    /// Name of this node, once it is known.
    here: OnceLock<Name>,
    /// Path of the API key of this node's root user, once it was looked up.
    pub(crate) root_key_path: OnceCell<PathBuf>,
    next_id: AtomicU64,
}

impl Shared {
    pub(crate) fn here(&self) -> Option<&Name> {
        self.here.get()
    }

    pub(crate) fn set_here(&self, node: Name) {
        self.here.get_or_init(|| node);
    }
}

impl Client {
    /// Creates a client for the sockets in `run_dir`, with the caller's own rights. It does not connect before the
    /// first call.
    pub fn new(run_dir: impl Into<PathBuf>) -> Self {
        Self::build(run_dir.into(), None)
    }

    /// Creates a client for a caller outside the cluster, with an API key or a session token. "This node" is then the
    /// node that the transport connects to.
    pub fn remote(remote: Arc<dyn Remote>, secret: &str) -> Self {
        Self::build(PathBuf::new(), Some(remote)).with_key(secret)
    }

    /// Returns whether the caller is outside the cluster.
    pub fn is_remote(&self) -> bool {
        self.shared.remote.is_some()
    }

    fn build(run_dir: PathBuf, remote: Option<Arc<dyn Remote>>) -> Self {
        let shared = Shared {
            run_dir,
            remote,
            idle: IdlePool::default(),
            here: OnceLock::new(),
            root_key_path: OnceCell::new(),
            next_id: AtomicU64::new(1),
        };
        Self { shared: Arc::new(shared), request_id: None, node: None, key: None, sink: None, is_planning: false }
    }

    /// Returns a client whose calls carry this request ID. Without it, calls carry the ID of the request that the
    /// current task is processing.
    #[must_use]
    pub fn with_request_id(&self, id: &str) -> Self {
        Self { request_id: Some(id.into()), ..self.clone() }
    }

    /// Returns a client whose calls are executed on this node. With `None`, calls are executed on the node on which the
    /// client runs, and calls to a service that exists once in the cluster go to the node of that service.
    #[must_use]
    pub fn on(&self, node: Option<&Name>) -> Self {
        Self { node: node.cloned(), ..self.clone() }
    }

    /// Returns a client whose calls have the rights of the API key with this secret, also on this node.
    #[must_use]
    pub fn with_key(&self, secret: &str) -> Self {
        self.with_key_from(secret, None)
    }

    /// Does the same for a caller at this address, which the audit log shows. Only `api` and `webapi` may name one.
    #[must_use]
    pub fn with_key_from(&self, secret: &str, from: Option<std::net::IpAddr>) -> Self {
        Self { key: Some(Key::Always(Secret::presented(secret, from))), ..self.clone() }
    }

    /// Returns a client whose calls to other nodes have the rights of root's API key. Calls on this node have the
    /// caller's own rights. The key was created on this node when it joined the cluster. A caller who may not read the
    /// key calls with the rights of the node, which are few.
    #[must_use]
    pub fn with_root_key(&self) -> Self {
        Self { key: Some(Key::RootElsewhere), ..self.clone() }
    }

    /// For the orchestrator: returns a client whose calls have the rights of the caller with this handle.
    #[must_use]
    pub fn on_behalf(&self, handle: Uid) -> Self {
        Self { key: Some(Key::Handle(handle)), ..self.clone() }
    }

    /// For the orchestrator: returns a client whose calls have the rights of a job.
    #[must_use]
    pub fn for_job(&self, access: JobAccess) -> Self {
        Self { key: Some(Key::Job(access)), ..self.clone() }
    }

    /// Returns a client that changes nothing. A call that would change something asks for its plan instead, and fails
    /// with the error of the plan, or with [`Plan::into_interruption`](acp_wire_api::plan::Plan::into_interruption).
    #[must_use]
    pub fn planning(&self) -> Self {
        Self { is_planning: true, ..self.clone() }
    }

    /// Returns a client that reports each answered call, and the path that the call took, to `sink`.
    #[must_use]
    pub fn tracing(&self, sink: impl Fn(CallTrace) + Send + Sync + 'static) -> Self {
        Self { sink: Some(Sink::new(sink)), ..self.clone() }
    }

    /// Stores the agent's status, so that the client does not need to ask for it.
    pub fn learn(&self, agent: &AgentStatus) {
        self.shared.set_here(agent.name.clone());
        // If the path is already set, it is the same.
        drop(self.shared.root_key_path.set(PathBuf::from(&agent.root_key_path)));
    }

    /// Returns the directory of the sockets.
    pub fn run_dir(&self) -> &Path {
        &self.shared.run_dir
    }

    /// Returns a client for a service. On this node, its socket is `<run>/<noun>.sock`.
    pub fn service(&self, noun: &str) -> ServiceClient {
        self.along(noun, None)
    }

    /// Returns a client for one instance of a service with several instances. On this node, its socket is
    /// `<run>/<noun>/<instance>.sock`.
    pub fn instance(&self, noun: &str, instance: &str) -> ServiceClient {
        self.along(noun, Some(instance.to_owned()))
    }

    /// Returns a client for the daemon on this node, whichever node is selected, and even if other calls to this
    /// service would go to another node. Use it for questions about the daemon itself. Calls have the caller's own
    /// rights.
    pub fn own(&self, noun: &str) -> ServiceClient {
        let service = noun.to_owned();
        let (instance, node, key) = (None, None, self.key.clone().filter(|_key| self.is_remote()));
        let route =
            Route { service, instance, node, key, bulk: false, controller: false, own: true, needs_handle: false };
        ServiceClient::new(self.clone(), route)
    }

    fn along(&self, noun: &str, instance: Option<String>) -> ServiceClient {
        let (service, node, key) = (noun.to_owned(), self.node.clone(), self.key.clone());
        let route =
            Route { service, instance, node, key, bulk: false, controller: false, own: false, needs_handle: false };
        ServiceClient::new(self.clone(), route)
    }

    /// Returns the number of the next call, from which [`Self::request_id`] derives its ID.
    pub(crate) fn next_number(&self) -> u64 {
        self.shared.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn request_id(&self, number: u64) -> String {
        match self.request_id.clone().or_else(current_request) {
            Some(id) => id.to_string(),
            None => format!("{:x}-{number:x}", std::process::id()),
        }
    }
}
