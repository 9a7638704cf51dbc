//! The task that compares the desired names with those that dnsmasq uses.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use acp_base::{Name, Uid};
use acp_io_daemon::{Context, Pace, Reconciler};
use acp_io_rpc::{Client, Mirror, Reporter};
use acp_wire_api::{Empty, agent::ListMembers};
use acp_wire_model::{
    Kind,
    host_name::HostName,
    network::NetworkSpec,
    object::Facet,
    project::{DEFAULT, suffix},
    zone::ZoneStatus,
};

use crate::{
    config::Config,
    ingress_nodes,
    names::{NamedObject, Names, Nodes, names, of_project},
    public::Public,
    resolvers::{self, Resolver},
    upstream::servers,
};

/// Time for which changes are collected. dnsmasq does not answer while it reads its files, which takes 160 ms with
/// 20,000 names.
const GATHER: Duration = Duration::from_millis(200);

/// Beginning of the instances of projects' resolvers.
const PROJECT: &str = "project-";

/// Pause before a failed step is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time limit for the agent to list the members.
const AGENT_TIME_MAX: Duration = Duration::from_secs(2);

/// Problem of a public zone if this node has no address for queries from outside.
const NO_ADDRESS: &str = "queries from outside are not answered: this node is not in a cluster and has no public \
     address; set public_address in dns.toml";

/// Returns the times of the reconciler.
pub(crate) fn pace(config: &Config) -> Pace {
    Pace::every(config.reconcile_interval()).gather(GATHER).retry(RETRY_PAUSE, RETRY_PAUSE).impatient()
}

/// The reconciler of names.
#[derive(Debug)]
pub(crate) struct Service {
    config: Config,
    /// Name of this node in the latest specs.
    node: Name,
    client: Client,
    reporter: Reporter,
    /// Directory of the files for dnsmasq.
    state: PathBuf,
    /// Nodes with their addresses, from the last answer of the agent.
    members: Vec<(Name, std::net::IpAddr)>,
    /// Host names of ingresses, with the nodes that accept requests for them.
    ways_in: BTreeMap<HostName, Vec<Name>>,
    for_node: Resolver,
    for_guests: Resolver,
    for_everybody: Resolver,
    /// The resolvers of projects, by their instances; `None` until those of an earlier run are known.
    for_projects: Option<BTreeMap<String, Resolver>>,
    /// Zones with a slot, and the version of the spec that is applied.
    said: BTreeMap<Uid, u64>,
}

impl Service {
    pub(crate) fn new(config: Config, context: &Context, reporter: Reporter) -> Self {
        Self {
            config,
            node: context.node(),
            client: context.client.clone(),
            reporter,
            state: context.paths.state.clone(),
            members: Vec::new(),
            ways_in: BTreeMap::new(),
            for_node: Resolver::new(&context.client, "node"),
            for_guests: Resolver::new(&context.client, "guests"),
            for_everybody: Resolver::new(&context.client, "public"),
            for_projects: None,
            said: BTreeMap::new(),
        }
    }

    /// Runs until the daemon is drained. dnsmasq continues.
    pub(crate) async fn run(mut self, mut reconciler: Reconciler) {
        let kinds = vec![Kind::Node, Kind::Network, Kind::System, Kind::Zone, Kind::Project];
        let mut mirror = Mirror::new(self.client.clone(), kinds);
        // The host of an ingress gets the addresses of the nodes that report that they accept requests for it. This
        // happens after its declaration.
        let mut ways_in = Mirror::new(self.client.clone(), vec![Kind::Ingress]).of_all_nodes().brief();
        loop {
            tokio::select! {
                () = mirror.changed() => reconciler.trigger(),
                _change = ways_in.next() => reconciler.trigger(),
                is_due = reconciler.due() => {
                    if !is_due {
                        return;
                    }
                    reconciler.done(self.reconcile(&mirror).await);
                    if !self.is_settled() {
                        reconciler.within(RETRY_PAUSE);
                    }
                }
            }
        }
    }

    fn is_settled(&self) -> bool {
        [&self.for_node, &self.for_guests, &self.for_everybody]
            .into_iter()
            .chain(self.for_projects.iter().flat_map(BTreeMap::values))
            .all(Resolver::is_settled)
    }

