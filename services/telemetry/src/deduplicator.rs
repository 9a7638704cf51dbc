//! Detects messages that were sent twice.

use std::collections::{BTreeMap, VecDeque};

use acp_wire_model::message::Message;

/// Number of recent messages of a source that are remembered. A sender never has more messages in transit.
const MESSAGES_MAX: usize = 256;

/// Maximum number of sources. Beyond that, the source that was silent for the longest time is removed.
const SOURCES_MAX: usize = 4_096;

/// Recent messages of each source.
#[derive(Debug, Default)]
pub(crate) struct Deduplicator {
    sources: BTreeMap<String, Recent>,
    count: u64,
}

#[derive(Debug, Default)]
struct Recent {
    /// Number of the last message, counted over all sources.
    last: u64,
    /// Sequence number and time of each message.
    messages: VecDeque<(u64, u64)>,
}

impl Deduplicator {
    /// Returns whether a message was received before. A message without a sequence number or time always counts as new,
    /// because a sender without a clock counts from one again after a restart.
    pub(crate) fn knows(&self, message: &Message) -> bool {
        let recent = || self.sources.get(&message.source);
        key(message).is_some_and(|key| recent().is_some_and(|recent| recent.messages.contains(&key)))
    }

    /// Remembers a message that was written to disk.
    pub(crate) fn note(&mut self, message: &Message) {
        let Some(key) = key(message) else { return };
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(&message.source) {
            let silent = self.sources.iter().min_by_key(|(_, recent)| recent.last).map(|(source, _)| source.clone());
            silent.and_then(|source| self.sources.remove(&source));
        }
        self.count += 1;
        let recent = self.sources.entry(message.source.clone()).or_default();
        recent.last = self.count;
        if recent.messages.len() >= MESSAGES_MAX {
            recent.messages.pop_front();
        }
        recent.messages.push_back(key);
    }
}

/// Returns the key of a message within its source, if the sender has provided one.
fn key(message: &Message) -> Option<(u64, u64)> {
    message.sequence.zip(message.time)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn duplicates_are_detected_by_source_sequence_and_time() {
        let mut seen = Deduplicator::default();
        let message = |source: &str, sequence, time| {
            let r#type = "m".parse().expect("a name");
            Message { r#type, source: source.to_owned(), sequence, time, body: Value::Null }
        };
        seen.note(&message("a", Some(1), Some(5)));
        assert!(seen.knows(&message("a", Some(1), Some(5))));
        // A restarted sender counts from one again.
        assert!(!seen.knows(&message("a", Some(1), Some(6))));
        assert!(!seen.knows(&message("b", Some(1), Some(5))));
        assert!(!seen.knows(&message("a", None, Some(5))));
        seen.note(&message("a", Some(1), None));
        assert!(!seen.knows(&message("a", Some(1), None)), "it may have no clock");
        for sequence in 2..=257 {
            seen.note(&message("a", Some(sequence), Some(5)));
        }
        assert!(!seen.knows(&message("a", Some(1), Some(5))), "that is long ago");
        for source in 0..=4_096 {
            seen.note(&message(&format!("s{source}"), Some(1), Some(5)));
        }
        assert_eq!(seen.sources.len(), SOURCES_MAX);
    }
}
