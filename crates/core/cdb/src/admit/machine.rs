//! Defaults and validation of the firmware, clock and memory of virtual machines, and the defaults for Windows.
//!
//! **Invariant**: the spec of a Windows system names all hardware that has a default for Windows. So a clone or a restored
//! system has the hardware of its original, and `os: windows` changes no device of an existing system.

use acp_base::ByteSize;
use acp_wire_model::{
    Kind,
    cpu_model::CpuModel,
    pool::PoolDriver,
    system::{
        Clock, DiskBus, DiskCache, DiskSpec, Firmware, HARDWARE_NEWEST, NicModel, QUEUES_MAX, QueueCount, SystemSpec,
    },
};
use serde_json::{Value, json};

use crate::{State, refusal::Refusal, spec::Spec};

/// Valid limits for the data of a disk per second. With less, a guest's requests time out.
const DISK_RATES: std::ops::RangeInclusive<ByteSize> = ByteSize(64 << 10)..=ByteSize::gib(1024);

/// Most queues that the cards of a new system get by default. That leaves room for four cards.
const QUEUES_DEFAULT_MAX: u32 = 4;

/// Returns the size that the installer of Windows 11 requires.
pub(super) fn windows_template() -> Value {
    json!({ "cpus": 2, "memory_bytes": ByteSize::gib(4) })
}

/// Fills in the firmware, the clock, and the hardware of Windows.
pub(super) fn complete(old: Option<&SystemSpec>, spec: &mut SystemSpec) {
    spec.vm.cpu_features.sort_unstable();
    spec.vm.cpu_features.dedup();
    if old.is_some_and(|old| old.vm.boot == spec.vm.boot) {
        spec.forget_missing_boot_devices();
    }
    if spec.has_secure_boot() {
        spec.vm.firmware.get_or_insert(Firmware::Uefi);
    }
    if spec.vm.time_zone.is_some() {
        spec.vm.clock.get_or_insert(Clock::Local);
    }
    let queues = spec.cpus.get().min(QUEUES_DEFAULT_MAX);
    let cards = u32::try_from(spec.nics.0.len()).unwrap_or(QUEUES_MAX);
    if old.is_none() && !spec.is_container() && !spec.is_windows() && queues > 1 && cards <= QUEUES_MAX / queues {
        spec.vm.nic_queues = spec.vm.nic_queues.or(QueueCount::new(queues));
    }
    if !spec.is_windows() {
        return;
    }
    let is_uefi = *spec.vm.firmware.get_or_insert(old.map_or(Firmware::Uefi, SystemSpec::firmware)) == Firmware::Uefi;
    spec.vm.secure_boot.get_or_insert(is_uefi && old.is_none_or(SystemSpec::has_secure_boot));
    spec.vm.tpm.get_or_insert(old.map_or(is_uefi, SystemSpec::has_tpm));
    spec.vm.clock.get_or_insert(old.map_or(Clock::Local, |old| old.vm.clock.unwrap_or_default()));
    // A new device gets the type of an existing one, because the guest has that driver.
    for (name, disk) in &mut spec.disks.0 {
        let like = old.and_then(|old| old.disks.0.get(name).or_else(|| Some(old.first_disk()?.1)));
        disk.bus.get_or_insert(like.map_or(DiskBus::Sata, |like| like.bus.unwrap_or_default()));
    }
    for (name, nic) in &mut spec.nics.0 {
        let like = old.and_then(|old| old.nics.0.get(name).or_else(|| old.nics.0.values().next()));
        nic.model.get_or_insert(
            like.map_or(NicModel::E1000e, |like| like.model.filter(|_| !like.is_vhost_user()).unwrap_or_default()),
        );
    }
}

