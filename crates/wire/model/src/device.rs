//! A device of a node: a disk, a RAID array, a zpool, a LUN, or a PCI or USB device.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Class of a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DeviceClass {
    /// A disk, a RAID array or a zpool.
    #[default]
    Disk,
    /// A LUN of a SAN, with all its paths.
    Lun,
    /// A PCI device.
    Pci,
    /// A USB device.
    Usb,
    /// A character device for containers, or a directory of them, like `/dev/dri`.
    Path,
}

impl DeviceClass {
    /// Returns the class of a PCI or USB device by its name.
    pub fn of_name(name: &str) -> Option<Self> {
        match name.split_once('-')?.0 {
            "pci" => Some(Self::Pci),
            "usb" => Some(Self::Usb),
            _ => None,
        }
    }
}

/// Health of a disk, or availability of a PCI or USB device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DeviceState {
    /// Unknown.
    #[default]
    Unknown,
    /// The device reports no problem.
    Healthy,
    /// Data is at risk. The reason says why, and what to do.
    Failing,
    /// The device can be added to a mapping.
    Available,
    /// The device is in a mapping.
    Mapped,
    /// The device cannot be passed through. The note says why.
    Unavailable,
}

/// Status of a device. The name of a disk is its serial number, or a name like `vda`. That of a LUN is its WWN.
/// The name of a PCI or USB device consists of its IDs, and its position or serial number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeviceStatus {
    /// Class of the device.
    #[serde(default)]
    pub class: DeviceClass,
    /// State of the device.
    pub state: DeviceState,
    /// The problem, as a sentence; empty if there is none or the health is unknown.
    #[serde(default)]
    pub reason: String,
    /// Path or address on its node, for example `/dev/sdb` or `0000:41:00.0`.
    pub path: String,
    /// Model name; empty if unknown.
    #[serde(default)]
    pub model: String,
    /// Size of a disk in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Number of paths to a LUN that its node has found, including failed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<u32>,
    /// Whether the last scan found no partitions, file system or pool on a disk or a LUN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_empty: bool,
    /// Mapping that contains the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mapping: Option<Name>,
    /// Obstacle or limit of passthrough, as a sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// Pools on this device.
    #[serde(default)]
    pub pools: Vec<Name>,
    /// Temperature in degrees Celsius.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub celsius: Option<i64>,
    /// Wear in percent of the expected lifetime. 100 and more: worn out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wear_percent: Option<u64>,
    /// Why the health is unknown; empty if it is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unknown: String,
}
