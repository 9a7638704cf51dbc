//! Stores the state of each known sender: its newest run, its used counters and its subkeys.
//!
//! **Invariant**: only authentic datagrams change this state, and the run of a sender never goes back. So nobody
//! without a key can add a run or remove one, and recorded datagrams of earlier runs are rejected.

use std::collections::BTreeMap;

use acp_base::{BootInstant, Uid};
use ring::aead::LessSafeKey;

use crate::{KeyRing, Refusal, header::Header, key::RunId, limits::SENDERS_MAX, path::Path, window::Window};

/// State of one sender.
#[derive(Debug)]
pub(crate) struct Sender {
    life: RunId,
    /// Each path has its own replay window, because the two sockets are read separately. Otherwise, datagrams from a
    /// full multicast queue would look too old next to those from an empty unicast queue.
    multicast: Window,
    unicast: Window,
    /// Subkeys of this sender for the keys in the ring, at most two.
    subkeys: Vec<(u32, LessSafeKey)>,
    heard_at: BootInstant,
}

impl Sender {
    const fn window(&mut self, path: Path) -> &mut Window {
        match path {
            Path::Multicast => &mut self.multicast,
            Path::Unicast => &mut self.unicast,
        }
    }

    /// Returns the subkey for this group key, if it was used before.
    pub(crate) fn subkey(&self, number: u32) -> Option<&LessSafeKey> {
        self.subkeys.iter().find(|(known, _)| *known == number).map(|(_, subkey)| subkey)
    }
}

/// All known senders.
#[derive(Debug, Default)]
pub(crate) struct Senders(BTreeMap<Uid, Sender>);

impl Senders {
    /// Returns the state of the run in the header. Fails if the datagram was already received, or if its run is
    /// outdated.
    pub(crate) fn check(&mut self, header: &Header) -> Result<Option<&Sender>, Refusal> {
        match self.0.get_mut(&header.sender) {
            Some(sender) if header.life < sender.life => Err(Refusal::Superseded),
            Some(sender) if header.life == sender.life => {
                sender.window(header.path).check(header.counter)?;
                Ok(Some(sender))
            }
            Some(_) | None => Ok(None),
        }
    }

    /// Records an authentic datagram, and its subkey if it is new.
    pub(crate) fn remember(&mut self, now: BootInstant, header: &Header, subkey: Option<LessSafeKey>) {
        if !self.0.contains_key(&header.sender) {
            self.make_room();
        }
        let begin = || Sender {
            life: header.life,
            multicast: Window::default(),
            unicast: Window::default(),
            subkeys: Vec::new(),
            heard_at: now,
        };
        let sender = self.0.entry(header.sender).or_insert_with(begin);
        if sender.life < header.life {
            *sender = begin();
        }
        sender.window(header.path).mark(header.counter);
        sender.subkeys.extend(subkey.map(|subkey| (header.key, subkey)));
        sender.heard_at = now;
    }

    /// Removes the subkeys of invalid keys, and senders without any subkeys left. Their datagrams can no longer be
    /// replayed. A run that was invented with a stolen key ends here too.
    pub(crate) fn rekey(&mut self, ring: &KeyRing) {
        self.0.retain(|_, sender| {
            sender.subkeys.retain(|(number, _)| ring.holds(*number));
            !sender.subkeys.is_empty()
        });
    }

    pub(crate) fn forget(&mut self, sender: Uid) {
        self.0.remove(&sender);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    fn make_room(&mut self) {
        if self.0.len() < SENDERS_MAX {
            return;
        }
        let silent = self.0.iter().min_by_key(|(_, sender)| sender.heard_at).map(|(uid, _)| *uid);
        if let Some(silent) = silent {
            self.0.remove(&silent);
        }
    }
}
