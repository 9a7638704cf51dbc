//! Verdicts on the nodes during one leadership, based on sessions, keep-alives, failure detection reports and health
//! checks.
//!
//! Not part of this module: the decision itself (`acp_core_swim`), and the health checks and notifications
//! (`handlers/verdicts.rs`).
//!
//! **Invariants**: a new leader gives no verdicts until it can have heard of every session; a node that switches to
//! another hub keeps its session; a report that is no longer repeated does not count.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_core_swim::{
    Effect, State, Verdict, Verdicts,
    rings::{RingAssignment, RingId, assign},
    verdict::DefiniteVerdict,
};
use acp_wire_api::hub::{self as api, ReportRingRequest, RingStateKind};

use crate::{node_watch::DOUBT, presence::PresenceStatus};

/// Time for which a new leader gives no verdicts. The other voters report their watchers twice per second, and the
/// nodes that watched at the previous leader find another hub within this time.
const LEARNING: Duration = Duration::from_secs(3);

/// Maximum age of a report. Nodes repeat their reports every few seconds.
const REPORT_MAX: Duration = Duration::from_secs(15);

/// A node that has reported.
#[derive(Clone, Copy, Debug)]
struct Reporter {
    incarnation: u64,
    at: BootInstant,
}

/// Session of a node, as it was passed to the verdicts.
#[derive(Clone, Copy, Debug, Default)]
struct Session {
    connected: bool,
    /// Time since which the node has not been seen although it counts as connected.
    doubted: Option<BootInstant>,
}

/// Verdicts during one leadership.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) term: u64,
    began: BootInstant,
    verdicts: Verdicts,
    /// Domain of each node.
    members: BTreeMap<Uid, String>,
    rings: BTreeMap<Uid, RingId>,
    reporters: BTreeMap<Uid, Reporter>,
    sessions: BTreeMap<Uid, Session>,
    /// Time at which the verdict on each node last changed.
    since: BTreeMap<Uid, BootInstant>,
    lapses: Option<BootInstant>,
    effects: Vec<Effect>,
}

/// Facts that the leader knows.
#[derive(Debug)]
pub(crate) struct LeaderFacts<'a> {
    /// Members that should be online, with their domains.
    pub(crate) members: &'a BTreeMap<Uid, String>,
    pub(crate) sightings: &'a BTreeMap<Uid, PresenceStatus>,
    /// Time at which the presence has to be checked again if there is no news.
    pub(crate) lapses: Option<BootInstant>,
    /// Whether the leader has contact with a majority of the voters.
    pub(crate) quorum: bool,
}

impl Table {
    pub(crate) fn new(now: BootInstant, term: u64) -> Self {
        Self {
            term,
            began: now,
            verdicts: Verdicts::default(),
            members: BTreeMap::new(),
            rings: BTreeMap::new(),
            reporters: BTreeMap::new(),
            sessions: BTreeMap::new(),
            since: BTreeMap::new(),
            lapses: None,
            effects: Vec::new(),
        }
    }

    /// Returns whether the leader has not heard enough yet.
    pub(crate) fn is_learning(&self, now: BootInstant) -> bool {
        now.since(self.began) < LEARNING
    }

    /// Updates all facts, and executes what is due.
    pub(crate) fn see(&mut self, now: BootInstant, seen: &LeaderFacts<'_>) {
        self.lapses = seen.lapses;
        // The quorum comes first, so that no health checks are sent for nodes whose sessions are not known yet.
        self.verdicts.quorum(now, seen.quorum && !self.is_learning(now), &mut self.effects);
        self.assign(now, seen.members);
        for node in seen.members.keys() {
            self.look(now, *node, seen.sightings.get(node));
        }
        let silent = |reporter: &Reporter| now.since(reporter.at) >= REPORT_MAX;
        let silent: Vec<Uid> =
            self.reporters.iter().filter(|(_, reporter)| silent(reporter)).map(|(by, _)| *by).collect();
        for by in silent {
            self.reporters.remove(&by);
            self.verdicts.reported(now, by, &[], &mut self.effects);
        }
        self.verdicts.wake(now, &mut self.effects);
        self.date(now);
    }

    fn assign(&mut self, now: BootInstant, members: &BTreeMap<Uid, String>) {
        if *members == self.members {
            return;
        }
        self.members.clone_from(members);
        let mut domains: BTreeMap<&str, Vec<Uid>> = BTreeMap::new();
        for (node, domain) in members {
            domains.entry(domain).or_default().push(*node);
        }
        let rings: Vec<RingAssignment> = domains.iter().flat_map(|(domain, nodes)| assign(domain, nodes)).collect();
        self.rings = rings.iter().flat_map(|ring| ring.members.iter().map(|node| (*node, ring.id))).collect();
        self.verdicts.set_rings(now, rings.iter().map(|ring| &ring.members[..]), &mut self.effects);
        self.sessions.retain(|node, _| self.rings.contains_key(node));
        self.reporters.retain(|node, _| self.rings.contains_key(node));
        self.since.retain(|node, _| self.rings.contains_key(node));
    }

