//! A mapping: devices that systems can use under one name on several nodes.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    device::DeviceClass,
    resource::{Claim, Home, Named, NoStats, Resource},
};

/// Spec of a mapping.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MappingSpec {
    /// A node and its devices from `acpctl device list`, like `n1=DEVICE,DEVICE`. A system gets any free one. The host
    /// cannot use a PCI device while it is in a mapping.
    #[serde(default)]
    pub devices: Named<Vec<String>>,
    /// For containers: a node and a character device or a directory of them, like `n1=/dev/dri`. Several containers can use it
    /// at the same time.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub paths: Named<String>,
    /// Whether systems on all nodes can use its USB devices, over the network. A live migration unplugs them briefly, so do
    /// not use this for disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remote: bool,
    /// The nodes whose systems can use it; set automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
}

impl MappingSpec {
    /// Returns the names of its devices on a node.
    pub fn on(&self, node: &Name) -> &[String] {
        self.devices.0.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns all its devices with their nodes.
    pub fn all(&self) -> impl Iterator<Item = (&Name, &String)> {
        self.devices.0.iter().flat_map(|(node, devices)| devices.iter().map(move |device| (node, device)))
    }

    /// Returns the class that all its devices have.
    pub fn class(&self) -> Option<DeviceClass> {
        if !self.paths.is_empty() {
            return Some(DeviceClass::Path);
        }
        DeviceClass::of_name(self.all().next()?.1)
    }
}

/// Status of a mapping on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MappingStatus {
    /// Why a device cannot be used, as a sentence; empty if all can.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec. The devices are ready, or the reason says what an operator must do.
    #[serde(default)]
    pub observed: u64,
    /// Number of devices that work, including those that systems use.
    pub ready: u32,
}

impl Resource for MappingSpec {
    const KIND: Kind = Kind::Mapping;
    const OWNER: &'static str = "hypervisor";
    type Status = MappingStatus;
    type Stats = NoStats;
    const READ_ONLY: &'static [&'static str] = &["nodes"];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[("NODES", "/spec/nodes"), ("REASON", "/status/reason")];
    const LEAVES: &'static str = "its devices return to their hosts";
    const SERVER_SET: &'static [&'static str] = &["nodes"];

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.devices.name(Kind::Node, each);
        self.paths.name(Kind::Node, each);
    }

    fn claims(&self, _name: &Name) -> Vec<Claim> {
        self.all().map(|(node, device)| Claim::Device(node.clone(), device.clone())).collect()
    }
}
