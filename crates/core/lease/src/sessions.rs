//! The leader's table of sessions: when it last heard from each node, and which leases the node named.
//!
//! A table belongs to one term of the leader. A newly elected leader creates a new table, even if it was the leader
//! before. Its driver, the hub:
//!
//! 1. creates the table with [`Sessions::new_leader`] when it is the leader and has applied its first entry of this
//!    term. From then on, proposals of earlier leaders have either been committed or never will be. The log entries
//!    requested by a table must be committed by this same leader or not at all: if a successor committed a revocation,
//!    it could end a lease that the successor has renewed.
//! 2. notes the arrival time of each `RenewSession`, asks a majority whether this hub is still the leader, calls
//!    [`Sessions::renew`], proposes [`Renewal::acts`] (if there are any, and only for as long as the node waits,
//!    because its time is running out), and answers with [`Renewal::reply`] from the state applied by then.
//! 3. calls [`Sessions::expired`] a few times in each [`Timing::renewal`], and proposes the returned entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{BootInstant, Code, Failure, Uid};
use acp_wire_api::hub::{HeldLease, LeaseAnswer, RenewSessionReply, RenewSessionRequest};
use acp_wire_model::entry::LeaseAct;

use crate::Timing;

/// Maximum number of systems of each sort in one request.
pub const LEASES_MAX: usize = 10_000;

/// Maximum number of sessions: the members of the largest cluster, and some that have just left.
const SESSIONS_MAX: usize = 2_000;

/// State of a lease in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fact {
    /// The holder, if any.
    pub holder: Option<Uid>,
    /// The last term; 0 if there was none.
    pub term: u64,
}

/// State of automatic failover in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailoverPause {
    /// Whether failover is off. No leases are revoked then, and guests continue to run even if their nodes are
    /// unreachable.
    pub is_on: bool,
    /// Leases with this term or a lower one were held while failover was off. Their holders may not know yet that it is
    /// on again.
    pub floor: u64,
}

/// Error: the session is not renewed. Nothing was changed, and the node's time is running out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    /// A later run of the node's hypervisor has already sent a request.
    #[error(
        "the request comes from incarnation {given} of the hypervisor, but incarnation {known} is newer: an old \
         process is still running, or the request was delayed"
    )]
    Overtaken {
        /// Incarnation in this request.
        given: u64,
        /// The known incarnation.
        known: u64,
    },
    /// The request contains too many systems.
    #[error("the request contains more than {LEASES_MAX} systems of one kind")]
    TooMany,
    /// There are too many sessions.
    #[error("there are already {SESSIONS_MAX} nodes with sessions, the maximum")]
    NoRoom,
}

impl From<RenewError> for Failure {
    fn from(error: RenewError) -> Self {
        let code = match error {
            RenewError::Overtaken { .. } => Code::Conflict,
            RenewError::TooMany => Code::InvalidArgument,
            RenewError::NoRoom => Code::ResourceExhausted,
        };
        Self::new(code, error.to_string())
    }
}

/// The leader's table of sessions.
#[derive(Debug)]
pub struct Sessions {
    timing: Timing,
    began: BootInstant,
    withholds: bool,
    rest: FailoverPause,
    sessions: BTreeMap<Uid, Session>,
    /// Terms for which a revocation was requested, by system, until the log has decided.
    revoking: BTreeMap<Uid, u64>,
    /// Newest term in the log at the last check, if there was one.
    newest: Option<u64>,
    /// Leases that were granted since then without a request of a session, such as those of moved systems: term, and
    /// when they were first seen. Their holders will name them soon.
    unasked: BTreeMap<Uid, (u64, BootInstant)>,
    /// Systems, with their nodes, whose guests may still have the long deadlines that an earlier run of the node's
    /// hypervisor received while failover was off. Their leases are not revoked until the current run names them as
    /// held with normal deadlines.
    unheard: BTreeMap<Uid, Uid>,
}

#[derive(Debug)]
struct Session {
    incarnation: u64,
    until: BootInstant,
    /// Expiry time of each lease that the node has named.
    named: BTreeMap<Uid, BootInstant>,
}