    /// Reconciles once. Does nothing until all objects have been received.
    async fn reconcile(&mut self, mirror: &Mirror) -> Result<(), String> {
        if !mirror.is_whole() {
            return Ok(());
        }
        self.node = mirror.here().cloned().unwrap_or_else(|| self.node.clone());
        let all = &NamedObject::all(mirror);
        self.list_members().await;
        if let Ok(listed) = ingress_nodes::list(&self.client).await {
            self.ways_in = listed;
        }
        let upstream = servers(self.config.name_servers.as_deref());
        let nodes = Nodes { members: &self.members, ways_in: &self.ways_in };
        let hosts = |project| names(&self.node, &of_project(all, project), &nodes, true).hosts;
        let (networks, mut projects) = (mirror.all::<NetworkSpec>(), BTreeMap::new());
        let mut wires = resolvers::wires(&networks);
        for project in crate::names::projects(all) {
            let own = networks.iter().filter(|one| {
                suffix(one.name.as_str()) == Some(project) && one.spec.uplink.is_none() && one.spec.trunk.is_none()
            });
            let links: Vec<String> = own.map(|network| acp_core_network::bridge_link(network.uid)).collect();
            wires.extend(links.iter().map(|link| format!("--except-interface={link}")));
            projects.extend((!links.is_empty()).then(|| (format!("{PROJECT}{project}"), (hosts(project), links))));
        }
        let (of_guests, names) = (hosts(DEFAULT), names(&self.node, all, &nodes, !upstream.is_empty()));
        projects.retain(|_instance, _resolver| !names.zones.is_empty());
        let result = self.update_resolvers((&names, &of_guests), &upstream, &wires).await;
        let result = result.and(self.update_projects(projects).await);
        let outside = self.update_public_resolver(&names.public).await.err();
        let before = std::mem::take(&mut self.said);
        for (uid, (count, reasons)) in names.zones {
            let done = before.get(&uid).copied().unwrap_or(0);
            let version = all.get(&uid).map_or(0, |(version, _)| *version);
            let outside = outside.iter().filter(|_| names.public.domains.contains_key(&uid)).cloned();
            let (reason, observed) = match &result {
                Ok(()) => (reasons.into_iter().chain(outside).collect::<Vec<_>>().join("; "), version),
                Err(problem) => (problem.clone(), done),
            };
            self.reporter.put(Kind::Zone, uid, None, Facet::Status, &ZoneStatus { reason, observed, names: count });
            self.said.insert(uid, observed);
        }
        self.reporter.retain(Kind::Zone, |uid| self.said.contains_key(&uid));
        result
    }

    async fn update_resolvers(
        &mut self,
        (names, of_guests): (&Names, &String),
        upstream: &str,
        wires: &[String],
    ) -> Result<(), String> {
        if names.zones.is_empty() {
            self.for_node.end().await?;
            return self.for_guests.end().await;
        }
        for (name, text) in [
            (resolvers::HOSTS, &names.hosts),
            (resolvers::GUEST_HOSTS, of_guests),
            (resolvers::SERVERS, &format!("{}{upstream}", names.servers)),
        ] {
            if self.write(name, text)? {
                self.for_node.outdate();
                self.for_guests.outdate();
                self.for_projects
                    .iter_mut()
                    .flat_map(BTreeMap::values_mut)
                    .filter(|_| name == resolvers::SERVERS)
                    .for_each(Resolver::outdate);
            }
        }
        self.for_node.ensure(resolvers::for_node(&self.state)).await?;
        self.for_guests.ensure(resolvers::for_guests(&self.state, wires)).await
    }

    /// Updates the resolvers of projects, each with its names and its bridges.
    async fn update_projects(&mut self, wanted: BTreeMap<String, (String, Vec<String>)>) -> Result<(), String> {
        // The file of a resolver has the name of its instance.
        let files = || {
            std::fs::read_dir(&self.state)
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|file| file.file_name().into_string().ok())
        };
        let earlier = || {
            files()
                .filter(|name| name.starts_with(PROJECT))
                .map(|name| (name.clone(), Resolver::new(&self.client, &name)))
                .collect()
        };
        let (mut all, mut result) = (self.for_projects.take().unwrap_or_else(earlier), Ok(()));
        for (instance, mut resolver) in
            all.extract_if(.., |instance, _resolver| !wanted.contains_key(instance)).collect::<Vec<_>>()
        {
            match resolver.end().await {
                Ok(()) => drop(acp_io_state_file::remove(&self.state.join(&instance))),
                Err(problem) => (result, _) = (Err(problem), all.insert(instance, resolver)),
            }
        }
        for (instance, (hosts, links)) in wanted {
            let resolver = all.entry(instance.clone()).or_insert_with(|| Resolver::new(&self.client, &instance));
            let written = self.write(&instance, &hosts).map(|is_changed| {
                if is_changed {
                    resolver.outdate()
                }
            });
            result =
                result.and(written).and(resolver.ensure(resolvers::for_project(&self.state, &instance, &links)).await);
        }
        self.for_projects = Some(all);
        result
    }

    /// Updates the resolver for public zones at this node's address.
    async fn update_public_resolver(&mut self, public: &Public) -> Result<(), String> {
        let own = self.members.iter().find(|(name, _)| *name == self.node).map(|(_, address)| *address);
        let address = self.config.public_address.or(own).filter(|_| !public.domains.is_empty());
        let Some(address) = address else {
            self.for_everybody.end().await?;
            return if public.domains.is_empty() { Ok(()) } else { Err(NO_ADDRESS.to_owned()) };
        };
        if self.write(resolvers::PUBLIC_HOSTS, &public.hosts())? {
            self.for_everybody.outdate();
        }
        let arguments = resolvers::for_everybody(&self.state, public, address);
        self.for_everybody.ensure(arguments).await
    }

    /// Writes a file. Returns whether its content has changed.
    fn write(&self, name: &str, text: &str) -> Result<bool, String> {
        acp_io_state_file::publish(&self.state.join(name), text.as_bytes())
            .map_err(|error| format!("cannot write {name}: {error}"))
    }

    /// Updates the addresses of the nodes. If the agent does not answer, the previous ones remain.
    async fn list_members(&mut self) {
        let listed = self.client.service("agent").deadline(AGENT_TIME_MAX).call::<ListMembers>(Empty {}).await;
        if let Ok(reply) = listed {
            let address = |address: &str| Some(address.parse::<SocketAddr>().ok()?.ip());
            let nodes = reply.nodes.into_iter();
            self.members = nodes.filter_map(|node| Some((node.name, address(&node.address)?))).collect();
        }
    }
}
