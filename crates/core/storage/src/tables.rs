//! The L1 and L2 tables of a qcow2 file, which map the clusters of the disk to positions in the file.
//!
//! They are read to find unused data in frozen layers: data that every file above replaces.

use std::ops::Range;

use crate::{
    Qcow2,
    header::{u32_at, u64_at},
};

/// Maximum size of an L1 table that is read. QEMU creates no larger one.
pub const TABLES_BYTES_MAX: u64 = 32 << 20;

/// Incompatible feature: extended L2 entries, which describe parts of a cluster.
const FEATURE_EXTENDED: u64 = 1 << 4;

/// Bits of a table entry: position in the file, and flags.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COPIED: u64 = 1 << 63;
const COMPRESSED: u64 = 1 << 62;

/// Positions of the tables in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tables {
    /// Size of a cluster, which is also the size of an L2 table.
    pub cluster_bytes: u64,
    /// Position of the L1 table.
    pub first: u64,
    /// Length of the L1 table.
    pub first_bytes: u64,
}

impl Tables {
    /// Reads the positions from the beginning of a file. Returns `None` for unsupported tables, for example those of version 2: there, a
    /// cluster that the guest has discarded shows the data of the backing file.
    pub fn parse(head: &[u8]) -> Option<Self> {
        let header = Qcow2::parse(head).ok().filter(|header| header.version == 3)?;
        let (entries, first, features) = (u32_at(head, 36).ok()?, u64_at(head, 40).ok()?, u64_at(head, 72).ok()?);
        let first_bytes = u64::from(entries) * 8;
        let is_known = features & FEATURE_EXTENDED == 0 && first_bytes <= TABLES_BYTES_MAX;
        is_known.then_some(Self { cluster_bytes: 1 << header.cluster_bits, first, first_bytes })
    }

    /// Returns the position of the L2 table to which an entry of the L1 table refers.
    pub fn second(first: &[u8], at: usize) -> Option<u64> {
        Some(entry(first, at) & OFFSET).filter(|offset| *offset != 0)
    }
}

/// Returns the unused data of a layer, as ranges of its file: clusters for which one of the tables above has an entry. All tables are L2
/// tables for the same part of the disk.
pub fn covered(layer: &[u8], above: &[Vec<u8>], cluster_bytes: u64) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for at in 0..layer.len() / 8 {
        let own = entry(layer, at);
        let is_newer = |table: &Vec<u8>| entry(table, at) & !COPIED != 0;
        // Compressed clusters share blocks, and clusters without the flag COPIED may have several references.
        let is_own = own & COPIED != 0 && own & COMPRESSED == 0 && own & OFFSET != 0;
        if !is_own || !above.iter().any(is_newer) {
            continue;
        }
        let start = own & OFFSET;
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += cluster_bytes,
            _ => ranges.push(start..start.saturating_add(cluster_bytes)),
        }
    }
    ranges
}

/// Returns an entry of a table, or 0 (unallocated) beyond its end.
fn entry(table: &[u8], at: usize) -> u64 {
    table.as_chunks::<8>().0.get(at).map_or(0, |entry| u64::from_be_bytes(*entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clusters_overwritten_in_upper_layers_are_covered() {
        let table = |entries: &[u64]| -> Vec<u8> { entries.iter().flat_map(|entry| entry.to_be_bytes()).collect() };
        let cluster = 0x1_0000;
        let layer = table(&[
            COPIED | 0x5_0000,
            COPIED | 0x6_0000,
            COPIED | 0x9_0000,
            COPIED | 0x7_0000,
            0x8_0000,
            COMPRESSED | 0xa_0000,
            0,
            COPIED | 0xb_0000,
        ]);
        let zeroed = 1;
        let first = table(&[COPIED | 0x5_0000, zeroed, 0, 0, COPIED | 0x6_0000, COPIED | 0x7_0000, COPIED | 0x8_0000]);
        let second = table(&[0, 0, 0, COMPRESSED | 0x5_0001, 0, 0, 0, 0]);
        let found = covered(&layer, &[first, second], cluster);
        assert_eq!((found.len(), found.first()), (1, Some(&(0x5_0000..0x8_0000))));
        assert!(covered(&layer, &[], cluster).is_empty());
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(
            head in proptest::collection::vec(proptest::num::u8::ANY, 0..256),
            layer in proptest::collection::vec(proptest::num::u8::ANY, 0..256),
        ) {
            Tables::parse(&head);
            covered(&layer, &[head], 1 << 16);
        }
    }
}
