//! Volumes of shared block storage: the record that says which file of the pool a volume is, and the size that a qcow2 file needs.
//!
//! **Invariant**: a name belongs to the record with the highest generation that has it. So a change of one record replaces a file.

use std::{collections::BTreeMap, fmt, str::FromStr};

use acp_base::Uid;

/// Key of the record in the metadata of a volume.
pub const RECORD_KEY: &str = "file";

/// Space of a qcow2 file for its header and its first tables.
const SPARE_BYTES_MIN: u64 = 8 << 20;

/// Cluster size of new qcow2 files.
const CLUSTER_BYTES: u64 = 128 << 10;

/// Bytes in the tables for each cluster: an entry with subclusters, and a reference count.
const TABLE_BYTES_PER_CLUSTER: u64 = 18;

/// Maximum size of a table of reference counts. QEMU creates no larger one.
const TABLE_BYTES_MAX: u64 = 8 << 20;

/// Description of a volume, like `name=volumes/db-root.qcow2:generation=7:size=1082130432`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeRecord {
    /// Paths of the file in the pool: two while it is being frozen, and none after it was deleted.
    pub names: Vec<String>,
    /// Number that decides between records with the same name.
    pub generation: u64,
    /// Length of the file in bytes. The volume may be larger.
    pub size_bytes: u64,
    /// Node whose guest may write to this frozen layer.
    pub writer: Option<Uid>,
    /// Whether this frozen layer is larger than its data.
    pub has_spare_space: bool,
}

impl fmt::Display for VolumeRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names.iter().try_for_each(|name| write!(f, "name={name}:"))?;
        write!(f, "generation={}:size={}", self.generation, self.size_bytes)?;
        self.writer.iter().try_for_each(|node| write!(f, ":writer={node}"))?;
        if self.has_spare_space { f.write_str(":spare=yes") } else { Ok(()) }
    }
}

impl FromStr for VolumeRecord {
    type Err = ();

    /// Accepts only what [`fmt::Display`] writes, so a damaged record never describes a deleted file.
    fn from_str(text: &str) -> Result<Self, ()> {
        let mut record = Self::default();
        for field in text.split(':') {
            match field.split_once('=').ok_or(())? {
                ("name", name) => record.names.push(name.to_owned()),
                ("generation", number) => record.generation = number.parse().unwrap_or_default(),
                ("size", number) => record.size_bytes = number.parse().unwrap_or_default(),
                ("writer", node) => record.writer = node.parse().ok(),
                _ => record.has_spare_space = true,
            }
        }
        if record.to_string() == text { Ok(record) } else { Err(()) }
    }
}

/// Returns the volume that has each name.
pub fn resolve_names<'a>(records: impl Iterator<Item = (&'a str, &'a VolumeRecord)>) -> BTreeMap<String, String> {
    let mut records: Vec<_> = records.collect();
    records.sort_by_key(|(volume, record)| (record.generation, *volume));
    let names = records.into_iter().flat_map(|(volume, record)| record.names.iter().map(move |name| (name, volume)));
    names.map(|(name, volume)| (name.clone(), volume.to_owned())).collect()
}

/// Returns the size of a volume in which a guest can write a whole qcow2 disk. `head` is the beginning of the file, if it exists.
///
/// `used_bytes` is its present length. That exceeds the estimate after many crashes, because each one leaks clusters.
pub fn qcow2_capacity(disk_bytes: u64, head: &[u8], used_bytes: u64) -> u64 {
    let tables = disk_bytes / cluster_bytes(head).unwrap_or(CLUSTER_BYTES) * TABLE_BYTES_PER_CLUSTER;
    let full = disk_bytes.saturating_add(tables).saturating_add(qcow2_spare_bytes(disk_bytes));
    full.max(used_bytes.saturating_add(qcow2_spare_bytes(disk_bytes) / 2)).next_multiple_of(1 << 20)
}

/// Returns the margin of a qcow2 disk for leaked clusters, and for tables that were moved.
pub const fn qcow2_spare_bytes(disk_bytes: u64) -> u64 {
    SPARE_BYTES_MIN + disk_bytes / 128
}

