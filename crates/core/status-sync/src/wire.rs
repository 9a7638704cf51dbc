//! Messages of slot replication: MessagePack maps with short keys, one message in each datagram.
//!
//! Encryption is handled elsewhere. A received message comes from a node with the group key, but may still be invalid.
//!
//! **Invariant**: decoding never fails unexpectedly, uses memory in proportion to the message, and only returns
//! messages that follow the rules in the documentation of their fields. Unknown fields of newer versions are ignored.
//! Messages with an unknown feature level are rejected with that reason.

mod blob;
mod rules;

use std::{sync::Arc, time::Duration};

use acp_base::{EpochId, Uid};
use serde::{Deserialize, Serialize};

use crate::{
    limits::{DEPTH_MAX, MESSAGE_BYTES_MAX},
    slot::reporter,
};
pub use crate::{
    ranges::Range,
    slot::{Hash, Origin, RollingHash, SlotKey},
};
pub use blob::Blob;

/// Newest feature level that this version can read.
pub const FEATURE_LEVEL: u16 = 1;

/// Header of every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Feature level that the receiver needs.
    #[serde(rename = "l")]
    pub level: u16,
    /// Epoch of the sender. Messages of other epochs are rejected.
    #[serde(rename = "e", with = "blob::epoch")]
    pub epoch: EpochId,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Feature level and epoch.
    #[serde(rename = "h")]
    pub header: Header,
    /// Content of the message.
    #[serde(rename = "b")]
    pub body: Body,
}

/// Content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Slots of an origin.
    #[serde(rename = "d")]
    Delta(Delta),
    /// Position of the sender's own slots.
    #[serde(rename = "g")]
    Digest(Digest),
    /// Sequences of an origin that the sender lacks.
    #[serde(rename = "n")]
    Nack(Nack),
    /// Positions of the sender for a page of origins. The answer consists of relayed deltas.
    #[serde(rename = "s")]
    Summary(Summary),
    /// Request for parts of a large value.
    #[serde(rename = "f")]
    Fetch(Fetch),
    /// A part of a large value.
    #[serde(rename = "p")]
    Part(Part),
    /// Positions of origins in other domains, from a relay: the origins' digests without measurements. At most
    /// [`crate::limits::DIGESTS_MAX`].
    #[serde(rename = "r", deserialize_with = "blob::few")]
    Digests(Vec<Digest>),
}

/// All slots of the origin with the sequences `first` to `last`, as known to the sender when the origin's newest
/// sequence was `newest`. A sequence without an item is void: its slot has a newer sequence or, only up to `horizon`,
/// its tombstone may have been deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// Origin of the slots.
    #[serde(rename = "o")]
    pub origin: Origin,
    /// Whether the sender is not the origin.
    #[serde(rename = "r")]
    pub relayed: bool,
    /// Newest known sequence, at least `last`.
    #[serde(rename = "n")]
    pub newest: u64,
    /// Horizon, at most `newest`.
    #[serde(rename = "z")]
    pub horizon: u64,
    /// First sequence, at least 1.
    #[serde(rename = "a")]
    pub first: u64,
    /// Last sequence, at least `first`.
    #[serde(rename = "b")]
    pub last: u64,
    /// Items, sorted by sequence.
    #[serde(rename = "i", deserialize_with = "blob::few")]
    pub items: Vec<Item>,
}

/// One slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Sequence of the change.
    #[serde(rename = "s")]
    pub sequence: u64,
    /// Age when the message was sent, in milliseconds.
    #[serde(rename = "a")]
    pub age_ms: u64,
    /// Key of the slot.
    #[serde(rename = "k")]
    pub key: SlotKey,
    /// Content of the slot.
    #[serde(rename = "v")]
    pub said: ItemContent,
}

/// Content of an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemContent {
    /// The value.
    #[serde(rename = "v")]
    Value(Blob),
    /// Hash and length of a large value, between [`crate::limits::INLINE_BYTES_MAX`] and
    /// [`crate::limits::VALUE_BYTES_MAX`] bytes.
    #[serde(rename = "l")]
    Large(Hash, u32),
    /// A tombstone: the slot was deleted.
    #[serde(rename = "g")]
    Gone,
}

/// Position of the sender's own slots. Its size does not depend on their number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The sender.
    #[serde(rename = "o")]
    pub origin: Origin,
    /// Newest sequence; 0 if nothing was published.
    #[serde(rename = "n")]
    pub newest: u64,
    /// Horizon: tombstones up to this sequence may have been deleted.
    #[serde(rename = "z")]
    pub horizon: u64,
    /// Number and hash of the slots.
    #[serde(rename = "w")]
    pub slots: RollingHash,
    /// Reporters, and the time since their last heartbeats.
    #[serde(rename = "r", deserialize_with = "blob::few")]
    pub reporters: Vec<ReporterHeartbeat>,
    /// Position of the status slots alone, for other domains. Absent in messages of relays.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
}

impl Digest {
    /// Returns the digest for other domains, which only covers status slots. `None` for the digest of a relay.
    pub fn abroad(&self) -> Option<Self> {
        let Status { newest, slots } = self.status?;
        Some(Self { newest, horizon: self.horizon.min(newest), slots, status: None, ..self.clone() })
    }

