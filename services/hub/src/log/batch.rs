//! Content of a Raft command: consecutive log entries.

use std::fmt;

use acp_core_cdb::State;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Encoded log entries. The batch is ignored unless `first` is the next index when it is applied. So an entry can be
/// applied neither twice nor out of order, whatever happened to the previous command.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// Index of the first entry.
    pub(crate) first: u64,
    /// The encoded entries.
    pub(crate) entries: Vec<Blob>,
    /// The converted effect of entries of format 1, in place of them. Only the migration writes it, for a command that was
    /// not known to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) amendment: Option<Blob>,
}

impl Batch {
    pub(crate) fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("a number and bytes can be written")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }

    /// Returns the state after the amendment, if this batch has one.
    pub(crate) fn amend(&self, state: &State) -> Option<State> {
        let amended = acp_core_formats::one::log::amend(state, &self.amendment.as_ref()?.0);
        // Without these entries, this voter would differ from the others.
        Some(amended.expect("the migration has converted this state, and the Raft log has checksums"))
    }

    /// Applies a command to a separate state if it is the next one.
    pub(crate) fn follow(state: &mut State, command: &[u8]) {
        match Self::decode(command) {
            Ok(batch) if batch.first == state.index() + 1 => {
                if let Some(amended) = batch.amend(state) {
                    *state = amended;
                }
                for Blob(bytes) in batch.entries {
                    state.apply(&bytes);
                }
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// Bytes that are encoded as such, not as a list of numbers.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Vec<u8>);

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(BlobVisitor)
    }
}

struct BlobVisitor;

impl de::Visitor<'_> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(Blob(bytes.to_vec()))
    }

    fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Blob, E> {
        Ok(Blob(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_back_and_have_no_overhead() {
        let entries = vec![Blob(vec![200; 1_000]), Blob(Vec::new())];
        let bytes = Batch { first: 7, entries: entries.clone(), amendment: None }.encode();
        assert!(bytes.len() < 1_020, "{} bytes", bytes.len());
        let read = Batch::decode(&bytes).expect("it was written");
        assert_eq!((read.first, read.entries), (7, entries));
        assert!(Batch::decode(&bytes[1..]).is_err());
    }
}