impl Sessions {
    /// Creates the table of a new leader. All leases count as renewed now, so none expires for their full lifetime.
    pub const fn new_leader(now: BootInstant, timing: Timing) -> Self {
        Self {
            timing,
            began: now,
            withholds: false,
            rest: FailoverPause { is_on: false, floor: 0 },
            sessions: BTreeMap::new(),
            revoking: BTreeMap::new(),
            newest: None,
            unasked: BTreeMap::new(),
            unheard: BTreeMap::new(),
        }
    }

    /// Grants no new leases for the full lifetime of a lease. This is for an epoch that started with `recover` or
    /// `restore`, until the first lease is granted in it: the log may have lost grants of the previous epoch, and their
    /// holders continue to run until they expire.
    #[must_use]
    pub const fn withholding(mut self) -> Self {
        self.withholds = true;
        self
    }

    /// Updates the state of automatic failover. It must be read from the log before anything else for a renewal or for
    /// [`Self::expired`].
    pub const fn set_failover_pause(&mut self, rest: FailoverPause) {
        self.rest = rest;
    }

    /// Returns the times of leases.
    pub const fn timing(&self) -> Timing {
        self.timing
    }

    /// Processes a renewal that arrived at `received`. A majority must have confirmed that this hub is the leader, in a
    /// round that was *started* after that; so the next leader counts from a later time. The duration of the round does
    /// not matter.
    ///
    /// `log` returns leases from the state that this hub has applied.
    pub fn renew(
        &mut self,
        node: Uid,
        request: &RenewSessionRequest,
        received: BootInstant,
        log: impl Fn(Uid) -> Option<Fact>,
    ) -> Result<Renewal, RenewError> {
        self.check(node, request)?;
        let mut renewal =
            Renewal { node, timing: self.timing, acts: Vec::new(), asks: BTreeMap::new(), released: Vec::new() };
        for released in &request.released {
            renewal.release(*released, log(released.system));
        }
        let resting: BTreeSet<Uid> = request.unrenewed.iter().copied().collect();
        let held = |system| if resting.contains(&system) { LeaseHold::Resting } else { LeaseHold::Counting };
        let asked = request.held.iter().map(|lease| (lease.system, held(lease.system)));
        for (system, held) in asked.chain(request.wanted.iter().map(|system| (*system, LeaseHold::Not))) {
            if !renewal.asks.contains_key(&system) {
                let fact = log(system);
                self.record_hold(node, system, held, fact);
                let answer = self.decide(node, system, held, received, fact);
                renewal.ask(system, answer);
            }
        }
        self.note(node, request.incarnation, received, &renewal);
        Ok(renewal)
    }

    /// Returns revocations for expired leases. Each is returned again until the log contains it. `leases` must contain
    /// all leases in the log.
    pub fn expired(&mut self, now: BootInstant, leases: impl IntoIterator<Item = (Uid, Fact)>) -> Vec<(Uid, LeaseAct)> {
        self.sessions.retain(|_node, session| session.until + self.timing.ttl() > now);
        let first = self.began + self.timing.ttl();
        let mut acts = Vec::new();
        self.revoking.clear();
        let (known, mut newest) = (self.newest, 0);
        self.unasked.retain(|_system, (_term, seen)| *seen + self.timing.ttl() > now);
        let unheard = std::mem::take(&mut self.unheard);
        for (system, fact) in leases {
            newest = newest.max(fact.term);
            let Some(node) = fact.holder else { continue };
            let named = self.sessions.get(&node).and_then(|session| session.named.get(&system)).copied();
            if named.is_none() && known.is_some_and(|known| fact.term > known) {
                self.unasked.insert(system, (fact.term, now));
            }
            let unasked = self.unasked.get(&system).filter(|(term, _seen)| *term == fact.term);
            let until = named.or(unasked.map(|(_term, seen)| *seen + self.timing.ttl()));
            let is_unheard = unheard.get(&system) == Some(&node);
            if is_unheard {
                self.unheard.insert(system, node);
            }
            let may_run_on = self.rest.is_on || fact.term <= self.rest.floor || is_unheard;
            if !may_run_on && now >= until.map_or(first, |until| first.max(until)) {
                self.revoking.insert(system, fact.term);
                acts.push((system, LeaseAct::Revoke { node, term: fact.term }));
            }
        }
        self.newest = Some(newest);
        acts
    }

