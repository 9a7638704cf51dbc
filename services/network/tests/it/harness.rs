//! A node on which only the network daemon runs.

use std::{
    collections::BTreeSet,
    future::Future,
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::Path,
    process::Command,
    time::Duration,
};

use acp_base::{Failure, Uid};
use acp_core_network::bridge_link;
use acp_dev_fakes::ClusterStandIn;
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::{Context, Daemon, NodeFile, Tasks};
use acp_io_netlink::{Link, Netlink};
use acp_io_rpc::Client;
use acp_network::{Config, Network};
use acp_wire_api::network as api;
use acp_wire_model::{
    Kind, Object,
    network::{NetworkState, NetworkStats, NetworkStatus},
    object::Facet,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use nix::sched::{CloneFlags, unshare};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::peers::{Framework, HERE};

/// Time limit for every condition on a busy machine. Most are fulfilled within milliseconds.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

/// The daemon and the stand-ins for other services in a separate network namespace.
pub(crate) struct Node {
    pub(crate) directory: tempfile::TempDir,
    pub(crate) client: Client,
    pub(crate) cluster: ClusterStandIn,
    pub(crate) framework: Framework,
    pub(crate) netlink: Netlink,
    metrics: PrometheusHandle,
    tasks: Tasks,
    daemon: Option<Context>,
}

/// Runs `test` with a new node, on a thread with its own network namespace.
pub(crate) fn on_node<F: Future<Output = ()>>(test: impl FnOnce(Node) -> F + Send + 'static) {
    let body = move || {
        unshare(CloneFlags::CLONE_NEWNET).expect("root may make a network namespace");
        ip(&["link", "set", "lo", "up"]);
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let _recording = metrics::set_default_local_recorder(&recorder);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut node = Node::new(handle);
            node.start();
            test(node).await;
        });
    };
    std::thread::spawn(body).join().expect("the test failed, see above");
}

impl Node {
    fn new(metrics: PrometheusHandle) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        // dnsmasq runs as another user and reads files in this directory.
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).expect("our own directory");
        let client = Client::new(directory.path());
        let cluster = ClusterStandIn::start(directory.path(), Network::NOUN);
        let framework = Framework::start(directory.path());
        let (netlink, driver) = Netlink::open().expect("a netlink socket");
        let tasks = Tasks::default();
        tasks.spawn("test-netlink", driver.run());
        Self { directory, client, cluster, framework, netlink, metrics, tasks, daemon: None }
    }

    /// Starts the daemon.
    pub(crate) fn start(&mut self) {
        let mut context = Context::for_test("network", self.directory.path(), (Network::INTERFACES)());
        context.node_file = NodeFile::for_test(HERE, context.node());
        std::fs::create_dir_all(&context.paths.state).expect("a state directory");
        // A test may have put its own nft program there.
        let nft = Some(self.directory.path().join("nft")).filter(|own| own.exists());
        let nft = nft.map_or_else(|| "nft".to_owned(), |own| own.display().to_string());
        let config = Config {
            nft,
            reconcile_interval_ms: 500,
            name_servers: Some(vec![[9, 9, 9, 9].into()]),
            ..Config::default()
        };
        let running = context.clone();
        self.tasks.spawn("test-daemon", async move {
            Network::run(config, running).await.expect("the daemon ends only when it is told to");
        });
        self.daemon = Some(context);
    }

    /// Ends the daemon.
    pub(crate) async fn stop(&mut self) {
        let context = self.daemon.take().expect("it runs");
        context.drain.cancel();
        assert!(context.tasks.join(LIMIT).await, "tasks outlive the drain");
    }

    /// Declares a network and waits until it is applied. Returns the reason if it is not up.
    pub(crate) async fn create(&self, name: &str, address: &str) -> Result<(), String> {
        self.create_with(name, json!({ "address": address })).await
    }

    /// Does the same with a complete spec.
    pub(crate) async fn create_with(&self, name: &str, spec: Value) -> Result<(), String> {
        let Object { uid, version, .. } = self.cluster.declare(Kind::Network, name, spec);
        let is_done = |status: &NetworkStatus| status.observed == version;
        let look = async || seen(self.status(uid), |status| status.as_ref().is_some_and(is_done));
        let status = wait_for_async("the network to be done", LIMIT, look).await.expect("it says so");
        let reason = status.map(|status| status.reason).unwrap_or_default();
        if reason.is_empty() { Ok(()) } else { Err(reason) }
    }

    /// Deletes a network and waits until everything of it is gone.
    pub(crate) async fn delete(&self, name: &str) {
        let uid = self.uid(name);
        self.cluster.delete(Kind::Network, name);
        let left = async || (self.framework.unit(uid), self.link(&bridge_link(uid)).await, self.status(uid));
        let gone = async || seen(left().await, |left| *left == (None, None, None));
        wait_for_async("the end of the network", LIMIT, gone).await.expect("it goes");
    }

    pub(crate) async fn open_tap(&self, system: Uid, nic: &str) -> Result<(api::OpenTapReply, OwnedFd), Failure> {
        let request = api::OpenTapRequest {
            system,
            nic: nic.parse().expect("a name"),
            process: None,
            incoming: None,
            queues: None,
            checks_address: false,
        };
        let (reply, fds) = self.client.service("network").call_fds::<api::OpenTap>(request, Vec::new()).await?;
        let [tap] = fds.try_into().expect("one descriptor comes with the reply");
        Ok((reply, tap))
    }

    /// Returns the metrics of all changes: executed steps and replaced tables.
    pub(crate) fn changes(&self) -> BTreeSet<String> {
        let text = self.metrics.render();
        let counts = |line: &&str| line.starts_with("acp_network_steps") || line.starts_with("acp_network_filter");
        text.lines().filter(counts).map(str::to_owned).collect()
    }

    pub(crate) async fn links(&self) -> Vec<Link> {
        self.netlink.links().await.expect("links are listed")
    }

    pub(crate) async fn link(&self, name: &str) -> Option<Link> {
        self.links().await.into_iter().find(|link| link.name == name)
    }

    /// Returns a report that the daemon has published and not withdrawn.
    pub(crate) fn report<T: DeserializeOwned>(&self, uid: Uid, facet: Facet) -> Option<T> {
        Some(serde_json::from_value(self.cluster.report(uid, facet)?).expect("slots are of their type"))
    }

    pub(crate) fn status(&self, network: Uid) -> Option<NetworkStatus> {
        self.report(network, Facet::Status)
    }

    pub(crate) fn stats(&self, uid: Uid) -> Option<NetworkStats> {
        self.report(uid, Facet::Stats)
    }

    /// Waits until a network is up.
    pub(crate) async fn wait_up(&self, network: Uid) {
        let is_up = |status: &NetworkStatus| status.state == NetworkState::Up;
        let look = async || seen(self.status(network), |status| status.as_ref().is_some_and(is_up));
        wait_for_async("the network to be up", LIMIT, look).await.expect("it comes up");
    }

    /// Returns the id of a declared network.
    pub(crate) fn uid(&self, name: &str) -> Uid {
        self.cluster.object(Kind::Network, name).uid
    }
}

/// Runs a program in this namespace and returns its output.
pub(crate) fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {stderr}");
    String::from_utf8(output.stdout).expect("it writes text")
}

pub(crate) fn ip(arguments: &[&str]) {
    run("ip", arguments);
}

pub(crate) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).expect("it can be read").trim_end().to_owned()
}
