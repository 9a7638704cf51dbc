//! Group key of a cluster, and the subkeys that are derived from it for each process.

use std::{fmt, sync::Arc};

use acp_base::Uid;
use ring::{
    aead::{AES_256_GCM, LessSafeKey, UnboundKey},
    error::Unspecified,
    hkdf::{HKDF_SHA256, Salt},
    rand::{SecureRandom as _, SystemRandom},
};
use subtle::ConstantTimeEq as _;
use zeroize::{Zeroize as _, Zeroizing};

/// Size of the secret of a group key, in bytes.
pub const SECRET_BYTES: usize = 32;

/// Purpose of the subkey (RFC 5869, 3.2), so that the same secret gives different keys elsewhere.
const PURPOSE: &[u8] = b"acp datagram 1";

/// The cryptography library has failed, or no random numbers are available. This is a problem of the host.
#[derive(Debug, thiserror::Error)]
#[error("the cryptography library failed")]
pub struct CryptoError;

impl From<Unspecified> for CryptoError {
    fn from(_says_nothing: Unspecified) -> Self {
        Self
    }
}

/// Numbered secret that all nodes of a cluster share. Copies refer to the same memory, which is overwritten when the
/// last one is dropped.
#[derive(Clone)]
pub struct GroupKey(Arc<Inner>);

struct Inner {
    number: u32,
    secret: [u8; SECRET_BYTES],
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl GroupKey {
    /// Creates a key with this number. `secret` is overwritten, so that the caller does not keep a copy by accident.
    pub fn new(number: u32, secret: &mut [u8; SECRET_BYTES]) -> Self {
        let key = Self(Arc::new(Inner { number, secret: *secret }));
        secret.zeroize();
        key
    }

    /// Generates a new key with this number.
    ///
    /// # Errors
    /// Fails if no random numbers are available.
    pub fn generate(number: u32) -> Result<Self, CryptoError> {
        let mut secret = [0; SECRET_BYTES];
        SystemRandom::new().fill(&mut secret)?;
        Ok(Self::new(number, &mut secret))
    }

    /// Returns the number of the key. It increases with each rotation.
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// Returns the secret. Give it only to members, over mutual TLS.
    pub fn expose(&self) -> &[u8; SECRET_BYTES] {
        &self.0.secret
    }

    /// Compares the secrets of two keys in constant time.
    pub fn has_secret_of(&self, other: &Self) -> bool {
        self.0.secret.ct_eq(&other.0.secret).into()
    }

    /// Derives the key of one process of a node: HKDF-SHA256 of the secret, with the identity of the process as salt.
    pub(crate) fn subkey(&self, of: &Process) -> Result<LessSafeKey, CryptoError> {
        let mut okm = Zeroizing::new([0; SECRET_BYTES]);
        let whose = of.to_bytes();
        let prk = Salt::new(HKDF_SHA256, &whose).extract(&self.0.secret);
        prk.expand(&[PURPOSE], HKDF_SHA256)?.fill(okm.as_mut())?;
        Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, okm.as_ref())?))
    }
}

impl fmt::Debug for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupKey").field("number", &self.0.number).finish_non_exhaustive()
    }
}

/// Identifies one run of a node's process: its incarnation, followed by a random number. A later run has a greater
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(u128);

impl RunId {
    /// Creates a new value. The random half distinguishes runs with the same incarnation, which happens when a node was
    /// copied.
    pub(crate) fn begin(incarnation: u64) -> Result<Self, CryptoError> {
        let mut random = [0; 8];
        SystemRandom::new().fill(&mut random)?;
        Ok(Self::of(incarnation, u64::from_be_bytes(random)))
    }

    pub(crate) const fn of(incarnation: u64, random: u64) -> Self {
        Self((incarnation as u128) << 64 | random as u128)
    }

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    pub(crate) const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }
}

/// Identity of a sender: one run of one node of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) cluster: Uid,
    pub(crate) node: Uid,
    pub(crate) life: RunId,
}

impl Process {
    /// Encodes the identity. All parts have a fixed width, so that different processes have different bytes.
    fn to_bytes(self) -> [u8; 48] {
        let mut bytes = [0; 48];
        bytes[..16].copy_from_slice(&self.life.to_bytes());
        bytes[16..32].copy_from_slice(&self.cluster.as_u128().to_be_bytes());
        bytes[32..].copy_from_slice(&self.node.as_u128().to_be_bytes());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_redacts_its_secret_and_zeroes_the_input() {
        let mut secret = [0xa5; SECRET_BYTES];
        let key = GroupKey::new(7, &mut secret);
        assert_eq!(secret, [0; SECRET_BYTES]);
        assert_eq!(key.expose(), &[0xa5; SECRET_BYTES]);
        assert_eq!(format!("{key:?}"), "GroupKey { number: 7, .. }");
    }

    #[test]
    fn a_later_run_id_is_greater_regardless_of_its_random_part() {
        assert!(RunId::of(8, 0) > RunId::of(7, u64::MAX));
        assert_eq!(RunId::from_bytes(RunId::of(3, 4).to_bytes()), RunId::of(3, 4));
        assert_ne!(RunId::begin(5).expect("random"), RunId::begin(5).expect("random"));
    }
}
