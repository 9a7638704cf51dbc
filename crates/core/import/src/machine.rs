//! A virtual machine of another platform, independent of the format of its description.

use acp_base::Name;
use acp_wire_api::{
    orchestrator::import::{DiskLimits, ImportDifference, ImportedSettings},
    storage::FirmwareFile,
};
use acp_wire_model::{
    bit_rate::BitRate,
    mac::Mac,
    system::{Clock, DiskBus, Firmware, Os},
};

use crate::ImportError;

/// Maximum number of differences of a machine, and of the free-form keys that its plan names.
const DIFFERENCES_MAX: usize = 200;
const FREE_KEYS_MAX: usize = 60;

/// Maximum length of the old description in bytes. It leaves room for the remarks of the import.
const DESCRIPTION_BYTES_MAX: usize = 700;

/// Maximum length of a name that is derived from a description. It leaves room for the disk in `SYSTEM-DISK`.
const NAME_BYTES_MAX: usize = 40;

/// A virtual machine as its description presents it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Machine {
    /// Name on the old platform; empty if it has none.
    pub name: String,
    /// Number of processors, if known.
    pub cpus: Option<u32>,
    /// Memory, if known.
    pub memory_bytes: Option<u64>,
    /// Firmware; absent: it must be detected from the boot disk.
    pub firmware: Option<Firmware>,
    /// Time of the hardware clock.
    pub clock: Clock,
    /// Disks, beginning with the boot disk.
    pub disks: Vec<Disk>,
    /// Network interfaces, in the order in which the guest sees them.
    pub nics: Vec<Nic>,
    /// Further settings that are carried over.
    pub settings: ImportedSettings,
    /// Keys that are changed or unknown.
    pub differences: Vec<ImportDifference>,
    /// Parts without an effect on the guest that are not imported, one phrase each.
    pub omitted: Vec<String>,
}

/// A disk of a [`Machine`].
#[derive(Clone, Debug, PartialEq)]
pub struct Disk {
    /// Identifier in the description, for example `scsi0`.
    pub id: String,
    /// Location of its content.
    pub source: DiskSource,
    /// Its bus, if ACP has the same controller, so that the guest is known to have the driver.
    pub bus: Option<DiskBus>,
    /// Its limits.
    pub limits: DiskLimits,
    /// Whether backups leave it out.
    pub skips_backups: bool,
    /// The file of the firmware state that it contains; absent: the guest sees it as a disk.
    pub firmware: Option<FirmwareFile>,
}

impl Disk {
    /// Returns a disk without further settings.
    pub fn new(id: &str, source: DiskSource) -> Self {
        Self {
            id: id.to_owned(),
            source,
            bus: None,
            limits: DiskLimits::default(),
            skips_backups: false,
            firmware: None,
        }
    }
}

/// Location of the content of a [`Disk`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskSource {
    /// A file or volume.
    File(FileReference),
    /// None: the disk is empty and has this number of bytes.
    Empty(u64),
}

/// A file that a description refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileReference {
    /// Path as written in the description. It is untrusted, and must not be opened as it is.
    pub path: String,
    /// Whether it is described as a raw disk. The guest controls all bytes of such a file, including any header.
    pub is_raw: bool,
    /// Length according to the description.
    pub file_bytes: Option<u64>,
}

/// A network interface of a [`Machine`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nic {
    /// Name of its network or bridge on the old platform, with `.TAG` for a VLAN.
    pub network: String,
    /// MAC address, if the description has one.
    pub mac: Option<Mac>,
    /// Whether it is a virtio device, so that the guest is known to have the driver.
    pub is_virtio: bool,
    /// Whether its cable is pulled.
    pub is_disconnected: bool,
    /// Name that Linux gives it by its slot, like `ens192`.
    pub guest_name: Option<String>,
    /// Limit for its traffic.
    pub rate: Option<BitRate>,
}

