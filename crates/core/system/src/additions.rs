//! Processors and memory modules that are added to a running machine.
//!
//! Nothing is ever removed: Windows cannot release either, and QEMU 7.2 crashes when processors come and go.
//!
//! **Invariant**: the ID of each added device describes it completely. So the IDs are enough to continue after a crash, and to
//! start the same machine for a migration or a snapshot with memory.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::ByteSize;
use acp_wire_api::vmm::{Hardware, Step};
use acp_wire_model::system::SystemSpec;
use serde_json::{Value, json};

use crate::{
    change::{plain, undone},
    command_line::Accelerator,
    cpu, memory,
};

/// Factor by which a machine can grow. Guests reserve some memory for everything that may be added.
const FACTOR: u32 = 4;

/// Maximum number of processors without an IOMMU.
const CPUS_MAX: u32 = 255;

/// Number of slots for memory modules.
pub(crate) const SLOTS: usize = 16;

/// Units in which Linux enables memory: the small one, and the large one if its memory ends above 64 GiB. The address
/// space has a hole of 2 GiB below that.
const BLOCK_MIB: u64 = 128;
const LARGE_BLOCK_MIB: u64 = 2 << 10;
const LARGE_FROM_MIB: u64 = 62 << 10;

/// ID that stands for [`Additions::has_no_write_zeroes`].
const NO_WRITE_ZEROES: &str = "no-write-zeroes";

/// The devices that were added to a machine since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Additions {
    /// Numbers of the processor cores.
    cores: BTreeSet<u32>,
    /// For each module: the machine's memory without it and with it, in MiB.
    modules: BTreeMap<u64, u64>,
    /// Flags for `-cpu` that follow those of the spec. They were chosen when the guest has started.
    pub cpu_flags: Vec<String>,
    /// See [`Runtime::disk_generation`](acp_wire_model::runtime::Runtime::disk_generation).
    pub disk_generation: u64,
    /// Whether one thread emulates all processors. With several threads, an old QEMU can miss that one processor changes the code
    /// that another one is about to run, and Linux then hangs in its boot.
    pub has_one_thread: bool,
    /// See [`crate::data_path::has_io_thread`].
    pub has_io_thread: bool,
    /// Whether the disks offer no writes of zeros. That is decided when the guest boots, because it cannot lose a feature later.
    pub has_no_write_zeroes: bool,
}

impl Additions {
    /// Reads the IDs of devices, and ignores those of other devices.
    pub fn from_ids<'a>(ids: impl IntoIterator<Item = &'a String>) -> Self {
        let module = |id: &str| {
            let (from, to) = id.strip_prefix("dimm")?.split_once('-')?;
            let (from, to): (u32, u32) = (from.parse().ok()?, to.parse().ok()?);
            (from < to).then_some((u64::from(from), u64::from(to)))
        };
        ids.into_iter().fold(Self::default(), |mut found, id| {
            found.cores.extend(id.strip_prefix("cpu").and_then(|core| core.parse::<u8>().ok()).map(u32::from));
            found.modules.extend(module(id));
            found.has_no_write_zeroes |= id == NO_WRITE_ZEROES;
            found
        })
    }

    /// Finds the additions of a running machine.
    pub fn of(has: &Hardware) -> Self {
        Self::from_ids(has.devices.iter().map(|device| &device.id))
    }

    /// Returns the IDs from which another QEMU builds the same machine.
    pub fn ids(&self) -> Vec<String> {
        let modules = self.modules.iter().map(|(from, to)| module_id(*from, *to));
        let disks = self.has_no_write_zeroes.then(|| NO_WRITE_ZEROES.to_owned());
        self.cores.iter().map(|core| core_id(*core)).chain(modules).chain(disks).collect()
    }

    /// Returns the number of all processors, if any was added.
    pub fn cpus(&self) -> Option<u32> {
        self.cores.last().map(|core| core + 1)
    }

    /// Returns the whole memory, if any was added.
    pub fn memory(&self) -> Option<ByteSize> {
        self.modules.values().next_back().map(|to| ByteSize::mib(*to))
    }

    /// Returns the number of processors at the start, and their maximum. `run` is the spec of the running guest.
    pub(crate) fn cpu_range(&self, run: &SystemSpec) -> (u32, u32) {
        let first = self.cores.first().copied().unwrap_or(run.cpus.get());
        (first, if run.vm.hotplug { CPUS_MAX.min(first * FACTOR) } else { first })
    }

    /// Returns the memory at the start, and its maximum.
    pub fn memory_range(&self, run: &SystemSpec) -> (ByteSize, ByteSize) {
        let first = self.modules.keys().next().map_or(run.memory_bytes, |from| ByteSize::mib(*from));
        (first, if run.vm.hotplug { ByteSize(first.0 * u64::from(FACTOR)) } else { first })
    }

    /// Returns the options with which another QEMU has the same devices.
    pub(crate) fn options(&self, run: &SystemSpec, accelerator: Accelerator) -> Vec<(&'static str, Value)> {
        let modules =
            self.modules.iter().flat_map(|(from, to)| ["-object", "-device"].into_iter().zip(module(run, *from, *to)));
        self.cores.iter().map(|number| ("-device", core(run, accelerator, *number))).chain(modules).collect()
    }

    /// Returns the steps that raise the number of processors.
    ///
    /// # Errors
    /// The reason why that needs a restart.
    pub fn add_cpus(&self, run: &SystemSpec, accelerator: Accelerator, wanted: u32) -> Result<Vec<Step>, String> {
        let (first, most) = self.cpu_range(run);
        if wanted > most {
            return Err(format!("it can have at most {most} processors without a restart"));
        }
        Ok((self.cpus().unwrap_or(first)..wanted)
            .map(|number| plain("device_add", core(run, accelerator, number)))
            .collect())
    }

    /// Returns the steps that raise the memory.
    ///
    /// # Errors
    /// The reason why that needs a restart.
    pub fn add_memory(&self, run: &SystemSpec, wanted: ByteSize) -> Result<Vec<Step>, String> {
        let (first, most) = self.memory_range(run);
        let (from, to) = (self.memory().unwrap_or(first).0 >> 20, wanted.0 >> 20);
        let block = if first.0 >> 20 >= LARGE_FROM_MIB { LARGE_BLOCK_MIB } else { BLOCK_MIB };
        if to <= from {
            return Ok(Vec::new());
        } else if wanted > most {
            return Err(format!("it can have at most {most} of memory without a restart"));
        } else if self.modules.len() >= SLOTS {
            return Err(format!("memory can be added only {SLOTS} times without a restart"));
        } else if !(to - from).is_multiple_of(block) {
            return Err(format!(
                "without a restart, memory can only be added in multiples of {}",
                ByteSize::mib(block)
            ));
        }
        let [backend, device] = module(run, from, to);
        let id = json!({ "id": backend["id"] });
        Ok(vec![
            // An interrupted attempt may have left it.
            Step { may_fail: true, ..plain("object-del", id.clone()) },
            undone("object-add", backend, "object-del", id),
            plain("device_add", device),
        ])
    }
}

