//! Configuration of dnsmasq, the DHCP server of a network.
//!
//! Each dnsmasq serves one bridge and only provides DHCP (`--port=0`). It identifies guests by MAC address and gives no
//! address to unknown ones, because addresses are assigned when a spec is applied to the log. Client identifiers are
//! ignored: guests created from one image send the same identifier, and each would end the lease of the others. There
//! is no lease file: all leases follow from the specs, so after a restart dnsmasq confirms the addresses that guests
//! ask for.
//!
//! Each guest has a file in the hosts directory. dnsmasq detects new and replaced files immediately with inotify. But
//! entries of deleted files stay valid until it receives SIGHUP, and leases even longer. So dnsmasq has to be restarted
//! then ([`HostChanges::needs_replacement`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
};

use acp_base::{Name, Uid};
use acp_wire_model::{host_name::HostName, prefix::Prefix};

use crate::{Mac, desired::DesiredNetwork};

/// Lifetime of a DHCP lease. It is short, so that guests soon notice a changed spec.
const LEASE_TIME: &str = "1h";

/// Lifetime of a DHCP lease as long as there is no name server yet, or a better one soon. A node that is starting has
/// none yet, and its guests should not have to wait half an hour. 2 minutes is the minimum of dnsmasq.
const LEASE_TIME_MIN: &str = "2m";

/// Interval of IPv6 router advertisements, and how long a guest keeps using the router after one, in seconds. These are
/// the defaults of dnsmasq.
const ROUTER_INTERVAL_S: u32 = 600;
const ROUTER_LIFETIME_S: u32 = 1_800;

/// Maximum number of DHCP leases: the expected number of guests in the largest network of a node. It limits the memory
/// used by a flood of requests.
const LEASES_MAX: u32 = 4096;

/// dnsmasq tag of guests that get no router from this network.
const ASIDE: &str = "aside";

/// A guest that gets its address by DHCP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// MAC address, which identifies the guest.
    pub mac: Mac,
    /// IPv4 address, if the network has one.
    pub address: Option<Ipv4Addr>,
    /// IPv6 address for DHCPv6, if any.
    pub address6: Option<Ipv6Addr>,
    /// Whether the guest's default route uses another interface.
    pub is_aside: bool,
    /// Name of the system; the guest gets it as host name.
    pub name: Name,
}

impl Host {
    /// Returns the name of the guest's file in the hosts directory.
    pub fn file_name(&self) -> String {
        self.mac.to_string().replace(':', "-")
    }

    /// Returns the content of the guest's file in the hosts directory.
    pub fn entry(&self) -> String {
        let address = self.address.map(|address| format!("{address},")).unwrap_or_default();
        let address6 = self.address6.map(|address| format!("[{address}],")).unwrap_or_default();
        let aside = if self.is_aside { format!("set:{ASIDE},") } else { String::new() };
        format!("{},{aside}{address}{address6}{}\n", self.mac, self.name.host_name())
    }
}

/// DHCP options that describe the node's connection to the outside, for networks with NAT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UplinkOptions {
    /// Name servers.
    pub name_servers: Vec<Ipv4Addr>,
    /// Largest packet in bytes, if it is smaller than [`MTU`](crate::MTU).
    pub mtu: Option<u32>,
    /// DNS domain of the cluster. If absent, guests always get the name servers above.
    pub domain: Option<HostName>,
    /// Networks whose guests cannot send DNS queries to this node, because the packet filter of another program drops
    /// them.
    pub unheard: BTreeSet<Uid>,
}

/// State of the node's name server, which listens on the address of the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolver {
    /// The name server answers queries, for this domain and all others.
    Answers(HostName),
    /// The name server is starting and will answer soon.
    Starting,
    /// There is no name server for guests.
    Absent,
}

