//! The plan of an import, and the spec of the new system.

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_wire_api::orchestrator::import::{ImportOptions, ImportPlan, ImportedDisk, ImportedNic};
use acp_wire_model::{
    mac::Mac,
    resource::BoundedU32,
    system::{Clock, DiskBus, DiskSpec, Firmware, NicModel, NicSpec, SlotNumber, SystemSpec, VmSpec},
};

use crate::{
    reader::{Conversion, Survey, SurveyedDisk, SurveyedNic},
    to_name,
};

/// Memory of a machine whose description has none: enough for Windows and for any Linux distribution to boot.
const MEMORY: ByteSize = ByteSize::mib(2048);

const UEFI_VARIABLES: &str = "UEFI variables: the guest must boot from the default path, EFI/BOOT/BOOTX64.EFI";

/// Plans the import of a machine to a node. Conflicts with objects of the cluster are not checked.
///
/// # Errors
/// If an option does not fit the machine.
pub fn plan(survey: &Survey, options: &ImportOptions, node: Name) -> Result<ImportPlan, Failure> {
    let nics = nics_with(survey, options)?;
    let name = options.r#as.clone().or_else(|| to_name(&survey.name));
    let described = survey.memory_bytes.and_then(|bytes| bytes.checked_next_multiple_of(1 << 20)).map(ByteSize);
    let mut plan = ImportPlan {
        name: name.ok_or_else(|| Failure::invalid("the machine has no usable name; give one with --as NAME"))?,
        node,
        pool: options.pool.clone().unwrap_or_else(|| "default".parse().expect("a valid name")),
        cpus: options.cpus.or(survey.cpus).unwrap_or(1),
        memory_bytes: options.memory_bytes.or(described).unwrap_or(MEMORY),
        firmware: options.firmware.or(survey.firmware),
        clock: options.clock.unwrap_or(survey.clock),
        disks: Vec::new(),
        nics: Vec::new(),
        omitted: survey.omitted.clone(),
        problems: Vec::new(),
        is_complete: survey.is_complete,
    };
    if !(1..=255).contains(&plan.cpus) {
        plan.problems.push(format!("it has {} processors; give 1 to 255 with --cpus", plan.cpus));
    }
    for disk in &survey.disks {
        if options.without_disks.contains(&disk.id) {
            plan.omitted.push(format!("disk {}", disk.id));
        } else if let Err(problem) = add_disk(&mut plan, disk, options) {
            plan.problems.push(format!("disk {}: {problem}", disk.id));
        }
    }
    if plan.disks.is_empty() && plan.problems.is_empty() {
        plan.problems.push("the machine has no disks; import a disk file instead".to_owned());
    }
    if plan.firmware == Some(Firmware::Uefi) {
        plan.omitted.push(UEFI_VARIABLES.to_owned());
    }
    nics.iter().for_each(|nic| add_nic(&mut plan, nic, options));
    if !survey.has_guestfish && touches_guest(&plan, options) {
        plan.omitted.push(
            "names and static addresses of the interfaces of a Linux guest; to keep them: apt install guestfish"
                .to_owned(),
        );
    }
    Ok(plan)
}

/// Returns whether the import looks into the guest. Only Windows has a local clock.
fn touches_guest(plan: &ImportPlan, options: &ImportOptions) -> bool {
    !options.keep_guest_unchanged && plan.clock == Clock::Utc && plan.nics.iter().any(|nic| nic.name.is_some())
}

/// Returns the interfaces of the machine. Rejects options for devices that it does not have, which are probably typing errors.
fn nics_with(survey: &Survey, options: &ImportOptions) -> Result<Vec<SurveyedNic>, Failure> {
    let known: Vec<&String> = survey.disks.iter().map(|disk| &disk.id).collect();
    if let Some(id) = options.without_disks.iter().find(|id| !known.contains(id)) {
        return Err(Failure::invalid(format!("--disk: the machine has no disk {id}; its disks are {known:?}")));
    }
    let (mut nics, known): (_, Vec<&String>) =
        (survey.nics.clone(), survey.nics.iter().map(|nic| &nic.network).collect());
    for choice in &options.networks {
        match &choice.from {
            None if known.is_empty() && choice.to.is_some() => nics.push(SurveyedNic::default()),
            Some(old) if !known.contains(&old) => {
                let text = format!("--network: the machine is not in {old:?}; its networks are {known:?}");
                return Err(Failure::invalid(text));
            }
            _ => {}
        }
    }
    Ok(nics)
}

fn add_disk(plan: &mut ImportPlan, disk: &SurveyedDisk, options: &ImportOptions) -> Result<(), String> {
    if let Some(problem) = &disk.problem {
        return Err(problem.clone());
    }
    slot(plan.disks.len()).ok_or("a system has at most 16 disks")?;
    // A system boots from the disk `root`.
    let wanted = if plan.disks.is_empty() { "root" } else { &disk.id };
    let name = unique(wanted, |name| plan.disks.iter().any(|other| other.name == *name));
    let too_long = |_error| "the name of its volume is too long; give a shorter name with --as";
    plan.disks.push(ImportedDisk {
        id: disk.id.clone(),
        volume: format!("{}-{name}", plan.name).parse().map_err(too_long)?,
        name,
        size_bytes: disk.size_bytes.map(ByteSize),
        bus: disk.bus.unwrap_or(if options.virtio { DiskBus::Virtio } else { DiskBus::Sata }),
        is_empty: disk.is_empty,
        files: disk.files.clone(),
    });
    Ok(())
}

