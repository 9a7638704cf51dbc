//! The plan of an import, and the spec of the new system.

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_wire_api::orchestrator::import::{ImportOptions, ImportPlan, ImportedDisk, ImportedNic, ImportedSettings};
use acp_wire_api::storage::FirmwareFile;
use acp_wire_model::{
    mac::Mac,
    resource::BoundedU32,
    system::{Clock, DiskBus, DiskSpec, Firmware, NicModel, NicSpec, Os, SlotNumber, SystemSpec, VmSpec},
};

use crate::{
    reader::{Conversion, Drivers, Survey, SurveyedDisk, SurveyedNic},
    to_name,
};

/// Memory of a machine whose description has none: enough for Windows and for any Linux distribution to boot.
const MEMORY: ByteSize = ByteSize::mib(2048);

/// Length of the name of a device. It is short, because it is part of the volume's name.
const DEVICE_CHARS_MAX: usize = 18;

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
        firmware: options.firmware.or(survey.firmware).or(survey.settings.vm.secure_boot.map(|_| Firmware::Uefi)),
        clock: options.clock.unwrap_or(survey.clock),
        disks: Vec::new(),
        nics: Vec::new(),
        settings: (*survey.settings).clone(),
        machines: survey.machines.clone(),
        installs_drivers: false,
        differences: survey.differences.clone(),
        omitted: survey.omitted.clone(),
        problems: Vec::new(),
        is_complete: survey.is_complete,
    };
    if !(1..=255).contains(&plan.cpus) {
        plan.problems.push(format!("it has {} processors; give 1 to 255 with --cpus", plan.cpus));
    }
    account(&mut plan, options)?;
    fit_settings(&mut plan, options);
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
    let is_kept = |disk: &&SurveyedDisk| !options.without_disks.contains(&disk.id);
    let has_variables =
        survey.disks.iter().filter(is_kept).any(|disk| disk.firmware.is_some_and(|file| file != FirmwareFile::Tpm));
    if plan.firmware == Some(Firmware::Uefi) && !has_variables {
        plan.omitted.push(UEFI_VARIABLES.to_owned());
    }
    nics.iter().for_each(|nic| add_nic(&mut plan, nic, options));
    if !survey.has_guestfish && touches_guest(&plan, options) {
        plan.omitted.push(
            "names and static addresses of the interfaces of a Linux guest; to keep them: apt install guestfish"
                .to_owned(),
        );
    }
    plan_drivers(&mut plan, survey.drivers, options);
    Ok(plan)
}

/// Decides whether a guest that has only SATA disks gets the virtio drivers.
fn plan_drivers(plan: &mut ImportPlan, available: Drivers, options: &ImportOptions) {
    let has_only_sata = !plan.disks.is_empty() && plan.disks.iter().all(|disk| disk.bus == DiskBus::Sata);
    if options.keep_guest_unchanged || !has_only_sata || plan.disks.iter().all(|disk| disk.is_empty) {
        return;
    }
    let is_windows = plan.clock == Clock::Local || plan.settings.vm.os == Some(Os::Windows);
    match available {
        Drivers::None => plan.omitted.push("virtio drivers; to install them: apt install virt-v2v".to_owned()),
        Drivers::Linux if is_windows => {
            plan.omitted.push("virtio drivers for Windows; to install them, add --drivers virtio-win.iso".to_owned());
        }
        Drivers::Linux | Drivers::All => plan.installs_drivers = true,
    }
}

/// Adds a problem for each difference that is not accepted, and for a choice of the machine that is missing.
fn account(plan: &mut ImportPlan, options: &ImportOptions) -> Result<(), Failure> {
    if let Some(key) = options.accept.iter().find(|key| !plan.differences.iter().any(|one| one.is_covered_by(key))) {
        let keys: Vec<&String> = plan.differences.iter().map(|one| &one.key).collect();
        return Err(Failure::invalid(format!("--accept: the plan has no key {key:?}; its keys are {keys:?}")));
    } else if plan.machines.len() > 1 && options.machine.is_none() {
        plan.problems
            .push(format!("it describes the machines {}; choose one with --only NAME", plan.machines.join(", ")));
    }
    let open = plan.differences.iter().filter(|one| !options.accept.iter().any(|key| one.is_covered_by(key)));
    plan.problems.extend(open.map(|one| format!("{0}: {1}; to import it anyway, add --accept {0}", one.key, one.text)));
    Ok(())
}

