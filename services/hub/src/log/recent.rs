//! The newest log entries, for replicas that follow.
//!
//! **Invariant**: the entries are consecutive up to the last applied one, and each is stored with the hash of the
//! chain.

use std::{collections::VecDeque, sync::Arc};

use acp_core_cdb::Hash;

/// Maximum number of stored entries: minutes of a busy cluster. Replicas that are further behind get a snapshot, which
/// is smaller by then.
const ENTRIES_MAX: usize = 16_384;

/// Maximum size of the stored entries in bytes, because the memory of the hub is limited.
const BYTES_MAX: usize = 4 << 20;

/// Maximum number of entries in a page: the result of one batch.
const PAGE_ENTRIES_MAX: usize = 512;

/// Approximate size in bytes at which a page is closed. Encoded as base64, a reply stays far below the limit of
/// readers.
const PAGE_BYTES: usize = 1 << 20;

/// Maximum number of entries in a snapshot. They allow replicas that were slightly behind before a restart to continue
/// without a snapshot.
const CARRIED_MAX: usize = 4_096;

/// Maximum size of the entries in a snapshot, in bytes.
const CARRIED_BYTES_MAX: usize = 1 << 20;

/// An entry with the hash of the chain after it.
#[derive(Clone, Debug)]
struct RecentEntry {
    bytes: Arc<[u8]>,
    hash: Hash,
}

/// Consecutive entries, and the position after them.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// The encoded entries.
    pub(crate) entries: Vec<Arc<[u8]>>,
    /// Index of the last entry.
    pub(crate) last: u64,
    /// Hash of the chain at that index.
    pub(crate) hash: Hash,
}

/// The newest entries.
#[derive(Clone, Debug)]
pub(crate) struct Recent {
    /// Index before the first stored entry.
    base: u64,
    base_hash: Hash,
    entries: VecDeque<RecentEntry>,
    bytes: usize,
}

impl Recent {
    /// Creates an empty list after this position.
    pub(crate) const fn after(base: u64, base_hash: Hash) -> Self {
        Self { base, base_hash, entries: VecDeque::new(), bytes: 0 }
    }

    /// Adds the next entry, and deletes the oldest ones beyond the limits.
    pub(crate) fn push(&mut self, bytes: Vec<u8>, hash: Hash) {
        self.bytes += bytes.len();
        self.entries.push_back(RecentEntry { bytes: bytes.into(), hash });
        while self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.entries.pop_front() else { return };
            self.bytes -= oldest.bytes.len();
            self.base += 1;
            self.base_hash = oldest.hash;
        }
    }

    /// Returns the hash of the chain at an index, if it is still stored.
    pub(crate) fn hash_at(&self, index: u64) -> Option<Hash> {
        match index.checked_sub(self.base)? {
            0 => Some(self.base_hash),
            offset => Some(self.entries.get(usize::try_from(offset - 1).ok()?)?.hash),
        }
    }

    /// Returns the entries after an index, up to another one or the limits of a page. Returns `None` if they are no
    /// longer stored.
    pub(crate) fn page(&self, after: u64, up_to: u64) -> Option<Page> {
        let skip = usize::try_from(after.checked_sub(self.base)?).ok()?;
        let wanted = usize::try_from(up_to.saturating_sub(after)).ok()?;
        let mut page = Page { entries: Vec::new(), last: after, hash: self.hash_at(after)? };
        let mut bytes = 0;
        for kept in self.entries.iter().skip(skip).take(wanted.min(PAGE_ENTRIES_MAX)) {
            bytes += kept.bytes.len();
            page.entries.push(Arc::clone(&kept.bytes));
            page.last += 1;
            page.hash = kept.hash;
            if bytes > PAGE_BYTES {
                break;
            }
        }
        Some(page)
    }

    /// Returns the newest entries for a snapshot, and the hash before them.
    pub(crate) fn carried(&self) -> (Hash, Vec<Arc<[u8]>>) {
        let mut bytes = 0;
        let fits = |kept: &&RecentEntry| {
            bytes += kept.bytes.len();
            bytes <= CARRIED_BYTES_MAX
        };
        let count = self.entries.iter().rev().take(CARRIED_MAX).take_while(fits).count();
        let skipped = self.entries.len() - count;
        let before = skipped.checked_sub(1).map_or(self.base_hash, |last| self.entries[last].hash);
        (before, self.entries.iter().skip(skipped).map(|kept| Arc::clone(&kept.bytes)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(count: usize, size: usize) -> (Recent, Vec<Hash>) {
        let mut recent = Recent::after(10, Hash::ZERO);
        let mut hashes = vec![Hash::ZERO];
        for _entry in 0..count {
            let bytes = vec![7; size];
            let hash = hashes[hashes.len() - 1].link(&bytes);
            recent.push(bytes, hash);
            hashes.push(hash);
        }
        (recent, hashes)
    }

    #[test]
    fn each_page_ends_with_the_hash_of_the_chain() {
        let (recent, hashes) = chain(1_000, 10);
        let page = recent.page(10, 13).expect("remembered");
        assert_eq!((page.entries.len(), page.last, page.hash), (3, 13, hashes[3]));
        let page = recent.page(13, u64::MAX).expect("remembered");
        assert_eq!((page.entries.len(), page.last, page.hash), (512, 525, hashes[515]));
        let end = recent.page(1_010, u64::MAX).expect("nothing after the last one");
        assert_eq!((end.entries.len(), end.last, end.hash), (0, 1_010, hashes[1_000]));
        assert!(recent.page(9, u64::MAX).is_none(), "older than what is kept");
        assert!(recent.page(1_011, u64::MAX).is_none(), "newer than what there is");
        assert_eq!(
            (recent.hash_at(10), recent.hash_at(1_010), recent.hash_at(1_011)),
            (Some(hashes[0]), Some(hashes[1_000]), None)
        );
    }

    #[test]
    fn the_oldest_entries_are_dropped_first() {
        let (recent, hashes) = chain(20, 1 << 20);
        assert_eq!(recent.hash_at(25), None, "4 MiB are kept");
        assert_eq!(recent.hash_at(26), Some(hashes[16]));
        assert_eq!(recent.page(26, u64::MAX).expect("remembered").entries.len(), 2, "a page closes behind 1 MiB");
        let (recent, _hashes) = chain(ENTRIES_MAX + 5, 1);
        assert_eq!(recent.page(15, u64::MAX).map(|page| page.entries.len()), Some(512));
        assert!(recent.page(14, u64::MAX).is_none());
    }

    #[test]
    fn a_snapshot_contains_the_latest_entries() {
        let (recent, hashes) = chain(5_000, 100);
        let (before, entries) = recent.carried();
        assert_eq!((before, entries.len()), (hashes[5_000 - 4_096], 4_096));
        let (recent, hashes) = chain(3, 400 << 10);
        let (before, entries) = recent.carried();
        assert_eq!((before, entries.len()), (hashes[1], 2));
        let (recent, _hashes) = chain(0, 0);
        assert_eq!(recent.carried().1.len(), 0);
    }
}
