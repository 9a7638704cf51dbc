//! Limits the memory of all connections of a daemon for incomplete messages, calls and unread replies.
//!
//! The limit of a single connection is generous, but the sum of all limits would be too large. When a sum is exceeded,
//! the connection that uses the most memory is closed, so that connections that use little are not affected. The few
//! KiB that each connection needs are not counted, so small messages do not use the budget.
//!
//! **Invariant**: a connection that was selected to be closed no longer counts. It ends as soon as its task runs.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::Notify;

/// Memory limits in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldMax {
    /// Limit for all connections of one user.
    pub uid_bytes: usize,
    /// Limit for all connections.
    pub total_bytes: usize,
}

/// Reason for which a connection uses memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An incomplete message.
    Receiving,
    /// A call in progress.
    Answering,
    /// A reply that the peer does not read.
    Sending,
}

impl Purpose {
    const COUNT: usize = 3;
}

/// Memory use of all connections.
#[derive(Debug)]
pub struct Budget {
    max: HeldMax,
    ledger: Mutex<Ledger>,
}

#[derive(Debug, Default)]
struct Ledger {
    next: u64,
    /// Connections that use memory, by number. Older connections have lower numbers.
    holders: BTreeMap<u64, Holder>,
    /// Memory use per user.
    by_uid: BTreeMap<u32, usize>,
    total: usize,
}

#[derive(Debug)]
struct Holder {
    uid: u32,
    bytes: [usize; Purpose::COUNT],
    fate: Arc<EvictionFlag>,
}

impl Holder {
    fn total(&self) -> usize {
        self.bytes.iter().sum()
    }
}

/// Whether a connection was selected to be closed.
#[derive(Debug, Default)]
struct EvictionFlag {
    is_chosen: AtomicBool,
    wake: Notify,
}

impl Ledger {
    fn of(&self, uid: u32) -> usize {
        self.by_uid.get(&uid).copied().unwrap_or_default()
    }

    fn set(&mut self, account: &Account, purpose: Purpose, bytes: usize) {
        let holder = self.holders.entry(account.id).or_insert_with(|| Holder {
            uid: account.uid,
            bytes: [0; Purpose::COUNT],
            fate: Arc::clone(&account.fate),
        });
        let before = std::mem::replace(&mut holder.bytes[purpose as usize], bytes);
        let is_empty = holder.total() == 0;
        self.change(account.uid, before, bytes);
        if is_empty {
            self.remove(account.id);
        }
    }

    fn change(&mut self, uid: u32, before: usize, after: usize) {
        self.total = self.total + after - before;
        let own = self.by_uid.entry(uid).or_default();
        *own = *own + after - before;
        if *own == 0 {
            self.by_uid.remove(&uid);
        }
    }

    fn remove(&mut self, id: u64) -> Option<Holder> {
        let holder = self.holders.remove(&id)?;
        self.change(holder.uid, holder.total(), 0);
        Some(holder)
    }

    /// Returns the user with the highest memory use.
    fn greediest(&self) -> Option<u32> {
        self.by_uid.iter().max_by_key(|(_, bytes)| **bytes).map(|(uid, _)| *uid)
    }

    /// Closes the connection of this user that uses the most memory. If several use the same amount, the oldest one is
    /// closed.
    fn evict(&mut self, uid: u32) {
        let own = self.holders.iter().filter(|(_, holder)| holder.uid == uid);
        let chosen = own.max_by_key(|(id, holder)| (holder.total(), std::cmp::Reverse(**id))).map(|(id, _)| *id);
        if let Some(holder) = chosen.and_then(|id| self.remove(id)) {
            holder.fate.is_chosen.store(true, Ordering::Relaxed);
            holder.fate.wake.notify_one();
        }
    }
}

impl Budget {
    /// Creates a budget with these limits.
    pub fn new(max: HeldMax) -> Arc<Self> {
        Arc::new(Self { max, ledger: Mutex::default() })
    }

    /// Returns the limits.
    pub fn max(&self) -> HeldMax {
        self.max
    }

    /// Returns the current memory use in bytes.
    pub fn held(&self) -> usize {
        self.lock().total
    }

    /// Creates the account of a new connection of this user.
    pub fn open(self: &Arc<Self>, uid: u32) -> Arc<Account> {
        let mut ledger = self.lock();
        ledger.next += 1;
        Arc::new(Account { budget: Arc::clone(self), uid, id: ledger.next, fate: Arc::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Memory use of one connection.
#[derive(Debug)]
pub struct Account {
    budget: Arc<Budget>,
    uid: u32,
    id: u64,
    fate: Arc<EvictionFlag>,
}

impl Account {
    /// Sets the number of bytes that the connection uses for this purpose. If a limit is exceeded, a connection is
    /// selected to be closed, possibly this one. Its [`Self::evicted`] then returns.
    pub fn hold(&self, purpose: Purpose, bytes: usize) {
        let mut ledger = self.budget.lock();
        if self.fate.is_chosen.load(Ordering::Relaxed) {
            return;
        }
        ledger.set(self, purpose, bytes);
        if ledger.of(self.uid) > self.budget.max.uid_bytes {
            ledger.evict(self.uid);
        }
        if ledger.total > self.budget.max.total_bytes
            && let Some(uid) = ledger.greediest()
        {
            ledger.evict(uid);
        }
    }

    /// Returns when the connection was selected to be closed.
    pub async fn evicted(&self) {
        self.fate.wake.notified().await;
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: HeldMax = HeldMax { uid_bytes: 100, total_bytes: 150 };

    fn is_evicted(account: &Account) -> bool {
        let mut future = std::pin::pin!(account.evicted());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        future.as_mut().poll(&mut context).is_ready()
    }

    #[test]
    fn exceeding_the_user_limit_evicts_the_largest_connection_of_that_user() {
        let budget = Budget::new(MAX);
        let [small, large, other] = [budget.open(1), budget.open(1), budget.open(2)];
        small.hold(Purpose::Receiving, 20);
        large.hold(Purpose::Receiving, 50);
        large.hold(Purpose::Sending, 20);
        other.hold(Purpose::Receiving, 5);
        small.hold(Purpose::Receiving, 30);
        assert_eq!(budget.held(), 105);
        small.hold(Purpose::Receiving, 31);
        assert_eq!((is_evicted(&small), is_evicted(&large), is_evicted(&other)), (false, true, false));
        assert_eq!(budget.held(), 36);
    }

    #[test]
    fn exceeding_the_total_limit_evicts_the_oldest_connection_of_the_largest_user() {
        let budget = Budget::new(MAX);
        let greedy: Vec<_> = (0..4).map(|_| budget.open(1)).collect();
        greedy.iter().for_each(|account| account.hold(Purpose::Receiving, 20));
        let modest = budget.open(2);
        modest.hold(Purpose::Receiving, 71);
        assert_eq!(greedy.iter().map(|account| is_evicted(account)).collect::<Vec<_>>(), [true, false, false, false]);
        assert!(!is_evicted(&modest));
    }

    #[test]
    fn released_bytes_no_longer_count() {
        let budget = Budget::new(MAX);
        let account = budget.open(1);
        account.hold(Purpose::Answering, 90);
        account.hold(Purpose::Answering, 0);
        account.hold(Purpose::Receiving, 90);
        assert!(!is_evicted(&account));
        drop(account);
        assert_eq!(budget.held(), 0);
    }
}
