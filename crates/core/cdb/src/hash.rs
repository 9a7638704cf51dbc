//! Hash chain of the log: each hash covers an entry and all entries before it.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// An element of the hash chain: the SHA-256 hash of the previous element and the entry's bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hash([u8; 32]);

impl Hash {
    /// Start of the chain, before the first entry.
    pub const ZERO: Self = Self([0; 32]);

    /// Creates a hash from its bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the 32 bytes.
    pub const fn bytes(self) -> [u8; 32] {
        self.0
    }

    /// Returns the next element of the chain, for the entry with these bytes.
    #[must_use]
    pub fn link(self, entry: &[u8]) -> Self {
        Self(Sha256::new().chain_update(self.0).chain_update(entry).finalize().into())
    }
}

impl fmt::Display for Hash {
    /// Writes 64 hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chained_hash_depends_on_all_previous_entries() {
        let ab = Hash::ZERO.link(b"a").link(b"b");
        assert_ne!(ab, Hash::ZERO.link(b"b").link(b"a"));
        assert_eq!(ab, Hash::ZERO.link(b"a").link(b"b"));
        assert_eq!(
            Hash::ZERO.link(b"").to_string(),
            "66687aadf862bd776c8fc18b8e9f8e20089714856ee233b3902a591d0d5f2925"
        );
    }
}
