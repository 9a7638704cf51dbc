//! Environment of a running daemon.

use std::{
    collections::BTreeMap,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use acp_base::{Mutex, Name, Uid};
use acp_io_rpc::{Client, Reporter};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    Fatal, NodeFile, Router, Server, Tasks, access::Identities, boot_now, notify, reconciler::Runs,
    repeated_failures::RepeatedFailures, telemetry::LogControl,
};

/// Directories of a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    /// Sockets and other files that do not need to survive a reboot, shared by all daemons.
    pub run: PathBuf,
    /// State of this daemon: `<state>/<noun>`, or `<state>/<noun>/<instance>` for an instance.
    pub state: PathBuf,
    /// Parent directory of the state of all daemons.
    pub state_root: PathBuf,
    /// Log files of units.
    pub log: PathBuf,
    /// Configuration files.
    pub config: PathBuf,
    /// Programs of ACP.
    pub bin: PathBuf,
}

/// Health of the daemon, reported to `acp.daemon.GetHealth` and to the supervisor.
#[derive(Clone, Debug, Default)]
pub struct Health {
    shared: Arc<HealthState>,
    /// Failures that occur repeatedly in the daemon's log.
    pub(crate) repeated: RepeatedFailures,
    pub(crate) runs: Runs,
}

#[derive(Debug, Default)]
struct HealthState {
    announced: AtomicBool,
    reason: Mutex<String>,
}

impl Health {
    /// Marks the daemon as degraded. `reason` is a sentence that describes the problem.
    pub fn degrade(&self, reason: impl Into<String>) {
        *self.shared.reason.lock() = reason.into();
    }

    /// Marks the daemon as healthy.
    pub fn ok(&self) {
        self.degrade(String::new());
    }

    /// Returns the reason for degraded health, the desired states that are not reached, and the failures that occur
    /// repeatedly; empty if there are none.
    pub fn reason(&self) -> String {
        let lacks = self.shared.reason.lock().clone();
        let lacks = (!lacks.is_empty()).then_some(lacks);
        lacks
            .into_iter()
            .chain(self.runs.problems())
            .chain(self.repeated.sentences(boot_now()))
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Returns whether the daemon has reported that it is ready.
    pub fn is_announced(&self) -> bool {
        self.shared.announced.load(Ordering::Relaxed)
    }

    fn announce(&self) {
        self.shared.announced.store(true, Ordering::Relaxed);
    }
}

/// Environment of a running daemon. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    /// Noun of the daemon.
    pub noun: &'static str,
    /// Identity of this node; see [`Context::node`].
    pub node_file: NodeFile,
    /// Instance, if the unit has several.
    pub instance: Option<String>,
    /// Directories of the daemon.
    pub paths: Paths,
    /// Starts tasks for which the shutdown waits.
    pub tasks: Tasks,
    /// Cancelled when the daemon must stop.
    pub drain: CancellationToken,
    /// Client for other services.
    pub client: Client,
    /// Health of the daemon.
    pub health: Health,
    /// Maps user IDs to daemons.
    pub identities: Identities,
    pub(crate) incarnation: Arc<OnceLock<u64>>,
    pub(crate) log: LogControl,
    pub(crate) interfaces: Arc<Vec<acp_wire_api::Interface>>,
    pub(crate) listeners: Arc<Mutex<BTreeMap<String, UnixListener>>>,
    pub(crate) socket_gid: Option<u32>,
}

impl Context {
    /// Returns the current name of this node, for messages. The node can be renamed at any time, so do not store it, and
    /// compare IDs instead. To find this node in specs, use the name that came with them (`Mirror::here`).
    pub fn node(&self) -> Name {
        self.node_file.identity().name
    }

    /// Returns the ID of this node, which never changes. `None` until its cluster service has started for the first
    /// time.
    pub fn node_uid(&self) -> Option<Uid> {
        self.node_file.identity().uid
    }

    /// Returns a number that increases with each restart of this daemon on this node. The first call stores it, so a
    /// daemon that refuses its state before that has written nothing.
    pub fn incarnation(&self) -> u64 {
        *self.incarnation.get_or_init(|| crate::incarnation::next(&self.paths.state))
    }

    /// Creates a context for a daemon in a test. Its socket and its state are in `directory`. The user who runs
    /// the test counts as root.
    pub fn for_test(noun: &'static str, directory: &Path, interfaces: Vec<acp_wire_api::Interface>) -> Self {
        let paths = Paths {
            run: directory.to_owned(),
            state: directory.join("state").join(noun),
            state_root: directory.join("state"),
            log: directory.join("log"),
            config: directory.join("etc"),
            bin: directory.join("bin"),
        };
        Self {
            noun,
            node_file: NodeFile::new(&paths.run, "test".parse().expect("a valid name")),
            instance: None,
            client: Client::new(&paths.run),
            paths,
            tasks: Tasks::default(),
            drain: CancellationToken::new(),
            incarnation: Arc::new(crate::wall_now().0.into()),
            health: Health::default(),
            identities: Identities::for_test(),
            log: LogControl::detached(),
            interfaces: Arc::new(crate::entry::with_common(interfaces)),
            listeners: Arc::default(),
            socket_gid: None,
        }
    }

    /// Starts a task that is dropped when the daemon is drained.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let drain = self.drain.clone();
        self.tasks.spawn(name, async move {
            let _ended = drain.run_until_cancelled(work).await;
        })
    }

    /// Starts to publish the slots of this daemon.
    pub fn reporter(&self) -> Reporter {
        let reporter = Reporter::new(self.client.clone(), self.incarnation());
        self.spawn("reporter", reporter.clone().run());
        reporter
    }

    /// Returns the inherited socket with this name. It can be taken only once.
    pub fn take_listener(&self, name: &str) -> Option<UnixListener> {
        self.listeners.lock().remove(name)
    }

    /// Starts to answer calls at the daemon's socket: the inherited one, or a new one. Does not block.
    pub fn serve(&self, router: Router) -> Result<Server, Fatal> {
        let listener = match self.take_listener(crate::listener::VARLINK) {
            Some(listener) => listener,
            None => crate::listener::bind(&self.socket_path(), self.socket_gid)?,
        };
        Server::start(self, router, listener)
    }

    /// Reports to the supervisor that the daemon is ready.
    pub fn ready(&self) {
        self.health.announce();
        notify::ready();
        tracing::info!(node = %self.node(), "ready");
    }

    fn socket_path(&self) -> PathBuf {
        match &self.instance {
            Some(instance) => self.paths.run.join(self.noun).join(format!("{instance}.sock")),
            None => self.paths.run.join(format!("{}.sock", self.noun)),
        }
    }
}
