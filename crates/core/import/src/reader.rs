//! Results of reading the files of a machine, and the messages between the orchestrator and its unit `import@`.
//!
//! The unit parses untrusted files, so its results are untrusted too. They only describe a machine: the service builds the spec.

use std::collections::BTreeMap;

use acp_wire_api::{
    orchestrator::import::{DiskLimits, ImportDifference, ImportedSettings},
    storage::{FirmwareContent, FirmwareFile},
};
use acp_wire_model::{
    bit_rate::BitRate,
    job::JobError,
    system::{Clock, DiskBus, Firmware},
};
use serde::{Deserialize, Serialize};

use crate::guest_network::GuestInterface;

/// A machine according to its description and the headers of its disks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Survey {
    /// Name on the old platform, or the name of the file.
    pub name: String,
    /// Number of processors, if known.
    pub cpus: Option<u32>,
    /// Memory, if known.
    pub memory_bytes: Option<u64>,
    /// Firmware, if known.
    pub firmware: Option<Firmware>,
    /// Time of the hardware clock.
    pub clock: Clock,
    /// Disks, beginning with the boot disk.
    pub disks: Vec<SurveyedDisk>,
    /// Network interfaces, in the order in which the guest sees them.
    pub nics: Vec<SurveyedNic>,
    /// Further settings that are carried over.
    pub settings: Box<ImportedSettings>,
    /// Names of all machines in the file, if it describes several.
    pub machines: Vec<String>,
    /// Keys that are changed or unknown.
    pub differences: Vec<ImportDifference>,
    /// Features that are not imported, one phrase each.
    pub omitted: Vec<String>,
    /// Whether the whole file was available.
    pub is_complete: bool,
    /// Whether the reader can look into the guest.
    pub has_guestfish: bool,
    /// The guests for which the reader can install virtio drivers.
    #[serde(default)]
    pub drivers: Drivers,
}

impl Survey {
    /// Records that the snapshots inside of a disk file are not imported, if it has any. `head` is the beginning of the file.
    pub fn omit_snapshots(&mut self, disk: &str, head: &[u8]) {
        // Only qcow2 has snapshots in the same file. Its header has their number at byte 60.
        let field = head.get(60..).and_then(<[u8]>::first_chunk).filter(|_field| head.starts_with(b"QFI\xfb"));
        let snapshots = match field.map_or(0, |field| u32::from_be_bytes(*field)) {
            0 => return,
            1 => "the snapshot".to_owned(),
            count => format!("the {count} snapshots"),
        };
        self.omitted.push(format!("{snapshots} inside of disk {disk}; keep its file to return to an earlier state"));
    }
}

/// The guests for which a reader can install virtio drivers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Drivers {
    /// None, because virt-v2v is not installed.
    #[default]
    None,
    /// Linux, which brings them along.
    Linux,
    /// Windows too.
    All,
}

/// Part of a [`Survey`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SurveyedDisk {
    /// Identifier in the description.
    pub id: String,
    /// See [`Disk::bus`](crate::Disk::bus).
    pub bus: Option<DiskBus>,
    /// Its limits.
    pub limits: DiskLimits,
    /// Whether backups leave it out.
    #[serde(default)]
    pub skips_backups: bool,
    /// See [`Disk::firmware`](crate::Disk::firmware).
    pub firmware: Option<FirmwareFile>,
    /// Whether it has no content.
    pub is_empty: bool,
    /// Size, if known.
    pub size_bytes: Option<u64>,
    /// Names of its files.
    pub files: Vec<String>,
    /// Reason why it cannot be imported.
    pub problem: Option<String>,
}

/// Part of a [`Survey`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedNic {
    /// Name of its network on the old platform.
    pub network: String,
    /// MAC address, if the description has one.
    pub mac: Option<String>,
    /// Whether it is a virtio device.
    pub is_virtio: bool,
    /// Whether its cable is pulled.
    pub is_disconnected: bool,
    /// See [`Nic::guest_name`](crate::Nic::guest_name).
    pub guest_name: Option<String>,
    /// Limit for its traffic.
    pub rate: Option<BitRate>,
}

/// Facts that are known when the disks have been converted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// Sizes of the disks, by their identifiers.
    pub sizes_bytes: BTreeMap<String, u64>,
    /// Firmware according to the boot disk.
    pub firmware: Option<Firmware>,
    /// UEFI variables and the state of the TPM. They are secret, and go only to the boot disk.
    #[serde(default)]
    pub firmware_state: Vec<FirmwareContent>,
    /// Interfaces that keep their names, by their positions in the plan.
    pub interfaces: BTreeMap<usize, GuestInterface>,
    /// Whether the guest has received the virtio drivers.
    #[serde(default)]
    pub has_virtio: bool,
    /// Steps inside the guest that were not possible, with their reasons.
    #[serde(default)]
    pub remarks: Vec<String>,
}

/// Settings for the step inside the guest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestOrder {
    /// MAC address of each interface, except for those that are left out. Without any, their names are not kept.
    pub macs: Vec<Option<String>>,
    /// Whether the guest gets the virtio drivers.
    pub installs_drivers: bool,
    /// Whether KVM works on this node.
    pub has_kvm: bool,
}

/// Input of the unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderOrder {
    /// Name of the uploaded file.
    pub file_name: String,
    /// Whether the file is complete. Otherwise, only its beginning has data.
    pub is_complete: bool,
    /// The machine to read, if the file describes several.
    pub only: Option<String>,
    /// Identifiers of the disks that are left out.
    pub without_disks: Vec<String>,
    /// Absent: the unit only surveys the file. Otherwise, it converts the disks.
    pub convert: Option<GuestOrder>,
}

/// A line of the unit's output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReaderMessage {
    /// A step has begun.
    Step(String),
    /// Last message of a survey.
    Surveyed(Survey),
    /// Last message of a conversion.
    Converted(Conversion),
    /// Last message after a failure.
    Failed(JobError),
}

impl From<&crate::Machine> for Survey {
    /// Returns what the description alone says.
    fn from(machine: &crate::Machine) -> Self {
        let disk = |disk: &crate::Disk| {
            let size_bytes =
                if let crate::DiskSource::Empty(size_bytes) = disk.source { Some(size_bytes) } else { None };
            let crate::Disk { id, bus, limits, skips_backups, firmware, .. } = disk.clone();
            SurveyedDisk {
                id,
                bus,
                limits,
                skips_backups,
                firmware,
                is_empty: size_bytes.is_some(),
                size_bytes,
                ..SurveyedDisk::default()
            }
        };
        let nic = |nic: &crate::Nic| {
            let crate::Nic { network, mac, is_virtio, is_disconnected, guest_name, rate } = nic.clone();
            SurveyedNic { network, mac: mac.map(|mac| mac.to_string()), is_virtio, is_disconnected, guest_name, rate }
        };
        Self {
            name: machine.name.clone(),
            cpus: machine.cpus,
            memory_bytes: machine.memory_bytes,
            firmware: machine.firmware,
            clock: machine.clock,
            disks: machine.disks.iter().map(disk).collect(),
            nics: machine.nics.iter().map(nic).collect(),
            settings: Box::new(machine.settings.clone()),
            differences: machine.differences.clone(),
            omitted: machine.omitted.clone(),
            ..Self::default()
        }
    }
}
