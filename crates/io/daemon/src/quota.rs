//! Quotas: limits for the uses of one owner, and for those of all owners together.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Mutex;

/// Counts the uses of a limited resource by owner. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Quota<K: Ord> {
    taken: Arc<Mutex<Usage<K>>>,
    metric: Option<&'static str>,
}

#[derive(Debug)]
struct Usage<K> {
    by_owner: BTreeMap<K, usize>,
    total: usize,
}

/// Limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// The limit for one owner.
    Owner(usize),
    /// The limit for all owners together.
    Total(usize),
}

/// One use. It ends when this value is dropped.
#[derive(Debug)]
pub struct Permit<K: Ord> {
    quota: Quota<K>,
    owner: K,
}

impl<K: Ord> Default for Quota<K> {
    fn default() -> Self {
        Self { taken: Arc::new(Mutex::new(Usage { by_owner: BTreeMap::new(), total: 0 })), metric: None }
    }
}

impl<K: Ord> Quota<K> {
    /// Creates a quota whose number of uses is shown by this metric.
    pub fn measured(metric: &'static str) -> Self {
        Self { metric: Some(metric), ..Self::default() }
    }

    /// Returns the number of uses of all owners.
    pub fn count(&self) -> usize {
        self.taken.lock().total
    }

    fn measure(&self, total: usize) {
        if let Some(metric) = self.metric {
            metrics::gauge!(metric).set(u32::try_from(total).map_or(f64::INFINITY, f64::from));
        }
    }
}

impl<K: Ord + Clone> Quota<K> {
    /// Adds one use, unless the owner already has `own_max`, or all owners together have `total_max`.
    ///
    /// # Errors
    /// The limit that was reached.
    pub fn take(&self, owner: K, own_max: usize, total_max: usize) -> Result<Permit<K>, Full> {
        let mut taken = self.taken.lock();
        if taken.by_owner.get(&owner).copied().unwrap_or(0) >= own_max {
            return Err(Full::Owner(own_max));
        }
        if taken.total >= total_max {
            return Err(Full::Total(total_max));
        }
        *taken.by_owner.entry(owner.clone()).or_default() += 1;
        taken.total += 1;
        self.measure(taken.total);
        drop(taken);
        Ok(Permit { quota: self.clone(), owner })
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut taken = self.quota.taken.lock();
        taken.total -= 1;
        self.quota.measure(taken.total);
        if let Some(own) = taken.by_owner.get_mut(&self.owner) {
            *own -= 1;
            if *own == 0 {
                taken.by_owner.remove(&self.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_limits_each_owner_and_permits_are_released_on_drop() {
        let quota = Quota::default();
        let mut held = Vec::new();
        let mut fill = |owner| loop {
            match quota.take(owner, 2, 5) {
                Ok(permit) => held.push(permit),
                Err(full) => return full,
            }
        };
        assert_eq!(["a", "b", "c"].map(&mut fill), [Full::Owner(2), Full::Owner(2), Full::Total(5)]);
        held.pop();
        assert_eq!(quota.count(), 4);
        held.clear();
        assert!(quota.taken.lock().by_owner.is_empty() && quota.count() == 0);
    }
}