pub(super) fn admit(spec: &SystemSpec) -> Result<(), Refusal> {
    if spec.has_secure_boot() && spec.firmware().is_bios() {
        return Err(Refusal::invalid(
            "vm.secure_boot: Secure Boot needs UEFI; give --firmware uefi, or --secure-boot=no",
        ));
    }
    if spec.vm.time_zone.is_some() && spec.vm.clock == Some(Clock::Utc) {
        return Err(Refusal::invalid(
            "vm.time_zone: a clock in UTC has no time zone; give --clock local, or --unset time-zone",
        ));
    }
    if !spec.huge_memory().0.is_multiple_of(SystemSpec::HUGE_PAGE.0) {
        let (mib, page) = (spec.memory_bytes.0 >> 20, SystemSpec::HUGE_PAGE);
        return Err(Refusal::invalid(format!(
            "memory_bytes: with huge pages, the memory must be a multiple of {page}; give --memory {}MiB",
            mib + 1
        )));
    }
    if spec.has_tpm() && !spec.has_volumes() {
        return Err(Refusal::invalid(
            "vm.tpm: a TPM is stored with the boot disk; add one with --disk root,size=64GiB, or give --tpm=no",
        ));
    }
    let queues: u32 = spec.nics.0.values().map(|nic| nic.queues(spec.vm.nic_queues).get()).sum();
    if spec.vm.nic_queues.is_some() && queues > QUEUES_MAX {
        return Err(Refusal::invalid(format!(
            "vm.nic_queues: its interfaces would have {queues} queues in total, and the maximum is {QUEUES_MAX}; give fewer --nic-queues"
        )));
    }
    let model = spec.cpu_model();
    if let Some(feature) =
        spec.vm.cpu_features.iter().find(|feature| model != CpuModel::Host && model < feature.model_min())
    {
        return Err(Refusal::invalid(format!("vm.cpu_features: {feature} needs --cpu-model {}", feature.model_min())));
    }
    if !(1..=HARDWARE_NEWEST).contains(&spec.hardware()) {
        return Err(Refusal::invalid(format!(
            "vm.hardware: the newest version is {HARDWARE_NEWEST}; give --hardware latest"
        )));
    }
    if let Some((name, _disk)) =
        spec.disks.0.iter().find(|(_name, disk)| disk.ssd.is_some() && disk.bus.unwrap_or_default() == DiskBus::Virtio)
    {
        return Err(Refusal::invalid(format!(
            "disks.{name}.ssd: only a disk with bus=scsi or bus=sata can report that"
        )));
    }
    admit_boot(spec)?;
    admit_rates(spec)?;
    admit_numa(spec)
}

fn admit_boot(spec: &SystemSpec) -> Result<(), Refusal> {
    for (position, device) in spec.vm.boot.iter().enumerate() {
        if !spec.has_boot_device(device) {
            let disks = spec.disks.0.keys().map(|name| format!("disk.{name}, "));
            let all: String = disks.chain(spec.nics.0.keys().map(|name| format!("nic.{name}, "))).collect();
            return Err(Refusal::invalid(format!("vm.boot: the system has no {device:?}; its devices are {all}cd")));
        } else if spec.boot_position(device) != Some(position) {
            return Err(Refusal::invalid(format!("vm.boot: {device} is listed twice")));
        }
    }
    Ok(())
}

fn admit_rates(spec: &SystemSpec) -> Result<(), Refusal> {
    if let Some((name, _disk)) =
        spec.disks.0.iter().find(|(_name, disk)| disk.rate_bytes.is_some_and(|rate| !DISK_RATES.contains(&rate)))
    {
        let (least, most) = DISK_RATES.into_inner();
        return Err(Refusal::invalid(format!(
            "disks.{name}.rate_bytes: give {least} to {most} per second, like rate=200MiB"
        )));
    }
    match spec.nics.0.iter().find(|(_name, nic)| nic.rate.is_some() && nic.is_vhost_user()) {
        Some((name, _nic)) => Err(Refusal::invalid(format!(
            "nics.{name}.rate: packets of vhost-user bypass the host's kernel, which applies the limit; leave out one of the two"
        ))),
        None => Ok(()),
    }
}

fn admit_numa(spec: &SystemSpec) -> Result<(), Refusal> {
    let nodes = spec.numa_nodes();
    let step = ByteSize(SystemSpec::HUGE_PAGE.0 * u64::from(nodes));
    let problem = match nodes {
        1 => return Ok(()),
        _ if spec.vm.hotplug => "a guest with NUMA nodes cannot grow while it runs; give --hotplug=no".to_owned(),
        _ if !spec.cpus.get().is_multiple_of(nodes) => {
            format!("all have the same size; give a multiple of {nodes} as --cpus")
        }
        _ if !spec.memory_bytes.0.is_multiple_of(step.0) => {
            format!("all have the same size; give a multiple of {step} as --memory")
        }
        _ => return Ok(()),
    };
    Err(Refusal::invalid(format!("vm.numa_nodes: {problem}")))
}

/// Checks that a disk uses the page cache only where no other node can write to it.
pub(super) fn admit_cache(state: &State, disk: &DiskSpec) -> Result<(), Refusal> {
    if disk.cache.is_some() && (disk.mount.is_some() || disk.place().is_none()) {
        return Err(Refusal::invalid("cache: only the disks of virtual machines have a cache mode"));
    }
    for name in disk.pool.iter().chain(&disk.moving_to).filter(|_| disk.cache == Some(DiskCache::Writeback)) {
        if matches!(&state.require(Kind::Pool, name)?.spec, Spec::Pool(pool) if pool.shared || pool.driver == PoolDriver::Lvm)
        {
            return Err(Refusal::precondition(format!(
                "cache: pool {name} is shared, where the page cache could hide the writes of another node; give cache=none"
            )));
        }
    }
    Ok(())
}
