//! Passthrough of the PCI and USB devices in mappings.
//!
//! `sysfs` finds devices, `mappings` reports and prepares them, `pci` lends them to guests, and `bind` is the program
//! for the steps that need root.
//!
//! **Invariants**: a device that the host uses is never taken. A device is in use as long as a QEMU or its USB server
//! holds its file lock, so no claim can outlive its guest.

pub(crate) mod bind;
mod host_use;
pub(crate) mod mappings;
pub(crate) mod pci;
pub(crate) mod sysfs;

use std::path::Path;

use acp_base::{Failure, Name, Uid};
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{
    Kind,
    device::DeviceClass,
    mapping::MappingSpec,
    object::DeclaredObject,
    system::{DeviceSpec, SystemSpec},
};
use sha2::{Digest as _, Sha256};

pub use bind::main as bind_device;
use sysfs::HostDevice;

/// Returns a stable ID for a device of a node or a system.
pub(crate) fn device_id(owner: Uid, device: &str) -> Uid {
    let digest = Sha256::digest(format!("{owner}/{device}"));
    Uid::from_u128(u128::from_be_bytes(*digest.first_chunk().expect("SHA-256 has 32 bytes")))
}

/// Lists the devices of this host.
pub(crate) async fn scan() -> Result<Vec<HostDevice>, Failure> {
    let scan = tokio::task::spawn_blocking(|| sysfs::scan(Path::new("/")));
    scan.await.map_err(|error| Failure::internal(format!("cannot list the devices of the host: {error}")))
}

/// Reads the mapping of a system's device.
pub(crate) async fn mapping_of(
    client: &Client,
    name: &Name,
    device: &DeviceSpec,
) -> Result<DeclaredObject<MappingSpec>, Failure> {
    let id = device.mapping.as_ref().ok_or_else(|| crate::names::incomplete(name))?;
    let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::Mapping, id) };
    DeclaredObject::read(&client.service("cluster").call::<Get>(request).await?.object).map_err(Failure::internal)
}

/// Lists the reasons why the devices of a running system prevent its migration.
pub(crate) async fn migration_obstacles(
    client: &Client,
    system: &Name,
    spec: &SystemSpec,
) -> Result<Vec<String>, Failure> {
    let mut obstacles = Vec::new();
    for (name, device) in &spec.devices_of(DeviceClass::Usb).0 {
        let mapping = mapping_of(client, name, device).await?;
        if !mapping.spec.remote {
            obstacles.push(format!(
                "{system} uses the USB device {name} of its node; shut it down, or, unless the device is a disk: \
                 acpctl mapping set {} --remote",
                mapping.name
            ));
        }
    }
    Ok(obstacles)
}

/// Maximum number of devices that one message describes.
const PROBLEMS_MAX: usize = 4;

/// Joins the problems of several devices.
pub(crate) fn summary(problems: &[String]) -> String {
    let more = problems.len().checked_sub(PROBLEMS_MAX).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    problems.iter().take(PROBLEMS_MAX).cloned().chain(more).collect::<Vec<_>>().join("; ")
}
