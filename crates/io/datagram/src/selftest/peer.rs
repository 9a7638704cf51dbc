//! State of the path to and from one peer.

use std::time::Duration;

use acp_base::{BootInstant, Uid, WallTime};

use super::{
    limits::{ANSWER_GAP, ECHO_PERIOD, HEARD_LIMIT},
    measure::{Arrivals, Outcomes, Trips},
    path_selector::{Mode, PathSelector},
    size::Sizes,
};

/// State of one peer.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) sending: PathSelector,
    heard_at: Option<BootInstant>,
    pub(crate) arrivals: Arrivals,
    asked_at: Option<BootInstant>,
    pending: Option<PendingEcho>,
    answered_at: Option<BootInstant>,
    outcomes: Outcomes,
    trips: Trips,
    pub(crate) sizes: Sizes,
}

/// An echo request without a reply yet.
#[derive(Clone, Copy, Debug)]
struct PendingEcho {
    token: u32,
    at: BootInstant,
    wall: WallTime,
}

/// Measurements of the path to and from one peer, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// ID of the peer.
    pub peer: Uid,
    /// Current path to the peer.
    pub mode: Mode,
    /// Time since when this path is used.
    pub mode_since: BootInstant,
    /// Whether the peer reports that it receives this node's multicast; false if there is no report.
    pub receives_multicast: bool,
    /// Whether this node receives the peer's multicast.
    pub is_heard: bool,
    /// Loss of the peer's last multicast probes, in permille.
    pub multicast_loss_permille: Option<u32>,
    /// Loss of the last unicast echoes in either direction, in permille.
    pub unicast_loss_permille: Option<u32>,
    /// Smoothed round-trip time by unicast. It includes the delays in both processes.
    pub round_trip: Option<Duration>,
    /// Difference in milliseconds by which the peer's wall clock is ahead of this node's clock. The error is up to half
    /// a round trip plus 1 ms.
    pub clock_offset_millis: Option<i64>,
    /// Largest tested datagram size that reaches the peer without fragmentation, as UDP payload in bytes; `None` if it
    /// is unknown.
    pub datagram_bytes: Option<usize>,
}

impl Peer {
    pub(crate) fn new(now: BootInstant) -> Self {
        Self {
            sending: PathSelector::new(now),
            heard_at: None,
            arrivals: Arrivals::default(),
            asked_at: None,
            pending: None,
            answered_at: None,
            outcomes: Outcomes::default(),
            trips: Trips::default(),
            sizes: Sizes::default(),
        }
    }

    pub(crate) const fn note_heard(&mut self, now: BootInstant) {
        self.heard_at = Some(now);
    }

    pub(crate) fn is_heard(&self, now: BootInstant) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) <= HEARD_LIMIT)
    }

    /// Returns whether the peer can learn only by unicast that this node hears it, because this node's multicast does
    /// not reach it.
    pub(crate) fn depends_on_echoes(&self, now: BootInstant) -> bool {
        self.is_heard(now) && self.sending.mode() == Mode::Unicast
    }

    /// Returns the time of the last echo request, if another one may be sent.
    pub(crate) fn due(&self, now: BootInstant) -> Option<BootInstant> {
        match self.asked_at {
            None => Some(BootInstant::default()),
            Some(at) => (now.since(at) >= ECHO_PERIOD).then_some(at),
        }
    }

    /// Returns the time of the last size test, if another one may be sent. This requires a reply to the last small
    /// echo, and enough distance to it, so that the peer does not ignore the request as a flood.
    pub(crate) fn size_due(&self, now: BootInstant) -> Option<BootInstant> {
        let is_quiet = self.asked_at.is_some_and(|at| now.since(at) >= 2 * ANSWER_GAP);
        let is_answered = self.pending.is_none() && self.trips.smoothed().is_some();
        self.sizes.due(now).filter(|_| is_quiet && is_answered)
    }

    /// Records a new echo request. A previous one without a reply counts as lost, but not before the first reply ever:
    /// the peer may not be online or not have the key yet.
    pub(crate) fn ask(&mut self, now: BootInstant, wall: WallTime, token: u32) {
        if self.pending.is_some() && self.trips.smoothed().is_some() {
            self.outcomes.push(false);
        }
        self.asked_at = Some(now);
        self.pending = Some(PendingEcho { token, at: now, wall });
    }

    /// Returns whether a reply to this peer is allowed, and records the reply.
    pub(crate) fn answer(&mut self, now: BootInstant) -> bool {
        let is_due = self.answered_at.is_none_or(|at| now.since(at) >= ANSWER_GAP);
        if is_due {
            self.answered_at = Some(now);
        }
        is_due
    }

    /// Records an echo reply, and returns whether it belongs to the open request. `at` is the time of the request by
    /// the peer's clock.
    pub(crate) fn answered(&mut self, now: BootInstant, token: u32, at: WallTime) -> bool {
        let Some(asked) = self.pending.take_if(|asked| asked.token == token) else { return false };
        let trip = now.since(asked.at);
        let half = u64::try_from(trip.as_millis() / 2).unwrap_or(u64::MAX);
        // We assume that the peer's clock showed `at` after half of the round trip.
        let ours = asked.wall.0.saturating_add(half);
        let offset = i128::from(at.0) - i128::from(ours);
        let nearest = if offset < 0 { i64::MIN } else { i64::MAX };
        self.outcomes.push(true);
        self.trips.push(trip, i64::try_from(offset).unwrap_or(nearest));
        true
    }

    /// Ignores missing messages for the time in which this node was paused.
    pub(crate) fn excuse(&mut self, now: BootInstant, late: Duration) {
        self.sending.excuse(now, late);
        self.heard_at = self.heard_at.map(|at| (at + late).min(now));
        self.pending = None;
        self.sizes.excuse();
    }

    pub(crate) fn report(&self, peer: Uid, now: BootInstant) -> PeerReport {
        PeerReport {
            peer,
            mode: self.sending.mode(),
            mode_since: self.sending.since(),
            receives_multicast: self.sending.is_confirmed(now),
            is_heard: self.is_heard(now),
            multicast_loss_permille: self.arrivals.loss_permille(),
            unicast_loss_permille: self.outcomes.loss_permille(),
            round_trip: self.trips.smoothed(),
            clock_offset_millis: self.trips.offset_millis(),
            datagram_bytes: self.sizes.passes(),
        }
    }
}