fn add_nic(plan: &mut ImportPlan, nic: &SurveyedNic, options: &ImportOptions) {
    let old = &nic.network;
    let given = |key: Option<&String>| options.networks.iter().rfind(|choice| choice.from.as_ref() == key);
    let choice = given(Some(old)).or_else(|| given(None));
    let mut network = choice.map_or_else(|| old.parse().ok().or_else(|| to_name(old)), |choice| choice.to.clone());
    match (choice, &network) {
        (Some(_choice), None) => plan.omitted.push(format!("network interface in {old:?}")),
        (None, None) => plan.problems.push(format!("choose a network with --network '{old}=NETWORK'")),
        _ if slot(plan.nics.iter().filter(|nic| nic.name.is_some()).count()).is_none() => {
            plan.problems.push("a system has at most 16 network interfaces; leave some out".to_owned());
            network = None;
        }
        _ => {}
    }
    let is_taken = |name: &Name| plan.nics.iter().any(|other| other.name.as_ref() == Some(name));
    let name = network.as_ref().map(|network| unique(network.as_str(), is_taken));
    let (mac, is_virtio) = (nic.mac.clone().filter(|_| !options.new_macs), nic.is_virtio || options.virtio);
    plan.nics.push(ImportedNic { from: old.clone(), name, network, mac, is_virtio });
}

/// Returns the MAC address of each interface for the udev rule, or nothing if the guest is not touched. Interfaces without an
/// address get one now, derived from the id of the system.
pub fn macs_for_guest(plan: &mut ImportPlan, options: &ImportOptions, system: Uid) -> Vec<Option<String>> {
    if !touches_guest(plan, options) {
        return Vec::new();
    }
    let [.., a, b, c, d] = system.as_u128().to_be_bytes();
    // The cluster assigns addresses that begin with 52:54:00, so these cannot collide with them.
    let new = |index: u8| Mac([0x56, a, b, c, d, index]).to_string();
    let mac = |(nic, index): (&mut ImportedNic, u8)| {
        nic.name.is_some().then(|| nic.mac.get_or_insert_with(|| new(index)).clone())
    };
    plan.nics.iter_mut().zip(0..=u8::MAX).map(mac).collect()
}

/// Returns the spec of the system. The conversion adds sizes, the firmware, and the static addresses of the guest.
pub fn spec(plan: &ImportPlan, conversion: &Conversion) -> SystemSpec {
    let mut spec = SystemSpec {
        memory_bytes: plan.memory_bytes,
        vm: VmSpec {
            firmware: plan.firmware.or(conversion.firmware),
            clock: Some(plan.clock).filter(|clock| *clock != Clock::Utc),
            ..VmSpec::default()
        },
        ..SystemSpec::on(plan.node.clone())
    };
    spec.cpus = BoundedU32::new(plan.cpus).unwrap_or(spec.cpus);
    for (index, disk) in plan.disks.iter().enumerate() {
        let disk_spec = DiskSpec {
            slot: slot(index),
            pool: Some(plan.pool.clone()),
            volume: Some(disk.volume.clone()),
            size_bytes: conversion.sizes_bytes.get(&disk.id).copied().map(ByteSize).or(disk.size_bytes),
            bus: Some(disk.bus).filter(|bus| *bus != DiskBus::Virtio),
            ..DiskSpec::default()
        };
        spec.disks.0.insert(disk.name.clone(), disk_spec);
    }
    for (index, nic) in plan.nics.iter().enumerate() {
        let Some(name) = &nic.name else { continue };
        let nic_spec = NicSpec {
            slot: slot(spec.nics.0.len()),
            network: nic.network.clone(),
            mac: nic.mac.clone(),
            address: conversion.interfaces.get(&index).and_then(|found| found.address).map(|found| found.to_string()),
            model: (!nic.is_virtio).then_some(NicModel::E1000e),
            ..NicSpec::default()
        };
        spec.nics.0.insert(name.clone(), nic_spec);
    }
    spec
}

/// Describes what was done inside the guest, one sentence each.
pub fn remarks(plan: &ImportPlan, conversion: &Conversion) -> Vec<String> {
    let kept = plan.nics.iter().enumerate().filter_map(|(index, nic)| {
        Some(format!(
            "nic {} keeps the name {} in the guest",
            nic.name.as_ref()?,
            conversion.interfaces.get(&index)?.name
        ))
    });
    kept.chain(conversion.remark.clone()).collect()
}

/// Returns the slot of the device with this index.
fn slot(index: usize) -> Option<SlotNumber> {
    SlotNumber::new(u32::try_from(index + 1).ok()?)
}

/// Derives a name for a device that is not taken yet. It is short, because it is part of the volume's name.
fn unique(text: &str, is_taken: impl Fn(&Name) -> bool) -> Name {
    let stem: String = to_name(text).map_or_else(|| "part".to_owned(), |name| name.as_str().chars().take(18).collect());
    let names = std::iter::once(stem.clone()).chain((2_u32..).map(|number| format!("{stem}-{number}")));
    names
        .filter_map(|name| name.parse().ok())
        .find(|name| !is_taken(name))
        .expect("there are more numbers than devices")
}
