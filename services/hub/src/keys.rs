//! Keys that encrypt the datagrams of this cluster: the stored keys, the one used for encryption, and when a new one is
//! due. The leader creates them. Other hubs store them, so that the next leader continues with the same keys.
//!
//! Not part of this module: requests between hubs (`handlers/keys.rs`), and the encryption itself (`acp_io_datagram`).
//!
//! **Invariants**: secrets are in memory only, never in the log, a snapshot, a file or a log message. The number of a
//! new key is higher than those of all keys known at that time. After a member is removed, the keys that it knows are
//! distributed only until the next key is used for encryption.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{BootInstant, Uid, from_hex, to_hex};
use acp_io_datagram::{CryptoError, GroupKey};
use acp_wire_api::hub::{SyncKey, SyncKeysReply};
use serde::{Deserialize, Serialize};

/// Maximum time to wait until all members that are online have reported the new key. After that, it is used for
/// encryption. Members ask for keys every few seconds, and a member that does not ask must not delay the rotation after
/// a removal.
pub(crate) const SEAL_AFTER: Duration = Duration::from_secs(5);

/// Maximum time for which a key is the newest. Daily rotation limits what an attacker can decrypt with a key from a
/// node's memory, and costs each node one call.
pub(crate) const LIFETIME: Duration = Duration::from_secs(86_400);

/// Number of valid keys: the newest and the previous one.
const KEYS_MAX: usize = 2;

/// Maximum key number derived from the log's index. Beyond that, each new key gets the next number, and the remaining
/// numbers are sufficient for all removals and days.
const INDEX_MAX: u32 = 1 << 31;

/// Maximum difference between a key number that a member reports and the newest one known here. If all hubs have lost
/// the keys, the number of a member is accepted, but no member can use up all numbers.
const NUMBER_LEAP_MAX: u32 = 1 << 20;

/// Keys that one hub sends to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyBundle {
    /// Epoch of the keys.
    pub(crate) epoch: String,
    /// The keys, the newest first. Empty if this hub has none.
    pub(crate) keys: Vec<SyncKey>,
    /// Number of the key used for encryption.
    pub(crate) seal: u32,
    /// Age of the newest key in milliseconds.
    pub(crate) age_ms: u64,
    /// Members that had been removed when the newest key was created.
    pub(crate) removed: BTreeSet<Uid>,
    /// Whether the previous key becomes invalid as soon as the newest is used for encryption.
    pub(crate) retires: bool,
}

impl KeyBundle {
    /// Converts the keys to the reply for a member.
    pub(crate) fn reply(self) -> SyncKeysReply {
        SyncKeysReply { keys: self.keys, seal: self.seal, epoch: self.epoch }
    }

    fn newest(&self) -> Option<u32> {
        self.keys.first().map(|key| key.number)
    }
}

/// State of the cluster, as the leader knows it.
#[derive(Clone, Debug)]
pub(crate) struct View {
    /// Position of the log. It increases with every entry and every election.
    pub(crate) index: u64,
    pub(crate) members: BTreeSet<Uid>,
    /// Members that were removed and have not returned.
    pub(crate) removed: BTreeSet<Uid>,
    pub(crate) online: BTreeSet<Uid>,
}

/// Executed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// A key was created, with the reason.
    Made(u32, &'static str),
    /// The newest key is now used for encryption.
    Sealed(u32),
}

/// Keys of one epoch.
#[derive(Debug)]
pub(crate) struct Keys {
    epoch: String,
    /// The newest key first.
    keys: Vec<GroupKey>,
    seal: u32,
    /// Time at which the newest key was created.
    made: BootInstant,
    removed: BTreeSet<Uid>,
    retires: bool,
    /// On the leader: number of the newest key that each member has reported.
    installed: BTreeMap<Uid, u32>,
}

impl Keys {
    /// Creates an empty set of keys.
    pub(crate) fn new(now: BootInstant) -> Self {
        let (keys, removed, installed) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
        Self { epoch: String::new(), keys, seal: 0, made: now, removed, retires: false, installed }
    }

    /// Sets the current epoch. Keys of other epochs are deleted.
    pub(crate) fn enter(&mut self, epoch: &str, now: BootInstant) {
        if self.epoch != epoch {
            *self = Self { epoch: epoch.to_owned(), ..Self::new(now) };
        }
    }

    #[cfg(test)]
    pub(crate) const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the keys for other hubs.
    pub(crate) fn kept(&self, now: BootInstant) -> KeyBundle {
        let told = |key: &GroupKey| SyncKey { number: key.number(), secret: to_hex(key.expose()) };
        KeyBundle {
            epoch: self.epoch.clone(),
            keys: self.keys.iter().map(told).collect(),
            seal: self.seal,
            age_ms: u64::try_from(now.since(self.made).as_millis()).unwrap_or(u64::MAX),
            removed: self.removed.clone(),
            retires: self.retires,
        }
    }

