//! Signatures of ACP's Debian packages.
//!
//! A package is an `ar` archive. The signature is its last member, `_acp-signature`, which dpkg and apt ignore. It
//! contains an Ed25519 signature in hexadecimal digits, for the text `acp package ` followed by the SHA-256 of everything
//! before the member, in hexadecimal digits too.

use std::{
    fs::File,
    io::{self, Read},
};

use acp_base::to_hex;
use sha2::{Digest as _, Sha256};

use crate::is_signed_by;

/// Name of the member, at the start of its header.
const MEMBER: &[u8] = b"_acp-signature";

/// Length of the header of a member, and of the signature.
const HEADER_BYTES: usize = 60;
const SIGNATURE_BYTES: usize = 128;

/// Returns the SHA-256 of everything that a reader delivers, in hexadecimal digits.
pub fn sha256(mut reader: impl Read) -> io::Result<String> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 64 << 10]);
    loop {
        match reader.read(&mut buffer)? {
            0 => return Ok(to_hex(&hash.finalize())),
            length => hash.update(&buffer[..length]),
        }
    }
}

/// Returns whether one of these public keys has signed a package. The file is read from its current position, which must
/// be its start.
pub fn is_package_signed_by<'a>(keys: impl IntoIterator<Item = &'a str>, mut package: &File) -> io::Result<bool> {
    let mut member = [0; HEADER_BYTES + SIGNATURE_BYTES];
    let Some(signed_bytes) = package.metadata()?.len().checked_sub(member.len() as u64) else { return Ok(false) };
    let message = format!("acp package {}", sha256(package.take(signed_bytes))?);
    package.read_exact(&mut member)?;
    let signature = String::from_utf8_lossy(&member[HEADER_BYTES..]);
    Ok(member.starts_with(MEMBER) && keys.into_iter().any(|key| is_signed_by(key, message.as_bytes(), &signature)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CheckpointKey;

    #[test]
    fn a_package_is_accepted_only_unchanged_and_from_a_known_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let key = |name: &str| CheckpointKey::ensure(&directory.path().join(name)).expect("a key");
        let (ours, theirs, content) = (key("ours"), key("theirs"), "!<arch>\ncontent.");
        let message = format!("acp package {}", sha256(content.as_bytes()).expect("read"));
        let package = format!("{content}{:60}{}", "_acp-signature", ours.sign(message.as_bytes()).expect("signed"));
        let is_accepted = |keys: &[&CheckpointKey], package: &str| {
            let (path, keys) =
                (directory.path().join("a.deb"), keys.iter().map(|key| key.public()).collect::<Vec<_>>());
            std::fs::write(&path, package).expect("written");
            is_package_signed_by(keys.iter().map(String::as_str), &File::open(path).expect("opened")).expect("read")
        };
        assert!(is_accepted(&[&theirs, &ours], &package));
        assert!(!is_accepted(&[&theirs], &package) && !is_accepted(&[], &package));
        for changed in
            [package.replace("content", "Content"), format!("{package}\n"), content.to_owned(), String::new()]
        {
            assert!(!is_accepted(&[&ours], &changed), "{changed:?}");
        }
    }
}
