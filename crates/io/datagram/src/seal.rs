//! Encrypts the datagrams that this process sends.

use std::fmt;

use acp_base::Uid;
use ring::aead::{Aad, LessSafeKey};

use crate::{
    KeyRing,
    header::{ClusterTag, Header, cluster_tag},
    key::{CryptoError, Process, RunId},
    limits::{COUNTER_MAX, PAYLOAD_BYTES_MAX},
    path::{Channel, Path},
};

/// Identity of a node in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// ID of the cluster.
    pub cluster: Uid,
    /// ID of this node.
    pub node: Uid,
}

/// A datagram was not encrypted. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The payload is too large for one datagram. This is an error of the caller.
    #[error("{bytes} bytes do not fit into a datagram; the maximum is {PAYLOAD_BYTES_MAX}")]
    Oversized {
        /// Size of the payload in bytes.
        bytes: usize,
    },
    /// The sealer has reached the maximum number of datagrams. Create a new one.
    #[error("this process has sent {COUNTER_MAX} datagrams, the maximum for one key")]
    Exhausted,
    /// The cryptography library has failed.
    #[error(transparent)]
    Crypto(#[from] CryptoError),
}

/// Encrypts the datagrams of one run of this node.
///
/// **Invariant**: no counter is used twice with the same key. The sealer cannot be copied, and its counter continues
/// when the key changes. A new sealer counts as a new run and therefore has other keys.
pub struct Sealer {
    process: Process,
    tag: ClusterTag,
    key: u32,
    subkey: LessSafeKey,
    /// Last used counter.
    counter: u64,
    sealed: metrics::Counter,
}

impl Sealer {
    /// Creates a sealer for a new run of this node. `incarnation` must be greater than in all earlier runs, also after
    /// a crash, because receivers reject older runs.
    ///
    /// # Errors
    /// No random numbers are available.
    pub fn new(identity: Identity, incarnation: u64, ring: &KeyRing) -> Result<Self, CryptoError> {
        Self::of_life(identity, RunId::begin(incarnation)?, ring)
    }

    pub(crate) fn of_life(identity: Identity, life: RunId, ring: &KeyRing) -> Result<Self, CryptoError> {
        let process = Process { cluster: identity.cluster, node: identity.node, life };
        Ok(Self {
            process,
            tag: cluster_tag(identity.cluster),
            key: ring.sealing().number(),
            subkey: ring.sealing().subkey(&process)?,
            counter: 0,
            sealed: metrics::counter!("acp_datagrams_sealed_total"),
        })
    }

    /// Switches to the key that the ring uses to encrypt.
    ///
    /// # Errors
    /// The cryptography library has failed. The previous key stays in use.
    pub fn rekey(&mut self, ring: &KeyRing) -> Result<(), CryptoError> {
        self.subkey = ring.sealing().subkey(&self.process)?;
        self.key = ring.sealing().number();
        Ok(())
    }

    /// Encrypts one datagram into `datagram`, whose previous content is deleted. It must be sent on the path that
    /// `path` says.
    ///
    /// # Errors
    /// The payload is too large, or the counter has reached its limit.
    pub fn seal(
        &mut self,
        path: Path,
        channel: Channel,
        payload: &[u8],
        datagram: &mut Vec<u8>,
    ) -> Result<(), SealError> {
        datagram.clear();
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(SealError::Oversized { bytes: payload.len() });
        }
        let header = self.next(path, channel)?;
        let bytes = header.to_bytes();
        datagram.extend_from_slice(&bytes);
        datagram.extend_from_slice(payload);
        let sealed = &mut datagram[bytes.len()..];
        match self.subkey.seal_in_place_separate_tag(header.nonce(), Aad::from(&bytes), sealed) {
            Ok(tag) => datagram.extend_from_slice(tag.as_ref()),
            Err(error) => {
                // Make sure that a caller who ignores the error does not send unencrypted data.
                datagram.clear();
                return Err(CryptoError::from(error).into());
            }
        }
        self.sealed.increment(1);
        Ok(())
    }

    /// Returns the next header. Its counter is used up, even if encryption fails.
    fn next(&mut self, path: Path, channel: Channel) -> Result<Header, SealError> {
        if self.counter >= COUNTER_MAX {
            return Err(SealError::Exhausted);
        }
        self.counter += 1;
        Ok(Header {
            cluster: self.tag,
            key: self.key,
            sender: self.process.node,
            life: self.process.life,
            counter: self.counter,
            path,
            channel,
        })
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Sealer");
        shown.field("process", &self.process).field("key", &self.key).field("counter", &self.counter);
        shown.finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
