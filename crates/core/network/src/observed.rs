//! Observed state of the node: links, routes, name servers and relevant sysctls, as read by the driver.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use acp_base::Uid;
use acp_wire_model::{cidr::Cidr, mac::Mac, prefix::Prefix};

use crate::{
    MTU,
    dhcp::UplinkOptions,
    link::{Alias, NIC_COUNT_MAX, bridge_link, bridge_mac, tap_link},
    overlay::ObservedOverlay,
};

/// Kind of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// A bridge.
    Bridge,
    /// A tap (or tun).
    Tap,
    /// Another kind, as named by the kernel; `physical` for links without a kind.
    Other(String),
    /// The kernel's description could not be read.
    Unknown,
}

/// A network link of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedLink {
    /// Index assigned by the kernel.
    pub index: u32,
    /// Name; empty if the description could not be read completely.
    pub name: String,
    /// Kind of the link.
    pub kind: LinkKind,
    /// Alias, if any.
    pub alias: Option<String>,
    /// MAC address, if any.
    pub mac: Option<Mac>,
    /// Index of the bridge or bond of which it is a port.
    pub master: Option<u32>,
    /// Whether the link is up.
    pub up: bool,
    /// MTU in bytes; 0 if unknown.
    pub mtu: u32,
    /// IPv4 addresses.
    pub addresses: Vec<Cidr>,
    /// IPv6 addresses, except link-local ones.
    pub addresses6: Vec<Prefix>,
}

impl ObservedLink {
    /// Returns the network if this is its bridge: kind, name and alias must match. A bridge that was just created has
    /// no alias yet; [`Self::is_bridge_of`] also recognises it by name and MAC address.
    pub fn bridge_of(&self) -> Option<Uid> {
        let uid = Alias::parse(self.alias.as_deref()?)?.0;
        (self.kind == LinkKind::Bridge && self.name == bridge_link(uid)).then_some(uid)
    }

    /// Whether this is the bridge of `network`, even if it was just created and has no alias yet.
    pub fn is_bridge_of(&self, network: Uid) -> bool {
        self.bridge_of() == Some(network) || self.is_newborn_bridge_of(network)
    }

    /// Returns the system and the number of the interface if this is a tap, or the node's end of a container's veth
    /// pair: kind, name and alias must match.
    pub fn tap_of(&self) -> Option<(Uid, u32)> {
        let uid = Alias::parse(self.alias.as_deref()?)?.0;
        let nic = (0..NIC_COUNT_MAX).find(|nic| tap_link(uid, *nic).as_deref() == Some(&self.name))?;
        let is_veth = matches!(&self.kind, LinkKind::Other(kind) if kind == "veth");
        (self.kind == LinkKind::Tap || is_veth).then_some((uid, nic))
    }

    /// Whether ACP has created this link and may change it.
    pub fn is_ours(&self) -> bool {
        self.bridge_of().is_some() || self.tap_of().is_some() || self.transport_network().is_some()
    }

    /// Returns the network if this is a bridge created by ACP, even if it has no alias yet. In that case, the returned
    /// ID only contains the last 40 bits, which are known from the MAC address. For bridges of deleted networks.
    pub fn bridge_network(&self) -> Option<Uid> {
        let tail = || {
            self.mac.map(|Mac(mac)| Uid::from_u128(mac[1..].iter().fold(0, |bits, byte| bits << 8 | u128::from(*byte))))
        };
        self.bridge_of().or_else(|| tail().filter(|tail| self.is_newborn_bridge_of(*tail)))
    }

    fn is_newborn_bridge_of(&self, network: Uid) -> bool {
        self.kind == LinkKind::Bridge
            && self.name == bridge_link(network)
            && self.mac == Some(bridge_mac(network))
            && self.alias.is_none()
    }
}

/// A route of the main routing table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedRoute {
    /// Destination.
    pub destination: Cidr,
    /// Index of the link.
    pub link: u32,
    /// Metric: the lowest one takes precedence among routes to the same destination.
    pub metric: u32,
}

/// Smallest MTU for IPv4 in bytes (RFC 791).
const MTU_MIN: u32 = 68;