/// Returns the end of the last used cluster of a qcow2 file on a device of this size. QEMU writes the reference counts before
/// the tables that refer to the clusters. If they cannot be trusted, returns the size. `read` gets an offset and a length.
///
/// # Errors
/// The first error of `read`.
pub fn qcow2_length<E>(size: u64, read: impl Fn(u64, u64) -> Result<Vec<u8>, E>) -> Result<u64, E> {
    let head = read(0, 512)?;
    let Some(cluster) = cluster_bytes(&head) else { return Ok(size) };
    // Version 2 has neither the flags "dirty" and "corrupt" nor other counts than of 16 bits.
    let (flags, order) =
        if number::<4>(&head, 4) < 3 { (0, 4) } else { (number::<8>(&head, 72) & 3, number::<4>(&head, 96)) };
    let (table, table_bytes) = (number::<8>(&head, 48), number::<4>(&head, 56) * cluster);
    if flags != 0 || order > 6 || table_bytes > TABLE_BYTES_MAX || table.saturating_add(table_bytes) > size {
        return Ok(size);
    }
    for (position, entry) in read(table, table_bytes)?.chunks(8).enumerate().rev() {
        let block = number::<8>(entry, 0);
        if block.saturating_add(cluster) > size {
            break;
        }
        if block != 0
            && let Some(last) = read(block, cluster)?.iter().rposition(|byte| *byte != 0)
        {
            let bits = (position as u64 * cluster + last as u64 + 1) * 8;
            return Ok(bits.div_ceil(1 << order).saturating_mul(cluster).min(size));
        }
    }
    Ok(size)
}

fn cluster_bytes(head: &[u8]) -> Option<u64> {
    let bits = number::<4>(head, 20);
    (head.starts_with(b"QFI\xfb") && (9..=21).contains(&bits)).then(|| 1 << bits)
}

fn number<const BYTES: usize>(data: &[u8], at: usize) -> u64 {
    data.get(at..at + BYTES).unwrap_or_default().iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_record_is_rejected() {
        let text = "name=volumes/a.qcow2:name=volumes/a@00000001.qcow2:generation=7:size=512:spare=yes";
        assert_eq!(text.parse::<VolumeRecord>().map(|record| record.to_string()).as_deref(), Ok(text));
        for text in ["", "generation=7", "nam=volumes/a.qcow2:generation=7:size=512", "generation=x:size=512"] {
            assert_eq!(text.parse::<VolumeRecord>(), Err(()), "{text}");
        }
    }

    #[test]
    fn a_freeze_is_complete_when_the_new_layer_is_published() {
        let old = "name=top:name=frozen:generation=9:size=512".parse().expect("a record");
        let new = "name=top:generation=10:size=512".parse().expect("a record");
        let names = resolve_names([("a", &new), ("b", &old)].into_iter());
        assert_eq!((names["top"].as_str(), names["frozen"].as_str()), ("a", "b"));
    }

    #[test]
    fn a_volume_has_room_for_the_whole_disk_and_for_leaks() {
        // The figure of `qemu-img measure --size 8T -O qcow2 -o cluster_size=128k,extended_l2=on`, rounded up.
        assert!(qcow2_capacity(8 << 40, &[], 0) > (8 << 40) + (1_153 << 20));
        let full = qcow2_capacity(1 << 30, &[], 0);
        assert_eq!(qcow2_capacity(1 << 30, &[], (1 << 30) + (1 << 20)), full);
        assert!(qcow2_capacity(1 << 30, &[], full) > full);
    }

    #[test]
    fn only_trusted_reference_counts_shorten_a_file() {
        let mut file = vec![0_u8; 8_192];
        for (at, bytes) in [(0, &b"QFI\xfb\0\0\0\x03"[..]), (23, &[9]), (54, &[2]), (59, &[1]), (99, &[4]), (518, &[4])]
        {
            file[at..at + bytes.len()].copy_from_slice(bytes);
        }
        file[1_024 + 2 * 4 + 1] = 1;
        let length = |file: &[u8]| {
            let index = |number| usize::try_from(number).expect("small");
            qcow2_length(8_192, |at, bytes| Ok::<_, ()>(file[index(at)..index(at + bytes)].to_vec()))
        };
        assert_eq!(length(&file), Ok(5 * 512));
        file[79] = 1;
        assert_eq!(length(&file), Ok(8_192));
    }
}
