//! Neighbours of the node on a link (ARP and neighbour discovery).

use crate::{
    message,
    netlink::{Netlink, NetlinkError},
};
use rtnetlink::{
    packet_core::{NLM_F_CREATE, NLM_F_REPLACE},
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
    },
};
use std::net::IpAddr;

impl Netlink {
    /// Returns the neighbours on a link that have answered at some time, each with a flag whether it has answered the
    /// last request.
    pub async fn neighbours(&self, link: u32) -> Result<Vec<(IpAddr, bool)>, NetlinkError> {
        let mut neighbours = Vec::new();
        for message in self.dump(RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default())).await? {
            let message::RouteMessage::Known(RouteNetlinkMessage::NewNeighbour(message)) = message else { continue };
            let address = message.attributes.iter().find_map(|attribute| match attribute {
                NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => Some(IpAddr::from(*address)),
                NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => Some(IpAddr::from(*address)),
                _ => None,
            });
            let is_heard = match message.header.state {
                NeighbourState::Reachable => Some(true),
                NeighbourState::Stale | NeighbourState::Delay | NeighbourState::Probe => Some(false),
                _ => None,
            };
            if message.header.ifindex == link {
                neighbours.extend(address.zip(is_heard));
            }
        }
        Ok(neighbours)
    }

    /// Makes the kernel check whether a neighbour is reachable. With `is_known`, the request is sent to the neighbour
    /// itself and not as a broadcast.
    pub async fn ask_neighbour(&self, link: u32, address: IpAddr, is_known: bool) -> Result<(), NetlinkError> {
        let mut message = NeighbourMessage::default();
        message.header.ifindex = link;
        let destination = match address {
            IpAddr::V4(address) => {
                message.header.family = AddressFamily::Inet;
                NeighbourAddress::Inet(address)
            }
            IpAddr::V6(address) => {
                message.header.family = AddressFamily::Inet6;
                NeighbourAddress::Inet6(address)
            }
        };
        if is_known {
            message.header.state = NeighbourState::Probe;
        } else {
            message.header.flags = NeighbourFlags::Use;
        }
        message.attributes.push(NeighbourAttribute::Destination(destination));
        self.request(RouteNetlinkMessage::NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE).await
    }
}
