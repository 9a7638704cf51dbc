//! Memory of a system: how much the host reserves for it, and at which limit the kernel kills its QEMU.
//!
//! The reservation is an estimate of normal use. The limit only catches leaks, so it covers the worst case.

use acp_base::ByteSize;
use acp_wire_model::system::SystemSpec;

use crate::{additions::Additions, command_line::Accelerator};

/// Memory that QEMU itself uses under TCG, in addition to the memory of a small guest: the translation buffer (limited by
/// [`crate::command_line::TRANSLATION_BUFFER_MIB`]), device state, threads and page cache of the cgroup. Measured: a
/// guest with 256 MiB reached 490 MiB before the buffer was limited.
const OVERHEAD_TCG: ByteSize = ByteSize::mib(350);

/// The same under KVM, which has no translation buffer.
const OVERHEAD_KVM: ByteSize = ByteSize::mib(160);

/// Memory that a container's monitor may use, including the programs that start and unpack the container.
const OVERHEAD_NATIVE: ByteSize = ByteSize::mib(64);

/// Part of these overheads that pays for the page tables, processors and disks of a small guest.
const INCLUDED: ByteSize = ByteSize::mib(96);

/// Guest memory per byte of page tables: the host and KVM each need 8 bytes for a page of 4 KiB.
const BYTES_PER_TABLE_BYTE: u64 = 256;

/// Stack and state of a virtual processor.
const PER_CPU: ByteSize = ByteSize::mib(8);

/// Buffers of a disk, mostly those of a mirror during a migration or a move.
const PER_DISK: ByteSize = ByteSize::mib(16);

/// Disk size per byte of a layer's table cache: an entry of 16 bytes maps a cluster of 128 KiB.
const BYTES_PER_CACHE_BYTE: u64 = 8192;

/// Maximum size of the table cache of a qcow2 layer. It covers a disk of 1 TiB.
pub(crate) const TABLE_CACHE_MAX: ByteSize = ByteSize::mib(128);

/// The same with the cache of the reference counts.
const LAYER_CACHE_MAX: ByteSize = ByteSize(TABLE_CACHE_MAX.0 + (1 << 20));

/// Maximum number of layers of a disk, as `core/storage` enforces it.
const LAYERS_MAX: u64 = 16;

/// Minimum room above the guest's memory and the caches of its layers.
const HEADROOM_MIN: ByteSize = ByteSize::gib(1);

/// Returns the memory of page tables, processors and disk buffers.
const fn hardware_overhead(memory: ByteSize, cpus: u32, disks: usize) -> u64 {
    memory.0 / BYTES_PER_TABLE_BYTE + PER_CPU.0 * cpus as u64 + PER_DISK.0 * disks as u64
}

/// Returns the memory that a system needs on every host: that of its guest, and the overhead that grows with the guest.
/// Two layers of each disk count as busy.
pub fn demand(spec: &SystemSpec) -> ByteSize {
    if spec.is_container() {
        return spec.normal_memory();
    }
    let sizes = spec.disks.0.values().filter_map(|disk| disk.size_bytes);
    let caches: u64 = sizes.map(|size| 2 * (size.0 / BYTES_PER_CACHE_BYTE).min(LAYER_CACHE_MAX.0)).sum();
    let overhead = hardware_overhead(spec.normal_memory(), spec.cpus.get(), spec.disks.0.len()) + caches;
    ByteSize(spec.normal_memory().0.saturating_add(overhead.saturating_sub(INCLUDED.0)))
}

/// Returns the memory that the host reserves for a system.
pub fn reservation(spec: &SystemSpec, accelerator: Accelerator) -> ByteSize {
    with_overhead(demand(spec), accelerator)
}

/// Returns the memory limit of a QEMU with this number of disks.
///
/// The limit covers all processors and memory that can be hot-plugged, the longest chain of the largest layers for each
/// disk, and one more chain for a disk that is moved. So only another disk needs a higher limit: a snapshot, a resize
/// and a migration do not.
pub fn qemu_limit(run: &SystemSpec, additions: &Additions, accelerator: Accelerator, disks: usize) -> ByteSize {
    // The QEMU of a container only serves its disks.
    let memory = if run.is_container() { ByteSize(0) } else { additions.memory_range(run).1 };
    let overhead = with_overhead(ByteSize(hardware_overhead(memory, additions.cpu_range(run).1, disks)), accelerator).0;
    let caches = (disks as u64 + 1) * LAYERS_MAX * LAYER_CACHE_MAX.0;
    ByteSize(memory.0.saturating_add(HEADROOM_MIN.0.max(2 * overhead)).saturating_add(caches))
}

/// Adds the fixed overhead of the program that runs a guest.
pub fn with_overhead(memory: ByteSize, accelerator: Accelerator) -> ByteSize {
    let overhead = match accelerator {
        Accelerator::Tcg => OVERHEAD_TCG,
        Accelerator::Kvm => OVERHEAD_KVM,
        Accelerator::Native => OVERHEAD_NATIVE,
    };
    ByteSize(memory.0.saturating_add(overhead.0))
}

/// Returns the memory that a host keeps for itself: 2 % of its memory, from 256 MiB to 8 GiB.
pub fn host_reserve(total: ByteSize) -> ByteSize {
    ByteSize(total.0 / 50).clamp(ByteSize::mib(256), ByteSize::gib(8))
}

/// Reservation and current usage of a system that runs or is about to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryReservation {
    /// Memory that is reserved for it.
    pub limit: ByteSize,
    /// Current memory usage of its cgroup.
    pub used: ByteSize,
}

/// Memory of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostMemory {
    /// Memory that new programs could use, including caches that can shrink.
    pub available: ByteSize,
    /// Memory that is reserved for the host itself.
    pub reserve: ByteSize,
}

