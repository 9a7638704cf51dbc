//! Checks that a disk is complete: its partition table or file system tells how long it must be.
//!
//! This detects downloads without a known length that broke off, and copies that ended because a disk was full.

use acp_base::ByteSize;

use crate::{InspectError, RawKind, raw::recognise};

/// Sector size of the disks of systems.
const SECTOR: u64 = 512;

/// Position of the sector number of the backup table, at the end of the disk, in a GUID partition table (UEFI 2.10, 5.3.2).
const GPT_COPY: usize = 32;

/// Partition table in the first sector: four entries of 16 bytes. The last 8 bytes of an entry are the first sector and the number of
/// sectors.
const ENTRIES: std::ops::Range<usize> = 446..510;
const ENTRY_BYTES: usize = 16;
/// Type of the protective MBR entry of a GUID partition table. The entry may claim more sectors than the disk has.
const PROTECTIVE: u8 = 0xee;

/// Rejects truncated disks, and disks with a partition table for sectors of 4,096 bytes, which systems could not read. `beginning` contains
/// the first [`HEAD_BYTES`](crate::HEAD_BYTES) of the disk, or all of it if it is shorter.
pub fn check_extent(beginning: &[u8], disk: ByteSize) -> Result<(), InspectError> {
    let Some(kind) = recognise(beginning) else { return Ok(()) };
    let has_table = |at: usize| beginning.get(at..).is_some_and(|at| at.starts_with(b"EFI PART"));
    if kind == RawKind::Gpt && !has_table(512) && has_table(4096) {
        return Err(InspectError::Sectors);
    }
    match said_bytes(kind, beginning) {
        Some(said) if said > disk.bytes() => Err(InspectError::CutOff { kind, said: ByteSize(said), has: disk }),
        _ => Ok(()),
    }
}

/// Returns the length that the disk must have according to its partition table or file system, if known.
fn said_bytes(kind: RawKind, disk: &[u8]) -> Option<u64> {
    let little = |at: usize| disk.get(at..)?.first_chunk().map(|bytes| u64::from(u32::from_le_bytes(*bytes)));
    let little_long = |at: usize| disk.get(at..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    let big = |at: usize| disk.get(at..)?.first_chunk().map(|bytes| u64::from(u32::from_be_bytes(*bytes)));
    let big_long = |at: usize| disk.get(at..)?.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
    match kind {
        RawKind::Gpt => little_long(512 + GPT_COPY)?.checked_add(1)?.checked_mul(SECTOR),
        RawKind::BootSector => partitions_end(disk.get(ENTRIES)?),
        RawKind::Ext => {
            let is_long = little(1024 + 96)? & 0x80 != 0;
            let blocks = little(1024 + 4)? | if is_long { little(1024 + 336)? << 32 } else { 0 };
            blocks.checked_mul(1024_u64.checked_shl(u32::try_from(little(1024 + 24)?).ok()?)?)
        }
        RawKind::Xfs => big_long(8)?.checked_mul(big(4)?),
        // On several devices, each one contains its own length.
        RawKind::Btrfs => little_long((64 << 10) + 0xd1),
        RawKind::Squashfs => little_long(40),
        RawKind::Erofs => little(1024 + 36)?.checked_shl(u32::from(*disk.get(1024 + 12)?)),
        RawKind::Swap => little(1024 + 4)?.checked_add(1)?.checked_mul(4096),
        // The end of an ISO image may be missing. The other kinds contain no length.
        RawKind::Iso9660 | RawKind::Luks | RawKind::Lvm => None,
    }
}

/// Returns the end of the last partition. A file system without partitions has code where the table would be; then the result is `None`.
fn partitions_end(table: &[u8]) -> Option<u64> {
    let (entries, _rest) = table.as_chunks::<ENTRY_BYTES>();
    let is_table = entries.iter().all(|entry| matches!(entry[0], 0 | 0x80));
    let number = |entry: &[u8], at: usize| entry[at..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    let ends = entries.iter().filter(|entry| entry[4] != 0 && entry[4] != PROTECTIVE);
    ends.map(|entry| (u64::from(number(entry, 8)) + u64::from(number(entry, 12))) * SECTOR).max().filter(|_| is_table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HEAD_BYTES;

    /// Builds the beginning of a disk with the given bytes at the given positions.
    fn disk(parts: &[(usize, &[u8])]) -> Vec<u8> {
        let mut disk = vec![0; HEAD_BYTES];
        for (at, bytes) in parts {
            disk[*at..*at + bytes.len()].copy_from_slice(bytes);
        }
        disk
    }

    #[test]
    fn a_disk_shorter_than_its_declared_size_is_rejected() {
        let mib = 1_u32 << 20;
        let signature: (usize, &[u8]) = (510, &[0x55, 0xaa]);
        let partition =
            [&[0x80, 0, 0, 0, 0x83, 0, 0, 0][..], &2048_u32.to_le_bytes(), &2048_u32.to_le_bytes()].concat();
        let protective = [&[0, 0, 0, 0, 0xee, 0, 0, 0][..], &1_u32.to_le_bytes(), &u32::MAX.to_le_bytes()].concat();
        let disks = [
            disk(&[signature, (446, &protective), (512, b"EFI PART"), (544, &4095_u64.to_le_bytes())]),
            disk(&[signature, (446, &partition)]),
            disk(&[(1080, &[0x53, 0xef]), (1028, &512_u32.to_le_bytes()), (1048, &2_u32.to_le_bytes())]),
            disk(&[(0, b"XFSB"), (4, &4096_u32.to_be_bytes()), (8, &512_u64.to_be_bytes())]),
            disk(&[(65_600, b"_BHRfS_M"), (65_745, &u64::from(2 * mib).to_le_bytes())]),
            disk(&[(0, b"hsqs"), (40, &u64::from(2 * mib).to_le_bytes())]),
            disk(&[(1024, &[0xe2, 0xe1, 0xf5, 0xe0]), (1036, &[12]), (1060, &512_u32.to_le_bytes())]),
            disk(&[(4086, b"SWAPSPACE2"), (1028, &511_u32.to_le_bytes())]),
        ];
        for disk in disks {
            let kind = recognise(&disk).expect("known");
            assert_eq!(check_extent(&disk, ByteSize::mib(2)), Ok(()), "{kind}");
            let (said, has) = (ByteSize::mib(2), ByteSize(u64::from(2 * mib) - 512));
            assert_eq!(check_extent(&disk, has), Err(InspectError::CutOff { kind, said, has }));
        }
    }

    #[test]
    fn disks_without_a_declared_size_pass_and_4k_sector_gpt_is_rejected() {
        assert_eq!(check_extent(&disk(&[(510, &[0x55, 0xaa]), (446, b"Non-system disk")]), ByteSize(512)), Ok(()));
        assert_eq!(check_extent(&disk(&[(4096, b"EFI PART")]), ByteSize::mib(9)), Err(InspectError::Sectors));
        assert_eq!(check_extent(&[], ByteSize(0)), Ok(()));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_disks_never_panic(mut bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..2048)) {
            let _any = check_extent(&bytes, ByteSize(1));
            for (at, magic) in [(1080, &[0x53, 0xef][..]), (0, b"XFSB"), (1024, &[0xe2, 0xe1, 0xf5, 0xe0])] {
                if let Some(place) = bytes.get_mut(at..at + magic.len()) {
                    place.copy_from_slice(magic);
                    let _any = check_extent(&bytes, ByteSize(1));
                }
            }
        }
    }
}
