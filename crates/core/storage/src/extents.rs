//! Parts of a disk that have changed between two restore points.
//!
//! **Invariant**: a list never misses a changed byte. It may contain unchanged ones, so that its length is limited.

use acp_wire_model::volume::Extent;

use crate::Chain;

/// Maximum length of a list, so that it fits into a reply.
pub const EXTENTS_MAX: usize = 1 << 14;

/// Smallest gap that is closed when a list becomes too long.
const GAP_BYTES_MIN: u64 = 64 << 10;

/// Parts of a disk, ordered and without overlaps.
#[derive(Clone, Debug)]
pub struct Extents {
    parts: Vec<Extent>,
    parts_max: usize,
    /// Maximum number of bytes that are included without need to join two parts.
    gap_bytes: u64,
}

impl Default for Extents {
    fn default() -> Self {
        Self::with_max(EXTENTS_MAX)
    }
}

impl Extents {
    const fn with_max(parts_max: usize) -> Self {
        Self { parts: Vec::new(), parts_max, gap_bytes: 0 }
    }

    /// Adds a part behind all others.
    pub fn push(&mut self, part: Extent) {
        self.append(part);
        while self.parts.len() > self.parts_max {
            self.gap_bytes = (self.gap_bytes * 2).max(GAP_BYTES_MIN);
            std::mem::take(&mut self.parts).into_iter().for_each(|part| self.append(part));
        }
    }

    fn append(&mut self, part: Extent) {
        match self.parts.last_mut() {
            Some(last) if surplus(last, &part) <= self.gap_bytes => {
                last.is_zero &= part.is_zero && last.end() == part.offset;
                last.bytes = part.end() - last.offset;
            }
            _ => self.parts.push(part),
        }
    }

    /// Returns the overlaps with a part of the same disk.
    pub fn within(&self, whole: Extent) -> impl Iterator<Item = Extent> {
        let first = self.parts.partition_point(|part| part.end() <= whole.offset);
        let parts = self.parts[first..].iter().take_while(move |part| part.offset < whole.end());
        parts.map(move |part| {
            let offset = part.offset.max(whole.offset);
            Extent { offset, bytes: part.end().min(whole.end()) - offset, is_zero: whole.is_zero }
        })
    }

    /// Returns the list.
    pub fn into_parts(self) -> Vec<Extent> {
        self.parts
    }
}

/// Returns how many bytes would be read without need if two consecutive parts were one.
fn surplus(one: &Extent, next: &Extent) -> u64 {
    let distance = next.offset - one.end();
    if distance == 0 && one.is_zero == next.is_zero {
        return 0;
    }
    let zeros: u64 = [one, next].iter().filter(|part| part.is_zero).map(|part| part.bytes).sum();
    distance + zeros
}

/// Returns how many files of each chain are above the first file that both have. Only their data can differ.
pub fn split(chain: &Chain, other: &Chain) -> (usize, usize) {
    let place =
        |chain: &Chain, other: &Chain| chain.0.iter().position(|file| other.0.contains(file)).unwrap_or(chain.0.len());
    (place(chain, other), place(other, chain))
}

#[cfg(test)]
mod tests {
    use acp_wire_model::image::DiskFormat;
    use proptest::prelude::*;

    use super::*;
    use crate::PoolFile;

    #[test]
    fn chains_split_above_their_first_common_file() {
        let chain = |names: &[&str]| {
            let place = |name: &&str| (PoolFile::of_volume(name).expect("a name"), DiskFormat::Qcow2);
            Chain(names.iter().map(place).collect())
        };
        let newest = chain(&["a@00000003", "a@00000002", "a@00000001", "base"]);
        assert_eq!(split(&newest, &chain(&["a@00000001", "base"])), (2, 0));
        assert_eq!(split(&newest, &newest), (0, 0));
        // After a revert to the first layer.
        assert_eq!(split(&chain(&["a@00000004", "a@00000001", "base"]), &newest), (1, 2));
        assert_eq!(split(&newest, &chain(&["other"])), (4, 1));
    }

    proptest! {
        #[test]
        fn merging_extents_loses_no_data_and_marks_only_zeros_as_zero(parts in proptest::collection::vec((0..90_000_u64, 1..90_000_u64, any::<bool>()), 0..40)) {
            let (mut extents, mut end, mut pushed) = (Extents::with_max(5), 0, Vec::new());
            for (gap, bytes, is_zero) in parts {
                let part = Extent { offset: end + gap, bytes, is_zero };
                end = part.end();
                extents.push(part);
                pushed.push(part);
            }
            for part in &pushed {
                let found: Vec<Extent> = extents.within(*part).collect();
                prop_assert_eq!(found.iter().map(|found| found.bytes).sum::<u64>(), part.bytes);
            }
            let parts = extents.into_parts();
            prop_assert!(parts.len() <= 5 && parts.windows(2).all(|two| two[0].end() <= two[1].offset));
            for zeros in parts.iter().filter(|part| part.is_zero) {
                let inside = pushed.iter().filter(|part| part.offset < zeros.end() && zeros.offset < part.end());
                let inside: Vec<&Extent> = inside.collect();
                prop_assert!(inside.iter().all(|part| part.is_zero));
                prop_assert_eq!(inside.iter().map(|part| part.bytes).sum::<u64>(), zeros.bytes, "nothing else is in between");
            }
        }
    }
}