    fn check(&self, node: Uid, request: &RenewSessionRequest) -> Result<(), RenewError> {
        let counts = [request.held.len(), request.unrenewed.len(), request.wanted.len(), request.released.len()];
        if counts.into_iter().any(|count| count > LEASES_MAX) {
            return Err(RenewError::TooMany);
        }
        match self.sessions.get(&node) {
            Some(session) if request.incarnation < session.incarnation => {
                Err(RenewError::Overtaken { given: request.incarnation, known: session.incarnation })
            }
            None if self.sessions.len() >= SESSIONS_MAX => Err(RenewError::NoRoom),
            Some(_) | None => Ok(()),
        }
    }

    /// Records whether a guest may still have long deadlines although its lease is about to become revocable.
    fn record_hold(&mut self, node: Uid, system: Uid, held: LeaseHold, fact: Option<Fact>) {
        let is_old = fact.is_some_and(|fact| fact.holder == Some(node) && fact.term <= self.rest.floor);
        match held {
            LeaseHold::Not if is_old && !self.rest.is_on => {
                self.unheard.insert(system, node);
            }
            LeaseHold::Counting if self.unheard.get(&system) == Some(&node) => {
                self.unheard.remove(&system);
            }
            LeaseHold::Not | LeaseHold::Counting | LeaseHold::Resting => {}
        }
    }

    fn decide(&self, node: Uid, system: Uid, held: LeaseHold, now: BootInstant, fact: Option<Fact>) -> Decision {
        let is_held = held != LeaseHold::Not;
        let Fact { holder, term } = fact.unwrap_or(Fact { holder: None, term: 0 });
        match holder {
            Some(holder) if holder != node => Decision::Refuse(String::new()),
            Some(_) if self.revoking.get(&system) == Some(&term) => {
                Decision::Refuse("the lease is being revoked, because it was not renewed in time: try again".to_owned())
            }
            // Now the guest is known to have normal deadlines, so it gets a new term, which can be revoked. This must
            // not happen earlier, because the reply with the normal deadlines may be lost.
            Some(_) if held == LeaseHold::Counting && !self.rest.is_on && term <= self.rest.floor => {
                Decision::Grant { above: term }
            }
            Some(_) if is_held => Decision::Keep { above: term.saturating_sub(1) },
            Some(_) => Decision::Grant { above: term },
            // A node that holds the lease within its lifetime was the last to get it, even if the log has lost the
            // grant.
            None if is_held || !self.is_withholding(now) => Decision::Grant { above: term },
            None => Decision::Refuse(
                "the control plane has just restarted, and another node may still run the system: wait some seconds"
                    .to_owned(),
            ),
        }
    }

    fn is_withholding(&self, now: BootInstant) -> bool {
        self.withholds && now < self.began + self.timing.ttl()
    }

    /// Records the contact with a node, and the expiry times of its leases. A late confirmation never shortens them.
    fn note(&mut self, node: Uid, incarnation: u64, received: BootInstant, renewal: &Renewal) {
        let until = received + self.timing.ttl();
        let session = self.sessions.entry(node).or_insert(Session { incarnation, until, named: BTreeMap::new() });
        session.incarnation = incarnation;
        session.until = session.until.max(until);
        // Leases that this request does not name keep their previous expiry time.
        session.named.retain(|_system, until| *until > received);
        let granted = renewal.asks.iter().filter(|(_system, decision)| decision.above().is_some());
        for (system, _decision) in granted {
            if session.named.len() < 2 * LEASES_MAX || session.named.contains_key(system) {
                let known = session.named.entry(*system).or_insert(until);
                *known = until.max(*known);
            }
        }
    }
}

