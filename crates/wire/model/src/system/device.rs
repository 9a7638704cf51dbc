//! Devices of a node that a system uses.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{SlotNumber, SystemSpec};
use crate::{device::DeviceClass, resource::Named};

/// A PCI or USB device of a virtual machine, or a path below `/dev` of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeviceSpec {
    /// Position on the virtual hardware; assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<SlotNumber>,
    /// Mapping that provides the device. Default: the mapping with the name of the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mapping: Option<Name>,
    /// Path in a container. Default: the same as on its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Class of the mapping's devices; set automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<DeviceClass>,
}

impl SystemSpec {
    /// Ports of the virtual USB controller that are free for devices. The tablet uses the first one.
    pub const USB_PORTS: [u32; 3] = [2, 3, 4];

    /// Returns its devices of one class.
    pub fn devices_of(&self, class: DeviceClass) -> Named<DeviceSpec> {
        let devices = self.devices.0.iter().filter(|(_name, device)| device.class == Some(class));
        devices.map(|(name, device)| (name.clone(), device.clone())).collect()
    }

    /// Whether it has a device of this class.
    pub fn has_device(&self, class: DeviceClass) -> bool {
        self.devices.0.values().any(|device| device.class == Some(class))
    }

    /// Returns how many devices it needs from a mapping.
    pub fn devices_from(&self, mapping: &Name) -> usize {
        self.devices.0.values().filter(|device| device.mapping.as_ref() == Some(mapping)).count()
    }
}
