//! Rolling upgrades, and the packages for them.

use acp_base::Name;
use acp_wire_model::upgrade::{RebootPolicy, UpgradeSpec, UpgradeWork};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Maximum size of one part of a package, in bytes. In Base64, it fits into one message.
pub const PACKAGE_PART_BYTES_MAX: usize = 256 << 10;

/// See  [`StartUpgrade`](super::StartUpgrade).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeRequest {
    /// SHA-256 of an uploaded package; absent: the package comes from the package sources of the hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Version to install; absent: that of the uploaded package, or the newest one in the package sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether to leave ACP's package as it is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_version: bool,
    /// Whether to also install the updates of the hosts' distribution.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host: bool,
    /// When to reboot a host; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<RebootPolicy>,
    /// For a reboot: whether to also migrate running pinned systems, with their disks. They return afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_all: bool,
    /// For a reboot: whether to shut down systems that cannot be migrated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
    /// The node that is upgraded first; absent: the least important one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<Name>,
    /// Nodes to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<Name>,
    /// Seconds for which the first node must show no new error, at most a day; 0: no node is watched; absent: 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch_s: Option<u32>,
}

/// An upgrade before it starts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedUpgrade {
    /// The upgrade. If no node is waiting, there is nothing to do.
    pub upgrade: UpgradeSpec,
    /// Effects that an operator should know beforehand, as sentences.
    pub effects: Vec<String>,
    /// Obstacles that prevent the upgrade, as sentences.
    pub obstacles: Vec<String>,
}

/// Result of a request to start or change an upgrade.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UpgradeReply {
    /// Version of the object `upgrade/cluster` that contains the request.
    pub version: u64,
    /// The upgrade in this version.
    pub upgrade: UpgradeSpec,
}

/// See [`SkipUpgradeNode`](super::SkipUpgradeNode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SkipUpgradeNodeRequest {
    /// Name of the node.
    pub name: Name,
}

/// See [`PrepareUpgrade`](super::PrepareUpgrade).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PrepareUpgradeRequest {
    /// The work that the node will do.
    pub work: UpgradeWork,
    /// Whether to get the newest package that is offered, if `work` names none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newest: bool,
}

/// See [`UploadPackage`](super::UploadPackage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct UploadPackageRequest {
    /// SHA-256 of the whole file, in hexadecimal digits.
    pub sha256: String,
    /// Offset of the part in the file. Parts are sent in order, and may be repeated.
    pub offset: u64,
    /// The part.
    pub part: PackagePart,
}

/// See [`ReadPackage`](super::ReadPackage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadPackageRequest {
    /// SHA-256 of the whole file, in hexadecimal digits.
    pub sha256: String,
    /// Offset of the part in the file.
    pub offset: u64,
}

/// A part of a package.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PackagePart {
    /// Its content in Base64: at most 256 KiB.
    pub data: String,
    /// Length of the whole file in bytes.
    pub file_bytes: u64,
}
