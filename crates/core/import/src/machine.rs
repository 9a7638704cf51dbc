//! A virtual machine of another platform, independent of the format of its description.

use acp_base::Name;
use acp_wire_model::{
    mac::Mac,
    system::{Clock, DiskBus, Firmware},
};

/// Maximum length of a name that is derived from a description. It leaves room for the disk in `SYSTEM-DISK`.
const NAME_BYTES_MAX: usize = 40;

/// A virtual machine as its description presents it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// Features that are not imported, one phrase each.
    pub omitted: Vec<String>,
}

/// A disk of a [`Machine`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Identifier in the description, for example `scsi0`.
    pub id: String,
    /// Location of its content.
    pub source: DiskSource,
    /// Its bus, if ACP has the same controller, so that the guest is known to have the driver.
    pub bus: Option<DiskBus>,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// Name of its network or bridge on the old platform, with `.TAG` for a VLAN.
    pub network: String,
    /// MAC address, if the description has one.
    pub mac: Option<Mac>,
    /// Whether it is a virtio device, so that the guest is known to have the driver.
    pub is_virtio: bool,
}

/// Phrases for [`Machine::omitted`] that several formats need.
pub(crate) const SECURE_BOOT: &str = "Secure Boot: the guest boots without it; to enable it: system set --secure-boot";
pub(crate) const TPM: &str = "TPM: keys in it are lost; suspend BitLocker first, or have the recovery key ready; for a new one: system set --tpm";
pub(crate) const CD: &str = "disc in the CD drive: import it as an image, and insert it with --cd";
pub(crate) const SUSPENDED: &str = "memory of the suspended guest: it boots as after a power failure";

impl Machine {
    /// Records a feature that is not imported, once.
    pub fn omit(&mut self, feature: impl Into<String>) {
        let feature = feature.into();
        if !self.omitted.contains(&feature) {
            self.omitted.push(feature);
        }
    }

    /// Adds a network interface. `mac` may be empty, and may have colons, dashes or no separators.
    pub(crate) fn add_nic(&mut self, network: &str, mac: &str, is_virtio: bool) {
        let digits: String = mac.chars().filter(|c| !matches!(c, ':' | '-')).collect();
        let number = u64::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 12);
        let parsed = number.and_then(|number| number.to_be_bytes().last_chunk().copied()).map(Mac);
        let parsed = parsed.filter(|mac| mac.is_unicast());
        if parsed.is_none() && !mac.is_empty() {
            self.omit(format!("MAC address {mac:?}, which is not valid: the interface gets a new one"));
        }
        self.nics.push(Nic { network: network.to_owned(), mac: parsed, is_virtio });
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
