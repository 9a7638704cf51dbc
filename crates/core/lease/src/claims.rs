//! The leases of a node: which systems it requests leases for, until when it may run them, and which leases it returns.
//!
//! The driver sends [`Claims::request`] to the leader every [`Timing::renewal`](crate::Timing::renewal), one at a time.
//! A reply that arrives after the next request was created is ignored. The driver passes replies to
//! [`Claims::answered`], calls [`Claims::due`] at [`Claims::next_deadline`], and reacts to the returned [`LeaseEvent`].
//! After a restart, the driver knows no leases. It requests leases for all systems that it runs, and gets a new term
//! for each.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{BootInstant, Uid};
use acp_wire_api::hub::{HeldLease, LeaseAnswer, RenewSessionReply, RenewSessionRequest};

use crate::{DeadManAction, Deadlines, LEASES_MAX, Timing, TimingError};

/// Change of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    /// The lease was granted or renewed.
    Extended {
        /// ID of the system.
        system: Uid,
        /// New deadlines.
        deadlines: Deadlines,
    },
    /// The lease was refused. A running guest must be paused immediately, and is killed at its deadline unless the
    /// lease is renewed.
    Refused {
        /// ID of the system.
        system: Uid,
        /// Reason, as a sentence.
        reason: String,
        /// Remaining deadlines; `None` if the node did not hold the lease.
        deadlines: Option<Deadlines>,
    },
    /// The lease has expired, and the guest must not run any more. The node requests it again as a new lease.
    Lost {
        /// ID of the system.
        system: Uid,
        /// The expired term.
        term: u64,
    },
}

#[derive(Debug)]
enum Claim {
    /// Requested. Only a term higher than `above` is accepted.
    Wanted { above: u64 },
    /// Held until these deadlines.
    Held { deadlines: Deadlines },
    /// Released, but the leader has not confirmed it yet.
    Released { term: u64 },
}

/// The leases of a node.
#[derive(Debug, Default)]
pub struct Claims {
    claims: BTreeMap<Uid, Claim>,
    /// The pending request.
    asked: Option<PendingRenewal>,
}

#[derive(Debug)]
struct PendingRenewal {
    sent: BootInstant,
    systems: BTreeSet<Uid>,
    released: Vec<HeldLease>,
    /// Whether the request needs an entry in the log.
    writes: bool,
}

impl Claims {
    /// Requests a lease for a system until it is released. Returns false if there are too many leases.
    pub fn want(&mut self, system: Uid) -> bool {
        match self.claims.get(&system) {
            None if self.claims.len() >= LEASES_MAX => return false,
            None => self.insert(system, Claim::Wanted { above: 0 }),
            Some(Claim::Released { term }) => {
                let above = *term;
                self.insert(system, Claim::Wanted { above });
            }
            Some(Claim::Wanted { .. } | Claim::Held { .. }) => {}
        }
        true
    }

    /// Releases the lease of a system that no longer runs here.
    pub fn release(&mut self, system: Uid) {
        match self.claims.get(&system) {
            Some(Claim::Held { deadlines }) => {
                let term = deadlines.term;
                self.insert(system, Claim::Released { term });
            }
            // A grant may already be in transit. It will be released when it arrives.
            Some(Claim::Wanted { .. }) => drop(self.claims.remove(&system)),
            Some(Claim::Released { .. }) | None => {}
        }
    }

    /// Whether the lease of a system is requested or held.
    pub fn has(&self, system: Uid) -> bool {
        matches!(self.claims.get(&system), Some(Claim::Wanted { .. } | Claim::Held { .. }))
    }

    /// Whether there is nothing to request or release.
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// Returns the deadlines of a system, or `None` if it may not run.
    pub fn deadlines(&self, system: Uid, now: BootInstant) -> Option<Deadlines> {
        match self.claims.get(&system) {
            Some(Claim::Held { deadlines }) if deadlines.due(now) == DeadManAction::Run => Some(*deadlines),
            _ => None,
        }
    }