    fn look(&mut self, now: BootInstant, node: Uid, sighting: Option<&PresenceStatus>) {
        let session = self.sessions.entry(node).or_default();
        match sighting.filter(|sighting| sighting.online) {
            Some(sighting) => {
                *session = Session { connected: true, doubted: None };
                self.verdicts.session(now, node, true, &mut self.effects);
                if let Some(at) = sighting.heard {
                    self.verdicts.heard(now, node, at, &mut self.effects);
                }
            }
            None if session.connected => {
                let doubted = *session.doubted.get_or_insert(now);
                if now.since(doubted) >= DOUBT {
                    *session = Session::default();
                    self.verdicts.session(now, node, false, &mut self.effects);
                }
            }
            None => {}
        }
    }

    /// Processes the failure detection report of a node. Reports of an earlier incarnation, or of a ring to which the
    /// node does not belong, are ignored.
    pub(crate) fn report(&mut self, now: BootInstant, by: Uid, report: &ReportRingRequest) {
        let is_of_now = self.reporters.get(&by).is_none_or(|known| known.incarnation <= report.incarnation);
        if !is_of_now || self.rings.get(&by) != Some(&RingId(report.ring)) {
            return;
        }
        self.reporters.insert(by, Reporter { incarnation: report.incarnation, at: now });
        let states: Vec<(Uid, State)> = report.states.iter().map(|held| (held.node, state(held.state))).collect();
        self.verdicts.reported(now, by, &states, &mut self.effects);
        self.date(now);
    }

    /// Records whether a node has answered the health check of the hub.
    pub(crate) fn confirmed(&mut self, now: BootInstant, node: Uid, answered: bool) {
        self.verdicts.confirmed(now, node, answered, &mut self.effects);
        self.date(now);
    }

    /// Returns the actions that resulted since the last call.
    pub(crate) fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns when [`Self::see`] has to be called again, even without news.
    pub(crate) fn deadline(&self, now: BootInstant) -> Option<BootInstant> {
        let learned = self.is_learning(now).then_some(self.began + LEARNING);
        let doubts = self.sessions.values().filter_map(|session| session.doubted).map(|doubted| doubted + DOUBT);
        let reports = self.reporters.values().map(|reporter| reporter.at + REPORT_MAX);
        doubts.chain(reports).chain(learned).chain(self.lapses).chain(self.verdicts.next_deadline()).min()
    }

    /// Returns the verdict on a node, or `None` if the node should not be online or the leader has not heard enough
    /// yet.
    pub(crate) fn judgement(
        &self,
        now: BootInstant,
        node: Uid,
        called: impl Fn(Uid) -> String,
    ) -> Option<api::Liveness> {
        if self.is_learning(now) {
            return None;
        }
        let (verdict, facts) = self.verdicts.verdict(now, node)?;
        let since = self.since.get(&node).copied().unwrap_or(self.began);
        let for_ms = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        Some(api::Liveness { state: standing(verdict), for_ms, evidence: evidence(&verdict, &facts.sentence(called)) })
    }

    /// Records the times of changed verdicts.
    fn date(&mut self, now: BootInstant) {
        for effect in &self.effects {
            if let Effect::Changed { node, .. } = effect {
                self.since.insert(*node, now);
            }
        }
    }
}

/// Describes the reason for a verdict, with the previous verdict if the current one is unknown.
pub(crate) fn evidence(verdict: &Verdict, sentence: &str) -> String {
    match verdict {
        Verdict::Unknown { last: Some(last), age } => format!("{sentence}; last {last}, {} s ago", age.as_secs()),
        _ => sentence.to_owned(),
    }
}

pub(crate) const fn standing(verdict: Verdict) -> api::MemberLiveness {
    match verdict.standing() {
        Some(DefiniteVerdict::Online) => api::MemberLiveness::Online,
        Some(DefiniteVerdict::Isolated) => api::MemberLiveness::Isolated,
        Some(DefiniteVerdict::Unmanaged) => api::MemberLiveness::Unmanaged,
        Some(DefiniteVerdict::Down) => api::MemberLiveness::Down,
        None => api::MemberLiveness::Unknown,
    }
}

const fn state(kind: RingStateKind) -> State {
    match kind {
        RingStateKind::Alive => State::Alive,
        RingStateKind::Suspect => State::Suspect,
        RingStateKind::Down => State::Down,
    }
}

#[cfg(test)]
mod tests;
