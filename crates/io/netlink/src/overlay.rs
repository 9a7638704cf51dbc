//! Links for overlay networks and their tunnels.

use std::{collections::BTreeSet, net::IpAddr};

use rtnetlink::{
    LinkMessageBuilder, LinkVlan, LinkVxlan, LinkWireguard,
    packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL},
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        link::{InfoData, InfoVlan, InfoVxlan, LinkInfo},
        neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
    },
};

use crate::{
    link::Vxlan,
    message,
    netlink::{Netlink, NetlinkError},
};

/// MAC address under which a VXLAN link stores the destinations of broadcasts and of frames to unknown hosts.
const EVERYBODY: [u8; 6] = [0; 6];

/// State `NUD_NOARP | NUD_PERMANENT`: the entry is neither verified nor removed.
const FOR_GOOD: NeighbourState = NeighbourState::NoArp.union(NeighbourState::Permanent);

/// Returns the VXLAN properties of a link.
pub(crate) fn vxlan(infos: &[LinkInfo]) -> Option<Vxlan> {
    let data = infos.iter().find_map(|info| match info {
        LinkInfo::Data(InfoData::Vxlan(data)) => Some(data),
        _ => None,
    })?;
    let id = data.iter().find_map(|info| if let InfoVxlan::Id(id) = info { Some(*id) } else { None })?;
    let local = data.iter().find_map(|info| match info {
        InfoVxlan::Local(address) => Some(IpAddr::from(*address)),
        InfoVxlan::Local6(address) => Some(IpAddr::from(*address)),
        _ => None,
    });
    Some(Vxlan { id, local: local.filter(|local| !local.is_unspecified()) })
}

/// Returns the tag of a VLAN link.
pub(crate) fn vlan(infos: &[LinkInfo]) -> Option<u32> {
    let data =
        infos.iter().find_map(|info| if let LinkInfo::Data(InfoData::Vlan(data)) = info { Some(data) } else { None });
    data?.iter().find_map(|info| if let InfoVlan::Id(id) = info { Some(u32::from(*id)) } else { None })
}

impl Netlink {
    /// Creates a VLAN link on another link. It is down.
    pub async fn create_vlan(&self, name: &str, mac: [u8; 6], below: u32, tag: u16) -> Result<(), NetlinkError> {
        let link = LinkVlan::new(name, below, tag).address(mac.to_vec()).build();
        self.request(RouteNetlinkMessage::NewLink(link), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Creates a VXLAN link with this source address. It is down. It learns the location of hosts from received frames.
    pub async fn create_vxlan(&self, name: &str, mac: [u8; 6], vxlan: Vxlan, port: u16) -> Result<(), NetlinkError> {
        let link =
            LinkMessageBuilder::<LinkVxlan>::new(name).id(vxlan.id).port(port).learning(true).address(mac.to_vec());
        let link = match vxlan.local {
            Some(IpAddr::V4(address)) => link.local(address),
            Some(IpAddr::V6(address)) => link.local6(address),
            None => link,
        };
        self.request(RouteNetlinkMessage::NewLink(link.build()), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Creates a WireGuard link, which is down and has no keys. The error is `EOPNOTSUPP` if the kernel does not
    /// support WireGuard.
    pub async fn create_wireguard(&self, name: &str) -> Result<(), NetlinkError> {
        let link = LinkMessageBuilder::<LinkWireguard>::new(name).build();
        self.request(RouteNetlinkMessage::NewLink(link), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Lists the broadcast destinations of all VXLAN links, as link and address.
    pub async fn remotes(&self) -> Result<BTreeSet<(u32, IpAddr)>, NetlinkError> {
        let mut request = NeighbourMessage::default();
        request.header.family = AddressFamily::Bridge;
        let mut remotes = BTreeSet::new();
        for message in self.dump(RouteNetlinkMessage::GetNeighbour(request)).await? {
            let message::RouteMessage::Known(RouteNetlinkMessage::NewNeighbour(message)) = message else { continue };
            let is_for_everybody =
                message.attributes.contains(&NeighbourAttribute::LinkLayerAddress(EVERYBODY.to_vec()));
            let address = message.attributes.iter().find_map(|attribute| match attribute {
                NeighbourAttribute::Destination(address) => read(address),
                _ => None,
            });
            remotes.extend(address.filter(|_| is_for_everybody).map(|address| (message.header.ifindex, address)));
        }
        Ok(remotes)
    }

    /// Adds a broadcast destination to a VXLAN link.
    pub async fn add_remote(&self, link: u32, remote: IpAddr) -> Result<(), NetlinkError> {
        self.request(RouteNetlinkMessage::NewNeighbour(entry(link, remote)), NLM_F_CREATE | NLM_F_APPEND).await
    }

    /// Removes a broadcast destination from a VXLAN link.
    pub async fn remove_remote(&self, link: u32, remote: IpAddr) -> Result<(), NetlinkError> {
        self.request(RouteNetlinkMessage::DelNeighbour(entry(link, remote)), 0).await
    }
}

/// Parses the address of such an entry, for which the kernel does not report the address family.
fn read(address: &NeighbourAddress) -> Option<IpAddr> {
    match address {
        NeighbourAddress::Inet(address) => Some((*address).into()),
        NeighbourAddress::Inet6(address) => Some((*address).into()),
        NeighbourAddress::Other(bytes) => {
            let old = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from).ok();
            old.or_else(|| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from).ok())
        }
        _ => None,
    }
}

fn entry(link: u32, remote: IpAddr) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = AddressFamily::Bridge;
    message.header.ifindex = link;
    message.header.state = FOR_GOOD;
    message.header.flags = NeighbourFlags::Own;
    let destination = match remote {
        IpAddr::V4(address) => NeighbourAddress::Inet(address),
        IpAddr::V6(address) => NeighbourAddress::Inet6(address),
    };
    message.attributes =
        vec![NeighbourAttribute::LinkLayerAddress(EVERYBODY.to_vec()), NeighbourAttribute::Destination(destination)];
    message
}
