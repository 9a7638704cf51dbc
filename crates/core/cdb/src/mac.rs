//! Allocation of MAC addresses for virtual network interfaces.

use acp_base::Uid;
use acp_wire_model::mac::Mac;

use crate::hash::Hash;

/// Number of addresses that begin with 52:54:00, the usual prefix of QEMU guests.
const SPACE: u32 = 1 << 24;

/// Returns the first free address, starting at a position derived from the IDs of the cluster and the system. Every
/// replica gets the same result. Two clusters on one network segment start at different positions, and the address of a
/// deleted system is not reused immediately.
pub(crate) fn allocate(cluster: Uid, system: Uid, nic: u32, is_free: impl Fn(Mac) -> bool) -> Option<Mac> {
    let seed = format!("{}/{}/{nic}", cluster.simple(), system.simple());
    let [a, b, c, ..] = Hash::ZERO.link(seed.as_bytes()).bytes();
    let start = u32::from_be_bytes([0, a, b, c]);
    let mac = |step: u32| {
        let [_, a, b, c] = ((start + step) % SPACE).to_be_bytes();
        Mac([0x52, 0x54, 0, a, b, c])
    };
    (0..SPACE).map(mac).find(|mac| is_free(*mac))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocation_is_deterministic_and_skips_used_addresses() {
        let (cluster, system) = (Uid::from_u128(1), Uid::from_u128(2));
        let first = allocate(cluster, system, 0, |_| true).expect("free");
        assert_eq!(allocate(cluster, system, 0, |_| true), Some(first));
        let next = allocate(cluster, system, 0, |mac| mac != first).expect("free");
        assert_eq!(next.0[5], first.0[5].wrapping_add(1));
        assert_ne!(allocate(cluster, system, 1, |_| true), Some(first));
        assert_eq!(allocate(cluster, system, 0, |_| false), None);
        assert!(first.to_string().starts_with("52:54:00:"));
    }
}
