//! Network interfaces of a system.

use crate::network::NetworkSpec;
use std::net::IpAddr;
use std::net::Ipv6Addr;

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SlotNumber;
use crate::{
    alias::Alias,
    bit_rate::BitRate,
    forward::Forward,
    prefix::Prefix,
    resource::{BoundedU32, Named},
};

/// Maximum number of queues of all interfaces of a system. Each takes one of the descriptors that its QEMU can inherit.
pub const QUEUES_MAX: u32 = 16;

/// Number of queues of a network card.
pub type QueueCount = BoundedU32<1, QUEUES_MAX>;

/// Network card that the guest of a virtual machine sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum NicModel {
    /// Fast. The guest needs a virtio driver.
    #[default]
    Virtio,
    /// Intel 82574L, which guests support without additional drivers.
    E1000e,
    /// Virtio, with packets that bypass the kernel of the host. Needs Open vSwitch with DPDK, or VPP (untested).
    VhostUser,
}

/// A network interface of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NicSpec {
    /// Position on the virtual hardware; assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<SlotNumber>,
    /// Its network. Default: the network with the name of the interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Name>,
    /// MAC address, for example `52:54:00:xx:xx:xx`. Default: assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    /// IPv4 address in the subnet of the network. Default: assigned automatically if the network has DHCP. On a network
    /// without an address of its own, the guest asks a DHCP server (`dhcp`); `auto` takes an address from the network's
    /// range, and with `none` the guest has no address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// IPv6 address in the subnet of the network. Default: assigned automatically if the network has `address6` and
    /// DHCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address6: Option<String>,
    /// Firewall. Default: the one of the network, or none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firewall: Option<Name>,
    /// Whether to allow packets with foreign source addresses, for routers and DHCP servers (disables the spoofing
    /// protection). Needs the scope admin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trusted: bool,
    /// Whether the guest can reach all ports of the nodes and of their storage servers, for example to monitor them.
    /// Needs the scope admin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub management: bool,
    /// Whether the guest's default route uses this interface. Default: the first interface whose network has a gateway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub default_route: bool,
    /// Port forwarding from its node, like `2222:22`, `127.0.0.1:8080:80`, or `80` for a free port. Needs a network with NAT.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub forwards: Named<Forward>,
    /// Names by which the containers of this network find the system, for example `db`. Several systems can have the same one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Alias>,
    /// Network card: `virtio`, `e1000e` for guests without virtio drivers, or `vhost_user` for DPDK. Default: `virtio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<NicModel>,
    /// Limit for its traffic in each direction, like `100Mbit`. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<BitRate>,
    /// Whether its virtual cable is plugged in. Only for virtual machines. Default: yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connected: Option<bool>,
}

impl NicSpec {
    /// Returns its assigned IPv4 address.
    pub fn assigned_address(&self) -> Option<&String> {
        self.address.as_ref().filter(|_| !self.is_bare())
    }

    /// Returns whether its virtual cable is plugged in.
    pub fn is_connected(&self) -> bool {
        self.connected != Some(false)
    }

    /// Returns whether the guest gets no address on it.
    pub fn is_bare(&self) -> bool {
        self.address.as_deref() == Some("none")
    }
    /// Returns its number of queues in a system with this setting. Only virtio supports several.
    pub fn queues(&self, setting: Option<QueueCount>) -> QueueCount {
        setting.filter(|_| self.model != Some(NicModel::E1000e)).unwrap_or_default()
    }

    /// Returns whether it is connected to a switch by a socket instead of a tap.
    pub fn is_vhost_user(&self) -> bool {
        self.model == Some(NicModel::VhostUser)
    }

    /// Returns the address at which its node reaches it, if the nodes are the routers of its network. It is of IPv4 if possible.
    pub fn routed_address(&self, network: &NetworkSpec) -> Option<IpAddr> {
        match &network.address {
            Some(_subnet) => self.address.as_deref()?.parse().ok(),
            None => self.address6(Some(Prefix::of_bridge6(network.address6.as_deref()?).ok()?)).map(IpAddr::V6),
        }
    }

    /// Returns its IPv6 address: the assigned one, or the one that is derived from its MAC address in this subnet.
    pub fn address6(&self, subnet: Option<Prefix>) -> Option<Ipv6Addr> {
        let declared = self.address6.as_deref().and_then(|text| text.parse().ok());
        let by_itself = || {
            let bytes: Option<Vec<u8>> =
                self.mac.as_deref()?.split(':').map(|pair| u8::from_str_radix(pair, 16).ok()).collect();
            subnet?.host(bytes?.try_into().ok()?)
        };
        declared.or_else(by_itself)
    }
}
