//! Disks of a system, and the owner that is recorded for their volumes.

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SlotNumber;
use crate::{resource::BoundedU32, snapshot::FrozenVolume};

/// Controller to which a disk of a virtual machine is connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DiskBus {
    /// Fast, and can be hot-plugged. The guest needs a virtio driver.
    #[default]
    Virtio,
    /// SATA (AHCI), which guests support without additional drivers. Adding or removing such a disk needs a restart.
    Sata,
    /// SCSI (virtio-scsi), which can be hot-plugged. The guest needs a virtio driver, and calls the disks `sda` and so on.
    Scsi,
}

/// Use of the host's page cache for a disk. Every mode honours the flushes of the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DiskCache {
    /// Direct I/O.
    None,
    /// Reads and writes use the page cache. Shared pools do not allow it.
    Writeback,
}

/// A disk of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DiskSpec {
    /// Position on the virtual hardware; assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<SlotNumber>,
    /// The pool of its volume. Default: the pool of the image, or `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Name of the volume in the pool. Default: `SYSTEM-DISK`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Name>,
    /// Size, which can only be increased. Default: the size of the image, or of an existing volume. An existing volume
    /// is kept when the system is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Image for the initial content. Default: an empty disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Name>,
    /// Mount point in a container, for example `/var/lib/data`, or `/` for all other files that it writes. Virtual
    /// machines mount their disks themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
    /// Disk of a snapshot in the same pool for the initial content, for example `web-root@before-upgrade`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<FrozenVolume>,
    /// Controller: `virtio`, `scsi`, or `sata` for guests without virtio drivers. Default: `virtio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus: Option<DiskBus>,
    /// Whether a SCSI or SATA disk tells the guest that it is an SSD. Default: yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssd: Option<bool>,
    /// Use of the host's page cache, from the next start. Default: `none` in shared pools, otherwise `writeback`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<DiskCache>,
    /// Whether to allocate all its space in advance. Needs an `lvm`, `btrfs` or unshared `directory` pool.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserve: bool,
    /// Limit for its reads and writes per second. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iops: Option<BoundedU32<1, 10_000_000>>,
    /// Limit for the data that it reads and writes per second, at least 64 KiB. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_bytes: Option<ByteSize>,
    /// Repository from which `backup restore --start` is still fetching the data. Only the restore changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoring: Option<Name>,
    /// Pool to which `system move-disk` is copying the volume. Only the move changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving_to: Option<Name>,
    /// Whether backups contain its data. Otherwise, a system that is recovered from a backup gets it empty. Default: yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<bool>,
}

impl DiskSpec {
    /// Whether a part of its data is still only in a backup.
    pub const fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Whether its volume is created for the system, and deleted with it. Other volumes are only attached.
    pub const fn is_own(&self) -> bool {
        self.size_bytes.is_some() || self.snapshot.is_some()
    }

    /// Whether it is connected to a SATA controller.
    pub fn is_sata(&self) -> bool {
        self.bus == Some(DiskBus::Sata)
    }

    /// Returns the pool and the name of its volume, which a declared disk always has.
    pub fn place(&self) -> Option<(&Name, &Name)> {
        self.pool.as_ref().zip(self.volume.as_ref())
    }

    /// Returns the pool and the name of the second copy of its volume, which exists during a move.
    pub fn second_place(&self) -> Option<(&Name, &Name)> {
        self.moving_to.as_ref().zip(self.volume.as_ref())
    }

    /// Returns the places of both copies.
    pub fn places(&self) -> impl Iterator<Item = (&Name, &Name)> {
        self.place().into_iter().chain(self.second_place())
    }

    /// Returns the disk without the fields that record the progress of a restore or a move.
    #[must_use]
    pub fn without_progress(&self) -> Self {
        Self { restoring: None, moving_to: None, ..self.clone() }
    }

    /// Returns the owner to record for its volume.
    pub fn owner(&self, system: Uid) -> VolumeOwner {
        let owner = VolumeOwner::new(system, self.image.as_ref(), self.snapshot.as_ref());
        VolumeOwner { has_files: self.mount.is_some(), ..owner }
    }

    /// Returns its place in the boot order: first disks with an image, then `root`, then the others by their position.
    pub fn boot_order(&self, name: &Name) -> (bool, bool, Option<SlotNumber>) {
        (self.image.is_none(), name.as_str() != "root", self.slot)
    }
}

/// The system that a volume belongs to, or belonged to last. Storage keeps this next to the volume, so that the system can
/// attach its own disk again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct VolumeOwner {
    /// Id of the system. Until a system uses a copied volume: the job that has copied it.
    pub system: Uid,
    /// The image or snapshot that the disk was created from; empty: none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub origin: String,
    /// Whether the kernel of a node may mount the volume and its snapshots for a container: storage has created the file
    /// system, and no virtual machine has had it since. An admin can also vouch for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
}

impl VolumeOwner {
    /// Returns the owner of a volume that is created from this image or snapshot.
    pub fn new(system: Uid, image: Option<&Name>, snapshot: Option<&FrozenVolume>) -> Self {
        let origin = snapshot.map(ToString::to_string).or_else(|| image.map(ToString::to_string));
        Self { system, origin: origin.unwrap_or_default(), has_files: false }
    }
}

impl super::SystemSpec {
    /// Returns the id of a container's image, if the spec refers to objects by their ids.
    pub fn container_image(&self) -> Option<Uid> {
        self.image().filter(|_image| self.is_container())?.as_str().parse().ok()
    }

    /// Returns the images without which it cannot start, even with all its disks: that of a container, and those in CD drives.
    pub fn images_to_start(&self) -> Vec<Name> {
        self.image().filter(|_image| self.is_container()).into_iter().chain(&self.vm.cd).cloned().collect()
    }
}
