//! Passthrough of PCI and USB devices.

use anyhow::{Result, ensure};

use crate::fixtures::{
    host::{Directory, Release, xtask},
    world::World,
};

cases! {
    gate {
        devices_are_listed_and_a_missing_one_is_refused: on_the_host;
    }
    slow {
        guests_use_devices_one_at_a_time: in_a_machine, needs PACKAGES;
        usb_follows_its_guest_to_other_nodes: remote_usb, needs PACKAGES;
    }
}

/// Packages for the emulated machines, which use the programs of the host.
const PACKAGES: [&str; 3] = ["btrfs-progs", "pci.ids", "libusbredirhost1"];

fn on_the_host(world: &World) -> Result<()> {
    let devices = world.node.json(&["device", "list"])?;
    ensure!(devices.is_array(), "unexpected list of devices: {devices}");
    let said = world.node.acpctl(&["mapping", "create", "wrong", "--device", "n1=pci-1234"])?;
    ensure!(said.status != 0 && said.stderr.contains("has no device"), "a missing device was not refused: {said:?}");
    Ok(())
}

/// Runs `devices.sh` in a machine with an emulated IOMMU.
fn in_a_machine(release: &Release) -> Result<()> {
    let dir = Directory::closed("devices")?;
    let (lab, programs) = (dir.0.join("acp"), release.bin.to_string_lossy());
    xtask(&["lab", "up", "--vm", "--devices", "--nodes", "1", "--bin-dir", &programs], &lab)?;
    xtask(&["lab", "exec", "n1", "--", "sh", concat!(env!("CARGO_MANIFEST_DIR"), "/passthrough/devices.sh")], &lab)?;
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

/// Runs `remote_usb.sh` next to two such machines.
fn remote_usb(release: &Release) -> Result<()> {
    crate::pools::next_to_a_lab(
        &Directory::closed("usb")?,
        "passthrough/remote_usb",
        &["--vm", "--devices", "--nodes", "2"],
        &release.bin,
    )
}