/// Returns the arguments for a network's dnsmasq, in addition to those of its unit template. `hosts_dir` is the hosts
/// directory. Guests of a network without NAT get neither a router nor the options in `way_out`.
pub fn arguments(
    network: &DesiredNetwork,
    hosts_dir: &str,
    way_out: &UplinkOptions,
    resolver: &Resolver,
) -> Vec<String> {
    let name_servers: Vec<_> = match resolver {
        Resolver::Answers(_) => network.gateways().take(1).map(|gateway| gateway.address().to_string()).collect(),
        Resolver::Starting | Resolver::Absent => way_out
            .name_servers
            .iter()
            .filter(|_| network.nat && network.address.is_some())
            .map(Ipv4Addr::to_string)
            .collect(),
    };
    let is_final = *resolver != Resolver::Starting && !(network.nat && name_servers.is_empty());
    let lease_time = if is_final { LEASE_TIME } else { LEASE_TIME_MIN };
    let mut arguments = vec![
        "--no-resolv".to_owned(),
        "--no-hosts".to_owned(),
        "--port=0".to_owned(),
        "--pid-file=".to_owned(),
        "--log-facility=-".to_owned(),
        format!("--interface={}", network.link),
        "--except-interface=lo".to_owned(),
        "--bind-dynamic".to_owned(),
        "--dhcp-authoritative".to_owned(),
        "--dhcp-ignore-clid".to_owned(),
        "--leasefile-ro".to_owned(),
        format!(
            "--dhcp-lease-max={}",
            network.address.map_or(LEASES_MAX, |address| address.guest_count().min(LEASES_MAX))
        ),
    ];
    arguments.extend(
        network
            .address
            .map(|address| format!("--dhcp-range={},static,{},{lease_time}", address.network(), address.netmask())),
    );
    arguments.push(format!("--dhcp-hostsdir={hosts_dir}"));
    let mtu = way_out.mtu.filter(|_| network.nat).into_iter().chain(network.mtu).min();
    arguments.extend(network.address6.into_iter().flat_map(|address| arguments6(network, address, mtu, lease_time)));
    let Some(address) = network.address else {
        let servers: String = name_servers.iter().map(|server| format!(",[{server}]")).collect();
        arguments.push(format!("--dhcp-option=option6:dns-server{servers}"));
        if let Resolver::Answers(domain) = resolver {
            arguments.push(format!("--dhcp-option=option6:domain-search,{domain}"));
        }
        return arguments;
    };
    let routed = network.nat.then(|| address.address().to_string());
    arguments.push(option("router", routed.as_slice()));
    arguments.push(format!("--dhcp-option=tag:{ASIDE},option:router"));
    arguments.push(option("dns-server", &name_servers));
    if let Resolver::Answers(domain) = resolver {
        arguments.push(option("domain-name", &[domain.to_string()]));
    }
    arguments.extend(mtu.map(|mtu| option("mtu", &[mtu.to_string()])));
    arguments
}

/// Returns the arguments for DHCPv6 and router advertisements. Without NAT, the router is not announced as default
/// router. A network with IPv4 announces its name servers only there.
fn arguments6(network: &DesiredNetwork, address: Prefix, mtu: Option<u32>, lease_time: &str) -> [String; 3] {
    let subnet = address.subnet();
    let mtu = mtu.map(|mtu| format!("mtu:{mtu},")).unwrap_or_default();
    let lifetime_s = if network.nat { ROUTER_LIFETIME_S } else { 0 };
    [
        "--enable-ra".to_owned(),
        format!("--ra-param={},{mtu}{ROUTER_INTERVAL_S},{lifetime_s}", network.link),
        format!("--dhcp-range={},static,{},{lease_time}", subnet.address(), subnet.length()),
    ]
}

/// Returns the argument for a DHCP option. If there are no values, dnsmasq does not send the option, instead of sending
/// its own address.
fn option(name: &str, values: &[String]) -> String {
    let values: String = values.iter().map(|value| format!(",{value}")).collect();
    format!("--dhcp-option=option:{name}{values}")
}

/// Changes to a hosts directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostChanges {
    /// Files to write: content by name.
    pub write: BTreeMap<String, String>,
    /// Files to delete.
    pub remove: Vec<String>,
    /// Whether dnsmasq has to be restarted because entries that it has read are no longer valid.
    pub needs_replacement: bool,
}

