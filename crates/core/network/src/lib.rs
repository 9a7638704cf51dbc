//! Plans the links, the packet filter and the DHCP servers of a node.
//!
//! `specs -> [`DesiredState`]`, then `([`DesiredState`], [`ObservedState`]) -> [`Plan`]`. A plan contains ordered
//! steps, each of which can be repeated safely, and problems that ACP cannot fix. [`nft_document`] and [`dhcp`] create
//! the configuration of nftables and dnsmasq.
//!
//! This crate does not use netlink, processes or files. A driver (`services/network`) observes the node, requests a
//! plan, executes it and observes again. Taps are not created here: the service creates a tap when a system is started,
//! and the kernel deletes it when its last file descriptor is closed. The plan only keeps existing taps attached and
//! up.
//!
//! **Invariants**: a step never changes a foreign link ([`ObservedLink::is_ours`]). After a plan has been executed, the
//! next plan has no steps.

mod desired;
pub mod dhcp;
mod diff;
mod expressions;
mod firewall;

mod guard;
pub mod guest_addresses;
pub mod host_firewall;
pub mod host_links;
mod host_routing;
mod ipv6;
mod isolation;
mod link;
mod nft;
mod observed;
mod overlay;
mod ports;
pub mod rates;
pub mod shared_address;
mod step;
mod storage_servers;
mod uplink_order;
mod vlan;

pub use acp_wire_model::{cidr::Cidr, mac::Mac};
pub use desired::{
    DesiredBridge, DesiredFirewall, DesiredForward, DesiredNetwork, DesiredState, DesiredTap, FirewallInput,
    NetworkInput, RejectedNetwork, SystemInput, default_nic, members, sender, tap_of,
};
pub use diff::{Plan, Problem, plan};
pub use expressions::TABLE_NAME;
pub use firewall::Members;
pub use guard::{BRIDGE_FAMILY, Sender, bridge_document, refused, tracking_probe};
pub use host_routing::OwnForwarding;
pub use ipv6::{FORWARDING6_SYSCTL, advertisements_sysctl};
pub use isolation::StoragePort;
pub use link::{
    Alias, BRIDGE_PREFIX, LINK_NAME_LEN_MAX, NIC_COUNT_MAX, bridge_link, bridge_mac, overlay_link, patch_links,
    switch_link, tap_link, vlan_link,
};
pub use nft::{TABLE_FAMILY, TableContent, nft_document};
pub use observed::{LinkKind, ObservedLink, ObservedRoute, ObservedState};
pub use overlay::{
    DesiredOverlay, OVERLAY_PORT, ObservedOverlay, PeerAddresses, TUNNEL_LINK, overlay_mac, tunnel_address,
};
pub use ports::loopback_sysctl;
pub use step::Step;
pub use storage_servers::StorageServer;
pub use uplink_order::{Peer, UplinkDecision, turn};

/// Sysctl that enables forwarding of IPv4 packets, as a path below `/proc/sys`.
pub const FORWARDING_SYSCTL: &str = "net/ipv4/ip_forward";

/// Sysctl that passes packets between ports of a bridge through the packet filter for routed packets (`br_netfilter`).
pub const BRIDGE_FILTER_SYSCTL: &str = "net/bridge/bridge-nf-call-iptables";

/// Default MTU of a network in bytes: the MTU of standard Ethernet.
pub const MTU: u32 = 1500;

/// Returns the sysctl with which a link answers ARP only for its own addresses. Otherwise a bridge on an uplink would attract the
/// traffic for the node's address, which ACP drops there.
pub fn own_arp_sysctl(link: &str) -> String {
    format!("net/ipv4/conf/{link}/arp_ignore")
}

/// Returns the sysctl that disables IPv6 on a link, as a path below `/proc/sys`. It is set for taps, and for bridges
/// without an IPv6 address.
pub fn no_ipv6_sysctl(link: &str) -> String {
    format!("net/ipv6/conf/{link}/disable_ipv6")
}
