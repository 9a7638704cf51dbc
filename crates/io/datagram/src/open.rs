//! Decrypts received datagrams, or rejects them with a reason.

use std::net::SocketAddr;

use acp_base::{BootInstant, Uid};
use ring::aead::{Aad, LessSafeKey};

use crate::{
    Identity, KeyRing, Refusal,
    header::{ClusterTag, Header, cluster_tag},
    key::{CryptoError, Process},
    limits::HEADER_BYTES,
    path::{Channel, Path},
    refusal::Refusals,
    senders::Senders,
};

/// A received datagram.
#[derive(Debug)]
pub struct Arrival<'a> {
    /// Content of the datagram. It is decrypted in place, and cannot be used afterwards.
    pub bytes: &'a mut [u8],
    /// Source address of the datagram. Use it only for logs, because it may be forged.
    pub from: SocketAddr,
    /// Kind of the socket that has received the datagram.
    pub path: Path,
}

/// A datagram from a member of the cluster that was not received before.
#[derive(Debug, PartialEq, Eq)]
pub struct VerifiedDatagram<'a> {
    /// Sender of the datagram. Every owner of the group key could have written this ID.
    pub sender: Uid,
    /// Channel for which the datagram is intended.
    pub channel: Channel,
    /// Path on which the datagram was sent and received.
    pub path: Path,
    /// Decrypted payload.
    pub payload: &'a [u8],
}

/// Decrypts datagrams for one node.
///
/// **Invariants**: a datagram is accepted at most once, and only if it is from the newest known run of its sender. All
/// others are counted by reason and change nothing else.
#[derive(Debug)]
pub struct Opener {
    identity: Identity,
    tag: ClusterTag,
    ring: KeyRing,
    senders: Senders,
    refusals: Refusals,
    opened: metrics::Counter,
}

impl Opener {
    /// Creates an opener that does not know any senders yet.
    pub fn new(identity: Identity, ring: KeyRing) -> Self {
        Self {
            identity,
            tag: cluster_tag(identity.cluster),
            ring,
            senders: Senders::default(),
            refusals: Refusals::default(),
            opened: metrics::counter!("acp_datagrams_opened_total"),
        }
    }

    /// Replaces the keys.
    pub fn rekey(&mut self, ring: &KeyRing) {
        self.ring = ring.clone();
        self.senders.rekey(ring);
    }

    /// Removes a sender that is no longer a member.
    pub fn forget(&mut self, sender: Uid) {
        self.senders.forget(sender);
    }

    /// Returns the number of datagrams that were rejected for this reason.
    pub const fn refused(&self, refusal: Refusal) -> u64 {
        self.refusals.count(refusal)
    }

    /// Returns the number of remembered senders.
    pub fn senders(&self) -> usize {
        self.senders.count()
    }

    /// Decrypts a datagram.
    ///
    /// # Errors
    /// The reason for which the datagram was rejected. Rejections are counted and, with a rate limit, logged. The
    /// caller does not need to do anything.
    pub fn open<'a>(&mut self, now: BootInstant, arrival: Arrival<'a>) -> Result<VerifiedDatagram<'a>, Refusal> {
        let Arrival { bytes, from, path } = arrival;
        let header = match Header::read(bytes, &self.tag, path) {
            Ok(header) => header,
            Err(refusal) => {
                self.refusals.note(now, refusal, None, from);
                return Err(refusal);
            }
        };
        match self.open_from(now, &header, bytes) {
            Ok(payload) => {
                self.opened.increment(1);
                Ok(VerifiedDatagram { sender: header.sender, channel: header.channel, path, payload })
            }
            Err(refusal) => {
                self.refusals.note(now, refusal, Some(header.sender), from);
                Err(refusal)
            }
        }
    }

    fn open_from<'a>(&mut self, now: BootInstant, header: &Header, bytes: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
        if header.sender == self.identity.node {
            return Err(Refusal::Own);
        }
        let key = self.ring.find(header.key)?;
        let known = self.senders.check(header)?;
        if let Some(subkey) = known.and_then(|sender| sender.subkey(header.key)) {
            let payload = unseal(subkey, header, bytes)?;
            self.senders.remember(now, header, None);
            return Ok(payload);
        }
        let process = Process { cluster: self.identity.cluster, node: header.sender, life: header.life };
        // If cryptography fails, no datagram can be authenticated.
        let subkey = key.subkey(&process).map_err(|CryptoError| Refusal::Forged)?;
        let payload = unseal(&subkey, header, bytes)?;
        self.senders.remember(now, header, Some(subkey));
        Ok(payload)
    }
}

fn unseal<'a>(subkey: &LessSafeKey, header: &Header, bytes: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
    let (head, sealed) = bytes.split_at_mut(HEADER_BYTES);
    let opened = subkey.open_in_place(header.nonce(), Aad::from(&*head), sealed);
    opened.map(|payload| &*payload).map_err(|_says_nothing| Refusal::Forged)
}

#[cfg(test)]
mod tests;