/// Gives up the settings that contradict the options or each other.
fn fit_settings(plan: &mut ImportPlan, options: &ImportOptions) {
    let vm = &mut plan.settings.vm;
    // The reader is not trusted, and only the operator chooses objects of the cluster.
    (vm.cd, vm.boot) = Default::default();
    let nodes = vm.numa_nodes.map_or(1, BoundedU32::get);
    let is_even = plan.cpus.is_multiple_of(nodes)
        && plan.memory_bytes.0.is_multiple_of(SystemSpec::HUGE_PAGE.0 * u64::from(nodes));
    let old_addresses = vm.cloud_init.as_mut().and_then(|cloud| cloud.network_config.take_if(|_| options.new_macs));
    let lost = [
        vm.numa_nodes.take_if(|_| vm.hotplug || !is_even).map(|_| "its NUMA nodes, which must have one fixed size"),
        vm.secure_boot.take_if(|_| plan.firmware == Some(Firmware::Bios)).map(|_| "Secure Boot, which needs UEFI"),
        vm.time_zone.take_if(|_| plan.clock == Clock::Utc).map(|_| "the time zone of its clock"),
        old_addresses.map(|_| "its static addresses in cloud-init, because it is a copy"),
    ];
    plan.omitted.extend(lost.into_iter().flatten().map(str::to_owned));
    plan.settings.identity.take_if(|_| options.new_macs);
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
    } else if disk.firmware.is_some() {
        return Ok(());
    }
    slot(plan.disks.len()).ok_or("a system has at most 16 disks")?;
    // A system boots from the disk `root`.
    let wanted = if plan.disks.is_empty() { "root" } else { &disk.id };
    let name = unique(wanted, DEVICE_CHARS_MAX, |name| plan.disks.iter().any(|other| other.name == *name));
    let too_long = |_error| "the name of its volume is too long; give a shorter name with --as";
    plan.disks.push(ImportedDisk {
        id: disk.id.clone(),
        volume: format!("{}-{name}", plan.name).parse().map_err(too_long)?,
        name,
        size_bytes: disk.size_bytes.map(ByteSize),
        bus: disk.bus.unwrap_or(if options.virtio { DiskBus::Virtio } else { DiskBus::Sata }),
        limits: disk.limits,
        skips_backups: disk.skips_backups,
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
    let name = network.as_ref().map(|network| unique(network.as_str(), DEVICE_CHARS_MAX, is_taken));
    let (mac, is_virtio) = (nic.mac.clone().filter(|_| !options.new_macs), nic.is_virtio || options.virtio);
    let (is_disconnected, rate) = (nic.is_disconnected, nic.rate);
    plan.nics.push(ImportedNic { from: old.clone(), name, network, mac, is_virtio, is_disconnected, rate });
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
    let ImportedSettings { identity, autostart, start_order, stop_timeout_s, cpu_max_percent, vm, notes: _ } =
        plan.settings.clone();
    // A new Windows system would get other defaults for all hardware that its spec does not name.
    let is_explicit = vm.os == Some(Os::Windows);
    let mut spec = SystemSpec {
        memory_bytes: plan.memory_bytes,
        identity,
        autostart,
        start_order,
        stop_timeout_s,
        cpu_max_percent,
        vm: VmSpec {
            firmware: plan.firmware.or(conversion.firmware),
            clock: Some(plan.clock).filter(|clock| is_explicit || *clock != Clock::Utc),
            secure_boot: vm.secure_boot.or(is_explicit.then_some(false)),
            tpm: vm.tpm.or(is_explicit.then_some(false)),
            ..vm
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
            bus: Some(if conversion.has_virtio { DiskBus::Virtio } else { disk.bus })
                .filter(|bus| is_explicit || *bus != DiskBus::Virtio),
            backup: disk.skips_backups.then_some(false),
            iops: disk.limits.iops,
            rate_bytes: disk.limits.rate_bytes,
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
            model: if nic.is_virtio || conversion.has_virtio {
                is_explicit.then_some(NicModel::Virtio)
            } else {
                Some(NicModel::E1000e)
            },
            connected: nic.is_disconnected.then_some(false),
            rate: nic.rate,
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
    let drivers = conversion
        .has_virtio
        .then(|| "the guest has the virtio drivers, and its disks and interfaces use them".to_owned());
    drivers.into_iter().chain(kept).chain(conversion.remarks.clone()).collect()
}

/// Returns the slot of the device with this index.
fn slot(index: usize) -> Option<SlotNumber> {
    SlotNumber::new(u32::try_from(index + 1).ok()?)
}

/// Derives a name that is not taken yet from the first characters of a text.
pub(crate) fn unique(text: &str, chars: usize, is_taken: impl Fn(&Name) -> bool) -> Name {
    let stem: String =
        to_name(text).map_or_else(|| "part".to_owned(), |name| name.as_str().chars().take(chars).collect());
    let stem = stem.trim_end_matches('-').to_owned();
    let names = std::iter::once(stem.clone()).chain((2_u32..).map(|number| format!("{stem}-{number}")));
    names
        .filter_map(|name| name.parse().ok())
        .find(|name| !is_taken(name))
        .expect("there are more numbers than devices")
}
