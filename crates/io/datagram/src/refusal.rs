//! Reasons for which datagrams are rejected, with counters and log messages.

use std::{collections::BTreeMap, net::SocketAddr};

use acp_base::{BootInstant, Uid};

use crate::limits::{LOG_WINDOW, LOGGED_MAX};

/// Reason for which a datagram was dropped. Except for [`Self::Forged`], the reason is derived from the header, which
/// can be forged. So it describes the datagram, not necessarily its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Refusal {
    /// Shorter than a header and a tag.
    #[error("it is too short")]
    Truncated,
    /// Longer than the maximum size.
    #[error("it is too long")]
    Oversized,
    /// Unknown format version: sent by a newer version of ACP, or by another program.
    #[error("its format version is unknown")]
    Version,
    /// From another cluster that uses the same multicast group and port.
    #[error("it belongs to another cluster")]
    Cluster,
    /// Unknown channel.
    #[error("its channel is unknown")]
    Channel,
    /// Sent by multicast and received by unicast, or the other way round: somebody has forwarded it.
    #[error("it was forwarded between multicast and unicast")]
    Path,
    /// Sent by this node itself, and returned by multicast.
    #[error("it was sent by this node")]
    Own,
    /// Encrypted with a newer key than all known ones: this node has missed a key rotation and must fetch the key.
    #[error("it is encrypted with a key that this node does not have yet")]
    NewerKey,
    /// Encrypted with a key that is no longer valid: the sender has missed two key rotations.
    #[error("it is encrypted with a key that is no longer valid")]
    OlderKey,
    /// From an earlier run of its sender than the newest known one: a recorded datagram, a late one, or one of two
    /// nodes that were copied.
    #[error("its sender has restarted since")]
    Superseded,
    /// Already received: a repeated datagram, or one that was sent twice to compensate for loss.
    #[error("it has already been received")]
    Replayed,
    /// Too old to decide whether it was already received.
    #[error("it is too old to decide whether it is a duplicate")]
    Late,
    /// Not encrypted with the key that its header names, or modified on the way.
    #[error("it is forged or damaged")]
    Forged,
}

/// Number of reasons.
const REASONS: usize = 13;

impl Refusal {
    /// All reasons.
    pub const ALL: [Self; REASONS] = [
        Self::Truncated,
        Self::Oversized,
        Self::Version,
        Self::Cluster,
        Self::Channel,
        Self::Path,
        Self::Own,
        Self::NewerKey,
        Self::OlderKey,
        Self::Superseded,
        Self::Replayed,
        Self::Late,
        Self::Forged,
    ];

    /// Returns the name for metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::Oversized => "oversized",
            Self::Version => "version",
            Self::Cluster => "cluster",
            Self::Channel => "channel",
            Self::Path => "path",
            Self::Own => "own",
            Self::NewerKey => "newer-key",
            Self::OlderKey => "older-key",
            Self::Superseded => "superseded",
            Self::Replayed => "replayed",
            Self::Late => "late",
            Self::Forged => "forged",
        }
    }

    /// Returns whether the reason also occurs in a healthy network, and therefore is not logged.
    const fn is_usual(self) -> bool {
        matches!(self, Self::Own | Self::Replayed | Self::Late)
    }
}

/// Counts rejected datagrams.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    counts: [u64; REASONS],
    /// Time of the first log message for each reason and sender in the current interval.
    logged: BTreeMap<(Refusal, Option<Uid>), BootInstant>,
}

impl Refusals {
    /// Counts a rejection, and logs it unless the same one was logged recently. `sender` is the sender in the header.
    pub(crate) fn note(&mut self, now: BootInstant, refusal: Refusal, sender: Option<Uid>, from: SocketAddr) {
        self.counts[refusal as usize] += 1;
        metrics::counter!("acp_datagrams_refused_total", "reason" => refusal.name()).increment(1);
        if !refusal.is_usual() && self.is_to_be_logged(now, refusal, sender) {
            let sender = sender.map(|sender| sender.to_string());
            tracing::warn!(reason = refusal.name(), sender, %from, "a datagram was refused: {refusal}");
        }
    }

    pub(crate) const fn count(&self, refusal: Refusal) -> u64 {
        self.counts[refusal as usize]
    }

    fn is_to_be_logged(&mut self, now: BootInstant, refusal: Refusal, sender: Option<Uid>) -> bool {
        let what = (refusal, sender);
        if self.logged.get(&what).is_some_and(|at| now.since(*at) < LOG_WINDOW) {
            return false;
        }
        if self.logged.len() >= LOGGED_MAX {
            self.logged.retain(|_, at| now.since(*at) < LOG_WINDOW);
        }
        let has_room = self.logged.len() < LOGGED_MAX || self.logged.contains_key(&what);
        if has_room {
            self.logged.insert(what, now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_reason_has_a_unique_index_and_name() {
        for (place, refusal) in Refusal::ALL.into_iter().enumerate() {
            assert_eq!(refusal as usize, place);
        }
        let words: std::collections::BTreeSet<_> = Refusal::ALL.map(Refusal::name).into();
        assert_eq!(words.len(), REASONS);
    }

    #[test]
    fn logs_once_per_reason_and_sender_in_each_window() {
        let (mut refusals, start) = (Refusals::default(), BootInstant::from_millis(5));
        let (one, other) = (Some(Uid::from_u128(1)), Some(Uid::from_u128(2)));
        assert!(refusals.is_to_be_logged(start, Refusal::Forged, one));
        assert!(refusals.is_to_be_logged(start, Refusal::Forged, other));
        assert!(refusals.is_to_be_logged(start, Refusal::OlderKey, one));
        let later = start + (LOG_WINDOW - Duration::from_millis(1));
        assert!(!refusals.is_to_be_logged(later, Refusal::Forged, one));
        assert!(refusals.is_to_be_logged(start + LOG_WINDOW, Refusal::Forged, one));
    }

    #[test]
    fn spoofed_senders_cannot_exceed_the_log_limit() {
        let (mut refusals, start) = (Refusals::default(), BootInstant::from_millis(5));
        let mut lines = |at: BootInstant, first: u128| {
            let senders = (first..first + 1_000).map(|sender| Some(Uid::from_u128(sender)));
            senders.filter(|sender| refusals.is_to_be_logged(at, Refusal::Forged, *sender)).count()
        };
        assert_eq!(lines(start, 0), LOGGED_MAX);
        assert_eq!(lines(start, 5_000), 0);
        assert_eq!(lines(start + LOG_WINDOW, 0), LOGGED_MAX);
    }
}
