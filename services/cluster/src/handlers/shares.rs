//! Quotas per user for open watches, lists and log entries, so that one user cannot use up those of the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::{Caller, Full, Permit, Quota};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep_until},
};

use super::writers::is_limited;

/// Maximum number of open watches and log streams. Each service, console and browser of a node needs a few.
const WATCHES_MAX: usize = 1_024;
/// Number of watches reserved for root, the daemons and admins.
const WATCHES_RESERVED: usize = 256;
/// Maximum number of watches of any other user.
const WATCHES_PER_STRANGER_MAX: usize = 128;
/// Maximum number of lists that are being sent to one user. Further ones wait. Each list holds references to up to
/// 100,000 objects until its last batch is read, which takes some megabytes.
const LISTINGS_PER_USER_MAX: usize = 16;
/// Maximum number of lists at an earlier index that are being sent to one user. Each holds its own state, which may be
/// as large as the replica.
const PAST_LISTINGS_PER_USER_MAX: usize = 1;

/// Interval of the log entries of a user who is no admin: 20 a second on each node.
const ENTRY_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a user can save up entries.
const ENTRY_BURST: Duration = Duration::from_secs(5);
/// Maximum time that an entry waits for its turn.
const ENTRY_WAIT_MAX: Duration = Duration::from_secs(5);

/// The owner of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// A user of this host.
    Local(u32),
    /// A user of the cluster, or a key without one.
    User(Uid),
}

impl Owner {
    fn of(caller: &Caller) -> Self {
        let user = caller.principal().filter(|principal| principal.scope.is_some()).and_then(|it| it.user.or(it.uid));
        user.map_or(Self::Local(caller.uid), Self::User)
    }
}

/// Quotas of all users.
#[derive(Debug)]
pub(crate) struct Shares {
    users: Mutex<BTreeMap<Owner, Weak<Share>>>,
    watches: Quota<Owner>,
    /// Time of the next turn of each user's entries.
    turns: Mutex<BTreeMap<Owner, Instant>>,
}

impl Default for Shares {
    fn default() -> Self {
        Self { users: Mutex::default(), watches: Quota::measured("acp_cluster_watches"), turns: Mutex::default() }
    }
}

/// Open lists of one user.
#[derive(Debug)]
pub(super) struct Share {
    listings: Semaphore,
    past_listings: Semaphore,
}

impl Share {
    /// Waits until this user may have one more list.
    pub(super) async fn listing(&self) -> Result<SemaphorePermit<'_>, Failure> {
        self.listings.acquire().await.map_err(|_closed| Failure::internal("the semaphore is closed"))
    }

    /// Waits until this user may have one more list at an earlier index.
    pub(super) async fn past_listing(&self) -> Result<SemaphorePermit<'_>, Failure> {
        self.past_listings.acquire().await.map_err(|_closed| Failure::internal("the semaphore is closed"))
    }
}

impl Shares {
    /// Returns the number of open watches.
    pub(super) fn watches(&self) -> usize {
        self.watches.count()
    }

    /// Returns the quota of the caller's user.
    pub(super) fn of(&self, caller: &Caller) -> Arc<Share> {
        let mut users = self.users.lock();
        if let Some(share) = users.get(&Owner::of(caller)).and_then(Weak::upgrade) {
            return share;
        }
        users.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Share {
            listings: Semaphore::new(LISTINGS_PER_USER_MAX),
            past_listings: Semaphore::new(PAST_LISTINGS_PER_USER_MAX),
        });
        users.insert(Owner::of(caller), Arc::downgrade(&share));
        share
    }

    /// Waits until this caller may write one more entry. Every node stores the whole log.
    pub(super) async fn pace_entry(&self, caller: &Caller) -> Result<(), Failure> {
        if is_limited(caller) {
            sleep_until(self.next_turn(Owner::of(caller), Instant::now())?).await;
        }
        Ok(())
    }

    fn next_turn(&self, owner: Owner, now: Instant) -> Result<Instant, Failure> {
        let (mut turns, earliest) = (self.turns.lock(), now.checked_sub(ENTRY_BURST).unwrap_or(now));
        turns.retain(|_owner, turn| *turn > earliest);
        let turn = turns.get(&owner).copied().unwrap_or(earliest);
        if turn > now + ENTRY_WAIT_MAX {
            let text = "your user makes more than 20 changes a second, which is the limit; make fewer at the same time";
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        turns.insert(owner, turn + ENTRY_INTERVAL);
        Ok(turn)
    }

    /// Counts one more watch of this caller, or rejects it.
    pub(super) fn open_watch(&self, caller: &Caller) -> Result<OpenWatch, Failure> {
        let owner = Owner::of(caller);
        let (own_max, max) = match owner {
            Owner::Local(uid) if uid == 0 || caller.daemon().is_some() => (WATCHES_MAX, WATCHES_MAX),
            Owner::User(_) if !is_limited(caller) => (WATCHES_PER_STRANGER_MAX, WATCHES_MAX),
            Owner::Local(_) | Owner::User(_) => (WATCHES_PER_STRANGER_MAX, WATCHES_MAX - WATCHES_RESERVED),
        };
        let permit = self.watches.take(owner, own_max, max).map_err(|full| {
            let (max, whose) = match (full, owner) {
                (Full::Owner(max), Owner::Local(uid)) => (max, format!(" of uid {uid}")),
                (Full::Owner(max), Owner::User(_)) => (max, " of your user".to_owned()),
                (Full::Total(max), _) => (max, String::new()),
            };
            let text = format!("{max} watches{whose} are open, which is the limit; close some");
            Failure::new(Code::ResourceExhausted, text)
        })?;
        Ok(OpenWatch { _permit: permit, share: self.of(caller) })
    }
}

/// Counts a watch while it is open.
#[derive(Debug)]
pub(super) struct OpenWatch {
    _permit: Permit<Owner>,
    share: Arc<Share>,
}

impl OpenWatch {
    /// Returns the quota of the watch's user.
    pub(super) fn share(&self) -> &Share {
        &self.share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_entries_delays_only_its_user() {
        let (shares, now) = (Shares::default(), Instant::now() + ENTRY_BURST);
        let [flood, other] = [1, 2].map(|number| Owner::User(Uid::from_u128(number)));
        let turns: Vec<Instant> = (0..1_000).map_while(|_| shares.next_turn(flood, now).ok()).collect();
        assert_eq!((turns.len(), turns.iter().filter(|turn| **turn < now).count()), (201, 100));
        assert!(shares.next_turn(other, now).expect("not delayed") <= now);
        assert!(shares.next_turn(flood, now + ENTRY_INTERVAL).is_ok());
    }
}