/// Makes the guest report its memory every second, or stops that.
pub fn poll_guest_memory(is_on: bool) -> Vec<Step> {
    let (path, property) = ("/machine/peripheral/balloon0", "guest-stats-polling-interval");
    vec![plain("qom-set", json!({ "path": path, "property": property, "value": u8::from(is_on) }))]
}

/// Returns the memory that a guest uses, if it has clearly not enabled what was added. A kernel does not count its own code,
/// its tables and the space for a crash kernel, so a fifth and 64 MiB may be missing.
pub fn unenabled_memory(has: &Hardware) -> Option<ByteSize> {
    let expected = (Additions::of(has).memory()?.0 / 5 * 4).saturating_sub(ByteSize::mib(64).0);
    has.guest_memory_bytes.filter(|used| *used < expected).map(|used| ByteSize::mib(used >> 20))
}

fn core_id(number: u32) -> String {
    format!("cpu{number}")
}

fn module_id(from: u64, to: u64) -> String {
    format!("dimm{from}-{to}")
}

fn core(run: &SystemSpec, accelerator: Accelerator, number: u32) -> Value {
    let driver = format!("{}-x86_64-cpu", cpu::base(run.cpu_model(), accelerator));
    json!({ "driver": driver, "id": core_id(number), "socket-id": 0, "core-id": number, "thread-id": 0 })
}

/// Returns the memory object and the device of a module.
fn module(run: &SystemSpec, from: u64, to: u64) -> [Value; 2] {
    let id = module_id(from, to);
    let backend = format!("{id}.ram");
    [
        memory::object(run, &backend, ByteSize::mib(to - from)),
        json!({ "driver": "pc-dimm", "id": id, "memdev": backend }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_from_the_devices_even_if_the_recorded_spec_is_behind() {
        let ids = ["cpu1", "dimm256-384", "dimm384-896"].map(String::from);
        let added = Additions::from_ids(ids.iter().rev().chain(&["disk1", "dimm9-2"].map(String::from)));
        assert_eq!(added.ids(), ids);
        for recorded in [256, 896].map(ByteSize::mib) {
            let run = SystemSpec {
                vm: acp_wire_model::system::VmSpec { hotplug: true, ..Default::default() },
                memory_bytes: recorded,
                ..SystemSpec::on("n1".parse().expect("a name"))
            };
            let memory = |mib| added.add_memory(&run, ByteSize::mib(mib)).map(|steps| steps.len()).ok();
            assert_eq!([512, 896, 900, 1024, 1152].map(memory), [Some(0), Some(0), None, Some(3), None]);
            let cpus = |count| added.add_cpus(&run, Accelerator::Kvm, count).map(|steps| steps.len()).ok();
            assert_eq!([1, 2, 4, 5].map(cpus), [Some(0), Some(0), Some(2), None]);
        }
    }
}
