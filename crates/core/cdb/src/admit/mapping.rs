//! Validation of mappings, and of the devices of systems.

use acp_base::{Code, Name};
use acp_wire_model::{Kind, device::DeviceClass, mapping::MappingSpec, system::SystemSpec};

use super::{Subject, line};
use crate::{
    limits::{MAPPED_DEVICES_MAX, REPORTED_NAME_BYTES_MAX},
    refusal::Refusal,
    spec::Spec,
    state::State,
};

/// Maximum length of the path of a device, in bytes.
const PATH_BYTES_MAX: usize = 255;

/// Checks the devices, and fills in their nodes.
pub(super) fn complete(subject: Subject<'_>, mut spec: MappingSpec) -> Result<MappingSpec, Refusal> {
    let old = match subject.old {
        Some(Spec::Mapping(old)) => Some(old),
        _ => None,
    };
    // The systems of a remote mapping remain when the node of its devices leaves.
    if spec.devices.is_empty() && spec.paths.is_empty() && !spec.remote {
        return Err(Refusal::invalid("devices: a mapping needs a device; to list all: acpctl device list"));
    }
    let class = class_of(old.unwrap_or(&spec));
    let is_of_paths = class == Some(DeviceClass::Path);
    if (is_of_paths && !spec.devices.is_empty()) || (!is_of_paths && !spec.paths.is_empty()) {
        return Err(Refusal::invalid(
            "paths: a mapping has either paths for containers, or devices for virtual machines; create another one",
        ));
    }
    spec.paths
        .0
        .iter()
        .try_for_each(|(node, path)| check_path(path).map_err(|refusal| refusal.at(format!("paths.{node}"))))?;
    for (node, devices) in &spec.devices.0 {
        check_devices(devices, class).map_err(|refusal| refusal.at(format!("devices.{node}")))?;
    }
    if spec.remote {
        return match class {
            Some(DeviceClass::Usb) => Ok(MappingSpec { nodes: None, ..spec }),
            _ => Err(Refusal::invalid("remote: only USB devices work over the network; omit --remote")),
        };
    }
    let nodes: Vec<Name> = spec.devices.0.keys().chain(spec.paths.0.keys()).cloned().collect();
    let given = spec.nodes.as_ref().filter(|_| old.is_none_or(|old| old.nodes != spec.nodes));
    if given.is_some_and(|given| given.len() != nodes.len() || !nodes.iter().all(|node| given.contains(node))) {
        return Err(Refusal::invalid(
            "nodes: a mapping is on the nodes of its devices; give --device NODE=DEVICE, or --unset device.NODE",
        ));
    }
    spec.nodes = Some(nodes);
    Ok(spec)
}

fn class_of(mapping: &MappingSpec) -> Option<DeviceClass> {
    mapping.class().or(mapping.remote.then_some(DeviceClass::Usb))
}

/// Checks the path of a device, on a node or in a container.
fn check_path(path: &str) -> Result<(), Refusal> {
    line("a path", path, PATH_BYTES_MAX)?;
    let is_plain = |part: &str| !["", ".", "..", "fd", "pts", "shm", "vfio"].contains(&part);
    match path.strip_prefix("/dev/").is_some_and(|below| below.split('/').all(is_plain)) {
        true => Ok(()),
        false => Err(Refusal::invalid(format!(
            "{path:?} cannot be a device of a container: use a path like /dev/dri or /dev/ttyUSB0"
        ))),
    }
}

fn check_devices(devices: &[String], class: Option<DeviceClass>) -> Result<(), Refusal> {
    if !(1..=MAPPED_DEVICES_MAX).contains(&devices.len()) {
        return Err(Refusal::invalid(format!("give 1 to {MAPPED_DEVICES_MAX} devices for a node")));
    }
    for (at, device) in devices.iter().enumerate() {
        line("a name", device, REPORTED_NAME_BYTES_MAX)?;
        let problem = match DeviceClass::of_name(device) {
            None => "is not the name of a PCI or USB device; to list all: acpctl device list",
            own if own != class => "needs another mapping: a mapping has either PCI or USB devices",
            _ if devices[..at].contains(device) => "is listed twice",
            _ => continue,
        };
        return Err(Refusal::invalid(format!("{device:?} {problem}")));
    }
    Ok(())
}

/// Fills in the mapping and the class of each device of a system.
pub(super) fn complete_system(state: &State, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let is_container = spec.is_container();
    for (name, device) in &mut spec.devices.0 {
        let name = device.mapping.get_or_insert_with(|| name.clone());
        let Some(Spec::Mapping(mapping)) = state.find(Kind::Mapping, name.as_str()).map(|found| &found.spec) else {
            let text = format!("there is no mapping {name}; to list all: acpctl mapping list");
            return Err(Refusal::new(Code::NotFound, text));
        };
        let class = class_of(mapping);
        let problem = match (is_container, class == Some(DeviceClass::Path)) {
            (true, false) => format!(
                "mapping {name} is for virtual machines; for containers: acpctl mapping create NAME --path NODE=/dev/dri"
            ),
            (false, true) => {
                format!("mapping {name} has paths, which only containers can use; create one with --device")
            }
            (false, false) if device.path.is_some() => "only the devices of containers have a path; omit it".to_owned(),
            _ => String::new(),
        };
        if !problem.is_empty() {
            return Err(Refusal::invalid(format!("devices: {problem}")));
        }
        device.path.iter().try_for_each(|path| check_path(path).map_err(|refusal| refusal.at("devices")))?;
        device.class = class;
    }
    let most = SystemSpec::USB_PORTS.len();
    if spec.devices_of(DeviceClass::Usb).0.len() > most {
        return Err(Refusal::invalid(format!(
            "devices: a system has at most {most} USB devices; for more, pass their controller through as a PCI device"
        )));
    }
    Ok(())
}
