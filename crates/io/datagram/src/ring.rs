//! Valid group keys: the newest one and the previous one.
//!
//! A key rotation has three steps, so that no node encrypts with a key that others do not have:
//!
//! 1. Every node installs the new key, and can decrypt with it.
//! 2. When all online nodes have the new key, they activate it and encrypt with it.
//! 3. The old key is removed at the next rotation, or earlier if a node that knows it must be excluded.

use crate::{Refusal, key::GroupKey};

/// One or two group keys, and which of them is used to encrypt.
#[derive(Clone, Debug)]
pub struct KeyRing {
    newest: GroupKey,
    previous: Option<GroupKey>,
    /// Whether the newest key is used to encrypt. Always true if there is only one key.
    is_active: bool,
}

/// A key was rejected. The ring is unchanged. The error was made by the source of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// The key is older than the keys in the ring.
    #[error("key {given} is older than the newest known key, {newest}")]
    Older {
        /// Number of the rejected key.
        given: u32,
        /// Number of the newest key in the ring.
        newest: u32,
    },
    /// The ring has another secret with the same number.
    #[error("two keys have the number {0}")]
    Conflicting(u32),
}

impl KeyRing {
    /// Creates a ring with one key, which is used to encrypt.
    pub const fn new(key: GroupKey) -> Self {
        Self { newest: key, previous: None, is_active: true }
    }

    /// Adds a key for decryption, and returns whether it is new. Until [`Self::activate`] is called, the previously
    /// newest key is used to encrypt.
    ///
    /// # Errors
    /// The key is not newer than the keys in the ring.
    pub fn install(&mut self, key: GroupKey) -> Result<bool, RingError> {
        let known = [Some(&self.newest), self.previous.as_ref()].into_iter().flatten();
        if let Some(known) = known.into_iter().find(|known| known.number() == key.number()) {
            return if known.has_secret_of(&key) { Ok(false) } else { Err(RingError::Conflicting(key.number())) };
        }
        if key.number() < self.newest.number() {
            return Err(RingError::Older { given: key.number(), newest: self.newest.number() });
        }
        self.previous = Some(std::mem::replace(&mut self.newest, key));
        self.is_active = false;
        Ok(true)
    }

    /// Uses the newest key to encrypt from now on.
    pub const fn activate(&mut self) {
        self.is_active = true;
    }

    /// Removes the previous key, and uses the newest one to encrypt. Call this after a node that knows the old key was
    /// removed.
    pub fn retire_previous(&mut self) {
        self.previous = None;
        self.is_active = true;
    }

    /// Returns the key that is used to encrypt.
    pub fn sealing(&self) -> &GroupKey {
        match &self.previous {
            Some(previous) if !self.is_active => previous,
            _ => &self.newest,
        }
    }

    /// Returns the number of the newest key.
    pub fn newest(&self) -> u32 {
        self.newest.number()
    }

    /// Returns the key with this number, for decryption.
    pub(crate) fn find(&self, number: u32) -> Result<&GroupKey, Refusal> {
        match &self.previous {
            _ if number == self.newest.number() => Ok(&self.newest),
            Some(previous) if number == previous.number() => Ok(previous),
            _ if number > self.newest.number() => Err(Refusal::NewerKey),
            _ => Err(Refusal::OlderKey),
        }
    }

    /// Returns whether datagrams with this key can be decrypted.
    pub(crate) fn holds(&self, number: u32) -> bool {
        self.find(number).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> GroupKey {
        GroupKey::new(number, &mut [u8::try_from(number).expect("small"); 32])
    }

    fn ring(numbers: &[u32]) -> KeyRing {
        let mut ring = KeyRing::new(key(numbers[0]));
        for number in &numbers[1..] {
            assert_eq!(ring.install(key(*number)), Ok(true));
        }
        ring
    }

    #[test]
    fn a_new_key_decrypts_immediately_and_encrypts_after_activation() {
        let mut ring = ring(&[1, 2]);
        assert_eq!((ring.sealing().number(), ring.newest()), (1, 2));
        assert!(ring.holds(1) && ring.holds(2));
        ring.activate();
        assert_eq!(ring.sealing().number(), 2);
        assert!(ring.holds(1));
        ring.retire_previous();
        assert!(!ring.holds(1) && ring.holds(2));
    }

    #[test]
    fn two_keys_are_kept_and_others_are_reported_as_older_or_newer() {
        let ring = ring(&[1, 2, 3]);
        assert_eq!(ring.find(1).expect_err("gone"), Refusal::OlderKey);
        assert_eq!(ring.find(4).expect_err("not here yet"), Refusal::NewerKey);
        assert_eq!(ring.sealing().number(), 2, "what was sealed with is gone, and the newest is not active");
    }

    #[test]
    fn installing_a_known_older_or_conflicting_key_changes_nothing() {
        let mut ring = ring(&[4, 6]);
        assert_eq!(ring.install(key(6)), Ok(false));
        assert_eq!(ring.install(key(4)), Ok(false));
        assert_eq!(ring.install(key(5)), Err(RingError::Older { given: 5, newest: 6 }));
        assert_eq!(ring.install(GroupKey::new(6, &mut [9; 32])), Err(RingError::Conflicting(6)));
        assert_eq!(ring.install(GroupKey::new(4, &mut [9; 32])), Err(RingError::Conflicting(4)));
        assert_eq!((ring.sealing().number(), ring.newest()), (4, 6));
    }

    #[test]
    fn retiring_the_active_key_activates_the_newest() {
        let mut ring = ring(&[1, 2]);
        ring.retire_previous();
        assert_eq!(ring.sealing().number(), 2);
    }
}
