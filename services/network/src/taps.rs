//! Creates taps for virtual machines, and pairs of links for containers.

use std::net::IpAddr;
use std::os::fd::OwnedFd;

use acp_base::{Failure, Name};
use acp_core_network::{
    Alias, Cidr, Mac, NetworkInput, ObservedLink, SystemInput, bridge_link, default_nic, no_ipv6_sysctl, sender, tap_of,
};
use acp_io_failpoint::point;
use acp_io_netlink::{Netlink, open_tap_queues};
use acp_io_rpc::Mirror;
use acp_wire_api::network::{GuestNetwork, IncomingSystem, OpenTapReply, OpenTapRequest};
use acp_wire_model::{
    container::Link,
    host_name::HostName,
    network::NetworkSpec,
    prefix::Prefix,
    resource::Resource as _,
    system::{NicSpec, SystemSpec},
    zone::NETWORKS,
};

use crate::{
    effects::set_sysctl,
    error::{OpenError, StepError},
    metrics,
    observe::find,
};

/// Returns a system that is being migrated to this node and is not declared here yet. The hypervisor stores specs with the
/// IDs of other objects, and this service compares their names.
pub(crate) fn coming_system(objects: &Mirror, request: &OpenTapRequest) -> Option<SystemInput> {
    let IncomingSystem { name, mut spec } = request.incoming.clone()?;
    spec.names(&mut |_kind, name| {
        let object = name.as_str().parse().ok().and_then(|uid| objects.get(uid));
        if let Some(current) = object.and_then(|object| object.name.parse().ok()) {
            *name = current;
        }
    });
    Some(SystemInput { uid: request.system, name, version: 0, spec, runtime: Default::default() })
}

/// A tap according to the spec of its network interface.
#[derive(Debug)]
pub(crate) struct TapPlan {
    system: SystemInput,
    link: String,
    network: NetworkInput,
    mac: String,
    queues: u32,
    guest: GuestNetwork,
    pub(crate) is_vhost_user: bool,
    has_forwards: bool,
    /// Firewall of the interface.
    firewall: Option<Name>,
    /// Link of a container, with a process in its network namespace.
    inside: Option<(Link, Mac, u32)>,
}

impl TapPlan {
    /// Finds the network interface and its network.
    pub(crate) fn new(node: &Name, objects: &Mirror, request: &OpenTapRequest) -> Result<Self, OpenError> {
        let OpenTapRequest { system: uid, nic, process, incoming, queues, .. } = request;
        let system = objects.declared::<SystemSpec>(*uid).or_else(|| coming_system(objects, request));
        let system = system.ok_or_else(|| OpenError::Unknown(format!("this node does not know system {uid}")))?;
        let name = &system.name;
        if incoming.is_none() && system.spec.node != *node {
            let message = format!("system {name} is pinned to node {}, but this is node {node}", system.spec.node);
            return Err(OpenError::Asked(Failure::precondition(message)));
        }
        let found = system.spec.nics.0.get(nic).and_then(|nic| Some((nic, tap_of(*uid, nic)?.1)));
        let (spec, link) =
            found.ok_or_else(|| OpenError::Unknown(format!("system {name} has no network interface {nic}")))?;
        let networks = objects.all::<NetworkSpec>();
        let named = |name: &Name| networks.iter().find(|network| network.name == *name);
        let has_default_route =
            default_nic(&system.spec, |name| named(name).map(|network| &network.spec)).is_none_or(|found| found == nic);
        let network = spec.network.as_ref().and_then(named).cloned();
        let network = network.ok_or_else(|| {
            OpenError::Unknown(format!("this node does not know the network of interface {nic} of system {name}"))
        })?;
        let mac = spec.mac.clone().ok_or_else(|| {
            let message = format!("interface {nic} of system {name} has no MAC address in its spec");
            OpenError::Asked(Failure::internal(message))
        })?;
        let inside = match *process {
            None => None,
            Some(process) => {
                let own = mac.parse::<Mac>().map_err(|error| OpenError::Asked(Failure::internal(error.to_string())))?;
                Some((inside(spec, &network, has_default_route), own, process))
            }
        };
        let firewall = spec.firewall.clone().or_else(|| network.spec.firewall.clone());
        let (queues, is_vhost_user) = (queues.unwrap_or_default().get(), spec.is_vhost_user());
        let guest = guest_network(spec, &network, has_default_route);
        let has_forwards = !spec.forwards.is_empty();
        Ok(Self { link, network, mac, queues, guest, is_vhost_user, has_forwards, firewall, system, inside })
    }

