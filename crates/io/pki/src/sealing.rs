//! Encrypts data with a key of 32 bytes (AES-256-GCM). The nonce comes first.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// Encrypts data for one purpose. Returns `None` for a key of another size, or without random numbers.
pub fn seal(key: &[u8], purpose: &str, mut data: Vec<u8>) -> Option<Vec<u8>> {
    let nonce = crate::random::<NONCE_LEN>().ok()?;
    cipher(key)?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(purpose), &mut data).ok()?;
    Some([&nonce[..], &data].concat())
}

/// Decrypts data. Returns `None` if the key or the purpose differs, or the data has changed.
pub fn unseal(key: &[u8], purpose: &str, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
    let (nonce, data) = sealed.split_first_chunk_mut::<NONCE_LEN>()?;
    cipher(key)?
        .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(purpose), data)
        .ok()
        .map(|plain| plain.to_vec())
}
