//! Creates the hosts file for dnsmasq.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write as _},
    net::IpAddr,
};

use acp_base::{Name, Uid};
use acp_io_rpc::Mirror;
use acp_wire_model::{
    Kind, Object,
    host_name::HostName,
    network::NetworkSpec,
    object::DeclaredObject,
    prefix::Prefix,
    project::{self, suffix},
    system::{NicSpec, SystemSpec},
    zone::{DEFAULT, NETWORKS, PROBE, RESOLVER, ZoneSpec},
};

use crate::public::{Public, name_server};

/// A declared object that has names.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum NamedObject {
    /// A zone with its name.
    Zone(Name, ZoneSpec),
    /// A project.
    Project(Name),
    /// A system with the addresses of its network interfaces, and those of its aliases.
    System(Name, Vec<(Name, IpAddr)>, Vec<(String, IpAddr)>),
}

impl NamedObject {
    /// Returns all declared objects with the versions of their specs.
    pub(crate) fn all(mirror: &Mirror) -> BTreeMap<Uid, (u64, Self)> {
        let networks = mirror.all::<NetworkSpec>().into_iter();
        let subnet = |network: DeclaredObject<NetworkSpec>| {
            Some((network.name, Prefix::of_bridge6(network.spec.address6.as_deref()?).ok()?))
        };
        let subnets = networks.filter_map(subnet).collect();
        let objects = mirror.objects();
        objects.filter_map(|object| Some((object.uid, (object.version, Self::read(object, &subnets)?)))).collect()
    }

    /// `subnets` contains the IPv6 subnets of the networks.
    fn read(object: &Object, subnets: &BTreeMap<Name, Prefix>) -> Option<Self> {
        let name = object.name.parse().ok()?;
        match object.kind {
            Kind::Zone => return Some(Self::Zone(name, object.spec_as().ok()?)),
            Kind::Project => return Some(Self::Project(name)),
            // A change of these objects triggers a new query for the members' addresses.
            Kind::Node | Kind::Network => return None,
            _ => {}
        }
        let spec: SystemSpec = object.spec_as().ok()?;
        let addresses = |(nic, spec): (&Name, &NicSpec)| {
            let old = spec.address.as_deref().and_then(|text| text.parse().ok());
            let new = spec.address6(spec.network.as_ref().and_then(|network| subnets.get(network)).copied());
            let nic = nic.clone();
            old.into_iter().chain(new.map(IpAddr::V6)).map(move |address| (nic.clone(), address))
        };
        let mut aliases = Vec::new();
        for (nic, spec) in &spec.nics.0 {
            let network = spec.network.as_ref().unwrap_or(nic).host_name();
            for alias in &spec.aliases {
                // Programs ask for an alias as it is written, also with underscores.
                let label = format!("{}.{network}.{NETWORKS}", alias.as_str().to_ascii_lowercase());
                aliases.extend(addresses((nic, spec)).map(|(_nic, address)| (label.clone(), address)));
            }
        }
        Some(Self::System(name, spec.nics.0.iter().flat_map(addresses).collect(), aliases))
    }
}

/// Data for dnsmasq.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// Content of the hosts file.
    pub(crate) hosts: String,
    /// Domains for which no other server is asked, in the format of dnsmasq's `servers-file`.
    pub(crate) servers: String,
    /// Number of names in each zone of this node, and the reasons why some are missing.
    pub(crate) zones: BTreeMap<Uid, (u32, Vec<String>)>,
    /// Names of public zones.
    pub(crate) public: Public,
}

/// Problem if there is no name server for other names.
const NO_UPSTREAM: &str = "this node's resolv.conf contains no name server: only names of the cluster are resolved; \
     set name_servers in dns.toml";

/// Data about the nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nodes<'a> {
    /// The members with their addresses.
    pub(crate) members: &'a [(Name, IpAddr)],
    /// Host names of ingresses, with the nodes that accept requests for them.
    pub(crate) ways_in: &'a BTreeMap<HostName, Vec<Name>>,
}

pub(crate) fn projects(all: &BTreeMap<Uid, (u64, NamedObject)>) -> BTreeSet<&str> {
    all.values()
        .filter_map(|(_version, named)| if let NamedObject::Project(name) = named { Some(name.as_str()) } else { None })
        .collect()
}

/// Returns the objects whose names the guests of a project can resolve. For `default`, these are the systems without a project. A
/// project's systems also get their short names.
pub(crate) fn of_project(all: &BTreeMap<Uid, (u64, NamedObject)>, project: &str) -> BTreeMap<Uid, (u64, NamedObject)> {
    let projects = projects(all);
    let own = |(uid, (version, named)): (&Uid, &(u64, NamedObject))| {
        let mut named = named.clone();
        if let NamedObject::System(name, addresses, aliases) = &mut named {
            suffix(name.as_str())
                .filter(|end| projects.contains(end))
                .unwrap_or(project::DEFAULT)
                .eq(project)
                .then_some(())?;
            let short = project::short(name.as_str(), project).parse::<Name>().ok().filter(|short| short != name);
            aliases.extend(
                short.iter().flat_map(|short| addresses.iter().map(|(_nic, address)| (short.host_name(), *address))),
            );
        }
        Some((*uid, (*version, named)))
    };
    all.iter().filter_map(own).collect()
}

