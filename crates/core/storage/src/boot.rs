//! Finds out which firmware, BIOS or UEFI, can start a disk.

use acp_wire_model::system::Firmware;

/// Number of bytes that [`firmware`] needs from the beginning of a disk: the boot code and the whole partition table.
pub const TABLE_BYTES: usize = 34 * SECTOR;

const SECTOR: usize = 512;

/// Positions in the first sector: end of the boot code, and the partition table with four entries of 16 bytes. Byte 4 of an entry is its
/// type.
const CODE_BYTES: usize = 440;
const ENTRIES: std::ops::Range<usize> = 446..510;
const ENTRY_BYTES: usize = 16;

/// Type of an EFI system partition, in an MBR and in a GUID partition table (UEFI 2.10, 5.3.3).
const EFI_SYSTEM: u8 = 0xef;
const EFI_SYSTEM_GUID: [u8; 16] =
    [0x28, 0x73, 0x2a, 0xc1, 0x1f, 0xf8, 0xd2, 0x11, 0xba, 0x4b, 0x00, 0xa0, 0xc9, 0x3e, 0xc9, 0x3b];

/// Size of an entry in a GUID partition table. All tools write 128 entries, starting at the third sector.
const GUID_ENTRY_BYTES: usize = 128;

/// Chooses the firmware for a disk: UEFI if the disk has an EFI system partition and no boot code for a BIOS.
pub fn firmware(beginning: &[u8]) -> Firmware {
    let Some(first) = beginning.get(..SECTOR) else { return Firmware::Bios };
    let has_code = first[..CODE_BYTES].iter().any(|byte| *byte != 0);
    let in_first = first[ENTRIES].as_chunks::<ENTRY_BYTES>().0.iter().any(|entry| entry[4] == EFI_SYSTEM);
    let is_guid = beginning.get(SECTOR..).is_some_and(|header| header.starts_with(b"EFI PART"));
    let (entries, _rest) = beginning.get(2 * SECTOR..).unwrap_or_default().as_chunks::<GUID_ENTRY_BYTES>();
    let in_table = is_guid && entries.iter().any(|entry| entry.starts_with(&EFI_SYSTEM_GUID));
    if !has_code && (in_first || in_table) { Firmware::Uefi } else { Firmware::Bios }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a disk with a partition table, optionally with boot code, and with an EFI system partition as the second entry.
    fn disk(has_code: bool, has_efi: bool) -> Vec<u8> {
        let mut disk = vec![0; TABLE_BYTES];
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        disk[450] = 0xee;
        disk[SECTOR..SECTOR + 8].copy_from_slice(b"EFI PART");
        disk[2 * SECTOR..2 * SECTOR + 16].copy_from_slice(&[7; 16]);
        if has_efi {
            disk[2 * SECTOR + 128..2 * SECTOR + 144].copy_from_slice(&EFI_SYSTEM_GUID);
        }
        disk[0] = if has_code { 0xeb } else { 0 };
        disk
    }

    #[test]
    fn uefi_is_chosen_only_for_disks_that_bios_cannot_boot() {
        assert_eq!(firmware(&disk(false, true)), Firmware::Uefi);
        assert_eq!(firmware(&disk(true, true)), Firmware::Bios, "most images start either way");
        assert_eq!(firmware(&disk(false, false)), Firmware::Bios);
        let mut old = vec![0; SECTOR];
        old[450 + ENTRY_BYTES] = EFI_SYSTEM;
        assert_eq!(firmware(&old), Firmware::Uefi, "a partition table of old");
        assert_eq!((firmware(&[]), firmware(&[0; 511])), (Firmware::Bios, Firmware::Bios));
    }
}
