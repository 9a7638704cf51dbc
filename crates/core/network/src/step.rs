//! Steps of a plan.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use acp_base::Uid;
use acp_wire_model::prefix::Prefix;

use crate::Mac;

/// A change of the node's network configuration. Repeating a step is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates a bridge with this MAC address. It is down at first.
    CreateBridge {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge.
        link: String,
        /// MAC address.
        mac: Mac,
    },
    /// Sets the alias of a new bridge, which marks it as created by ACP.
    MarkBridge {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge.
        link: String,
    },
    /// Writes a sysctl. A missing sysctl is not an error, because the kernel does not have the feature then.
    SetSysctl {
        /// ID of the network that needs it; `None` if there are several.
        network: Option<Uid>,
        /// Path below `/proc/sys`.
        key: String,
        /// The new value.
        value: String,
    },
    /// Removes an address from a bridge.
    RemoveAddress {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge.
        link: String,
        /// The address.
        address: Prefix,
    },
    /// Adds an address to a bridge.
    AddAddress {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge.
        link: String,
        /// The address.
        address: Prefix,
    },
    /// Sets a link up.
    SetUp {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge or tap.
        link: String,
    },
    /// Sets the MTU of a link.
    SetMtu {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge or tap.
        link: String,
        /// MTU in bytes.
        mtu: u32,
    },
    /// Attaches a tap to the bridge of its network.
    Attach {
        /// ID of the network.
        network: Uid,
        /// Name of the tap.
        link: String,
        /// Name of the bridge.
        bridge: String,
    },
    /// Creates an overlay link or completes it: it becomes a port of the network's bridge and is set up.
    StandOverlay {
        /// ID of the network.
        network: Uid,
        /// Name of the link.
        link: String,
        /// Name of the bridge.
        bridge: String,
        /// VXLAN network identifier.
        vni: u32,
        /// Source address on this node.
        local: IpAddr,
        /// MTU in bytes.
        mtu: u32,
    },
    /// Sets the addresses of the other nodes for an overlay link.
    SetRemotes {
        /// ID of the network.
        network: Uid,
        /// Name of the link.
        link: String,
        /// Addresses of the other nodes.
        remotes: BTreeSet<IpAddr>,
    },
    /// Creates a VLAN link on the trunk's bridge or completes it: it becomes a port of the network's bridge and is set
    /// up.
    StandVlan {
        /// ID of the network.
        network: Uid,
        /// Name of the link.
        link: String,
        /// Name of the network's bridge.
        bridge: String,
        /// Name of the trunk's bridge.
        trunk: String,
        /// VLAN tag.
        tag: u32,
    },
    /// Deletes an overlay or VLAN link that is no longer needed or has the wrong parameters.
    DeleteWay {
        /// ID of the network.
        network: Uid,
        /// Name of the link.
        link: String,
    },
    /// Deletes the bridge of a deleted network.
    DeleteBridge {
        /// ID of the network.
        network: Uid,
        /// Name of the bridge.
        link: String,
    },
}

impl Step {
    /// Returns the network that stays incomplete if the step fails; `None` if there are several.
    pub fn network(&self) -> Option<Uid> {
        match self {
            Self::CreateBridge { network, .. }
            | Self::MarkBridge { network, .. }
            | Self::RemoveAddress { network, .. }
            | Self::AddAddress { network, .. }
            | Self::SetUp { network, .. }
            | Self::SetMtu { network, .. }
            | Self::Attach { network, .. }
            | Self::StandOverlay { network, .. }
            | Self::SetRemotes { network, .. }
            | Self::StandVlan { network, .. }
            | Self::DeleteWay { network, .. }
            | Self::DeleteBridge { network, .. } => Some(*network),
            Self::SetSysctl { network, .. } => *network,
        }
    }

    /// Returns the link that the step changes, if any.
    pub fn link(&self) -> Option<&str> {
        match self {
            Self::CreateBridge { link, .. }
            | Self::MarkBridge { link, .. }
            | Self::RemoveAddress { link, .. }
            | Self::AddAddress { link, .. }
            | Self::SetUp { link, .. }
            | Self::SetMtu { link, .. }
            | Self::Attach { link, .. }
            | Self::StandOverlay { link, .. }
            | Self::SetRemotes { link, .. }
            | Self::StandVlan { link, .. }
            | Self::DeleteWay { link, .. }
            | Self::DeleteBridge { link, .. } => Some(link),
            Self::SetSysctl { .. } => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateBridge { link, .. } => write!(f, "create bridge {link}"),
            Self::MarkBridge { link, .. } => write!(f, "mark bridge {link}"),
            Self::SetSysctl { key, value, .. } => write!(f, "set {key} to {value}"),
            Self::RemoveAddress { link, address, .. } => write!(f, "remove {address} from {link}"),
            Self::AddAddress { link, address, .. } => write!(f, "add {address} to {link}"),
            Self::SetUp { link, .. } => write!(f, "set {link} up"),
            Self::SetMtu { link, mtu, .. } => write!(f, "set the MTU of {link} to {mtu} bytes"),
            Self::Attach { link, bridge, .. } => write!(f, "attach {link} to {bridge}"),
            Self::StandOverlay { link, vni, local, .. } => {
                write!(f, "create overlay {link} with ID {vni} and local address {local}")
            }
            Self::SetRemotes { link, remotes, .. } => {
                write!(f, "connect overlay {link} to {} other nodes", remotes.len())
            }
            Self::StandVlan { link, trunk, tag, .. } => write!(f, "create VLAN {tag} of {trunk} as {link}"),
            Self::DeleteWay { link, .. } => write!(f, "delete {link}"),
            Self::DeleteBridge { link, .. } => write!(f, "delete bridge {link}"),
        }
    }
}
