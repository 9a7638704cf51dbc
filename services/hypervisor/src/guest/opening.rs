//! Opens disks and network interfaces for a machine, as descriptors from the storage and network services.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_system::command_line::{Disk, DiskLayer, LayerIo, Nic};
use acp_io_rpc::{Client, while_passing};
use acp_wire_api::{
    backup::{DiskSocketRequest, FindDiskSocket},
    network::{GuestNetwork, IncomingSystem, OpenTap, OpenTapRequest},
    storage::{ImageRequest, OpenImage, OpenVolume, OpenVolumeRequest},
};
use acp_wire_model::{
    image::DiskFormat,
    system::{DiskCache, DiskSpec, NicSpec, QueueCount},
};
use tokio::time::Instant;

use crate::names::incomplete;

/// Time for which opening a disk is repeated: the worker of a pool restarts within a second after a crash.
const WORKER_RESTART_LIMIT: Duration = Duration::from_secs(3);

/// Time limit for the backup service, which reads the firmware state of a disk from its repository.
const BACKUP_LIMIT: Duration = Duration::from_secs(60);

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Open disk, with a descriptor for each layer.
#[derive(Debug)]
pub(crate) struct OpenDisk {
    pub(crate) disk: Disk,
    pub(crate) fds: Vec<OwnedFd>,
    /// Repositories and nodes that have an earlier state of the disk.
    pub(crate) bases: Vec<Uid>,
}

/// Open network interface.
#[derive(Debug)]
pub(crate) struct OpenNic {
    pub(crate) nic: Nic,
    /// Settings for cloud-init.
    pub(crate) guest: GuestNetwork,
    pub(crate) fds: Vec<OwnedFd>,
}

/// Opens all layers of a disk. The root disk of a container is its image, a single layer.
pub(crate) async fn open_disk(
    client: &Client,
    system: Uid,
    (name, disk): (&Name, &DiskSpec),
    is_incoming: bool,
) -> Result<OpenDisk, Failure> {
    if let (None, Some(image), Some(slot)) = (disk.place(), &disk.image, disk.slot) {
        let request = ImageRequest { name: image.clone() };
        let (_empty, fds) = client.service("storage").call_fds::<OpenImage>(request, Vec::new()).await?;
        let layers = vec![DiskLayer { format: DiskFormat::Oci, writable: false, io: LayerIo::Cached }];
        return Ok(OpenDisk {
            disk: Disk {
                name: name.clone(),
                slot: slot.get(),
                volume: image.to_string(),
                layers,
                backup: None,
                placeholder: None,
            },
            bases: Vec::new(),
            fds,
        });
    }
    let ((pool, volume), slot) = disk.place().zip(disk.slot).ok_or_else(|| incomplete(name))?;
    let owner = Some(disk.owner(system));
    let request =
        OpenVolumeRequest { pool: pool.clone(), volume: volume.clone(), is_incoming, created_for: None, owner };
    let storage = client.service("storage");
    let open = || storage.call_fds::<OpenVolume>(request.clone(), Vec::new());
    let deadline = Instant::now() + WORKER_RESTART_LIMIT;
    let (reply, fds) = while_passing(deadline, RETRY_PAUSE, "storage to open a disk", open).await?;
    if reply.layers.len() != fds.len() || fds.is_empty() {
        return Err(Failure::internal("storage returned layers and descriptors that do not match"));
    }
    apply_cache(disk.cache, &fds)?;
    let layers = reply.layers.iter().zip(&fds);
    let layers = layers
        .map(|(layer, fd)| DiskLayer { format: layer.format, writable: layer.writable, io: layer_io(fd) })
        .collect();
    let mut backup = None;
    if disk.is_restoring() {
        let request = DiskSocketRequest { system, disk: name.clone() };
        backup = Some(client.service("backup").deadline(BACKUP_LIMIT).call::<FindDiskSocket>(request).await?.path);
    }
    let disk = Disk {
        name: name.clone(),
        slot: slot.get(),
        volume: format!("{pool}/{volume}"),
        layers,
        backup,
        placeholder: None,
    };
    Ok(OpenDisk { disk, fds, bases: reply.bases })
}

