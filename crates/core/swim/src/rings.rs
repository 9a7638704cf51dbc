//! Assignment of a domain's nodes to rings.
//!
//! The nodes are sorted by a hash, and split where a bit of it changes, until each part is small enough. No state is
//! needed, so all hubs compute the same rings from the same list. The ID of a ring describes how it was split off.
//!
//! **Invariants**: each node is in exactly one ring. A ring has at most [`RING_MEMBERS_MAX`] members and, if there are
//! several rings, at least a quarter of that. When a node joins or leaves, no other node changes its ring, except for
//! the members of a ring that is split or of two rings that are merged.

use acp_base::Uid;

use crate::timing::RING_MEMBERS_MAX;

/// ID of a ring within its domain: the splits that lead to it, as bits after a leading 1. A single ring has the ID 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingId(pub u64);

/// A ring with its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingAssignment {
    /// ID of the ring within the domain.
    pub id: RingId,
    /// Members, sorted by ID.
    pub members: Vec<Uid>,
}

/// Assigns the nodes of `domain`, which must be distinct, to rings. The result is sorted by ring ID.
pub fn assign(domain: &str, nodes: &[Uid]) -> Vec<RingAssignment> {
    let seed = seed(domain);
    let mut order: Vec<(u64, Uid)> = nodes.iter().map(|node| (hash(seed, *node), *node)).collect();
    order.sort_unstable();
    let mut rings = Vec::new();
    cut(&order, RingId(1), 0, &mut rings);
    rings.sort_by_key(|ring| ring.id);
    rings
}

/// Returns the start value for the hashes of a domain's nodes.
pub(crate) fn seed(domain: &str) -> u64 {
    domain.bytes().fold(0, |seed, byte| mix(seed ^ u64::from(byte)))
}

fn cut(part: &[(u64, Uid)], id: RingId, bit: u32, rings: &mut Vec<RingAssignment>) {
    if part.is_empty() {
        return;
    }
    if part.len() <= RING_MEMBERS_MAX {
        let mut members: Vec<Uid> = part.iter().map(|(_hash, node)| *node).collect();
        members.sort_unstable();
        rings.push(RingAssignment { id, members });
        return;
    }
    let (low, high) = part.split_at(border(part, bit));
    cut(low, RingId(id.0 << 1), bit + 1, rings);
    cut(high, RingId(id.0 << 1 | 1), bit + 1, rings);
}

/// Returns the position at which to split: where the bit changes, or the middle if one side would get less than a
/// quarter. The latter also limits the number of splits for any hashes.
fn border(part: &[(u64, Uid)], bit: u32) -> usize {
    let mask = (1_u64 << 63).checked_shr(bit).unwrap_or(0);
    let border = part.partition_point(|(hash, _node)| hash & mask == 0);
    let least = part.len().div_ceil(4);
    if border < least || part.len() - border < least { part.len() / 2 } else { border }
}

pub(crate) fn hash(seed: u64, node: Uid) -> u64 {
    let bits = node.as_u128();
    let [high, low] = [bits >> 64, bits & u128::from(u64::MAX)].map(|half| u64::try_from(half).unwrap_or_default());
    mix(mix(seed ^ high) ^ low)
}

/// The final step of `SplitMix64` (Steele, Lea, Flood 2014).
const fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearly_equal_hashes_are_split_evenly() {
        let mut part: Vec<(u64, Uid)> = (0..1_000).map(|number| (7, Uid::from_u128(number))).collect();
        part[0].0 = 6;
        let mut rings = Vec::new();
        cut(&part, RingId(1), 0, &mut rings);
        assert!(rings.iter().all(|ring| (62..=63).contains(&ring.members.len())), "{rings:?}");
        assert_eq!(rings.iter().map(|ring| ring.members.len()).sum::<usize>(), 1_000);
    }
}
