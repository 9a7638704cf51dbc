//! Checks whether the host has enough memory for another system.

use acp_base::ByteSize;

use crate::command_line::Accelerator;

/// Memory that QEMU itself may use under TCG, in addition to the guest's memory: the translation buffer (limited by
/// [`crate::command_line::TRANSLATION_BUFFER_MIB`]), device state, threads and page cache of the cgroup. Measured: a
/// guest with 256 MiB reached 490 MiB before the buffer was limited.
const OVERHEAD_TCG: ByteSize = ByteSize::mib(350);

/// The same under KVM, which has no translation buffer.
const OVERHEAD_KVM: ByteSize = ByteSize::mib(160);

/// Memory that a container's monitor may use, including the programs that start and unpack the container.
const OVERHEAD_NATIVE: ByteSize = ByteSize::mib(64);

/// Returns the memory limit of QEMU's cgroup.
pub fn memory_limit(memory: ByteSize, accelerator: Accelerator) -> ByteSize {
    let overhead = match accelerator {
        Accelerator::Tcg => OVERHEAD_TCG,
        Accelerator::Kvm => OVERHEAD_KVM,
        Accelerator::Native => OVERHEAD_NATIVE,
    };
    ByteSize(memory.0.saturating_add(overhead.0))
}

/// Memory limit and current usage of a system that runs or is about to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryReservation {
    /// Memory limit of its cgroup.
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
    /// Memory limit that the cgroup would have.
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

/// Checks whether a guest with this memory fits in addition to the running systems.
pub fn check(
    memory: ByteSize,
    accelerator: Accelerator,
    host: HostMemory,
    others: &[MemoryReservation],
) -> Result<(), Shortage> {
    let promised = others.iter().fold(0_u64, |sum, one| sum.saturating_add(one.limit.0.saturating_sub(one.used.0)));
    let free = host.available.0.saturating_sub(promised).saturating_sub(host.reserve.0);
    let needed = memory_limit(memory, accelerator);
    if needed.0 <= free {
        return Ok(());
    }
    Err(Shortage {
        needed,
        memory,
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

    #[test]
    fn counts_promised_but_unused_memory() {
        let idle = MemoryReservation { limit: ByteSize::mib(1024), used: ByteSize::mib(24) };
        assert_eq!(check(ByteSize::mib(256), Accelerator::Tcg, HOST, &[idle]), Ok(()));
        let shortage = check(ByteSize::mib(512), Accelerator::Tcg, HOST, &[idle]).expect_err("862 MiB do not fit");
        assert_eq!(shortage.free, ByteSize::mib(2048 - 1000 - 256));
        assert!(shortage.to_string().contains("it needs 862MiB (512MiB for the guest"), "{shortage}");
    }

    #[test]
    fn a_system_above_its_limit_has_no_unused_memory() {
        let over = MemoryReservation { limit: ByteSize::mib(100), used: ByteSize::gib(9) };
        assert_eq!(check(ByteSize::mib(256), Accelerator::Kvm, HOST, &[over]), Ok(()));
    }

    proptest::proptest! {
        #[test]
        fn admitted_memory_never_exceeds_free_memory(
            memory in 0_u64..1 << 36, available in 0_u64..1 << 36, reserve in 0_u64..1 << 36, limit in 0_u64..1 << 36, used in 0_u64..1 << 36,
        ) {
            let host = HostMemory { available: ByteSize(available), reserve: ByteSize(reserve) };
            let other = MemoryReservation { limit: ByteSize(limit), used: ByteSize(used) };
            if check(ByteSize(memory), Accelerator::Tcg, host, &[other]).is_ok() {
                let total = memory_limit(ByteSize(memory), Accelerator::Tcg).0 + reserve + limit.saturating_sub(used);
                proptest::prop_assert!(total <= available);
            }
        }
    }
}