/// Returns a placeholder for a disk whose files are still on another node.
pub(crate) fn placeholder((name, disk): (&Name, &DiskSpec), size: Option<&ByteSize>) -> Result<OpenDisk, Failure> {
    let (slot, size) = disk.slot.zip(size).ok_or_else(|| incomplete(name))?;
    let (name, placeholder) = (name.clone(), Some(*size));
    let disk = Disk { name, slot: slot.get(), volume: String::new(), layers: Vec::new(), backup: None, placeholder };
    Ok(OpenDisk { disk, fds: Vec::new(), bases: Vec::new() })
}

/// Switches descriptors to direct I/O for the cache mode `none`. Storage opens those of local pools with the page cache.
pub(crate) fn apply_cache(cache: Option<DiskCache>, fds: &[OwnedFd]) -> Result<(), Failure> {
    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
    let mut direct = fds.iter().filter(|_| cache == Some(DiskCache::None));
    let set = direct.try_for_each(|fd| fcntl_setfl(fd, fcntl_getfl(fd)? | OFlags::DIRECT));
    set.map_err(|error| {
        Failure::precondition(format!(
            "the pool of a disk does not support cache=none ({error}); give it cache=writeback"
        ))
    })
}

/// Returns the kind of a descriptor. Asks no file server, which could hang.
pub(crate) fn layer_io(fd: &OwnedFd) -> LayerIo {
    use rustix::fs::{OFlags, fcntl_getfl};
    if !fcntl_getfl(fd).is_ok_and(|flags| flags.contains(OFlags::DIRECT)) {
        return LayerIo::Cached;
    }
    match block_device(fd) {
        Some(device) if std::path::Path::new(&format!("/sys/dev/block/{device}/dm")).exists() => LayerIo::ThickDevice,
        Some(_image) => LayerIo::Device,
        None => LayerIo::Direct,
    }
}

/// Returns the number of a block device, like `253:4`.
pub(crate) fn block_device(fd: &OwnedFd) -> Option<String> {
    use rustix::fs::{AtFlags, FileType, StatxFlags, statx};
    let found = statx(fd, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE).ok()?;
    let is_device = FileType::from_raw_mode(found.stx_mode.into()) == FileType::BlockDevice;
    is_device.then(|| format!("{}:{}", found.stx_rdev_major, found.stx_rdev_minor))
}

/// Switches a block device to direct I/O, because other nodes write to it too.
pub(crate) fn for_qemu(fd: OwnedFd) -> Result<OwnedFd, Failure> {
    apply_cache(block_device(&fd).map(|_device| DiskCache::None), std::slice::from_ref(&fd)).map(|()| fd)
}

/// Opens an image for the CD drive.
pub(crate) async fn open_disc(client: &Client, image: &Name) -> Result<OwnedFd, Failure> {
    let request = ImageRequest { name: image.clone() };
    let (_layers, fds) = client.service("storage").call_fds::<OpenImage>(request, Vec::new()).await?;
    for_qemu(fds.into_iter().next().ok_or_else(|| Failure::internal("storage returned no descriptor for an image"))?)
}

/// Opens the tap of a network interface.
pub(crate) async fn open_nic(
    client: &Client,
    system: Uid,
    (name, spec): (&Name, &NicSpec),
    queues: Option<QueueCount>,
    incoming: Option<IncomingSystem>,
    checks_address: bool,
) -> Result<OpenNic, Failure> {
    let (slot, queues) = (spec.slot.ok_or_else(|| incomplete(name))?.get(), spec.queues(queues));
    let several = Some(queues).filter(|queues| queues.get() > 1);
    let request =
        OpenTapRequest { system, nic: name.clone(), process: None, incoming, queues: several, checks_address };
    let (reply, fds) = client.service("network").call_fds::<OpenTap>(request, Vec::new()).await?;
    if u32::try_from(fds.len()) != Ok(if spec.is_vhost_user() { 1 } else { queues.get() }) {
        return Err(Failure::internal(format!(
            "network returned {} descriptors for {} queues",
            fds.len(),
            queues.get()
        )));
    }
    Ok(OpenNic { nic: Nic { slot, mac: reply.mac, has_vhost: false, queues: queues.get() }, guest: reply.guest, fds })
}