/// The host lacks memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it needs {needed} ({}for {}), but the host has only {free} free: {available} \
     available, less {promised} that running systems may still use, less {reserve} reserved for the host and its \
     caches; stop another system or give this one less memory",
    if memory.0 == 0 { "of normal memory ".to_owned() } else { format!("{memory} for the guest, the rest ") },
    accelerator.companion_program()
)]
pub struct Shortage {
    /// Memory that would be reserved.
    pub needed: ByteSize,
    /// Memory of the guest.
    pub memory: ByteSize,
    /// Accelerator that the system would use.
    pub accelerator: Accelerator,
    /// Memory that is free for systems.
    pub free: ByteSize,
    /// Memory that new programs could use.
    pub available: ByteSize,
    /// Memory that other systems may still use within their limits.
    pub promised: ByteSize,
    /// Memory that is reserved for the host.
    pub reserve: ByteSize,
}

impl Shortage {
    /// Returns how much memory other systems would have to give up.
    pub const fn missing(&self) -> ByteSize {
        let wanted = self.needed.0.saturating_add(self.promised.0).saturating_add(self.reserve.0);
        ByteSize(wanted.saturating_sub(self.available.0))
    }
}

/// Checks whether a system fits in addition to the running systems.
pub fn check(
    spec: &SystemSpec,
    accelerator: Accelerator,
    host: HostMemory,
    others: &[MemoryReservation],
) -> Result<(), Shortage> {
    let promised = others.iter().fold(0_u64, |sum, one| sum.saturating_add(one.limit.0.saturating_sub(one.used.0)));
    let free = host.available.0.saturating_sub(promised).saturating_sub(host.reserve.0);
    let needed = reservation(spec, accelerator);
    if needed.0 <= free {
        return Ok(());
    }
    Err(Shortage {
        needed,
        memory: spec.normal_memory(),
        accelerator,
        free: ByteSize(free),
        available: host.available,
        promised: ByteSize(promised),
        reserve: host.reserve,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: HostMemory = HostMemory { available: ByteSize::gib(2), reserve: ByteSize::mib(256) };

    fn machine(memory_bytes: ByteSize) -> SystemSpec {
        SystemSpec { memory_bytes, ..SystemSpec::on("n1".parse().expect("a name")) }
    }

    #[test]
    fn the_limit_covers_page_tables_and_the_caches_of_all_layers() {
        let room = |memory: ByteSize, disks| {
            qemu_limit(&machine(memory), &Additions::default(), Accelerator::Kvm, disks).0 - memory.0
        };
        let chain = 16 * ByteSize::mib(32).0;
        for (memory, disks) in [(ByteSize::mib(128), 1), (ByteSize::gib(64), 16), (ByteSize::gib(4096), 2)] {
            // Page tables, the chains of all disks and of a copy, and QEMU itself.
            assert!(room(memory, disks) > memory.0 / 256 + (disks as u64 + 1) * chain + OVERHEAD_KVM.0, "{memory}");
            assert!(room(memory, disks + 1) >= room(memory, disks) + chain, "{memory}");
        }
    }

    #[test]
    fn the_reservation_grows_with_memory_processors_and_disks() {
        let overhead = |spec: &SystemSpec| (reservation(spec, Accelerator::Kvm).0 - spec.memory_bytes.0) >> 20;
        assert_eq!(overhead(&machine(ByteSize::gib(1))), 160);
        let mut large = machine(ByteSize::gib(64));
        assert_eq!(overhead(&large), 64 + 256 + 8);
        large.cpus = acp_wire_model::resource::BoundedU32::new(16).expect("in range");
        let disk = acp_wire_model::system::DiskSpec { size_bytes: Some(ByteSize::gib(128)), ..Default::default() };
        large.disks.0.insert("data".parse().expect("a name"), disk);
        assert_eq!(overhead(&large), 64 + 256 + 16 * 8 + 16 + 2 * 16);
    }

    #[test]
    fn counts_promised_but_unused_memory() {
        let idle = MemoryReservation { limit: ByteSize::mib(1024), used: ByteSize::mib(24) };
        assert_eq!(check(&machine(ByteSize::mib(256)), Accelerator::Tcg, HOST, &[idle]), Ok(()));
        let shortage =
            check(&machine(ByteSize::mib(512)), Accelerator::Tcg, HOST, &[idle]).expect_err("862 MiB do not fit");
        assert_eq!(shortage.free, ByteSize::mib(2048 - 1000 - 256));
        assert!(shortage.to_string().contains("it needs 862MiB (512MiB for the guest"), "{shortage}");
    }

    #[test]
    fn a_system_above_its_limit_has_no_unused_memory() {
        let over = MemoryReservation { limit: ByteSize::mib(100), used: ByteSize::gib(9) };
        assert_eq!(check(&machine(ByteSize::mib(256)), Accelerator::Kvm, HOST, &[over]), Ok(()));
    }

    proptest::proptest! {
        #[test]
        fn admitted_memory_never_exceeds_free_memory(
            memory in 0_u64..1 << 36, available in 0_u64..1 << 36, reserve in 0_u64..1 << 36, limit in 0_u64..1 << 36, used in 0_u64..1 << 36,
        ) {
            let host = HostMemory { available: ByteSize(available), reserve: ByteSize(reserve) };
            let other = MemoryReservation { limit: ByteSize(limit), used: ByteSize(used) };
            if check(&machine(ByteSize(memory)), Accelerator::Tcg, host, &[other]).is_ok() {
                let total = reservation(&machine(ByteSize(memory)), Accelerator::Tcg).0 + reserve + limit.saturating_sub(used);
                proptest::prop_assert!(total <= available);
            }
        }
    }
}