/// All data that the driver has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedState {
    /// All links of the network namespace.
    pub links: Vec<ObservedLink>,
    /// All routes.
    pub routes: Vec<ObservedRoute>,
    /// Name servers for guests behind NAT; `None` if the node has none that guests could reach.
    pub name_servers: Option<Vec<Ipv4Addr>>,
    /// Ports on which programs of the node accept packets from other hosts: whether it is a UDP port, and its number.
    pub listening: BTreeSet<(bool, u16)>,
    /// Ports that programs have only at a loopback or gateway address, with that address.
    pub listening_inside: BTreeSet<(bool, u16, IpAddr)>,
    /// Existing sysctls among the requested ones, by their path below `/proc/sys`, without the newline.
    pub sysctls: BTreeMap<String, String>,
    /// Overlay links, by index.
    pub overlays: BTreeMap<u32, ObservedOverlay>,
    /// VLAN links, by index: the index of the lower link, and the tag.
    pub vlans: BTreeMap<u32, (u32, u32)>,
}

impl ObservedState {
    /// Returns the link with this name.
    pub fn link(&self, name: &str) -> Option<&ObservedLink> {
        self.links.iter().find(|link| link.name == name)
    }

    /// Returns the bridge of the host to which a network is connected.
    pub fn host_bridge(&self, network: Uid) -> Option<&ObservedLink> {
        let [_ours, theirs] = crate::patch_links(network);
        let master = self.link(&theirs)?.master?;
        self.links.iter().find(|link| link.index == master)
    }

    /// Returns the link that has this address of the node.
    pub fn carrier(&self, address: IpAddr) -> Option<&ObservedLink> {
        self.links.iter().find(|link| match address {
            IpAddr::V4(address) => link.addresses.iter().any(|found| found.address() == address),
            IpAddr::V6(_) => link.addresses6.iter().any(|found| found.address() == address),
        })
    }

    /// Returns the ports of the bridge or bond with this index.
    pub fn ports(&self, master: u32) -> impl Iterator<Item = &ObservedLink> {
        self.links.iter().filter(move |link| link.master == Some(master))
    }

    /// Returns the link of the default route, which guests behind NAT use.
    pub fn uplink(&self) -> Option<&ObservedLink> {
        let default =
            self.routes.iter().filter(|route| route.destination.prefix() == 0).min_by_key(|route| route.metric)?;
        self.links.iter().find(|link| link.index == default.link)
    }

    /// Returns the DHCP options for guests behind NAT.
    pub fn way_out(&self) -> UplinkOptions {
        let mtu = self.uplink().map(|link| link.mtu).filter(|mtu| (MTU_MIN..MTU).contains(mtu));
        UplinkOptions { name_servers: self.name_servers.clone().unwrap_or_default(), mtu, ..UplinkOptions::default() }
    }

    /// Returns the narrowest route over a foreign link that overlaps with `cidr`. Default routes are ignored, including
    /// the pairs of /1 routes that VPNs use.
    pub fn crossing(&self, cidr: &Cidr) -> Option<(&ObservedLink, Cidr)> {
        let routes = self.routes.iter().filter(|route| route.destination.prefix() >= Cidr::PREFIX_MIN);
        let crossing = routes.filter(|route| route.destination.overlaps(cidr)).filter_map(|route| {
            let link = self.foreign().find(|link| link.index == route.link)?;
            Some((link, route.destination))
        });
        crossing.max_by_key(|(_link, destination)| destination.prefix())
    }

    /// Returns a foreign link whose subnet overlaps with `cidr`. A bridge with that address would divert its traffic.
    pub fn overlapping(&self, cidr: &Cidr) -> Option<(&ObservedLink, Cidr)> {
        self.foreign()
            .flat_map(|link| link.addresses.iter().map(move |found| (link, *found)))
            .find(|(_, found)| cidr.overlaps(found))
    }

    pub(crate) fn foreign(&self) -> impl Iterator<Item = &ObservedLink> {
        self.links.iter().filter(|link| !link.is_ours() && link.bridge_network().is_none())
    }
}