impl Nic {
    /// Reads the MAC address of a card, with colons, dashes or no separators.
    pub(crate) fn mac(text: &str) -> Option<Mac> {
        let bytes = acp_base::from_hex(&text.replace([':', '-'], "").to_ascii_lowercase())?;
        Some(Mac(bytes.try_into().ok()?)).filter(|mac| mac.is_unicast())
    }
}

/// Returns whether a type of guest belongs to another processor than x86. VMware writes `arm-debian12-64` or
/// `armUbuntu64Guest`, VirtualBox `Debian_arm64`, and oVirt `rhel_8_ppc64`.
pub(crate) fn is_foreign_guest(guest_type: &str) -> bool {
    let guest_type = guest_type.to_ascii_lowercase();
    guest_type.starts_with("arm")
        || ["_arm", "aarch64", "ppc64", "s390x"].iter().any(|processor| guest_type.contains(processor))
}

/// Changes that several formats have.
pub(crate) const FIREWALL: &str = "its firewall rules, if it has any, are not imported; to give it some before it starts: acpctl firewall create --help";
pub(crate) const TPM: &str =
    "the guest gets a new TPM without its keys; suspend BitLocker first, or have the recovery key ready";
pub(crate) const CD: &str = "the drive is empty; import the disc as an image, and insert it with system set --cd";
pub(crate) const SUSPENDED: &str = "the memory of the suspended guest is lost, so it boots as after a power failure";
pub(crate) const NONPERSISTENT: &str = "the disk keeps its changes when the guest is powered off";
pub(crate) const DEVICE: &str =
    "the guest does not get this device of the old host; to give it one: system set --device";
pub(crate) const SHARE: &str =
    "the guest does not get this directory of the old host; to give it one: system set --share";
pub(crate) const NESTED: &str = "the guest cannot run virtual machines; to allow that: system set --cpu-model host";

impl Machine {
    /// Records a feature that is not imported, once.
    pub fn omit(&mut self, feature: impl Into<String>) {
        let feature = feature.into();
        if !self.omitted.contains(&feature) {
            self.omitted.push(feature);
        }
    }

    /// Makes it a Windows machine, whose hardware clock shows the local time.
    pub(crate) fn set_windows(&mut self) {
        (self.settings.vm.os, self.clock) = (Some(Os::Windows), Clock::Local);
    }

    /// Keeps the beginning of the old description, as one line.
    pub(crate) fn describe(&mut self, text: &str) {
        let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        line.truncate(line.floor_char_boundary(DESCRIPTION_BYTES_MAX));
        self.settings.notes.description = line;
    }

    /// Records the keys that no reader has taken. Unknown keys for which `is_free` holds are only listed.
    pub(crate) fn account(
        &mut self,
        all: Vec<ImportDifference>,
        is_free: impl Fn(&str) -> bool,
    ) -> Result<(), ImportError> {
        let is_listed = |one: &ImportDifference| one.text.starts_with(crate::tree::UNKNOWN) && is_free(&one.key);
        let (free, differences): (Vec<_>, Vec<_>) = all.into_iter().partition(is_listed);
        if differences.len() > DIFFERENCES_MAX {
            return Err(ImportError::Unsupported(format!(
                "it has more than {DIFFERENCES_MAX} unknown settings; import its disk files"
            )));
        }
        let free: Vec<String> = free.into_iter().map(|one| one.key).collect();
        if !free.is_empty() {
            self.omit(format!("the settings {}", acp_base::listed(&free, FREE_KEYS_MAX)));
        }
        self.differences = differences;
        Ok(())
    }

    /// Moves the first of these disks that exists to the front. The others keep their order.
    pub(crate) fn boot_from<'a>(&mut self, ids: impl IntoIterator<Item = &'a str>) {
        if let Some(index) = ids.into_iter().find_map(|id| self.disks.iter().position(|disk| disk.id == id)) {
            self.disks[..=index].rotate_right(1);
        }
    }
}

/// Derives a valid name from any text: `Web Server (old)` becomes `web-server-old`.
pub fn to_name(text: &str) -> Option<Name> {
    let words: Vec<&str> = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(NAME_BYTES_MAX);
    name.trim_end_matches('-').parse().ok()
}
