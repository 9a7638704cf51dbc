//! Two nodes in one process, for tests of clients: directories with sockets, and a fake agent on the first node that
//! forwards calls to the second.
//!
//! Such tests check the paths of calls, retries and error messages. The sockets and the server code are real. The real
//! agent, with its connections, certificates and permissions, has its own tests. A third member exists in the list but
//! is unreachable.
//!
//! For tests of a single daemon, [`ClusterStandIn`] and [`FrameworkStandIn`] replace the daemons that it calls.
//! For tests of procedures, [`site`] replaces all of them.

mod agent;
mod cluster;
mod framework;
mod hook;
mod hub;
pub mod site;

use std::{
    collections::VecDeque,
    path::PathBuf,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use acp_base::{Failure, Mutex, Name};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::{Context, Router};
use acp_wire_api::{Interface, Method, agent::OpenRequest};
use tokio_util::sync::CancellationToken;

pub use cluster::ClusterStandIn;
pub use framework::FrameworkStandIn;
pub use hub::HubStandIn;

/// Time limit for all waits in tests.
pub const LIMIT: Duration = Duration::from_secs(10);

/// Parses a name.
///
/// # Panics
/// If the name is invalid.
pub fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

/// Returns an interface with only this method, for a daemon that does not implement the others.
pub fn only<M: Method>(mut interface: Interface) -> Interface {
    interface.methods.retain(|method| method.name == M::NAME);
    interface
}

/// Requests to the agent, and its prepared answers.
#[derive(Debug, Default)]
pub struct Script {
    /// Requests to open a connection.
    pub opens: Vec<OpenRequest>,
    /// Number of requests for the status.
    pub statuses: u32,
    /// Errors for the next requests to open a connection, one per request.
    pub refusals: VecDeque<Failure>,
    /// Name of the node that runs the hub.
    pub hub: String,
    /// Closes all forwarded connections.
    cut: CancellationToken,
    /// Reference that each forwarded connection holds.
    carried: Arc<()>,
}

/// The nodes `n1`, on which clients run, and `n2`.
#[derive(Debug)]
pub struct Nodes {
    folder: tempfile::TempDir,
    daemons: Vec<Context>,
    script: Arc<Mutex<Script>>,
}

impl Nodes {
    /// Creates two nodes. Only the agent on `n1` is running.
    ///
    /// # Panics
    /// If the directory for temporary files is not writable.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for node in ["n1", "n2"] {
            std::fs::create_dir(folder.path().join(node)).expect("a folder");
        }
        let mut nodes = Self { folder, daemons: Vec::new(), script: Arc::default() };
        let router = agent::router(&nodes.script, nodes.folder.path(), &nodes.root_key());
        nodes.add("n1", "agent", agent::interfaces(), router);
        nodes
    }

    /// Returns the directory of a node's sockets.
    pub fn run(&self, node: &str) -> PathBuf {
        self.folder.path().join(node)
    }

    /// Returns the path of the API key of root on `n1`, which may not exist.
    pub fn root_key(&self) -> PathBuf {
        self.run("n1").join("root.key")
    }

    /// Returns the requests to the agent, and its prepared answers.
    pub fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }

    /// Starts a daemon.
    ///
    /// # Panics
    /// If its socket cannot be created.
    pub fn add(&mut self, node: &str, noun: &'static str, interfaces: Vec<Interface>, router: Router) {
        let mut context = Context::for_test(noun, &self.run(node), interfaces);
        context.node_file = acp_io_daemon::NodeFile::for_test(acp_io_daemon::new_uid(), name(node));
        context.serve(router).expect("it serves");
        context.ready();
        self.daemons.push(context);
    }

    /// Closes all forwarded connections, as if the agent had ended, and waits until they are closed.
    pub async fn cut(&self) -> anyhow::Result<()> {
        let carried = {
            let mut script = self.script();
            std::mem::take(&mut script.cut).cancel();
            std::mem::take(&mut script.carried)
        };
        let is_over = async || seen(Arc::strong_count(&carried), |count| *count == 1);
        wait_for_async("the end of what is carried", LIMIT, is_over).await.map(drop)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for daemon in &self.daemons {
            daemon.drain.cancel();
        }
    }
}

/// Stops a daemon and waits for its tasks.
async fn stop(context: &Context) {
    context.drain.cancel();
    assert!(context.tasks.join(LIMIT).await, "tasks of {} are left", context.noun);
}
