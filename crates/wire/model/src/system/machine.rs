//! Settings that only virtual machines have.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{CloudSpec, QueueCount, SlotNumber, SystemSpec};
use crate::{cpu_feature::CpuFeature, cpu_model::CpuModel, machine_type::MachineType, resource::BoundedU32};

/// Limit for the pause of a live migration, in milliseconds.
pub type PauseLimit = BoundedU32<10, 86_400_000>;

/// Newest version of the virtual hardware.
pub const HARDWARE_NEWEST: u32 = 1;

/// Maximum number of CD drives.
pub const DRIVES_MAX: usize = 4;

/// Settings of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VmSpec {
    /// Whether a running virtual machine gets more processors and memory at once, up to four times those at its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hotplug: bool,
    /// Whether the memory of a virtual machine consists of huge pages of 2 MiB, which its host must have reserved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hugepages: bool,
    /// Number of NUMA nodes and sockets in a virtual machine that is larger than one NUMA node of its host. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub numa_nodes: Option<BoundedU32<1, 8>>,
    /// Number of queues of each virtio network card, so that several processors handle its packets. Default for a new system: one
    /// for each processor, at most 4. If it is removed: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic_queues: Option<QueueCount>,
    /// Operating system. A new system with `windows` gets UEFI, Secure Boot, a TPM, a local clock, 2 processors, 4 GiB,
    /// and devices that need no additional drivers. Default: `linux`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub os: Option<Os>,
    /// Firmware. Default: `uefi` if its image or Secure Boot needs it, otherwise `bios`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<Firmware>,
    /// Whether UEFI starts only signed boot loaders. Default: no, except for Windows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secure_boot: Option<bool>,
    /// Whether it has a TPM 2.0, whose state is kept with its boot disk. Default: no, except for Windows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tpm: Option<bool>,
    /// Version of the devices that ACP gives the guest. `latest`, or 0, raises it and the machine type to the newest ones that all its
    /// possible nodes support, from the next start. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<u32>,
    /// Machine type, that is, the version of QEMU's chipset. Default: the newest one that all its possible
    /// nodes support when the system is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineType>,
    /// CPU model: `x86-64-v2`, `x86-64-v3`, `x86-64-v4`, or `host` for all features of its node, such as nested
    /// virtualization. Default: the best one that all its possible nodes support when the system is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_model: Option<CpuModel>,
    /// Features in addition to the CPU model, such as `vmx` (Intel) or `svm` (AMD) for nested virtualization.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cpu_features: Vec<CpuFeature>,
    /// Time of the hardware clock: `utc`, or `local` for Windows. Default: `utc`, or `local` with a time zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<Clock>,
    /// Time zone of a local hardware clock, like `Europe/Oslo`. Default: the one of the node that starts the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Whether it has a watchdog device, which resets a guest that hangs. The guest must enable the device.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub watchdog: bool,
    /// ISO images in its CD drives, at most four. The system boots from the first one if it cannot boot from its disks. The number
    /// of drives changes with the next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cd: Vec<Name>,
    /// Devices to boot from first, like `cd` or `disk.root,nic.lan`. Only a listed interface boots from the network.
    /// Default: the disks, then the CD drive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boot: Vec<String>,
    /// Longest pause that a live migration may cause, in milliseconds. A migration that needs a longer one fails.
    /// Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_max_ms: Option<PauseLimit>,
    /// Configuration for cloud-init in the guest, for example SSH keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudSpec>,
}

/// Firmware of a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Firmware {
    /// Legacy BIOS.
    #[default]
    Bios,
    /// UEFI, which some newer disk images need.
    Uefi,
}

impl Firmware {
    /// Whether it is the default.
    pub fn is_bios(&self) -> bool {
        *self == Self::Bios
    }
}

/// Time zone of the hardware clock of a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Clock {
    /// UTC, which Linux expects.
    #[default]
    Utc,
    /// Local time, which Windows expects.
    Local,
}

/// Operating system of a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Os {
    /// Linux, or any other system except Windows.
    #[default]
    Linux,
    /// Microsoft Windows.
    Windows,
}

impl SystemSpec {
    /// Size of a huge page.
    pub const HUGE_PAGE: ByteSize = ByteSize::mib(2);

    /// Memory of the guest that consists of huge pages: all or nothing.
    pub const fn huge_memory(&self) -> ByteSize {
        if self.vm.hugepages { self.memory_bytes } else { ByteSize(0) }
    }

    /// Memory of the guest that does not consist of huge pages.
    pub const fn normal_memory(&self) -> ByteSize {
        if self.vm.hugepages { ByteSize(0) } else { self.memory_bytes }
    }

    /// Returns the number of NUMA nodes of the guest.
    pub fn numa_nodes(&self) -> u32 {
        self.vm.numa_nodes.unwrap_or_default().get()
    }

    /// Returns whether it has a vhost-user interface.
    pub fn has_vhost_user(&self) -> bool {
        self.nics.0.values().any(|nic| nic.is_vhost_user())
    }

    /// Returns the slots in which a vhost-user interface was added, removed or replaced since the guest has started.
    pub fn changed_vhost_user_slots(&self, running: &Self) -> Vec<SlotNumber> {
        let [now, then] = [self, running].map(|spec| {
            let nics = spec.nics.0.values().filter(|nic| nic.is_vhost_user());
            nics.filter_map(|nic| Some((nic.slot?, &nic.mac))).collect::<std::collections::BTreeSet<_>>()
        });
        now.symmetric_difference(&then).map(|(slot, _mac)| *slot).collect()
    }

    /// Returns the position of a device like `nic.lan` in the list of boot devices.
    pub fn boot_position(&self, device: &str) -> Option<usize> {
        self.vm.boot.iter().position(|listed| listed == device)
    }

    /// Returns whether an entry of the list of boot devices names one of its devices.
    pub fn has_boot_device(&self, device: &str) -> bool {
        match device.split_once('.') {
            Some(("disk", disk)) => self.disks.0.keys().any(|name| name.as_str() == disk),
            Some(("nic", nic)) => self.nics.0.keys().any(|name| name.as_str() == nic),
            _ => device == "cd",
        }
    }

    /// Removes the devices that it no longer has from the list of boot devices.
    pub fn forget_missing_boot_devices(&mut self) {
        self.vm.boot = self.vm.boot.iter().filter(|device| self.has_boot_device(device)).cloned().collect();
    }

    /// Returns the version of its virtual hardware.
    pub fn hardware(&self) -> u32 {
        self.vm.hardware.unwrap_or(1)
    }

    /// Returns the number of its CD drives. The first one always exists.
    pub fn drives(&self) -> usize {
        self.vm.cd.len().max(1)
    }

    /// Whether its guest is Windows.
    pub fn is_windows(&self) -> bool {
        self.vm.os == Some(Os::Windows)
    }

    /// Returns the firmware.
    pub fn firmware(&self) -> Firmware {
        self.vm.firmware.unwrap_or_default()
    }

    /// Whether its firmware starts only signed programs.
    pub fn has_secure_boot(&self) -> bool {
        self.vm.secure_boot == Some(true)
    }

    /// Whether it has a TPM.
    pub fn has_tpm(&self) -> bool {
        self.vm.tpm == Some(true)
    }

    /// Whether it uses UEFI variables or a TPM, which must match the content of its boot disk.
    pub fn has_firmware_state(&self) -> bool {
        self.firmware() == Firmware::Uefi || self.has_tpm()
    }
}