    /// Adds the time that has passed since the digest was sent.
    pub(crate) fn add_age(&mut self, by: Duration) {
        for stand in &mut self.reporters {
            stand.age_ms = stand.age_ms.saturating_add(crate::publisher::millis(by));
        }
    }
}

/// Position of the status slots of an origin, without measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Newest sequence of a status slot. Sequences of measurements are void in other domains.
    #[serde(rename = "n")]
    pub newest: u64,
    /// Number and hash of the status slots.
    #[serde(rename = "w")]
    pub slots: RollingHash,
}

/// Last heartbeat of a reporter, which confirmed its status slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReporterHeartbeat {
    /// Short name of the reporter.
    #[serde(rename = "r", serialize_with = "reporter::write", deserialize_with = "reporter::read")]
    pub reporter: Arc<str>,
    /// Time since the heartbeat, in milliseconds.
    #[serde(rename = "a")]
    pub age_ms: u64,
}

/// Request for missing sequences. Without ranges, it tells the origin that a higher incarnation is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nack {
    /// The origin.
    #[serde(rename = "o")]
    pub origin: Origin,
    /// Missing ranges in order.
    #[serde(rename = "m", deserialize_with = "blob::few")]
    pub ranges: Vec<Range>,
}

/// Positions of the sender for all origins with IDs in a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Whether the sender is joining. It will receive the slots of reachable origins from the origins themselves.
    #[serde(rename = "j")]
    pub joining: bool,
    /// Lowest ID of the range.
    #[serde(rename = "a")]
    pub first: Uid,
    /// Highest ID of the range.
    #[serde(rename = "b")]
    pub last: Uid,
    /// Known origins in the range, in order.
    #[serde(rename = "k", deserialize_with = "blob::few")]
    pub known: Vec<OriginPosition>,
}

/// Position of a node for one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginPosition {
    /// The origin.
    #[serde(rename = "o")]
    pub origin: Origin,
    /// Sequence up to which nothing is missing.
    #[serde(rename = "c")]
    pub contiguous: u64,
    /// Highest received sequence.
    #[serde(rename = "h")]
    pub highest: u64,
    /// Number of received sequences.
    #[serde(rename = "n")]
    pub count: u64,
    /// Hash of the held slots, [`RollingHash::hash`]. `None` if values may be missing for lack of room.
    #[serde(rename = "w")]
    pub hash: Option<u64>,
    /// Whether the node does not hear the origin.
    #[serde(rename = "s")]
    pub silent: bool,
}

/// Request for parts of a large value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// Origin of the slot.
    #[serde(rename = "o")]
    pub origin: Origin,
    /// Key of the slot.
    #[serde(rename = "k")]
    pub key: SlotKey,
    /// Hash of the value.
    #[serde(rename = "h")]
    pub hash: Hash,
    /// Requested parts: one bit each, the lowest bit for the first part.
    #[serde(rename = "p")]
    pub parts: u64,
}

/// A part of a large value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Hash of the value.
    #[serde(rename = "h")]
    pub hash: Hash,
    /// Index of the part, below 64.
    #[serde(rename = "p")]
    pub index: u8,
    /// The bytes: [`crate::limits::PART_BYTES`], or fewer for the last part.
    #[serde(rename = "v")]
    pub bytes: Blob,
}

/// Reason why a message cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message is too long.
    #[error("a message of {0} bytes; at most {MESSAGE_BYTES_MAX} are read")]
    TooLong(usize),
    /// The message needs a newer version. The sender should not use this feature level yet.
    #[error("a message of feature level {0}; {FEATURE_LEVEL} is the newest that is known here")]
    Level(u16),
    /// The bytes are not a message.
    #[error("no message: {0}")]
    Unreadable(String),
    /// The message violates a rule.
    #[error("a message that cannot be: {0}")]
    Impossible(&'static str),
}

/// Encodes a message.
pub fn encode(message: &Message) -> Vec<u8> {
    rmp_serde::to_vec_named(message).expect("a message holds nothing that MessagePack cannot express")
}

/// Decodes a message.
///
/// # Errors
/// If the bytes are not a valid message.
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    if bytes.len() > MESSAGE_BYTES_MAX {
        return Err(DecodeError::TooLong(bytes.len()));
    }
    let read = read::<Message>(bytes);
    let header = match &read {
        Ok(message) => Some(message.header),
        Err(_) => read_header(bytes),
    };
    if let Some(header) = header.filter(|header| header.level > FEATURE_LEVEL) {
        return Err(DecodeError::Level(header.level));
    }
    let message = read.map_err(|error| DecodeError::Unreadable(error.to_string()))?;
    rules::check(&message.body).map_or(Ok(message), |rule| Err(DecodeError::Impossible(rule)))
}

fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, rmp_serde::decode::Error> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer)
}

fn read_header(bytes: &[u8]) -> Option<Header> {
    #[derive(Deserialize)]
    struct Head {
        #[serde(rename = "h")]
        header: Header,
    }
    read::<Head>(bytes).ok().map(|head| head.header)
}
