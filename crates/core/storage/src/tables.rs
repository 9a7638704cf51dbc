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

/// Parts of a cluster that an extended entry describes.
const SUBCLUSTERS: u64 = 32;

/// Block size of file systems. Smaller parts of a file cannot be freed.
const BLOCK_BYTES: u64 = 4096;

/// Positions of the tables in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tables {
    /// Size of a cluster, which is also the size of an L2 table.
    pub cluster_bytes: u64,
    /// Position of the L1 table.
    pub first: u64,
    /// Length of the L1 table.
    pub first_bytes: u64,
    /// Whether the L2 entries have a bitmap of subclusters.
    pub is_extended: bool,
}

/// A part of the disk for which a file has an entry, so that the files below are not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappedRange {
    /// Its bytes in the disk.
    pub disk: Range<u64>,
    /// Position of its data in the file, if that belongs to this part alone.
    pub own: Option<u64>,
}

impl Tables {
    /// Reads the positions from the beginning of a file. Returns `None` for unsupported tables, for example those of version 2: there, a
    /// cluster that the guest has discarded shows the data of the backing file.
    pub fn parse(head: &[u8]) -> Option<Self> {
        let header = Qcow2::parse(head).ok().filter(|header| header.version == 3)?;
        let (entries, first, features) = (u32_at(head, 36).ok()?, u64_at(head, 40).ok()?, u64_at(head, 72).ok()?);
        let first_bytes = u64::from(entries) * 8;
        let (cluster_bytes, is_extended) = (1 << header.cluster_bits, features & FEATURE_EXTENDED != 0);
        (first_bytes <= TABLES_BYTES_MAX).then_some(Self { cluster_bytes, first, first_bytes, is_extended })
    }

    /// Returns the bytes of the disk that one L2 table maps.
    pub const fn table_span(&self) -> u64 {
        self.cluster_bytes / if self.is_extended { 16 } else { 8 } * self.cluster_bytes
    }

    /// Lists the L2 tables for a range of the disk: their positions in the file, and where their parts of the disk begin.
    pub fn seconds(&self, first: &[u8], disk: Range<u64>) -> Vec<(u64, u64)> {
        let span = self.table_span();
        let entries = (0..).zip(first.as_chunks::<8>().0);
        let within = entries.skip(usize::try_from(disk.start / span).unwrap_or(usize::MAX));
        let tables = within.map(|(at, entry): (u64, _)| (u64::from_be_bytes(*entry) & OFFSET, at * span));
        tables.take_while(|(_offset, start)| *start < disk.end).filter(|(offset, _start)| *offset != 0).collect()
    }

    /// Reads an L2 table whose part of the disk begins at `start`. The ranges are in order.
    pub fn ranges(&self, table: &[u8], start: u64) -> Vec<MappedRange> {
        let (width, parts) = if self.is_extended { (2, SUBCLUSTERS) } else { (1, 1) };
        let (part_bytes, mut ranges) = (self.cluster_bytes / parts, Vec::<MappedRange>::new());
        for (cluster, at) in (0..).zip((0..table.len() / 8).step_by(width)) {
            let descriptor = entry(table, at);
            let is_compressed = descriptor & COMPRESSED != 0;
            // Compressed clusters share blocks, and clusters without the flag COPIED may have several references.
            let is_own = descriptor & COPIED != 0 && !is_compressed && descriptor & OFFSET != 0;
            // The lower half of a bitmap marks the subclusters with data, and the upper half those that read as zeros.
            let mapped = match self.is_extended {
                true if is_compressed => u64::MAX,
                true => entry(table, at + 1) | entry(table, at + 1) >> SUBCLUSTERS,
                false => u64::from(descriptor & !COPIED != 0),
            };
            for within in (0..parts).filter(|part| mapped >> part & 1 != 0).map(|part| part * part_bytes) {
                let (from, own) =
                    (start + cluster * self.cluster_bytes + within, is_own.then(|| (descriptor & OFFSET) + within));
                match ranges.last_mut() {
                    Some(last) if last.disk.end == from && last.own.map(|own| own + from - last.disk.start) == own => {
                        last.disk.end += part_bytes;
                    }
                    _ => ranges.push(MappedRange { disk: from..from + part_bytes, own }),
                }
            }
        }
        ranges
    }
}

