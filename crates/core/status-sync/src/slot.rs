//! Slots, their keys and their values.

use std::{fmt, sync::Arc};

use acp_base::{Uid, fnv1a};
use acp_wire_model::{Kind, object::Facet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{limits::INLINE_BYTES_MAX, random::mix};

/// One life of a node as the source of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// ID of the node.
    #[serde(rename = "n")]
    pub node: Uid,
    /// Increases with each start of the publisher. A higher incarnation replaces all slots of a lower one.
    #[serde(rename = "i")]
    pub incarnation: u64,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.incarnation)
    }
}

/// Identifies a slot of an origin.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlotKey {
    /// Kind of the object.
    #[serde(rename = "k")]
    pub kind: Kind,
    /// ID of the object.
    #[serde(rename = "u")]
    pub uid: Uid,
    /// Short name of the reporter, such as `network` for `network@<node>`; at most
    /// [`crate::limits::REPORTER_BYTES_MAX`] bytes.
    #[serde(rename = "r", serialize_with = "reporter::write", deserialize_with = "reporter::read")]
    pub reporter: Arc<str>,
    /// Facet of the slot.
    #[serde(rename = "f")]
    pub facet: Facet,
}

/// SHA-256 hash of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hash(pub [u8; 32]);

impl Hash {
    /// Computes the hash of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&acp_base::to_hex(&self.0[..8]))
    }
}

/// Value of a slot. Its content is not interpreted here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// A small value, which is part of its item.
    Inline(Arc<[u8]>),
    /// A large value, which is announced by hash and length.
    Large {
        /// Hash of the value.
        hash: Hash,
        /// Length in bytes.
        length: u32,
        /// The bytes, if they are available here.
        bytes: Option<Arc<[u8]>>,
    },
}

impl Value {
    /// Creates a value from at most [`crate::limits::VALUE_BYTES_MAX`] bytes.
    pub(crate) fn new(bytes: Arc<[u8]>) -> Self {
        if bytes.len() <= INLINE_BYTES_MAX {
            return Self::Inline(bytes);
        }
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        Self::Large { hash: Hash::of(&bytes), length, bytes: Some(bytes) }
    }

    /// Returns the bytes, if they are available here.
    pub(crate) const fn bytes(&self) -> Option<&Arc<[u8]>> {
        match self {
            Self::Inline(bytes) => Some(bytes),
            Self::Large { bytes, .. } => bytes.as_ref(),
        }
    }

    /// Returns the length in bytes, even if the bytes are not available here.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Large { length, .. } => *length as usize,
        }
    }
}

/// Number and hash of an origin's slots, updated incrementally. Comparing them tells whether two nodes hold the same
/// slots, at the same cost for any number of slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollingHash {
    /// Number of slots with a value.
    #[serde(rename = "c")]
    pub count: u64,
    /// Sum of a hash of each key with its sequence.
    #[serde(rename = "h")]
    pub hash: u64,
}

impl RollingHash {
    pub(crate) fn add(&mut self, key: &SlotKey, sequence: u64) {
        self.count += 1;
        self.hash = self.hash.wrapping_add(weight(key, sequence));
    }

    pub(crate) fn remove(&mut self, key: &SlotKey, sequence: u64) {
        self.count -= 1;
        self.hash = self.hash.wrapping_sub(weight(key, sequence));
    }
}

/// Returns a hash of the key and the sequence. It detects errors, not attacks.
fn weight(key: &SlotKey, sequence: u64) -> u64 {
    let text = key.kind.name().bytes().chain(key.reporter.bytes()).chain([key.facet as u8]);
    let bytes = key.uid.as_u128().to_be_bytes().into_iter().chain(text);
    mix(fnv1a(bytes) ^ mix(sequence))
}

/// Serialisation of reporter names.
pub(crate) mod reporter {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    use crate::limits::REPORTER_BYTES_MAX;

    pub(crate) fn write<S: Serializer>(name: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(name)
    }

    pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
        let name = <&str>::deserialize(deserializer)?;
        if name.is_empty() || name.len() > REPORTER_BYTES_MAX {
            return Err(D::Error::custom(format_args!("a reporter's name has {} bytes", name.len())));
        }
        Ok(Arc::from(name))
    }
}
