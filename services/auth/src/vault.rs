//! Encrypts values with the key that all controllers share (AES-256-GCM).

use acp_base::{Failure, from_hex, to_hex};
use acp_io_daemon::wall_now;
use acp_wire_model::resource::Secret;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};
use serde::{Serialize, de::DeserializeOwned};
use subtle::ConstantTimeEq as _;

use crate::app::denied;

/// Time that a user has to finish a sign-in of several steps, in milliseconds.
const TICKET_LIFETIME_MS: u64 = 10 * 60 * 1_000;

/// The key for credentials and tickets.
#[derive(Debug)]
pub(crate) struct Vault(LessSafeKey);

impl Vault {
    pub(crate) fn new(key: &Secret) -> Result<Self, Failure> {
        let key = from_hex(key.reveal()).and_then(|key| UnboundKey::new(&AES_256_GCM, &key).ok());
        key.map(LessSafeKey::new)
            .map(Self)
            .ok_or_else(|| Failure::internal("the hub has sent an invalid key for credentials"))
    }

    /// Encrypts a value. It can only be opened for the same purpose, for example the credentials of the same user.
    pub(crate) fn seal(&self, purpose: &str, value: &impl Serialize) -> Result<String, Failure> {
        let mut bytes = serde_json::to_vec(value).expect("it has text for keys");
        let nonce = random::<NONCE_LEN>()?;
        let sealed =
            self.0.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(purpose), &mut bytes);
        sealed.map_err(|error| Failure::internal(format!("cannot encrypt: {error}")))?;
        Ok(to_hex(&nonce) + &to_hex(&bytes))
    }

    /// Decrypts a value; `None` if it is damaged, or has another key or purpose.
    pub(crate) fn open<T: DeserializeOwned>(&self, purpose: &str, sealed: &str) -> Option<T> {
        let mut bytes = from_hex(sealed)?;
        let (nonce, data) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        serde_json::from_slice(
            self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(purpose), data).ok()?,
        )
        .ok()
    }

    /// Encrypts the state of a sign-in, which the client returns with its next step.
    pub(crate) fn ticket(&self, purpose: &str, value: &impl Serialize) -> Result<Secret, Failure> {
        self.seal(purpose, &(wall_now().0 + TICKET_LIFETIME_MS, value)).map(Secret::from)
    }

    /// Returns the state in a ticket.
    pub(crate) fn redeem<T: DeserializeOwned>(&self, purpose: &str, ticket: &Secret) -> Result<T, Failure> {
        let current = self.open::<(u64, T)>(purpose, ticket.reveal()).filter(|(until_ms, _)| wall_now().0 < *until_ms);
        current.map(|(_, value)| value).ok_or_else(|| denied("the sign-in took more than 10 minutes: start again"))
    }
}

/// Returns random bytes.
pub(crate) fn random<const BYTES: usize>() -> Result<[u8; BYTES], Failure> {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|error| Failure::internal(format!("no random numbers: {error}")))?;
    Ok(bytes)
}

/// Returns the SHA-256 of a text.
pub(crate) fn sha256(text: &str) -> Vec<u8> {
    digest(&SHA256, text.as_bytes()).as_ref().to_vec()
}

/// Compares two secrets in constant time.
pub(crate) fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.ct_eq(other).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_with_its_key_and_its_purpose() {
        let vault = |digit: &str| Vault::new(&digit.repeat(64).into()).expect("a key");
        let sealed = vault("a").seal("tom", &7).expect("sealed");
        assert_eq!(vault("a").open("tom", &sealed), Some(7));
        assert_eq!(vault("a").open::<u8>("anna", &sealed), None);
        assert_eq!(vault("b").open::<u8>("tom", &sealed), None);
        let expired = vault("a").seal("tom", &(wall_now().0 - 1, 7)).expect("sealed");
        assert!(vault("a").redeem::<u8>("tom", &expired.into()).is_err());
    }
}
