//! Import of virtual machines from other platforms.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    bit_rate::BitRate,
    container::Seconds,
    job::JobError,
    notes::Notes,
    resource::BoundedU32,
    system::{Clock, DiskBus, Firmware, StartOrder, VmSpec},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

/// See [`UploadImportPart`](super::UploadImportPart).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ImportPartRequest {
    /// Name of the upload, which the caller chooses.
    pub upload: Name,
    /// Offset of the part in the file.
    pub offset: u64,
    /// Length of the part, at most 1 MiB.
    pub part_bytes: ByteSize,
    /// Length of the file.
    pub file_bytes: ByteSize,
}

/// Progress of an upload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UploadProgress {
    /// Length of the beginning of the file that the node has stored. The next part starts there.
    pub received_bytes: u64,
}

/// Last message of [`UploadImportPart`](super::UploadImportPart).
pub type ImportPartEnd = Result<UploadProgress, JobError>;

/// An upload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UploadRequest {
    /// Name of the upload.
    pub upload: Name,
}

/// Import of an uploaded file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportMachineRequest {
    /// Name of the upload.
    pub upload: Name,
    /// Name of the file, like `box.ova`.
    pub file_name: String,
    /// Length of the complete file.
    pub file_bytes: ByteSize,
    /// Differences from the description of the machine.
    #[serde(default)]
    pub options: ImportOptions,
    /// Whether to start the system after the import.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start: bool,
}

/// See [`ImportConverted`](super::ImportConverted).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ImportConvertedRequest {
    /// ID of the new system, which the caller chooses.
    pub uid: Uid,
    /// Name of the imported file, like `box.ova`.
    pub file_name: String,
    /// The description of the machine, as `acp_core_import::reader::Survey`.
    pub survey: Value,
    /// Differences from the description.
    pub options: ImportOptions,
    /// The result of the conversion, as `acp_core_import::reader::Conversion`. A plan does not need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<Value>,
}

/// Differences between a new system and the description of the imported machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportOptions {
    /// Name of the system; absent: derived from its old name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#as: Option<Name>,
    /// The machine to import, if the file describes several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// Keys of the differences that are accepted. A key also covers those that continue it after a dot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// Pool for the disks; absent: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Networks for the interfaces. Without a choice, an interface is in the network with the old name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkChoice>,
    /// Disks that are left out, by their identifiers in the description.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_disks: Vec<String>,
    /// Number of processors; absent: as described, or 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// Memory; absent: as described, or 2 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<ByteSize>,
    /// Firmware; absent: as described, or detected from the boot disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<Firmware>,
    /// Time of the hardware clock; absent: as described, or UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<Clock>,
    /// Whether all disks and network interfaces use virtio. The guest must have the drivers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtio: bool,
    /// Whether it gets new MAC addresses and a new identity, for a copy that runs next to the original.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_macs: bool,
    /// Whether the content of the disks stays unchanged. Otherwise, a Linux guest gets a udev rule that keeps the names of
    /// its network interfaces, and a guest without virtio gets its drivers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_guest_unchanged: bool,
}

/// Network for interfaces of an imported machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NetworkChoice {
    /// Name of the network on the old platform; absent: all others. A machine without interfaces then gets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The new network; absent: the interfaces are left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Name>,
}

/// The system that an import creates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImportPlan {
    /// Name of the system.
    pub name: Name,
    /// Node of the system.
    pub node: Name,
    /// Pool of its disks.
    pub pool: Name,
    /// Number of processors.
    pub cpus: u32,
    /// Memory.
    pub memory_bytes: ByteSize,
    /// Firmware; absent: it is detected when the boot disk has been unpacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<Firmware>,
    /// Time of the hardware clock.
    pub clock: Clock,
    /// Disks that are imported, beginning with the boot disk.
    pub disks: Vec<ImportedDisk>,
    /// All network interfaces of the machine, in the order in which the guest sees them.
    pub nics: Vec<ImportedNic>,
    /// Further settings that are carried over.
    pub settings: ImportedSettings,
    /// Names of all machines in the file, if it describes several.
    pub machines: Vec<String>,
    /// Whether the import tries to install the virtio drivers. If that succeeds, all disks and interfaces use virtio.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub installs_drivers: bool,
    /// Settings whose meaning changes, or that ACP does not know. Each one prevents the import until it is accepted.
    pub differences: Vec<ImportDifference>,
    /// Features that are not imported, one phrase each.
    pub omitted: Vec<String>,
    /// Reasons why the import is not possible, each with its remedy.
    pub problems: Vec<String>,
    /// Whether the whole file was available. Otherwise, only its description was read.
    pub is_complete: bool,
}

/// Part of an [`ImportPlan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImportedDisk {
    /// Identifier in the description, like `scsi0`.
    pub id: String,
    /// Name in the spec.
    pub name: Name,
    /// The new volume.
    pub volume: Name,
    /// Size of the disk; absent: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Bus to which it is attached.
    pub bus: DiskBus,
    /// Its limits.
    #[serde(default)]
    pub limits: DiskLimits,
    /// Whether backups leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_backups: bool,
    /// Whether it has no content.
    pub is_empty: bool,
    /// Names of the files with its content. A backup of Proxmox VE has none.
    pub files: Vec<String>,
}

/// Part of an [`ImportPlan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImportedNic {
    /// Name of its network on the old platform.
    pub from: String,
    /// Name in the spec; absent: the interface is left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// The new network; absent: the interface is left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Name>,
    /// MAC address; absent: it gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    /// Whether it is a virtio device. Otherwise, it is an e1000e card.
    pub is_virtio: bool,
    /// Whether its cable is pulled.
    #[serde(default)]
    pub is_disconnected: bool,
    /// Limit for its traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<BitRate>,
}

/// Limits of an imported disk, as in its spec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DiskLimits {
    /// Reads and writes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iops: Option<BoundedU32<1, 10_000_000>>,
    /// Data per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_bytes: Option<ByteSize>,
}

/// Settings of an imported machine, as in the spec of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImportedSettings {
    /// Its SMBIOS UUID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Uid>,
    /// Whether it starts with its node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub autostart: bool,
    /// Its start order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_order: Option<StartOrder>,
    /// Time to shut down, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout_s: Option<Seconds>,
    /// Limit for its processor time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_max_percent: Option<BoundedU32<10, 25_500>>,
    /// Its virtual hardware, without firmware and clock.
    #[serde(default)]
    pub vm: VmSpec,
    /// Its description and its tags.
    #[serde(default)]
    pub notes: Notes,
}

/// A setting that is not carried over as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImportDifference {
    /// Its key, like `scsi0:0.mode`.
    pub key: String,
    /// Its effect, as a phrase.
    pub text: String,
}

impl ImportDifference {
    /// Returns whether an accepted key covers it.
    pub fn is_covered_by(&self, accepted: &str) -> bool {
        let (key, accepted) = (self.key.to_lowercase(), accepted.to_lowercase());
        key.strip_prefix(&accepted).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}
