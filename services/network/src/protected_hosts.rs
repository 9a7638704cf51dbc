//! Finds the hosts that guests must not reach freely: the other nodes, and the servers of pools and repositories.
//!
//! This is a separate task because it calls other services and resolves names. The result is kept on disk, so that a
//! restart opens nothing while the agent or a name server does not answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use acp_base::{Failure, Uid};
use acp_core_network::{StoragePort, StorageServer};
use acp_io_daemon::{Context, Pace, Reconciler};
use acp_io_rpc::Mirror;
use acp_wire_api::{Empty, agent::ListMembers, cluster::ListRequest};
use acp_wire_model::{Kind, Object, node::GuestAccess, pool::PoolSpec, repository::Location};
use serde::{Deserialize, Serialize};
use tokio::{
    net::lookup_host,
    sync::watch,
    time::{Instant, timeout},
};

use crate::config::Config;

/// Format version of the record.
const VERSION: u64 = 1;

/// Time limit for answers of other services and of the name server.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Time after which the name of a server is resolved again. Storage servers rarely change their addresses.
const NAME_AGE_MAX: Duration = Duration::from_secs(60);

/// Result of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProtectedHosts {
    /// The other nodes, by ID.
    pub(crate) nodes: BTreeMap<Uid, GuestAccess>,
    pub(crate) storage_ports: BTreeSet<StoragePort>,
    /// Last known addresses of the storage servers, by name.
    addresses: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// The reconciler.
#[derive(Debug)]
pub(crate) struct HostFinder {
    context: Context,
    objects: Mirror,
    reconciler: Reconciler,
    file: PathBuf,
    /// Content of the file.
    stored: ProtectedHosts,
    /// Time of the last successful lookup of each name.
    resolved: BTreeMap<String, Instant>,
    found: watch::Sender<ProtectedHosts>,
}

impl HostFinder {
    /// Returns the reconciler and a receiver that starts with the result of the previous run.
    pub(crate) fn open(config: &Config, context: &Context) -> (Self, watch::Receiver<ProtectedHosts>) {
        let file = context.paths.state.join("protected-hosts.json");
        let stored: ProtectedHosts = acp_io_state_file::read(&file, VERSION)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the protected hosts; searching them again"))
            .ok()
            .flatten()
            .unwrap_or_default();
        let (found, receiver) = watch::channel(stored.clone());
        let objects = Mirror::new(context.client.clone(), vec![Kind::Node, Kind::Pool, Kind::Repository]);
        let reconciler = context.reconciler("protected hosts", Pace::every(config.reconcile_interval()));
        let (context, resolved) = (context.clone(), BTreeMap::new());
        (Self { context, objects, reconciler, file, stored, resolved, found }, receiver)
    }

    /// Searches after each change and at regular intervals, until the daemon is drained.
    pub(crate) async fn run(mut self) {
        while self.reconciler.due_on(&mut self.objects).await {
            let result = if self.objects.is_whole() { self.search().await } else { Ok(()) };
            self.reconciler.done(result);
        }
    }

    async fn search(&mut self) -> Result<(), Failure> {
        let mut hosts = self.found.borrow().clone();
        let listed = self.find_nodes(&mut hosts.nodes).await;
        self.find_servers(&mut hosts).await;
        self.found.send_if_modified(|known| std::mem::replace(known, hosts.clone()) != hosts);
        if hosts != self.stored {
            acp_io_state_file::write(&self.file, VERSION, &hosts)
                .map_err(|error| Failure::unavailable(format!("cannot write {}: {error}", self.file.display())))?;
            self.stored = hosts;
        }
        // The last known addresses stay closed, so a failure matters only for a node that was never listed.
        let own = self.context.node_uid();
        let mut others = self.objects.objects().filter(|node| node.kind == Kind::Node && Some(node.uid) != own);
        if others.all(|node| self.stored.nodes.contains_key(&node.uid)) { Ok(()) } else { listed }
    }

    /// Updates the other nodes. A node that has not reported yet is closed at its address in the directory.
    async fn find_nodes(&mut self, known: &mut BTreeMap<Uid, GuestAccess>) -> Result<(), Failure> {
        if self.objects.objects().filter(|object| object.kind == Kind::Node).count() < 2 {
            known.clear();
            return Ok(());
        }
        let service = |name| self.context.client.service(name).deadline(ANSWER_TIME_MAX);
        let members = service("agent").call::<ListMembers>(Empty {}).await?.nodes;
        let request =
            ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, local: Some(false) };
        let nodes = service("cluster").list(request).await?;
        let mut reports: BTreeMap<Uid, GuestAccess> = nodes.iter().filter_map(report).collect();
        let (own, mut before) = (self.context.node_uid(), std::mem::take(known));
        for member in members.iter().filter(|member| Some(member.uid) != own) {
            let mut access = reports.remove(&member.uid).or_else(|| before.remove(&member.uid)).unwrap_or_default();
            let listed = member.address.parse::<SocketAddr>().ok().map(|at| at.ip().to_canonical().to_string());
            let missing = listed.filter(|address| !access.addresses.contains(address));
            access.addresses.extend(missing);
            known.insert(member.uid, access);
        }
        Ok(())
    }

    async fn find_servers(&mut self, hosts: &mut ProtectedHosts) {
        let servers = self.servers();
        let names: BTreeSet<&String> = servers.iter().filter_map(|server| server.host.as_ref()).collect();
        hosts.addresses.retain(|name, _addresses| names.contains(name));
        self.resolved.retain(|name, at| names.contains(name) && at.elapsed() < NAME_AGE_MAX);
        for name in names {
            // A name that cannot be resolved keeps its addresses. Its pool or repository reports the failure.
            if !self.resolved.contains_key(name)
                && let Ok(Ok(found)) = timeout(ANSWER_TIME_MAX, lookup_host((name.as_str(), 0))).await
            {
                hosts.addresses.insert(name.clone(), found.map(|found| found.ip().to_canonical()).collect());
                self.resolved.insert(name.clone(), Instant::now());
            }
        }
        hosts.storage_ports.clear();
        for server in &servers {
            let known = server.host.as_ref().and_then(|name| hosts.addresses.get(name)).into_iter().flatten().copied();
            let closed = known.filter(|address| server.is_closed_at(*address)).map(Some);
            for address in closed.chain(server.host.is_none().then_some(None)) {
                hosts.storage_ports.extend(server.ports.iter().map(|port| (address, *port)));
            }
        }
    }

    fn servers(&self) -> Vec<StorageServer> {
        let pools = self.objects.all::<PoolSpec>().into_iter().flat_map(|pool| StorageServer::of_pool(&pool.spec));
        // The spec of a repository cannot be read as a whole, because its secrets are concealed.
        let repositories = self.objects.objects().filter(|object| object.kind == Kind::Repository);
        let locations = repositories.filter_map(|object| object.spec["location"].as_str()?.parse::<Location>().ok());
        pools.chain(locations.filter_map(|location| StorageServer::of_repository(&location))).collect()
    }
}

/// Returns the addresses and ports that the network service of a node has reported about that node.
fn report(node: &Object) -> Option<(Uid, GuestAccess)> {
    let reporter = format!("network@{}", node.name);
    let slot = node.slots.iter().find(|slot| slot.reporter == reporter)?;
    Some((node.uid, GuestAccess::deserialize(&slot.data["guest_access"]).ok()?))
}
