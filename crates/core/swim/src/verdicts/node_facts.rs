//! Facts that the hub knows about one node.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{BootInstant, Uid};
use foca::State;

use crate::{
    timing::{CONFIRMATION, CONFIRMATION_AGAIN, MUTE},
    verdict::{Confirmation, DefiniteVerdict, Session, Swim, Verdict},
};

/// Facts about one node.
#[derive(Debug)]
pub(super) struct NodeFacts {
    /// The other members of its ring.
    pub(super) ring: BTreeSet<Uid>,
    pub(super) connected: bool,
    pub(super) connected_since: BootInstant,
    pub(super) heard: BootInstant,
    /// Whether keep-alives arrive in this session. Without them, silence has no meaning.
    pub(super) keeps_alive: bool,
    /// Reports of the other members of its ring.
    pub(super) reports: BTreeMap<Uid, State>,
    pub(super) swim: Swim,
    pub(super) swim_since: BootInstant,
    /// Start of the pending confirmation request.
    pub(super) asked: Option<BootInstant>,
    /// Result of the last confirmation request, and when it was known. `None` if no request is needed.
    pub(super) outcome: Option<(bool, BootInstant)>,
    pub(super) told: Option<Verdict>,
    pub(super) last: Option<DefiniteVerdict>,
    /// Time when the last definite verdict was last confirmed.
    pub(super) last_at: BootInstant,
}

impl NodeFacts {
    pub(super) fn new(now: BootInstant) -> Self {
        Self {
            ring: BTreeSet::new(),
            connected: false,
            connected_since: now,
            heard: now,
            keeps_alive: false,
            reports: BTreeMap::new(),
            swim: Swim::Unheard,
            swim_since: now,
            asked: None,
            outcome: None,
            told: None,
            last: None,
            last_at: now,
        }
    }

    /// Records a message over the session. It also counts as an answer, unless it arrived before the request or its
    /// result.
    pub(super) fn record_message(&mut self, now: BootInstant, at: BootInstant) {
        self.heard = self.heard.max(at);
        let is_newer = |instant: BootInstant| at >= instant;
        if self.asked.is_some_and(is_newer) || self.outcome.is_some_and(|(_answered, known)| is_newer(known)) {
            self.conclude(now, true);
        }
    }

    pub(super) fn conclude(&mut self, now: BootInstant, answered: bool) {
        (self.asked, self.outcome) = (None, Some((answered, now)));
    }

    /// Returns the result of the last request. It stays valid while the request is repeated; otherwise the verdict
    /// would alternate.
    pub(super) const fn confirmation(&self) -> Confirmation {
        match (self.outcome, self.asked) {
            (Some((true, _at)), _) => Confirmation::Answered,
            (Some((false, _at)), _) => Confirmation::Failed,
            (None, Some(_)) => Confirmation::Pending,
            (None, None) => Confirmation::None,
        }
    }

    /// Whether the pending request has timed out.
    pub(super) fn is_unanswered(&self, now: BootInstant) -> bool {
        self.asked.is_some_and(|asked| now.since(asked) >= CONFIRMATION)
    }

    /// Whether a request is needed, for the first time or again.
    pub(super) fn is_stale(&self, now: BootInstant) -> bool {
        self.outcome.is_none_or(|(_answered, at)| now.since(at) >= CONFIRMATION_AGAIN)
    }

    pub(super) fn session(&self, now: BootInstant) -> (Session, BootInstant) {
        if !self.connected {
            (Session::Down, self.connected_since)
        } else if self.keeps_alive && now.since(self.heard) >= MUTE {
            (Session::Mute, self.heard)
        } else {
            (Session::Up, self.connected_since)
        }
    }

    pub(super) fn hold(&mut self, now: BootInstant, swim: Swim) {
        if std::mem::discriminant(&self.swim) != std::mem::discriminant(&swim) {
            self.swim_since = now;
        }
        self.swim = swim;
    }

    pub(super) fn deadline(&self, has_room: bool) -> Option<BootInstant> {
        let answer = self.asked.map(|asked| asked + CONFIRMATION);
        let again = self.outcome.filter(|_| has_room && self.asked.is_none()).map(|(_, at)| at + CONFIRMATION_AGAIN);
        // Silence only changes the verdict if a confirmation request has failed.
        let fails = matches!((&self.swim, self.outcome), (Swim::Down(_), Some((false, _at))));
        let can_mute = self.connected && self.keeps_alive;
        let mute = (fails && can_mute && self.told != Some(Verdict::Down)).then_some(self.heard + MUTE);
        [answer, again, mute].into_iter().flatten().min()
    }
}
