//! Names of public zones, which everyone can query.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use acp_base::{Name, Uid};
use acp_wire_model::{host_name::HostName, zone::ZoneSpec};

use crate::names::Nodes;

/// The public zones of this node, with their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Public {
    /// Domain of each zone.
    pub(crate) domains: BTreeMap<Uid, HostName>,
    /// Lines of the hosts file. The host of an ingress may also be a record of its zone, so duplicates are removed.
    hosts: BTreeSet<String>,
}

impl Public {
    /// Adds a zone. `hosts` contains its own names in the format of a hosts file.
    pub(crate) fn add(&mut self, uid: Uid, spec: &ZoneSpec, hosts: &str, nodes: &Nodes<'_>) {
        self.hosts.extend(hosts.lines().map(str::to_owned));
        let server = name_server(&spec.domain);
        // The zone can contain a record with the address at which the nodes are reachable from outside. Otherwise their
        // own addresses are used.
        if !hosts.contains(&format!(" {server}")) {
            let answers = |name: &Name| spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(name));
            self.put(&server, nodes.members.iter().filter(|(name, _)| answers(name)));
        }
        for (host, at) in nodes.ways_in.iter().filter(|(host, _)| is_within(host, &spec.domain)) {
            self.put(host.as_str(), nodes.members.iter().filter(|(name, _)| at.contains(name)));
        }
        self.domains.insert(uid, spec.domain.clone());
    }

    fn put<'a>(&mut self, name: &str, nodes: impl Iterator<Item = &'a (Name, IpAddr)>) {
        self.hosts.extend(nodes.map(|(_, address)| format!("{address} {name}")));
    }

    /// Returns the content of the hosts file.
    pub(crate) fn hosts(&self) -> String {
        self.hosts.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Returns the name server of all these zones. dnsmasq supports only one.
    pub(crate) fn server(&self) -> Option<String> {
        self.domains.values().next().map(name_server)
    }
}

/// Returns the name of a public zone's name server.
pub(crate) fn name_server(domain: &HostName) -> String {
    format!("ns.{domain}")
}

fn is_within(host: &HostName, domain: &HostName) -> bool {
    let rest = host.as_str().strip_suffix(domain.as_str());
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_zone_contains_its_records_ingress_hosts_and_name_server() {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let members = [(name("n1"), [192, 0, 2, 1].into()), (name("n2"), [192, 0, 2, 2].into())];
        let host = |text: &str| text.parse::<HostName>().expect("a host name");
        let ways_in = ["shop.example.org", "myexample.org"].map(|text| (host(text), vec![name("n2")])).into();
        let nodes = Nodes { members: &members, ways_in: &ways_in };
        let zone = |domain: &str, nodes: Option<&str>| {
            let nodes = nodes.map(|node| vec![name(node)]);
            ZoneSpec { nodes, domain: host(domain), public: true, records: acp_wire_model::resource::Named::default() }
        };
        let mut public = Public::default();
        assert_eq!(public.server(), None);
        public.add(Uid::from_u128(1), &zone("example.org", Some("n1")), "10.0.0.9 www.example.org\n", &nodes);
        public.add(Uid::from_u128(2), &zone("example.net", None), "203.0.113.5 ns.example.net\n", &nodes);
        let expected = "10.0.0.9 www.example.org\n\
                        192.0.2.1 ns.example.org\n\
                        192.0.2.2 shop.example.org\n\
                        203.0.113.5 ns.example.net\n";
        assert_eq!((public.hosts().as_str(), public.server().as_deref()), (expected, Some("ns.example.org")));
    }
}