/// State of a requested lease on the node that requests it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseHold {
    /// The node does not hold the lease.
    Not,
    /// The node holds the lease with normal deadlines.
    Counting,
    /// The node holds the lease with the long deadlines from a time when failover was off.
    Resting,
}

/// Decision about one requested lease.
#[derive(Debug)]
enum Decision {
    /// The node keeps the lease. Terms higher than `above` are valid.
    Keep { above: u64 },
    /// A grant is proposed. Terms higher than `above` are valid.
    Grant { above: u64 },
    /// The lease is refused for this reason. An empty reason means that another node holds it.
    Refuse(String),
}

impl Decision {
    const fn above(&self) -> Option<u64> {
        match self {
            Self::Keep { above } | Self::Grant { above } => Some(*above),
            Self::Refuse(_) => None,
        }
    }
}

/// An accepted renewal, whose log entries have not been proposed yet.
#[derive(Debug)]
pub struct Renewal {
    node: Uid,
    timing: Timing,
    acts: Vec<(Uid, LeaseAct)>,
    asks: BTreeMap<Uid, Decision>,
    released: Vec<HeldLease>,
}

impl Renewal {
    /// Returns the log entries to propose, in this order. Empty if the node only renews leases that it holds.
    pub fn acts(&self) -> &[(Uid, LeaseAct)] {
        &self.acts
    }

    /// Gives long deadlines, so that guests continue to run without renewals while failover is off. The state of
    /// failover must be read from the same state as the reply, so that the leases in it have an older term than the end
    /// of that period.
    #[must_use]
    pub const fn resting(mut self) -> Self {
        self.timing = Timing::RESTING;
        self
    }

    /// Returns the reply, based on the state that this hub has applied after proposing the entries. Leases whose
    /// entries were not committed in time are refused; leases that the node already held stay renewed. `name` returns
    /// the name of a node for messages.
    pub fn reply(&self, log: impl Fn(Uid) -> Option<Fact>, name: impl Fn(Uid) -> String) -> RenewSessionReply {
        let asked = self.asks.iter().map(|(system, decision)| self.answer(*system, decision, log(*system), &name));
        let kept = self.released.iter().filter(|released| self.has(log(released.system), released.term));
        let kept = kept.filter(|released| !self.asks.contains_key(&released.system)).map(|released| LeaseAnswer {
            system: released.system,
            term: Some(released.term),
            reason: String::new(),
        });
        RenewSessionReply {
            ttl_ms: millis(self.timing.ttl()),
            pause_ms: millis(self.timing.pause()),
            kill_ms: millis(self.timing.kill()),
            leases: asked.chain(kept).collect(),
        }
    }

    fn answer(
        &self,
        system: Uid,
        decision: &Decision,
        fact: Option<Fact>,
        name: impl Fn(Uid) -> String,
    ) -> LeaseAnswer {
        let refused = |reason: String| LeaseAnswer { system, term: None, reason };
        match (fact.unwrap_or(Fact { holder: None, term: 0 }), decision) {
            (Fact { holder: Some(holder), .. }, _) if holder != self.node => {
                refused(format!("node {} has its lease", name(holder)))
            }
            (_, Decision::Refuse(reason)) if !reason.is_empty() => refused(reason.clone()),
            (Fact { holder: Some(_), term }, Decision::Keep { above } | Decision::Grant { above }) if term > *above => {
                LeaseAnswer { system, term: Some(term), reason: String::new() }
            }
            _ => refused("the control plane did not grant the lease in time: try again".to_owned()),
        }
    }

    fn ask(&mut self, system: Uid, decision: Decision) {
        if matches!(decision, Decision::Grant { .. }) {
            self.acts.push((system, LeaseAct::Grant { node: self.node }));
        }
        self.asks.insert(system, decision);
    }

    fn release(&mut self, released: HeldLease, fact: Option<Fact>) {
        if self.has(fact, released.term) {
            self.acts.push((released.system, LeaseAct::Release { node: self.node, term: released.term }));
            self.released.push(released);
        }
    }

    fn has(&self, fact: Option<Fact>, term: u64) -> bool {
        fact == Some(Fact { holder: Some(self.node), term })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