/// Returns the names that this node answers: those of its zones. `has_upstream` states whether there is a name server
/// for other names.
pub(crate) fn names(
    node: &Name,
    all: &BTreeMap<Uid, (u64, NamedObject)>,
    nodes: &Nodes<'_>,
    has_upstream: bool,
) -> Names {
    let (mut systems, mut aliases) = (BTreeMap::new(), Vec::new());
    let projects = projects(all);
    let (mut names, mut in_projects) = (Names::default(), Vec::new());
    for (_, named) in all.values() {
        if let NamedObject::System(name, addresses, its_aliases) = named {
            aliases.extend(its_aliases);
            systems.insert(name.host_name(), addresses);
            let end = suffix(name.as_str()).filter(|end| projects.contains(end));
            let short = end.and_then(|end| Some((project::short(name.as_str(), end).parse::<Name>().ok()?, end)));
            in_projects.extend(short.iter().flat_map(|(short, end)| {
                addresses.iter().map(move |(_nic, address)| (format!("{}.{end}", short.host_name()), *address))
            }));
        }
    }
    for (uid, (_, named)) in all {
        let NamedObject::Zone(name, spec) = named else { continue };
        if spec.nodes.as_ref().is_some_and(|nodes| !nodes.contains(node)) {
            continue;
        }
        let mut reasons = Vec::new();
        let mut zone = Zone { domain: spec.domain.as_str(), hosts: String::new(), count: 0 };
        if name.as_str() == DEFAULT {
            // All other names in this domain do not exist. Asking another server would only take time.
            names.servers = format!("server=/{}/\n", spec.domain);
            writeln!(names.hosts, "{RESOLVER} {PROBE}.{}", spec.domain).expect("a text takes whatever is written");
            nodes.members.iter().for_each(|(name, address)| zone.put(address, &[format!("{}.node", name.host_name())]));
            let (reserved, mut hidden) = (reserved_names(spec, all, nodes), BTreeSet::new());
            let mut put = |address: &IpAddr, mut labels: Vec<String>| {
                hidden.extend(labels.extract_if(.., |label| reserved.contains(&format!("{label}.{}", spec.domain))));
                if !labels.is_empty() {
                    zone.put(address, &labels);
                }
            };
            for (system, addresses) in &systems {
                let label = |nic: &Name| format!("{}.{system}", nic.host_name());
                addresses.iter().for_each(|(nic, address)| put(address, vec![system.clone(), label(nic)]));
            }
            aliases.iter().copied().chain(&in_projects).for_each(|(label, address)| put(address, vec![label.clone()]));
            reasons.extend(hidden.first().map(|label| {
                format!(
                    "a system does not get the name {label}: a node, a record or an ingress has it; rename the system"
                )
            }));
            for (host, at) in nodes.ways_in {
                let addresses = nodes.members.iter().filter(|(name, _)| at.contains(name));
                addresses.for_each(|(_, address)| zone.add_line(address, host.as_str()));
            }
            reasons.extend((!has_upstream).then(|| NO_UPSTREAM.to_owned()));
        }
        for (label, record) in &spec.records.0 {
            let label = [label.host_name()];
            if let Ok(address) = record.to.parse::<IpAddr>() {
                zone.put(address, &label);
                continue;
            }
            match record.to.parse::<Name>().ok().and_then(|name| systems.get(&name.host_name())) {
                Some(addresses) => addresses.iter().for_each(|(_, address)| zone.put(address, &label)),
                None => reasons.push(format!("record {}: there is no system {}", label[0], record.to)),
            }
        }
        names.hosts.push_str(&zone.hosts);
        if spec.public {
            names.public.add(*uid, spec, &zone.hosts, nodes);
        }
        names.zones.insert(*uid, (zone.count, reasons));
    }
    names
}

/// Returns the names that admins have chosen. Systems cannot take them, because the scope `write` is enough to name a
/// system, and the nodes send passwords and disks to their servers.
fn reserved_names(default: &ZoneSpec, all: &BTreeMap<Uid, (u64, NamedObject)>, nodes: &Nodes<'_>) -> BTreeSet<String> {
    let members = nodes.members.iter().map(|(name, _address)| format!("{}.node.{}", name.host_name(), default.domain));
    let mut reserved: BTreeSet<String> = members.chain(nodes.ways_in.keys().map(HostName::to_string)).collect();
    for (_version, named) in all.values() {
        let NamedObject::Zone(_name, zone) = named else { continue };
        reserved.extend(zone.records.0.keys().map(|label| format!("{}.{}", label.host_name(), zone.domain)));
        reserved.extend(zone.public.then(|| name_server(&zone.domain)));
    }
    reserved
}

