//! Passthrough of the PCI and USB devices in mappings.
//!
//! `sysfs` finds devices, `mappings` reports and prepares them, `pci` and `usb` give them to guests, and `bind` is the
//! program for the steps that need root.
//!
//! **Invariants**: a device that the host uses is never taken. A device is in use as long as a QEMU holds its file lock, so
//! no claim can outlive its guest.

mod bind;
mod host_use;
pub(crate) mod mappings;
pub(crate) mod pci;
mod sysfs;
pub(crate) mod usb;

use std::path::Path;

use acp_base::{Failure, Name};
use acp_io_client::Client;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{Kind, mapping::MappingSpec, object::DeclaredObject, system::DeviceSpec};

pub use bind::main as bind_device;
use sysfs::HostDevice;

/// Lists the devices of this host.
async fn scan() -> Result<Vec<HostDevice>, Failure> {
    let scan = tokio::task::spawn_blocking(|| sysfs::scan(Path::new("/")));
    scan.await.map_err(|error| Failure::internal(format!("cannot list the devices of the host: {error}")))
}

/// Reads the mapping of a system's device.
async fn mapping_of(client: &Client, name: &Name, device: &DeviceSpec) -> Result<DeclaredObject<MappingSpec>, Failure> {
    let id = device.mapping.as_ref().ok_or_else(|| crate::opening::incomplete(name))?;
    let request = GetRequest { here: Some(true), ..GetRequest::named(Kind::Mapping, id) };
    DeclaredObject::read(&client.service("cluster").call::<Get>(request).await?.object).map_err(Failure::internal)
}

/// Maximum number of devices that one message describes.
const PROBLEMS_MAX: usize = 4;

/// Joins the problems of several devices.
fn summary(problems: &[String]) -> String {
    let more = problems.len().checked_sub(PROBLEMS_MAX).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    problems.iter().take(PROBLEMS_MAX).cloned().chain(more).collect::<Vec<_>>().join("; ")
}