    /// Returns whether the interface has a firewall.
    pub(crate) const fn has_firewall(&self) -> bool {
        self.firewall.is_some()
    }

    /// Returns whether the firewall would have no effect. On a physical network or one of its VLANs, traffic reaches a
    /// guest only through the bridge, so the kernel has to track connections there.
    pub(crate) const fn is_unprotected(&self, tracks_bridges: Option<bool>) -> bool {
        self.has_firewall() && !self.network.spec.is_routed() && !matches!(tracks_bridges, Some(true))
    }

    /// Returns the error for this case.
    pub(crate) fn unprotected(&self) -> OpenError {
        let (network, system) = (&self.network.name, &self.system.name);
        OpenError::Asked(Failure::precondition(format!(
            "this node's kernel cannot apply the firewall of system {system} to network {network}: the module \
             nf_conntrack_bridge is missing; start the system on another node, or without firewall"
        )))
    }

    /// Returns the bridge of the network, if it exists.
    pub(crate) async fn bridge(&self, netlink: &Netlink) -> Result<Option<ObservedLink>, OpenError> {
        let found = find(netlink, &bridge_link(self.network.uid)).await.map_err(StepError::from)?;
        Ok(found.filter(|link| link.bridge_of() == Some(self.network.uid)))
    }

    /// Returns the network of the tap.
    pub(crate) fn network(&self) -> &NetworkInput {
        &self.network
    }

    /// Creates the link and attaches it to the bridge. After a failure, a tap disappears with its file descriptor, and
    /// the next attempt creates a pair again.
    pub(crate) async fn open(
        &self,
        netlink: &Netlink,
        bridge: &ObservedLink,
        names: (Vec<IpAddr>, Option<HostName>),
    ) -> Result<(OpenTapReply, Vec<OwnedFd>), OpenError> {
        let before = find(netlink, &self.link).await.map_err(StepError::from)?;
        if before.as_ref().is_some_and(|link| link.tap_of().is_none_or(|(system, _)| system != self.system.uid)) {
            return Err(OpenError::Clash(self.link.clone()));
        }
        let (inside, tap) = match &self.inside {
            None => (None, open_tap_queues(&self.link, self.queues)?),
            Some((inside, mac, process)) => {
                self.renew_pair(netlink, before, inside, *mac, (*process, bridge.mtu)).await?;
                let (name_servers, domain) = names;
                let of_site = Some(inside.name_servers.clone()).filter(|servers| !servers.is_empty());
                let name_servers = of_site.unwrap_or_else(|| name_servers.iter().map(IpAddr::to_string).collect());
                let uses_dhcp = self.guest.uses_dhcp && !self.network.spec.is_routed();
                let network = self.network.name.host_name();
                let domains = |domain: HostName| vec![format!("{network}.{NETWORKS}.{domain}"), domain.to_string()];
                (
                    Some(Link {
                        name_servers,
                        network: Some(self.network.uid),
                        host: gateway_of(&self.network.spec),
                        uses_dhcp,
                        uses_dhcp_gateway: uses_dhcp && self.guest.has_default_route,
                        search: inside.search.iter().cloned().chain(domain.map(domains).unwrap_or_default()).collect(),
                        ..inside.clone()
                    }),
                    Vec::new(),
                )
            }
        };
        self.attach(netlink, bridge).await?;
        metrics::tap_opened();
        tracing::info!(link = self.link, system = %self.system.name, network = %self.network.name, "opened a tap");
        Ok((OpenTapReply { inside, ..self.reply(bridge.mtu) }, tap))
    }

    pub(crate) fn reply(&self, mtu: u32) -> OpenTapReply {
        OpenTapReply { link: self.link.clone(), mac: self.mac.clone(), mtu, inside: None, guest: self.guest.clone() }
    }