    /// Accepts the keys of the leader. Invalid keys and keys of another epoch are ignored.
    pub(crate) fn follow(&mut self, kept: &KeyBundle, now: BootInstant) {
        let keys: Option<Vec<GroupKey>> = kept.keys.iter().take(KEYS_MAX).map(read).collect();
        let Some(keys) = keys.filter(|keys| kept.epoch == self.epoch && !keys.is_empty()) else { return };
        let age = Duration::from_millis(kept.age_ms).min(LIFETIME);
        let made = now.as_nanos().saturating_sub(u64::try_from(age.as_nanos()).unwrap_or(u64::MAX));
        (self.keys, self.seal, self.made) = (keys, kept.seal, BootInstant::from_nanos(made));
        (self.removed, self.retires) = (kept.removed.clone(), kept.retires);
    }

    /// On a new leader: continues with the newest keys of any voter, or its own.
    pub(crate) fn succeed(&mut self, others: &[KeyBundle], now: BootInstant) {
        self.installed.clear();
        let newest = others.iter().filter(|kept| kept.epoch == self.epoch).max_by_key(|kept| kept.newest());
        if let Some(kept) = newest.filter(|kept| kept.newest() > self.keys.first().map(GroupKey::number)) {
            self.follow(kept, now);
        }
    }

    /// On the leader: records the key that a member has. Returns whether this is new.
    pub(crate) fn installed(&mut self, member: Uid, number: u32) -> bool {
        self.installed.insert(member, number) != Some(number)
    }

    /// On the leader: returns the reason why a new key is due, if it is.
    pub(crate) fn due(&self, now: BootInstant, view: &View) -> Option<&'static str> {
        if self.keys.is_empty() {
            Some("there is none")
        } else if view.removed.iter().any(|node| !self.removed.contains(node)) {
            Some("a member was removed")
        } else if now.since(self.made) >= SEAL_AFTER && self.known_elsewhere().is_some() {
            Some("a member has one that no hub knows")
        } else if now.since(self.made) >= LIFETIME {
            Some("the last one is a day old")
        } else {
            None
        }
    }

    /// On the leader: creates a key if one is due, or starts to use the newest key if it is time.
    pub(crate) fn step(&mut self, now: BootInstant, view: &View) -> Result<Option<Step>, CryptoError> {
        // A member that was removed, returned and is removed again knows the keys that were created in between.
        self.removed.retain(|node| view.removed.contains(node));
        self.installed.retain(|member, _number| view.members.contains(member));
        if let Some(reason) = self.due(now, view) {
            let was_removed = view.removed.iter().any(|node| !self.removed.contains(node));
            let number = self.make(view.index)?;
            self.retires = self.keys.len() > 1 && (self.retires || was_removed);
            (self.made, self.removed) = (now, view.removed.clone());
            return Ok(Some(Step::Made(number, reason)));
        }
        Ok(self.activate(now, view).map(Step::Sealed))
    }

    /// Returns the newest key number that a member has but no hub knows. It was created by a leader that failed before
    /// any other hub received it.
    fn known_elsewhere(&self) -> Option<u32> {
        let newest = self.keys.first().map_or(0, GroupKey::number);
        let is_believed = |number: &u32| *number > newest && *number - newest < NUMBER_LEAP_MAX;
        self.installed.values().copied().filter(is_believed).max()
    }

    fn make(&mut self, index: u64) -> Result<u32, CryptoError> {
        let newest = self.keys.first().map_or(0, GroupKey::number);
        let by_index = u32::try_from(index).unwrap_or(INDEX_MAX).min(INDEX_MAX);
        let above = [newest, self.known_elsewhere().unwrap_or(0)].map(|number| number.saturating_add(1));
        let number = above.into_iter().fold(by_index, u32::max);
        self.keys.insert(0, GroupKey::generate(number)?);
        self.keys.truncate(KEYS_MAX);
        // If the current key was dropped, encryption continues with the one before the newest, which most members have.
        self.seal = self.keys.last().map_or(number, GroupKey::number);
        Ok(number)
    }

    fn activate(&mut self, now: BootInstant, view: &View) -> Option<u32> {
        let newest = self.keys.first()?.number();
        let has_it = |member: &Uid| self.installed.get(member).is_some_and(|number| *number >= newest);
        let is_time = now.since(self.made) >= SEAL_AFTER || view.online.iter().all(has_it);
        if self.seal == newest || !is_time {
            return None;
        }
        self.seal = newest;
        if std::mem::take(&mut self.retires) {
            self.keys.truncate(1);
        }
        Some(newest)
    }

    /// On the leader: returns when [`Self::step`] is due, even without news.
    pub(crate) fn deadline(&self) -> BootInstant {
        let newest = self.keys.first().map(GroupKey::number);
        self.made + if newest.is_some_and(|newest| newest != self.seal) { SEAL_AFTER } else { LIFETIME }
    }
}

fn read(key: &SyncKey) -> Option<GroupKey> {
    let bytes = zeroize::Zeroizing::new(from_hex(&key.secret)?);
    let mut secret = <[u8; 32]>::try_from(bytes.as_slice()).ok()?;
    Some(GroupKey::new(key.number, &mut secret))
}

#[cfg(test)]
mod tests;