    /// Creates the next request, sent at `now`. The reply to the previous one becomes invalid.
    ///
    /// A grant or release waits for the disks of the voters. If such a request got no reply, the next one only renews
    /// the held leases, so that a slow disk delays starts but does not end running guests.
    pub fn request(&mut self, incarnation: u64, now: BootInstant) -> RenewSessionRequest {
        let mut request = RenewSessionRequest {
            incarnation,
            held: Vec::new(),
            wanted: Vec::new(),
            unrenewed: Vec::new(),
            released: Vec::new(),
        };
        let is_held = |claim: &Claim| matches!(claim, Claim::Held { .. });
        let only_held = self.asked.as_ref().is_some_and(|asked| asked.writes) && self.claims.values().any(is_held);
        let mut systems = BTreeSet::new();
        for (system, claim) in self.claims.iter().filter(|(_system, claim)| !only_held || is_held(claim)) {
            let system = *system;
            systems.insert(system);
            match claim {
                Claim::Wanted { .. } => request.wanted.push(system),
                Claim::Held { deadlines } => {
                    request.held.push(HeldLease { system, term: deadlines.term });
                    request.unrenewed.extend(deadlines.rests(now).then_some(system));
                }
                Claim::Released { term } => request.released.push(HeldLease { system, term: *term }),
            }
        }
        let writes = !request.wanted.is_empty() || !request.released.is_empty();
        self.asked = Some(PendingRenewal { sent: now, systems, released: request.released.clone(), writes });
        request
    }

    /// Processes the reply to the last request. A reply with invalid times is treated like a missing reply.
    pub fn answered(&mut self, reply: &RenewSessionReply, now: BootInstant) -> Result<Vec<LeaseEvent>, TimingError> {
        let timing = Timing::of_reply(reply)?;
        let Some(PendingRenewal { sent, systems, released, .. }) = self.asked.take() else { return Ok(Vec::new()) };
        for released in released {
            if matches!(self.claims.get(&released.system), Some(Claim::Released { term }) if *term == released.term) {
                self.claims.remove(&released.system);
            }
        }
        let answers = reply.leases.iter().filter(|answer| systems.contains(&answer.system));
        Ok(answers.filter_map(|answer| self.take(answer, sent, &timing, now)).collect())
    }

    /// Returns the leases that have expired.
    pub fn due(&mut self, now: BootInstant) -> Vec<LeaseEvent> {
        let mut news = Vec::new();
        for (system, claim) in &mut self.claims {
            if let Claim::Held { deadlines } = *claim
                && deadlines.due(now) == DeadManAction::Kill
            {
                *claim = Claim::Wanted { above: deadlines.term };
                news.push(LeaseEvent::Lost { system: *system, term: deadlines.term });
            }
        }
        news
    }

    /// Returns the time until the next lease expires.
    pub fn next_deadline(&self, now: BootInstant) -> Option<Duration> {
        let held = self.claims.values().filter_map(|claim| match claim {
            Claim::Held { deadlines } => Some(deadlines.kill_at),
            Claim::Wanted { .. } | Claim::Released { .. } => None,
        });
        held.min().map(|at| at.since(now))
    }

    fn take(
        &mut self,
        answer: &LeaseAnswer,
        sent: BootInstant,
        timing: &Timing,
        now: BootInstant,
    ) -> Option<LeaseEvent> {
        let system = answer.system;
        let (above, held) = match self.claims.get(&system) {
            Some(Claim::Wanted { above }) => (*above, None),
            Some(Claim::Held { deadlines }) => (deadlines.term - 1, Some(*deadlines)),
            Some(Claim::Released { .. }) => return None,
            None => {
                // The lease was released while the reply was in transit.
                if let Some(term) = answer.term {
                    self.insert(system, Claim::Released { term });
                }
                return None;
            }
        };
        let Some(term) = answer.term else { return Some(self.refused(answer, held, now)) };
        let deadlines = Deadlines::counted_from(sent, term, timing);
        // Ignore late replies, and older terms, which belong to another claim.
        if term <= above || deadlines.due(now) != DeadManAction::Run {
            return None;
        }
        self.insert(system, Claim::Held { deadlines });
        Some(LeaseEvent::Extended { system, deadlines })
    }

    fn refused(&mut self, answer: &LeaseAnswer, held: Option<Deadlines>, now: BootInstant) -> LeaseEvent {
        let deadlines = held.map(|held| Deadlines { pause_at: held.pause_at.min(now), ..held });
        if let Some(deadlines) = deadlines {
            self.insert(answer.system, Claim::Held { deadlines });
        }
        LeaseEvent::Refused { system: answer.system, reason: answer.reason.clone(), deadlines }
    }

    fn insert(&mut self, system: Uid, claim: Claim) {
        self.claims.insert(system, claim);
    }
}