struct Zone<'a> {
    domain: &'a str,
    hosts: String,
    count: u32,
}

impl Zone<'_> {
    /// Adds an address with its names. The first one is also the result of a reverse lookup.
    fn put(&mut self, address: impl fmt::Display, labels: &[String]) {
        let names: Vec<String> = labels.iter().map(|label| format!("{label}.{}", self.domain)).collect();
        self.add_line(address, &names.join(" "));
    }

    fn add_line(&mut self, address: impl fmt::Display, names: &str) {
        writeln!(self.hosts, "{address} {names}").expect("a text takes whatever is written");
        self.count += 1;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn declared(objects: &[(Kind, &str, Value)]) -> BTreeMap<Uid, (u64, NamedObject)> {
        let subnets = BTreeMap::from([(name("new"), "fd00:77::1/64".parse().expect("a subnet"))]);
        let read = |(uid, (kind, name, spec)): (u128, &(Kind, &str, Value))| {
            let (uid, name, spec) = (Uid::from_u128(uid), (*name).to_owned(), spec.clone());
            let object =
                Object { kind: *kind, name, uid, version: 1, spec, runtime: Default::default(), slots: Vec::new() };
            (uid, (1, NamedObject::read(&object, &subnets).expect("it is readable")))
        };
        (1..).zip(objects).map(read).collect()
    }

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    #[test]
    fn systems_nodes_and_records_have_names() {
        let new = json!({"network": "new", "mac": "52:54:00:00:00:09"});
        let nics =
            json!({"lan": {"address": "10.77.0.2"}, "back_up": {"address": "10.78.0.2"}, "bare": {}, "new": new});
        let all = declared(&[
            (Kind::System, "Web.1", json!({ "node": "n2", "nics": nics })),
            (Kind::Zone, "default", json!({"records": {"db": {"to": "fd00::1"}}})),
            (
                Kind::Zone,
                "site",
                json!({"domain": "example.org", "records": {"www": {"to": "web-1"}, "x": {"to": "gone"}}}),
            ),
            (
                Kind::Zone,
                "elsewhere",
                json!({"domain": "example.net", "nodes": ["n2"], "records": {"a": {"to": "10.0.0.1"}}}),
            ),
        ]);
        let members = [(name("n1"), [192, 0, 2, 1].into()), (name("n2"), [192, 0, 2, 2].into())];
        let ways_in = BTreeMap::from([("shop.example.org".parse().expect("a host name"), vec![name("n2")])]);
        let names = names(&name("n1"), &all, &Nodes { members: &members, ways_in: &ways_in }, true);
        let expected = "127.0.0.99 _resolver.acp.internal\n\
                        192.0.2.1 n1.node.acp.internal\n\
                        192.0.2.2 n2.node.acp.internal\n\
                        10.78.0.2 web-1.acp.internal back-up.web-1.acp.internal\n\
                        10.77.0.2 web-1.acp.internal lan.web-1.acp.internal\n\
                        fd00:77::5054:ff:fe00:9 web-1.acp.internal new.web-1.acp.internal\n\
                        192.0.2.2 shop.example.org\n\
                        fd00::1 db.acp.internal\n\
                        10.78.0.2 www.example.org\n\
                        10.77.0.2 www.example.org\n\
                        fd00:77::5054:ff:fe00:9 www.example.org\n";
        assert_eq!(names.hosts, expected);
        assert_eq!(names.servers, "server=/acp.internal/\n");
        let zones: Vec<_> = names.zones.into_values().collect();
        assert_eq!(zones, [(7, vec![]), (3, vec!["record x: there is no system gone".to_owned()])]);
    }

    #[test]
    fn a_system_cannot_take_a_name_that_an_admin_has_chosen() {
        let system = |nic: &str| json!({"node": "n1", "nics": {nic: {"address": "10.77.0.6"}}});
        let all = declared(&[
            (Kind::Zone, "default", json!({"public": true})),
            (Kind::Zone, "corp", json!({"domain": "corp.acp.internal", "records": {"id": {"to": "10.0.0.1"}}})),
            (Kind::System, "node", system("n1")),
            (Kind::System, "corp", system("id")),
            (Kind::System, "shop", system("lan")),
            (Kind::System, "ns", system("lan")),
        ]);
        let members = [(name("n1"), [192, 0, 2, 1].into())];
        let ways_in = BTreeMap::from([("shop.acp.internal".parse().expect("a host name"), vec![name("n1")])]);
        let names = names(&name("n1"), &all, &Nodes { members: &members, ways_in: &ways_in }, true);
        let of_systems: Vec<_> = names.hosts.lines().filter_map(|line| line.strip_prefix("10.77.0.6 ")).collect();
        assert_eq!(
            of_systems,
            ["corp.acp.internal", "node.acp.internal", "lan.ns.acp.internal", "lan.shop.acp.internal"]
        );
        assert!(names.zones[&Uid::from_u128(1)].1[0].contains("does not get the name id.corp"));
    }
}
