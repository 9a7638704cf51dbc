//! Plugs the USB devices of a spec into its running guest. A guest never waits for one at its start.

use std::os::fd::OwnedFd;

use acp_base::{Failure, Name};
use acp_core_system::passthrough::{has_remote_usb, plug_usb, take_usb, usb_in};
use acp_io_rpc::Client;
use acp_wire_api::vmm::Hardware;
use acp_wire_model::{
    device::DeviceClass,
    system::{DeviceSpec, SystemSpec},
};

use crate::{
    host::passthrough::{bind, mapping_of, scan, summary, sysfs},
    operations::hotplug::Plug,
};

impl Plug {
    /// Removes the USB devices that have left the spec, their mapping or the host. Returns the ports that stay in use, with
    /// the names of their devices.
    pub(crate) async fn remove_stale_usb(&self, has: &Hardware) -> Result<Vec<(u32, Name)>, Failure> {
        let mut kept = Vec::new();
        for port in SystemSpec::USB_PORTS {
            if let Some(name) = self.connected_usb(port).filter(|_name| has_remote_usb(port, has)) {
                kept.push((port, name));
                continue;
            }
            match (usb_in(port, has), take_usb(port, has)) {
                (Some((name, connection)), _) if self.is_current(&name, connection).await? => kept.push((port, name)),
                (_, steps) if steps.is_empty() => {}
                (_, steps) => self.apply(steps, Vec::new()).await?,
            }
        }
        Ok(kept)
    }

    async fn is_current(&self, name: &Name, connection: u64) -> Result<bool, Failure> {
        let Some(spec) = self.spec.devices.0.get(name) else { return Ok(false) };
        let (mapping, present) = (mapping_of(&self.client, name, spec).await?, scan().await?);
        let device = present.iter().find(|device| device.connection == connection);
        Ok(device.is_some_and(|device| mapping.spec.on(&self.node).iter().any(|name| device.matches(name))))
    }

    /// Adds the USB devices that the guest lacks. A failure of one does not prevent the others.
    pub(crate) async fn add_missing_usb(&self, kept: &[(u32, Name)]) -> Result<(), Failure> {
        let mut missing = self.spec.devices_of(DeviceClass::Usb).0;
        let mut free = SystemSpec::USB_PORTS.to_vec();
        for (port, name) in kept {
            missing.remove(name);
            free.retain(|other| other != port);
        }
        let mut result = Ok(());
        for (port, (name, spec)) in free.into_iter().zip(missing) {
            let added = self.add_usb(port, &name, &spec).await;
            result = result.and(added.map_err(|failure| failure.context(format!("it runs without its device {name}"))));
        }
        result
    }

    /// Prefers a device of this node.
    async fn add_usb(&self, port: u32, name: &Name, spec: &DeviceSpec) -> Result<(), Failure> {
        let (mapping, mut problems) = (mapping_of(&self.client, name, spec).await?.spec, Vec::new());
        if mapping.devices.is_empty() {
            problems.push("its mapping has no device; to find one: acpctl device list".to_owned());
        }
        if let Some(own) = mapping.devices.0.get(&self.node) {
            match take_free(&self.client, own).await {
                Ok(device) => return self.apply(plug_usb(port, name, device.connection), vec![device.fd]).await,
                Err(failure) => problems.push(failure.message),
            }
        }
        for node in mapping.devices.0.keys().filter(|node| mapping.remote && **node != self.node) {
            match self.connect_usb(port, name, node).await {
                Ok(()) => return Ok(()),
                Err(failure) => problems.push(format!("on {node}: {}", failure.message)),
            }
        }
        Err(Failure::precondition(summary(&problems)))
    }
}

/// Open USB device of this node. No other guest gets it while its descriptor exists.
pub(crate) struct LockedDevice {
    pub(crate) name: String,
    connection: u64,
    pub(crate) fd: OwnedFd,
}

/// Opens the first of these devices that is present and unused.
pub(crate) async fn take_free(client: &Client, names: &[String]) -> Result<LockedDevice, Failure> {
    let (present, mut problems) = (scan().await?, Vec::new());
    for name in names {
        let taken = async {
            let connection = sysfs::find(&present, name).map_err(Failure::precondition)?.connection;
            let fd = bind::run(client, bind::TAKE, name)
                .await?
                .ok_or_else(|| Failure::internal("it is not a USB device"))?;
            Ok::<_, Failure>(LockedDevice { name: name.clone(), connection, fd })
        };
        match taken.await {
            Ok(device) => return Ok(device),
            Err(failure) => problems.push(format!("{name}: {}", failure.message)),
        }
    }
    Err(Failure::precondition(summary(&problems)))
}
