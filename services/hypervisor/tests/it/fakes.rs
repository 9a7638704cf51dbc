//! Fake versions of the services that the hypervisor calls. They run in the test process, serve the real interfaces at
//! the real sockets, and record the calls.
//!
//! All fakes share a [`World`]. It can make a method fail, delay its reply, and return the order of the calls.

mod hardware;
mod hub;
mod network;
mod storage;
pub(crate) mod target;
mod units;
mod vmm;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, MutexGuard, OnceLock},
    time::Duration,
};

pub(crate) use hub::{HERE, THERE};

use acp_base::{Failure, Mutex, Uid};
use acp_core_lease::Fact;
use acp_dev_fakes::{ClusterStandIn, FrameworkStandIn};
use acp_io_daemon::{Context, Router, new_uid};
use acp_wire_api::{
    Empty, Method,
    backup::CheckNotTakenOver,
    vmm::{ExtendLeaseRequest, MachineStatus},
};
use acp_wire_model::Kind;
use serde_json::json;
use tokio::sync::watch;

/// ID of the pool `default`.
pub(crate) const POOL: Uid = Uid::from_u128(11);
/// ID of the network `default`.
pub(crate) const NETWORK: Uid = Uid::from_u128(12);
/// ID of the image `base`.
pub(crate) const IMAGE: Uid = Uid::from_u128(13);

/// Shared state of all fakes.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) cluster: ClusterStandIn,
    /// Set once at the start, because the hooks of the framework need the world.
    framework: Arc<OnceLock<FrameworkStandIn>>,
    state: Arc<Mutex<State>>,
    /// Number of changes of the state. Watches check for news when it increases.
    changed: watch::Sender<u64>,
    contexts: Arc<Mutex<BTreeMap<&'static str, Context>>>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) volumes: BTreeSet<String>,
    /// Whether volumes are raw files, like those of containers. Otherwise they have two layers.
    pub(crate) has_raw_volumes: bool,
    /// Systems to which the volumes belong or have belonged last.
    pub(crate) owners: BTreeMap<String, Option<Uid>>,
    /// Snapshots that the layers are labelled with, by their systems. The fake does not report them.
    pub(crate) snapshots: BTreeSet<(Uid, String)>,
    /// Labels in the requests to freeze a volume.
    pub(crate) frozen_with: Vec<acp_wire_model::snapshot::Label>,
    /// Sockets of the servers of shares.
    share_servers: Vec<std::os::unix::net::UnixListener>,
    pub(crate) machines: BTreeMap<String, watch::Sender<MachineStatus>>,
    pub(crate) hardware: BTreeMap<String, hardware::Devices>,
    /// Whether guests power off when they receive a powerdown.
    pub(crate) guests_listen: bool,
    /// Reading ends of the pipes that serve as taps. They reach the end of file when all copies of the descriptor are
    /// closed.
    pub(crate) taps: Vec<std::io::PipeReader>,
    pub(crate) spawned: Vec<acp_wire_api::framework::SpawnUnitRequest>,
    /// Called methods in order, such as `SpawnUnit qemu`.
    pub(crate) calls: Vec<String>,
    /// Leases in the log.
    pub(crate) leases: BTreeMap<Uid, Fact>,
    /// Duration of a session; `None`: the default.
    pub(crate) ttl: Option<Duration>,
    /// Deadlines that the machine monitors have received, in order.
    pub(crate) extended: Vec<ExtendLeaseRequest>,
    /// Firmware state of all volumes, and the one that the other node has received.
    pub(crate) firmware: Vec<acp_wire_api::storage::FirmwareContent>,
    pub(crate) received_firmware: Vec<acp_wire_api::storage::FirmwareContent>,
    /// Additions of the guest that the other node has received.
    pub(crate) received_additions: Vec<String>,
    /// Whether the other node has lost everything that it has received.
    pub(crate) has_lost: bool,
    /// Feature level that the other node reports on new connections; `None`: that of this version.
    pub(crate) target_level: Option<u32>,
    /// Further layers that storage lists.
    pub(crate) layers: Vec<acp_wire_api::storage::FrozenLayer>,
    failing: BTreeMap<String, Failure>,
    /// Like `failing`, for one call each.
    failing_once: BTreeMap<String, Failure>,
    held: BTreeSet<String>,
}

