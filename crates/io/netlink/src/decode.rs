//! Converts messages of the kernel to links and routes.

use std::net::{IpAddr, Ipv4Addr};

use rtnetlink::packet_route::{
    address::{AddressAttribute, AddressMessage},
    link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage, Stats64},
    route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType},
};

use crate::link::{Kind, Link, Route, Stats};
use crate::overlay;

pub(crate) fn unknown_link(index: u32, name: String) -> Link {
    Link {
        index,
        name,
        kind: Kind::Unknown,
        alias: None,
        mac: None,
        master: None,
        up: false,
        has_carrier: false,
        mtu: 0,
        addresses: Vec::new(),
        addresses6: Vec::new(),
        stats: Stats::default(),
        vlan: None,
        vxlan: None,
    }
}

pub(crate) fn link(message: LinkMessage) -> Link {
    let mut link = unknown_link(message.header.index, String::new());
    let (mut below, mut tag) = (None, None);
    link.up = message.header.flags.contains(LinkFlags::Up);
    link.kind = Kind::Physical;
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::IfAlias(alias) => link.alias = Some(alias),
            LinkAttribute::Address(bytes) => link.mac = bytes.try_into().ok(),
            LinkAttribute::Controller(index) => link.master = Some(index).filter(|index| *index != 0),
            LinkAttribute::Carrier(carrier) => link.has_carrier = carrier,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::Stats64(counters) => link.stats = stats(&counters),
            LinkAttribute::LinkInfo(infos) => {
                link.kind = kind(&infos);
                link.vxlan = overlay::vxlan(&infos);
                tag = overlay::vlan(&infos);
            }
            LinkAttribute::Link(index) => below = Some(index),
            _ => {}
        }
    }
    link.vlan = below.zip(tag);
    link
}

fn kind(infos: &[LinkInfo]) -> Kind {
    let mut kinds = infos.iter().filter_map(|info| if let LinkInfo::Kind(kind) = info { Some(kind) } else { None });
    match kinds.next_back() {
        Some(InfoKind::Bridge) => Kind::Bridge,
        Some(InfoKind::Tun) => Kind::Tap,
        Some(other) => Kind::Other(other.to_string()),
        None => Kind::Physical,
    }
}

fn stats(counters: &Stats64) -> Stats {
    Stats {
        rx_bytes: counters.rx_bytes,
        rx_packets: counters.rx_packets,
        rx_dropped: counters.rx_dropped,
        tx_bytes: counters.tx_bytes,
        tx_packets: counters.tx_packets,
        tx_dropped: counters.tx_dropped,
    }
}

/// Returns the link and the address in an address message. On a point-to-point link, `IFA_ADDRESS` is the address of
/// the peer, so `IFA_LOCAL` takes precedence.
pub(crate) fn address(message: &AddressMessage) -> Option<(u32, IpAddr, u8)> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => found = Some(*address),
            AddressAttribute::Address(address) => found = found.or(Some(*address)),
            _ => {}
        }
    }
    found.map(|address| (message.header.index, address, message.header.prefix_len))
}

/// Returns a route that sends packets to a link. Routes of other tables than the main one are ignored, because they
/// apply only to some packets or lead to the node itself.
pub(crate) fn route(message: &RouteMessage) -> Option<Route> {
    let header = &message.header;
    if header.table != RouteHeader::RT_TABLE_MAIN || header.kind != RouteType::Unicast {
        return None;
    }
    let (mut address, mut link, mut metric) = (Ipv4Addr::UNSPECIFIED, None, 0);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(destination)) => address = *destination,
            RouteAttribute::Oif(index) => link = Some(*index),
            RouteAttribute::MultiPath(hops) => link = link.or(hops.first().map(|hop| hop.interface_index)),
            RouteAttribute::Priority(priority) => metric = *priority,
            _ => {}
        }
    }
    Some(Route { destination: (address, header.destination_prefix_length), link: link?, metric })
}
