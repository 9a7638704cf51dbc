//! Devices of the host in a machine: the arguments for PCI devices, and the QMP steps for USB devices.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Name;
use acp_wire_api::vmm::{Hardware, Step};
use acp_wire_model::{device::DeviceClass, system::SystemSpec};
use serde_json::json;

use crate::change::{plain, undone, unplug};

/// First PCI slot of the root ports. They follow all other bridges, whose bus numbers are part of the names of the guest's
/// network interfaces.
const SLOT_PORTS: u32 = 0x18;

/// Number of functions in a PCI slot.
const FUNCTIONS: u32 = 8;

/// Chassis number of the root ports. The bridges have lower ones.
const CHASSIS: u32 = 16;

/// Base of the descriptor sets of USB devices: above those of the command line, and below those of hot-plugged disks.
const FDSET_USB: u32 = 900;

/// QEMU's device for the usbredir protocol.
const USB_REDIR: &str = "usb-redir";

/// Time that the kernel may need to clear and pin one GiB. That is about four times what it takes with small pages.
const PIN_GIB_MAX: Duration = Duration::from_secs(2);

/// Returns how much longer QEMU may take to start. With a PCI device, it first pins all memory of the guest.
pub fn start_delay(spec: &SystemSpec) -> Duration {
    let gib = u32::try_from(spec.memory_bytes.0 >> 30).unwrap_or(u32::MAX);
    if spec.has_device(DeviceClass::Pci) { PIN_GIB_MAX.saturating_mul(gib) } else { Duration::ZERO }
}

/// Returns QEMU's arguments for PCI devices. Each device has its slot in the spec, and the host addresses of its functions.
pub fn pci_arguments(devices: &[(u32, Vec<String>)]) -> Vec<String> {
    let used = devices.iter().map(|(slot, _functions)| slot - 1);
    // A guest finds the other functions of a slot only if the first one exists.
    let ports: BTreeSet<u32> = used.flat_map(|port| [port, port - port % FUNCTIONS]).collect();
    let ports = ports.into_iter().map(|port| {
        let (slot, function) = (SLOT_PORTS + port / FUNCTIONS, port % FUNCTIONS);
        format!(
            "pcie-root-port,id=port{port},chassis={CHASSIS},slot={port},hotplug=off,multifunction=on,addr={slot:#04x}.{function}"
        )
    });
    let functions = devices.iter().flat_map(|(slot, functions)| {
        functions.iter().enumerate().map(move |(function, host)| {
            let port = slot - 1;
            format!("vfio-pci,id=pci{slot}.{function},host={host},bus=port{port},multifunction=on,addr=0.{function}")
        })
    });
    ports.chain(functions).flat_map(|device| ["-device".to_owned(), device]).collect()
}

fn usb_id(port: u32) -> String {
    format!("usbport{port}")
}

/// Returns the USB device in a port: its name in the spec, and the connection that [`plug_usb`] was given.
pub fn usb_in(port: u32, has: &Hardware) -> Option<(Name, u64)> {
    has.devices.iter().find(|device| device.id == usb_id(port))?;
    let file = has.files.iter().find(|file| file.set == FDSET_USB + port)?;
    let (name, connection) = file.name.strip_prefix("usb=")?.split_once('@')?;
    name.parse().ok().zip(connection.parse().ok())
}

/// Adds a USB device. Takes its descriptor. `connection` changes each time that the device is plugged into the host.
pub fn plug_usb(port: u32, name: &Name, connection: u64) -> Vec<Step> {
    let set = FDSET_USB + port;
    let file = json!({ "fdset-id": set, "opaque": format!("usb={name}@{connection}") });
    let device = json!({
        "driver": "usb-host", "id": usb_id(port), "bus": "usb0.0", "port": port.to_string(),
        "hostdevice": format!("/dev/fdset/{set}"),
    });
    let give = undone("add-fd", file, "remove-fd", json!({ "fdset-id": set }));
    vec![Step { takes_fd: true, ..give }, plain("device_add", device)]
}

/// Returns whether a port has a USB device of another node.
pub fn has_remote_usb(port: u32, has: &Hardware) -> bool {
    has.devices.iter().any(|device| device.id == usb_id(port) && device.driver == USB_REDIR)
}

/// Adds a USB device of another node. Takes the socket of its stream. QEMU closes the socket when it removes the device.
pub fn plug_remote_usb(port: u32) -> Vec<Step> {
    let id = usb_id(port);
    let socket =
        json!({ "type": "socket", "data": { "addr": { "type": "fd", "data": { "str": id } }, "server": false } });
    let device = json!({ "driver": USB_REDIR, "id": id, "bus": "usb0.0", "port": port.to_string(), "chardev": id });
    vec![
        // An interrupted attempt may have left it.
        Step { may_fail: true, ..plain("chardev-remove", json!({ "id": id })) },
        Step { takes_fd: true, ..plain("getfd", json!({ "fdname": id })) },
        undone("chardev-add", json!({ "id": id, "backend": socket }), "chardev-remove", json!({ "id": id })),
        plain("device_add", device),
    ]
}

/// Removes all USB devices of mappings, because their state cannot be migrated.
pub fn take_all_usb(has: &Hardware) -> Vec<Step> {
    SystemSpec::USB_PORTS.into_iter().flat_map(|port| take_usb(port, has)).collect()
}

/// Removes the USB device in a port, or its remains. Returns no steps for an empty port.
pub fn take_usb(port: u32, has: &Hardware) -> Vec<Step> {
    let (id, set) = (usb_id(port), FDSET_USB + port);
    let device = has.devices.iter().any(|device| device.id == id).then(|| unplug(&id));
    let file = has.files.iter().any(|file| file.set == set).then(|| plain("remove-fd", json!({ "fdset-id": set })));
    device.into_iter().chain(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pci_device_keeps_its_slot_and_functions() {
        let line = pci_arguments(&[(10, vec!["0000:41:00.0".into(), "0000:41:00.1".into()])]).join(" ");
        let expected = "\
            -device pcie-root-port,id=port8,chassis=16,slot=8,hotplug=off,multifunction=on,addr=0x19.0 \
            -device pcie-root-port,id=port9,chassis=16,slot=9,hotplug=off,multifunction=on,addr=0x19.1 \
            -device vfio-pci,id=pci10.0,host=0000:41:00.0,bus=port9,multifunction=on,addr=0.0 \
            -device vfio-pci,id=pci10.1,host=0000:41:00.1,bus=port9,multifunction=on,addr=0.1";
        assert_eq!(line, expected);
    }
}
