//! Counters for metrics: rejected messages by reason, and repairs.

use crate::{sync::ReceiveError, wire::DecodeError};

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages that cannot be decoded or violate a rule.
    pub unreadable: u64,
    /// Messages with an unknown feature level.
    pub feature_level: u64,
    /// Messages of another epoch.
    pub epoch: u64,
    /// Messages from or about a node that is no longer a member.
    pub forgotten: u64,
    /// Messages in the name of another node.
    pub not_its_own: u64,
    /// Messages that arrived by the wrong route: directly from a node of another domain, or over a link to another
    /// domain than the origin's.
    pub astray: u64,
    /// Messages of a lower incarnation than the known one.
    pub stale_incarnation: u64,
    /// Origins and values that were rejected because of a limit.
    pub no_room: u64,
    /// Deltas that were ignored because there are too many gaps. They are requested again.
    pub deferred: u64,
    /// NACKs that were sent.
    pub nacks: u64,
    /// NACKs that were not sent because another node had sent one.
    pub suppressed: u64,
    /// Deltas that were repeated or relayed.
    pub repeats: u64,
    /// Fetched values that did not match the announced hash.
    pub bad_parts: u64,
}

impl Counters {
    pub(crate) const fn refuse(&mut self, refused: &ReceiveError) {
        let count = match refused {
            ReceiveError::Decode(DecodeError::Level(_)) => &mut self.feature_level,
            ReceiveError::Decode(_) => &mut self.unreadable,
            ReceiveError::Epoch { .. } => &mut self.epoch,
            ReceiveError::Forgotten(_) => &mut self.forgotten,
            ReceiveError::NotItsOwn { .. } => &mut self.not_its_own,
            ReceiveError::Astray(_) => &mut self.astray,
        };
        *count += 1;
    }
}
