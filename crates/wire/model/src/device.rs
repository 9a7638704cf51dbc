//! A storage device of a node: a disk, a RAID array or a zpool.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Health of a device.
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
}

/// Status of a device. The object's name is the serial number, or the device name, for example `vda`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeviceStatus {
    /// Health of the device.
    pub state: DeviceState,
    /// The problem, as a sentence; empty if there is none or the health is unknown.
    #[serde(default)]
    pub reason: String,
    /// Path on its node, for example `/dev/sdb`.
    pub path: String,
    /// Model name; empty if unknown.
    #[serde(default)]
    pub model: String,
    /// Size in bytes.
    pub size_bytes: ByteSize,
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