/// Compares the desired entries with the files in the hosts directory (`found`: content by name).
pub fn host_changes(hosts: &[Host], found: &BTreeMap<String, String>) -> HostChanges {
    let wanted: BTreeMap<_, _> = hosts.iter().map(|host| (host.file_name(), host.entry())).collect();
    let remove: Vec<_> = found.keys().filter(|name| !wanted.contains_key(*name)).cloned().collect();
    let replaced = wanted.iter().any(|(name, entry)| found.get(name).is_some_and(|old| old != entry));
    let needs_replacement = replaced || !remove.is_empty();
    let write = wanted.into_iter().filter(|(name, entry)| found.get(name) != Some(entry)).collect();
    HostChanges { write, remove, needs_replacement }
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;

    use super::*;

    fn host(last: u8, name: &str) -> Host {
        let name = name.parse().expect("a good name");
        let address = Ipv4Addr::new(10, 77, 0, last);
        Host { mac: Mac([0x52, 0x54, 0, 0, 0, last]), address: Some(address), address6: None, is_aside: false, name }
    }

    fn network(nat: bool) -> DesiredNetwork {
        DesiredNetwork {
            version: 1,
            uid: Uid::from_u128(1),
            name: "lan".parse().expect("a good name"),
            link: "acpb0000000001".to_owned(),
            address: "10.77.0.1/24".parse().ok(),
            address6: None,
            dhcp: true,
            nat,
            mtu: None,
            hosts: Vec::new(),
            aside: Vec::new(),
        }
    }

    fn way_out() -> UplinkOptions {
        UplinkOptions {
            name_servers: vec![[9, 9, 9, 9].into(), [1, 1, 1, 1].into()],
            mtu: Some(1400),
            ..UplinkOptions::default()
        }
    }

    #[test]
    fn serves_known_guests_of_one_bridge_only() {
        let arguments = arguments(&network(true), "/run/hosts", &way_out(), &Resolver::Absent);
        for wanted in [
            "--interface=acpb0000000001",
            "--dhcp-range=10.77.0.0,static,255.255.255.0,1h",
            "--dhcp-hostsdir=/run/hosts",
            "--dhcp-option=option:router,10.77.0.1",
            "--dhcp-option=option:dns-server,9.9.9.9,1.1.1.1",
            "--dhcp-option=option:mtu,1400",
            "--dhcp-lease-max=253",
            "--port=0",
        ] {
            assert!(arguments.iter().any(|argument| argument == wanted), "{wanted} is missing in {arguments:?}");
        }
    }

    #[test]
    fn an_ipv6_network_advertises_its_router_and_assigns_addresses() {
        let network = DesiredNetwork { address6: Prefix::of_bridge6("fd00:77::1/64").ok(), ..network(true) };
        let arguments = arguments(&network, "/run/hosts", &way_out(), &Resolver::Absent);
        for wanted in ["--dhcp-range=fd00:77::,static,64,1h", "--ra-param=acpb0000000001,mtu:1400,600,1800"] {
            assert!(arguments.iter().any(|argument| argument == wanted), "{wanted} is missing in {arguments:?}");
        }
        let host = Host { address6: "fd00:77::9".parse().ok(), ..host(9, "a") };
        assert_eq!(host.entry(), "52:54:00:00:00:09,10.77.0.9,[fd00:77::9],a\n");
    }

    #[test]
    fn leases_are_short_without_a_name_server() {
        let arguments = arguments(&network(true), "/run/hosts", &UplinkOptions::default(), &Resolver::Absent);
        assert!(arguments.contains(&"--dhcp-range=10.77.0.0,static,255.255.255.0,2m".to_owned()), "{arguments:?}");
    }

    #[test]
    fn no_router_or_name_server_is_announced_without_nat() {
        let arguments = arguments(&network(false), "/run/hosts", &way_out(), &Resolver::Absent);
        assert!(arguments.contains(&"--dhcp-option=option:router".to_owned()), "{arguments:?}");
        assert!(arguments.contains(&"--dhcp-option=option:dns-server".to_owned()), "{arguments:?}");
        assert!(!arguments.iter().any(|argument| argument.contains("mtu")), "{arguments:?}");
    }

    #[test]
    fn a_bridge_resolver_is_announced_as_the_only_name_server_with_its_domain() {
        let told = |nat, resolver| arguments(&network(nat), "/run/hosts", &way_out(), &resolver);
        let has = |arguments: &[String], wanted: &str| arguments.iter().any(|argument| argument == wanted);
        for nat in [true, false] {
            let arguments = told(nat, Resolver::Answers("acp.internal".parse().expect("a host name")));
            assert!(has(&arguments, "--dhcp-option=option:dns-server,10.77.0.1"), "{arguments:?}");
            assert!(has(&arguments, "--dhcp-option=option:domain-name,acp.internal"), "{arguments:?}");
        }
        let soon = told(true, Resolver::Starting);
        assert!(has(&soon, "--dhcp-option=option:dns-server,9.9.9.9,1.1.1.1"), "{soon:?}");
        assert!(has(&soon, "--dhcp-range=10.77.0.0,static,255.255.255.0,2m"), "{soon:?}");
    }

    #[test]
    fn an_entry_carries_a_valid_host_name() {
        assert_eq!(host(9, "web_1.a").entry(), "52:54:00:00:00:09,10.77.0.9,web-1-a\n");
        assert_eq!(host(9, "a..").entry(), "52:54:00:00:00:09,10.77.0.9,a\n");
        assert_eq!(host(9, "a").file_name(), "52-54-00-00-00-09");
        let aside = Host { is_aside: true, ..host(9, "a") };
        assert_eq!(aside.entry(), "52:54:00:00:00:09,set:aside,10.77.0.9,a\n");
    }

    #[test]
    fn only_removed_or_changed_hosts_require_replacing_dnsmasq() {
        let none = BTreeMap::new();
        let added = host_changes(&[host(2, "a"), host(3, "b")], &none);
        assert_eq!((added.write.len(), added.remove.len(), added.needs_replacement), (2, 0, false));
        assert_eq!(host_changes(&[host(2, "a"), host(3, "b")], &added.write), HostChanges::default());
        let removed = host_changes(&[host(3, "b")], &added.write);
        assert_eq!(
            (removed.write.len(), removed.remove, removed.needs_replacement),
            (0, vec![host(2, "a").file_name()], true)
        );
        let renamed = host_changes(&[host(2, "c"), host(3, "b")], &added.write);
        assert_eq!((renamed.write.len(), renamed.remove.len(), renamed.needs_replacement), (1, 0, true));
    }
}
