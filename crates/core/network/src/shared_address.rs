//! Configuration of keepalived, which gives the shared address of a network to one of its nodes (VRRP, RFC 5798).

use std::{collections::BTreeSet, net::Ipv4Addr};

use acp_base::Uid;

use crate::{DesiredState, ObservedState};

/// TCP ports of the web interface and the ingress. The node that listens on most of them gets the address.
const PORTS: [u16; 3] = [9943, 80, 443];

/// Returns the content of `keepalived.conf`.
///
/// # Errors
/// A sentence if the node has no address of its own in the subnet.
pub fn configuration(
    network: Uid,
    shared: Ipv4Addr,
    desired: &DesiredState,
    observed: &ObservedState,
) -> Result<String, String> {
    let mut addresses =
        observed.links.iter().flat_map(|link| link.addresses.iter().map(move |address| (link, address)));
    let (link, own) =
        addresses.find(|(_link, own)| own.address() != shared && own.contains(shared)).ok_or_else(|| {
            format!(
                "the node has no address in the subnet of {shared}; to give it one, see: acpctl node link set --help"
            )
        })?;
    let others = desired.other_nodes.iter().flat_map(|node| &node.addresses).filter_map(|text| text.parse().ok());
    let peers: BTreeSet<Ipv4Addr> =
        others.filter(|other| own.contains(*other) && ![shared, own.address()].contains(other)).collect();
    // Without peers, keepalived uses multicast.
    let unicast = match peers.iter().map(|peer| format!("        {peer}\n")).collect::<String>() {
        none if none.is_empty() => none,
        peers => {
            format!("    unicast_src_ip {}\n    check_unicast_src\n    unicast_peer {{\n{peers}    }}\n", own.address())
        }
    };
    let priority = 50 + 50 * PORTS.iter().filter(|port| observed.listening.contains(&(false, **port))).count();
    let (link, id) = (&link.name, network.as_u128() % 255 + 1);
    Ok(format!(
        "vrrp_instance acp {{\n    version 3\n    interface {link}\n    virtual_router_id {id}\n    priority {priority}\n    \
         advert_int 0.5\n{unicast}    virtual_ipaddress {{\n        {shared}/32\n    }}\n}}\n"
    ))
}
