//! `acp.network`: network interfaces of systems.

use acp_base::{Name, Uid};
use acp_wire_model::{
    container::Link,
    network::Bond,
    node::NodeLink,
    system::{QueueCount, SystemSpec},
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Empty, jobs::StartedJob};

interface! {
    /// Network interfaces of systems and of the host. Networks are declared and read as objects of kind `network`.
    "acp.network";
    /// Creates the tap device of a system's network interface and connects it to the bridge. The reply contains its
    /// file descriptor. The tap exists as long as somebody holds the descriptor. For a container, this creates a pair
    /// of interfaces instead. One of them is in the network namespace of the given process, and exists as long as the
    /// namespace. For vhost-user, the reply contains a directory in which QEMU creates its socket.
    Once OpenTap(OpenTapRequest) -> OpenTapReply, Internal, ["hypervisor"];
    /// Turns this connection into a TCP connection to a system of this node, at the address that the log assigns to it.
    Upgrade OpenTunnel(OpenTunnelRequest) -> Empty, Exec, [], system name;
    /// Lists the network cards, bonds, VLANs and bridges of the host.
    Once ListLinks(Empty) -> ListLinksReply, Read, [], node => GET listLinks "/links";
    /// Sets the addresses, gateway, DNS servers or MTU of a link, as files of systemd-networkd. The change is rolled back unless
    /// everything that worked before works again within a minute.
    Once SetLink(SetLinkRequest) -> StartedJob | Empty, Admin, [], node => POST setLink "/links/{link}/set";
    /// Returns a link to the program that managed it before, and deletes the bond, VLAN or bridge that ACP has created for it.
    Once ResetLink(LinkRequest) -> StartedJob | Empty, Admin, [], node => POST resetLink "/links/{link}/reset";
    /// Keeps a change of the node's address or gateway, which is otherwise rolled back.
    Once ConfirmLink(Empty) -> ConfirmLinkReply | Empty, Admin, [], node => POST confirmLink "/link-change/confirm";
    /// Opens the ports of the cluster and of the web interface in the host's ufw or firewalld.
    Once OpenHostFirewall(Empty) -> HostFirewallReply | Empty, Admin, [], node => POST openHostFirewall "/host-firewall/open";
    /// Tests with packets whether the host's firewall lets the traffic of guests pass.
    Once ProbeHostFirewall(Empty) -> HostFirewallReply, Read, [], node => GET probeHostFirewall "/host-firewall/probe";
}

/// Name of the socket in the directory of a vhost-user interface.
pub const VHOST_SOCKET: &str = "socket";

/// See [`OpenTap`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenTapRequest {
    /// The system.
    pub system: Uid,
    /// Name of the network interface in the spec of the system.
    pub nic: Name,
    /// Process id of the container that gets the interface; absent: a tap is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u32>,
    /// Spec of a system that is being migrated to this node, because it is still declared on its old node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<IncomingSystem>,
    /// Number of queues of the tap. The reply has a file descriptor for each. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queues: Option<QueueCount>,
    /// Whether to refuse a static address that another host on the network uses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_address: bool,
}

/// A system that is being migrated to this node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct IncomingSystem {
    /// Its name.
    pub name: Name,
    /// Its current spec.
    pub spec: SystemSpec,
}

/// See [`OpenTap`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenTapReply {
    /// Name of the tap device.
    pub link: String,
    /// MAC address of the guest.
    pub mac: String,
    /// MTU of the network.
    pub mtu: u32,
    /// Name of the container's interface, which is down and has no address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<Link>,
    /// Settings for the guest of a virtual machine.
    #[serde(default)]
    pub guest: GuestNetwork,
}

/// Settings with which a guest configures one of its interfaces.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct GuestNetwork {
    /// Whether it asks for an address by DHCP. Otherwise it uses `link`.
    pub uses_dhcp: bool,
    /// Whether it asks by DHCPv6, in a network that has no IPv4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_dhcp6: bool,
    /// Whether it has no address at all, not even for IPv6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_bare: bool,
    /// Whether its default route uses this interface.
    pub has_default_route: bool,
    /// MTU, if it is not the usual one and ACP does not announce it by DHCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// Static addresses.
    pub link: Link,
}

/// See [`OpenTunnel`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenTunnelRequest {
    /// The system.
    pub name: Name,
    /// The port in its guest.
    pub port: u16,
}

/// See [`ListLinks`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListLinksReply {
    /// The links, in the kernel's order.
    pub links: Vec<NodeLink>,
}

/// See [`SetLink`]. Settings that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetLinkRequest {
    /// A card like `eno1`, a bond like `eno1+eno2`, or a VLAN like `eno1.40`.
    pub link: String,
    /// Addresses like `10.9.0.1/24`, or `dhcp`, or `none`. They replace the present ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Default gateway, or `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Addresses of the host's DNS servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dns: Vec<String>,
    /// MTU in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<acp_wire_model::resource::BoundedU32<1280, 9216>>,
    /// Mode of a new bond. Default: `active_backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bond: Option<Bond>,
    /// Whether to copy the settings again from the file of systemd-networkd or netplan that the card had before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy_again: bool,
}

/// See [`ResetLink`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// A card like `eno1`, a bond like `eno1+eno2`, or a VLAN like `eno1.40`.
    pub link: String,
}

/// See [`OpenHostFirewall`] and [`ProbeHostFirewall`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HostFirewallReply {
    /// The result, as a sentence.
    pub summary: String,
    /// Whether the firewall drops traffic that guests need.
    pub is_blocking: bool,
}

/// See [`ConfirmLink`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConfirmLinkReply {
    /// New address of the node, if it has lost the one that its cluster knows. Pass it to `readdressNode`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}