/// Returns the unused data of a layer, as ranges of its file: whole blocks for which the files above have entries.
pub fn covered(layer: &[MappedRange], mut above: Vec<Range<u64>>) -> Vec<Range<u64>> {
    above.sort_unstable_by_key(|range| range.start);
    above.dedup_by(|next, last| {
        let is_joined = next.start <= last.end;
        last.end = if is_joined { last.end.max(next.end) } else { last.end };
        is_joined
    });
    let mut ranges = Vec::new();
    for (disk, own) in layer.iter().filter_map(|range| Some((&range.disk, range.own?))) {
        let later = &above[above.partition_point(|range| range.end <= disk.start)..];
        for newer in later.iter().take_while(|range| range.start < disk.end) {
            let [start, end] = [newer.start.max(disk.start), newer.end.min(disk.end)].map(|at| own + at - disk.start);
            ranges.push(start.next_multiple_of(BLOCK_BYTES)..end - end % BLOCK_BYTES);
        }
    }
    ranges.retain(|range| !range.is_empty());
    ranges
}

/// Returns an entry of a table, or 0 (unallocated) beyond its end.
fn entry(table: &[u8], at: usize) -> u64 {
    table.as_chunks::<8>().0.get(at).map_or(0, |entry| u64::from_be_bytes(*entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Tables = Tables { cluster_bytes: 64 << 10, first: 0, first_bytes: 0, is_extended: false };
    const EXTENDED: Tables = Tables { cluster_bytes: 128 << 10, is_extended: true, ..PLAIN };

    fn table(entries: &[u64]) -> Vec<u8> {
        entries.iter().flat_map(|entry| entry.to_be_bytes()).collect()
    }

    /// Returns the covered ranges of a layer as pairs of KiB.
    fn covered_kib(layer: (Tables, &[u64]), above: &[(Tables, &[u64])]) -> Vec<(u64, u64)> {
        let read = |(tables, entries): &(Tables, &[u64])| tables.ranges(&table(entries), 1 << 30);
        let found = covered(&read(&layer), above.iter().flat_map(read).map(|range| range.disk).collect());
        found.iter().map(|range| (range.start >> 10, range.end >> 10)).collect()
    }

    #[test]
    fn only_clusters_overwritten_in_upper_layers_are_covered() {
        let own = [0x5_0000, 0x6_0000, 0x9_0000, 0x7_0000].map(|offset| COPIED | offset);
        let layer = [&own[..], &[0x8_0000, COMPRESSED | 0xa_0000, 0, COPIED | 0xb_0000]].concat();
        let zeroed = 1;
        let first = [COPIED | 0x5_0000, zeroed, 0, 0, COPIED | 0x6_0000, COPIED | 0x7_0000, COPIED | 0x8_0000];
        let second = [0, 0, 0, COMPRESSED | 0x5_0001];
        assert_eq!(covered_kib((PLAIN, &layer), &[(PLAIN, &first), (PLAIN, &second)]), [(320, 448), (448, 512)]);
        assert_eq!(covered_kib((PLAIN, &layer), &[]), []);
    }

    #[test]
    fn a_subcluster_covers_only_itself_in_both_formats() {
        // Data in the second subcluster, zeros in the eighteenth, and a cluster that is allocated but maps nothing.
        let above = [(EXTENDED, &[COPIED | 0xa_0000, 1 << 1 | 1 << (32 + 17), COPIED | 0xc_0000, 0][..])];
        let full = [COPIED | 0x10_0000, u32::MAX.into(), COPIED | 0x20_0000, u32::MAX.into()];
        assert_eq!(covered_kib((EXTENDED, &full), &above), [(1028, 1032), (1092, 1096)]);
        let plain = [COPIED | 0x10_0000, COPIED | 0x20_0000, COPIED | 0x30_0000];
        assert_eq!(covered_kib((PLAIN, &plain), &above), [(1028, 1032), (2052, 2056)]);
        assert_eq!(covered_kib((EXTENDED, &full), &[(PLAIN, &[0, 1])]), [(1088, 1152)]);
    }

    #[test]
    fn tables_of_another_size_are_found_by_their_part_of_the_disk() {
        let first = table(&[0x1_0000, 0x2_0000, 0, COPIED | 0x3_0000, 0x4_0000]);
        assert_eq!(PLAIN.seconds(&first, 1 << 30..2 << 30), [(0x3_0000, 3 << 29)]);
        assert_eq!(EXTENDED.seconds(&first, 3 << 29..2 << 30), [(0x2_0000, 1 << 30)]);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(
            head in proptest::collection::vec(proptest::num::u8::ANY, 0..256),
            layer in proptest::collection::vec(proptest::num::u8::ANY, 0..256),
        ) {
            Tables::parse(&head);
            for tables in [PLAIN, EXTENDED] {
                tables.seconds(&head, 0..u64::MAX);
                covered(&tables.ranges(&layer, 0), tables.ranges(&head, 0).into_iter().map(|range| range.disk).collect());
            }
        }
    }
}