impl World {
    /// Starts all fakes, with sockets in `directory`.
    pub(crate) fn start(directory: &Path, is_pool_shared: bool) -> Self {
        let cluster = ClusterStandIn::start(directory, "hypervisor");
        let (framework, state, changed, contexts) = Default::default();
        let world = Self { cluster, framework, state, changed, contexts };
        world.seed(is_pool_shared);
        let own = world.clone();
        world.cluster.intercept(move |label| own.clone().record(label));
        for template in ["vmm", "share"] {
            std::fs::create_dir_all(directory.join(template)).expect("a writable directory");
        }
        world.framework.get_or_init(|| units::start(&world, directory));
        world.serve("storage", directory, storage::router(&world));
        world.serve("network", directory, network::router(&world));
        world.serve("hub", directory, hub::router(&world));
        world.serve("backup", directory, world.backup());
        world.serve("agent", directory, hub::agent(&world, directory));
        std::fs::create_dir_all(directory.join(target::NODE)).expect("a writable directory");
        world.serve("hypervisor", &directory.join(target::NODE), target::router(&world));
        world
    }

    fn backup(&self) -> Router {
        let mut router = Router::new();
        router.with(self).once::<CheckNotTakenOver, _>(|world, _call| async move {
            world.called::<CheckNotTakenOver>("").await.map(|()| Empty {})
        });
        router
    }

    fn serve(&self, noun: &'static str, directory: &Path, router: Router) {
        let context = Context::for_test(noun, directory, Vec::new());
        context.serve(router).expect("a free socket");
        self.contexts.lock().insert(noun, context);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the state and notifies all watches.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let value = change(&mut self.lock());
        self.changed.send_modify(|count| *count += 1);
        value
    }

    /// Makes all calls fail whose label starts with this text.
    pub(crate) fn fail(&self, label: &str, failure: Failure) {
        self.lock().failing.insert(label.to_owned(), failure);
    }

    /// Makes the next call fail whose label starts with this text.
    pub(crate) fn fail_once(&self, label: &str, failure: Failure) {
        self.lock().failing_once.insert(label.to_owned(), failure);
    }

    /// Makes all calls succeed again.
    pub(crate) fn mend(&self) {
        self.lock().failing.clear();
    }

    /// Delays the replies to all calls whose label starts with this text.
    pub(crate) fn hold(&self, label: &str) {
        self.lock().held.insert(label.to_owned());
    }

    /// Sends the delayed replies.
    pub(crate) fn release(&self) {
        self.change(|state| state.held.clear());
    }

    /// Sends the replies that were delayed with this text.
    pub(crate) fn release_only(&self, label: &str) {
        self.change(|state| state.held.remove(label));
    }

    /// Returns whether a call was made whose label starts with this text.
    pub(crate) fn was_called(&self, label: &str) -> bool {
        self.lock().calls.iter().any(|call| call.starts_with(label))
    }

    /// Returns the number of calls whose label starts with this text.
    pub(crate) fn count(&self, label: &str) -> usize {
        self.lock().calls.iter().filter(|call| call.starts_with(label)).count()
    }

    /// Calls [`Self::record`] with the label of a method.
    pub(crate) async fn called<M: Method>(&self, detail: &str) -> Result<(), Failure> {
        let method = M::NAME.rsplit('.').next().unwrap_or_default();
        let label = if detail.is_empty() { method.to_owned() } else { format!("{method} {detail}") };
        self.clone().record(label).await
    }

    /// Records a call, waits while its reply is delayed, and returns the failure that was set for it.
    async fn record(self, label: String) -> Result<(), Failure> {
        let mut changes = self.changed.subscribe();
        self.change(|state| state.calls.push(label.clone()));
        while self.lock().held.iter().any(|held| label.starts_with(held.as_str())) {
            changes.changed().await.expect("the world exists as long as its fakes");
        }
        let mut state = self.lock();
        let once = state.failing_once.extract_if(.., |key, _| label.starts_with(key.as_str())).next();
        let failing = || state.failing.iter().find(|(key, _)| label.starts_with(key.as_str()));
        let failure = once.map(|(_, failure)| failure).or_else(|| Some(failing()?.1.clone()));
        failure.map_or(Ok(()), Err)
    }

    fn seed(&self, is_pool_shared: bool) {
        let pool = json!({"driver": "directory", "source": "/srv/pool", "shared": is_pool_shared});
        self.cluster.declare_as(POOL, Kind::Pool, "default", pool);
        self.cluster.declare_as(NETWORK, Kind::Network, "default", json!({"address": "10.77.0.1/24"}));
        for (uid, name, format) in [(IMAGE, "base", "qcow2"), (new_uid(), "disc", "iso"), (new_uid(), "app", "oci")] {
            let image = json!({
                "pool": "default", "format": format, "size_bytes": 1000,
                "virtual_size_bytes": 64 << 20, "sha256": "0".repeat(64),
            });
            self.cluster.declare_as(uid, Kind::Image, name, image);
        }
        self.cluster.declare_as(THERE, Kind::Node, target::NODE, json!({}));
    }
}