    /// Replaces an existing pair, which belongs to an earlier run whose namespace is ending, or to an attempt whose
    /// answer was lost.
    async fn renew_pair(
        &self,
        netlink: &Netlink,
        before: Option<ObservedLink>,
        inside: &Link,
        mac: Mac,
        (process, mtu): (u32, u32),
    ) -> Result<(), StepError> {
        if let Some(before) = before {
            match netlink.delete(before.index).await {
                Err(error) if !error.is_missing() => return Err(error.into()),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(netlink.create_pair(&self.link, &inside.name, mac.0, process, mtu).await?)
    }

    async fn attach(&self, netlink: &Netlink, bridge: &ObservedLink) -> Result<(), StepError> {
        let missing = || StepError::Missing(self.link.clone());
        let index = find(netlink, &self.link).await?.ok_or_else(missing)?.index;
        point("network.tap.opened")?;
        netlink.set_alias(index, &Alias(self.system.uid).to_string()).await?;
        point("network.tap.marked")?;
        set_sysctl(&no_ipv6_sysctl(&self.link), "1")?;
        point("network.tap.silenced")?;
        netlink.set_master(index, bridge.index).await?;
        point("network.tap.attached")?;
        // With `br_netfilter`, a container's connection to its own forwarded port stays within the bridge.
        if self.inside.is_some() && self.has_forwards {
            netlink.set_hairpin(index).await?;
        }
        netlink.set_up(index).await?;
        Ok(point("network.tap.up")?)
    }
}

/// Returns the address of the nodes in a network that they route.
fn gateway_of(network: &NetworkSpec) -> Option<String> {
    Some(network.address.as_ref().or(network.address6.as_ref())?.parse::<Prefix>().ok()?.address().to_string())
}

/// Returns the settings of a virtual machine's interface. On a physical network, the guest asks the site's DHCP server,
/// unless it has a static address.
fn guest_network(nic: &NicSpec, network: &NetworkInput, has_default_route: bool) -> GuestNetwork {
    let (link, spec) = (inside(nic, network, has_default_route), &network.spec);
    let uses_dhcp = if spec.is_routed() {
        spec.dhcp && spec.address.is_some()
    } else {
        nic.address.is_none() && (spec.subnet.is_some() || link.address6.is_none())
    };
    let link = if spec.is_routed() && spec.dhcp { Link::default() } else { link };
    let mtu = spec.mtu.filter(|_| !spec.dhcp).map(|mtu| mtu.get());
    let uses_dhcp6 = spec.is_routed() && spec.dhcp && !uses_dhcp;
    GuestNetwork { uses_dhcp, uses_dhcp6, is_bare: nic.is_bare(), has_default_route, mtu, link }
}

/// Returns the static settings of a guest's link. On a private network, they are the same as it would get by DHCP.
fn inside(nic: &NicSpec, network: &NetworkInput, has_default_route: bool) -> Link {
    let bridge = network.spec.address.as_deref().and_then(|text| text.parse::<Cidr>().ok());
    let address = nic.address.as_ref().zip(bridge).map(|(address, bridge)| format!("{address}/{}", bridge.prefix()));
    let leads_out = network.spec.nat && has_default_route;
    let gateway = bridge.filter(|_| leads_out).map(|bridge| bridge.address().to_string());
    let number = nic.slot.map_or(0, |slot| slot.get() - 1);
    let bridge6 = network.spec.address6.as_deref().and_then(|text| Prefix::of_bridge6(text).ok());
    let own6 = sender(nic, bridge6).address6.zip(bridge6);
    let address6 = own6.map(|(address, bridge)| format!("{address}/{}", bridge.length()));
    let gateway6 = bridge6.filter(|_| leads_out).map(|bridge| bridge.address().to_string());
    let link = Link { name: format!("eth{number}"), address, gateway, address6, gateway6, ..Link::default() };
    let site = &network.spec;
    let in_subnet = |address: Option<&String>, subnet: &Option<String>| {
        Some(format!("{}/{}", address?, subnet.as_deref()?.parse::<Prefix>().ok()?.length()))
    };
    let (address, address6) =
        (in_subnet(nic.assigned_address(), &site.subnet), in_subnet(nic.address6.as_ref(), &site.subnet6));
    if address.is_none() && address6.is_none() {
        return link;
    }
    let gateway = site.gateway.clone().filter(|_| has_default_route && address.is_some());
    let gateway6 = site.gateway6.clone().filter(|_| has_default_route && address6.is_some());
    let search = site.search.iter().map(ToString::to_string).collect();
    Link { address, gateway, address6, gateway6, name_servers: site.dns.clone(), search, ..link }
}
