//! Options for importing a virtual machine from another platform.

use std::path::PathBuf;

use acp_base::{ByteSize, Name};
use acp_wire_api::orchestrator::import::{ImportOptions, NetworkChoice};
use acp_wire_model::system::{Clock, Firmware};
use clap::Args;
use serde::de::DeserializeOwned;

/// Value of `--disk` and `--network` that leaves a device out.
const NONE: &str = "none";

/// Options of `system import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// A file of `acpctl export`; an .ova, .ovf or .vmx file; a .vma or vzdump-lxc backup or a .conf file of Proxmox VE;
    /// the XML of libvirt; a disk file;
    /// or machines on ESXi or vCenter, like vsphere://root@esx1/shop-* (without the last part, they are listed)
    pub file: PathBuf,
    /// Name of the new system [default: derived from its old name]
    pub name: Option<Name>,
    /// Same as NAME
    #[arg(long = "as", value_name = "NAME", conflicts_with = "name")]
    pub named: Option<Name>,
    /// Trust the disks of an exported container; the kernel of the node mounts them (admins only)
    #[arg(long)]
    pub trust: bool,
    /// Show what would be imported and what would prevent it, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Import only this machine of a file that describes several [default: all]
    #[arg(long, value_name = "NAME")]
    pub only: Option<String>,
    /// Accept that a setting changes or is unknown; the plan names the keys
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    pub accept: Vec<String>,
    /// Pool for the disks
    #[arg(long, default_value = "default")]
    pub pool: Name,
    /// Network for the interfaces of an old network, or for all; `none` leaves them out [default: the network with the old name]
    #[arg(long = "network", value_name = "[OLD=]NETWORK", value_parser = network)]
    pub networks: Vec<NetworkChoice>,
    /// File or block device of a disk, like scsi0=disk.raw; `none` leaves the disk out [default: the file next to the description]
    #[arg(long = "disk", value_name = "DISK=FILE", value_parser = disk)]
    pub disks: Vec<(String, Option<PathBuf>)>,
    /// Number of processors [default: as described, or 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=255))]
    pub cpus: Option<u32>,
    /// Memory [default: as described, or 2GiB]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<ByteSize>,
    /// Firmware: bios or uefi [default: as described, or detected from the boot disk]
    #[arg(long, value_parser = variant::<Firmware>)]
    pub firmware: Option<Firmware>,
    /// Time of the hardware clock: utc, or local for Windows [default: as described, or utc]
    #[arg(long, value_parser = variant::<Clock>)]
    pub clock: Option<Clock>,
    /// Use virtio for all disks and network interfaces; the guest must have the drivers
    #[arg(long)]
    pub virtio: bool,
    /// Assign new MAC addresses and a new identity, for a copy that runs next to the original
    #[arg(long)]
    pub new_macs: bool,
    /// Do not change the disks [default: the guest gets virtio drivers, and a udev rule that keeps the names of its interfaces]
    #[arg(long)]
    pub keep_guest_unchanged: bool,
    /// ISO image or directory with the virtio drivers for Windows [default: /usr/share/virtio-win]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["keep_guest_unchanged", "virtio"])]
    pub drivers: Option<PathBuf>,
    /// File with the password for ESXi or vCenter
    #[arg(long, value_name = "@FILE")]
    pub login: Option<String>,
    /// SHA-256 fingerprint of the certificate of that server, if this host does not trust it
    #[arg(long)]
    pub fingerprint: Option<String>,
    /// Shut each running machine down there after its plan has passed; it is started again if its import fails
    #[arg(long)]
    pub shutdown: bool,
    /// Start each system after its import
    #[arg(long)]
    pub start: bool,
    /// Directory for temporary files, with room for the data of all disks
    #[arg(long, value_name = "DIRECTORY", env = "TMPDIR", default_value = "/var/tmp")]
    pub scratch: PathBuf,
}

impl ImportArgs {
    /// Returns the options that the plan depends on.
    pub(crate) fn options(&self) -> ImportOptions {
        let is_left_out = |id: &&String| {
            self.disks.iter().rfind(|(other, _file)| other == *id).is_some_and(|(_id, file)| file.is_none())
        };
        ImportOptions {
            r#as: self.name.clone().or_else(|| self.named.clone()),
            machine: self.only.clone(),
            accept: self.accept.clone(),
            pool: Some(self.pool.clone()),
            networks: self.networks.clone(),
            without_disks: self.disks.iter().map(|(id, _file)| id).filter(is_left_out).cloned().collect(),
            cpus: self.cpus,
            memory_bytes: self.memory,
            firmware: self.firmware,
            clock: self.clock,
            virtio: self.virtio,
            new_macs: self.new_macs,
            keep_guest_unchanged: self.keep_guest_unchanged,
        }
    }
}

fn network(text: &str) -> Result<NetworkChoice, String> {
    let (old, new) = text.rsplit_once('=').map_or((None, text), |(old, new)| (Some(old.to_owned()), new));
    let new = (new != NONE).then(|| new.parse::<Name>()).transpose();
    Ok(NetworkChoice { from: old, to: new.map_err(|error| error.to_string())? })
}

fn disk(text: &str) -> Result<(String, Option<PathBuf>), String> {
    let (id, file) = text.split_once('=').ok_or("give the disk and its file, like scsi0=disk.raw")?;
    Ok((id.to_owned(), (file != NONE).then(|| file.into())))
}

fn variant<T: DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    serde_json::from_value(text.into())
}
