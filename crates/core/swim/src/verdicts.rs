//! The hub's current verdicts on all nodes.
//!
//! An instance belongs to one term of the leader. A new leader creates a new one and collects all information again.
//! The driver reports members, sessions, ring reports and answers, sends the requested confirmations, and calls
//! [`Verdicts::wake`] at [`Verdicts::next_deadline`].
//!
//! **Invariants**: a verdict is always the result of [`judge`] for the known facts. Each change is reported once, with
//! its evidence. At most [`CONFIRMATIONS_MAX`] confirmation requests are pending, at most one for each node.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{BootInstant, Uid};
use foca::State;

use crate::{
    timing::{CONFIRMATIONS_MAX, NODES_MAX},
    verdict::{Facts, Swim, Verdict, judge, wants_confirmation},
};

mod node_facts;

use node_facts::NodeFacts;

/// Action for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Ask this node over the agent link whether it is alive, and report the result with [`Verdicts::confirmed`].
    /// Without an answer after [`CONFIRMATION`](crate::timing::CONFIRMATION), the request has failed.
    Confirm(Uid),
    /// The verdict on a node has changed. The driver creates an event.
    Changed {
        /// ID of the node.
        node: Uid,
        /// The previous verdict, if any.
        from: Option<Verdict>,
        /// The new verdict.
        to: Verdict,
        /// The evidence.
        evidence: Facts,
    },
}

/// The hub's verdicts on all nodes.
#[derive(Debug)]
pub struct Verdicts {
    nodes: BTreeMap<Uid, NodeFacts>,
    /// Nodes with a pending confirmation request, and nodes that should be asked.
    asked: BTreeSet<Uid>,
    wanted: BTreeSet<Uid>,
    quorum: bool,
}

impl Default for Verdicts {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), asked: BTreeSet::new(), wanted: BTreeSet::new(), quorum: true }
    }
}

impl Verdicts {
    /// Sets the nodes, at most [`NODES_MAX`], by their rings. Other nodes are forgotten.
    pub fn set_rings<'a>(
        &mut self,
        now: BootInstant,
        rings: impl IntoIterator<Item = &'a [Uid]>,
        effects: &mut Vec<Effect>,
    ) {
        let mut before = std::mem::take(&mut self.nodes);
        for ring in rings {
            for node in ring.iter().take(NODES_MAX.saturating_sub(self.nodes.len())) {
                let mut known = before.remove(node).unwrap_or_else(|| NodeFacts::new(now));
                known.ring = ring.iter().copied().filter(|other| other != node).collect();
                known.reports.retain(|by, _state| known.ring.contains(by));
                self.nodes.insert(*node, known);
            }
        }
        self.asked.retain(|node| self.nodes.contains_key(node));
        self.wanted.retain(|node| self.nodes.contains_key(node));
        self.settle(now, effects);
    }

    /// Records the start or end of a node's session.
    pub fn session(&mut self, now: BootInstant, node: Uid, connected: bool, effects: &mut Vec<Effect>) {
        if let Some(known) = self.nodes.get_mut(&node).filter(|known| known.connected != connected) {
            (known.connected, known.connected_since, known.keeps_alive) = (connected, now, false);
            if connected {
                known.record_message(now, now);
            }
            // Reports from nodes without a session do not count, so verdicts on other nodes may change.
            self.settle(now, effects);
        }
    }

    /// Records a message over the node's session, which arrived at `at`. Keep-alives are sent twice per second, so a
    /// pause of 2 s does not look like a death. A session without any such call never becomes mute.
    pub fn heard(&mut self, now: BootInstant, node: Uid, at: BootInstant, effects: &mut Vec<Effect>) {
        let is_news = |known: &&mut NodeFacts| known.connected && (!known.keeps_alive || known.heard < at);
        if let Some(known) = self.nodes.get_mut(&node).filter(is_news) {
            known.keeps_alive = true;
            known.record_message(now, at);
            self.settle_one(now, node, effects);
            self.ask(now, effects);
        }
    }

    /// Records the state of `node` reported by `by`. Ignored if they are not in the same ring.
    pub fn report(&mut self, now: BootInstant, by: Uid, node: Uid, state: State, effects: &mut Vec<Effect>) {
        if let Some(known) = self.nodes.get_mut(&node).filter(|known| known.ring.contains(&by)) {
            known.reports.insert(by, state);
            self.settle_one(now, node, effects);
            self.ask(now, effects);
        }
    }

    /// Records the complete report of `by` about its ring. Its earlier reports about nodes that are not in the list are
    /// deleted.
    pub fn reported(&mut self, now: BootInstant, by: Uid, states: &[(Uid, State)], effects: &mut Vec<Effect>) {
        let named: BTreeMap<Uid, State> = states.iter().copied().collect();
        let mut concerned = Vec::new();
        for (node, known) in self.nodes.iter_mut().filter(|(_node, known)| known.ring.contains(&by)) {
            let before = match named.get(node) {
                Some(state) => known.reports.insert(by, *state),
                None => known.reports.remove(&by),
            };
            if before != named.get(node).copied() {
                concerned.push(*node);
            }
        }
        concerned.into_iter().for_each(|node| self.settle_one(now, node, effects));
        self.ask(now, effects);
    }

    /// Records whether the node has answered a confirmation request. Late results are ignored.
    pub fn confirmed(&mut self, now: BootInstant, node: Uid, answered: bool, effects: &mut Vec<Effect>) {
        if let Some(known) = self.nodes.get_mut(&node).filter(|known| known.asked.is_some()) {
            known.conclude(now, answered);
            self.settle_one(now, node, effects);
            self.ask(now, effects);
        }
    }

    /// Records whether this hub leads a majority.
    pub fn quorum(&mut self, now: BootInstant, quorum: bool, effects: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.quorum, quorum) != quorum {
            self.settle(now, effects);
        }
    }

    /// Executes everything that is due.
    pub fn wake(&mut self, now: BootInstant, effects: &mut Vec<Effect>) {
        self.settle(now, effects);
    }

    /// Returns when [`Verdicts::wake`] must be called.
    pub fn next_deadline(&self) -> Option<BootInstant> {
        // If the maximum number of requests is pending, the end of one of them is the next deadline.
        let has_room = self.asked.len() < CONFIRMATIONS_MAX;
        self.nodes.values().filter_map(|known| known.deadline(has_room)).min()
    }

    /// Returns the verdict on a node with its evidence, or `None` if it is not a member.
    pub fn verdict(&self, now: BootInstant, node: Uid) -> Option<(Verdict, Facts)> {
        let facts = self.facts(now, self.nodes.get(&node)?);
        Some((judge(&facts), facts))
    }

    fn facts(&self, now: BootInstant, known: &NodeFacts) -> Facts {
        let (session, since) = known.session(now);
        Facts {
            session,
            session_for: now.since(since),
            swim: known.swim.clone(),
            swim_for: now.since(known.swim_since),
            confirmation: known.confirmation(),
            quorum: self.quorum,
            last: known.last,
            age: now.since(known.last_at),
        }
    }

    fn settle(&mut self, now: BootInstant, effects: &mut Vec<Effect>) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.settle_one(now, node, effects);
        }
        self.ask(now, effects);
    }

    /// Updates the verdict on one node.
    fn settle_one(&mut self, now: BootInstant, node: Uid, effects: &mut Vec<Effect>) {
        let Some(known) = self.nodes.get(&node) else { return };
        let swim = self.opinion(known);
        let Some(known) = self.nodes.get_mut(&node) else { return };
        known.hold(now, swim);
        if known.is_unanswered(now) {
            known.conclude(now, false);
        }
        let Some((to, evidence)) = self.verdict(now, node) else { return };
        let Some(known) = self.nodes.get_mut(&node) else { return };
        let wants = wants_confirmation(&evidence);
        if !wants {
            (known.asked, known.outcome) = (None, None);
        }
        set(&mut self.asked, node, known.asked.is_some());
        set(&mut self.wanted, node, wants && known.asked.is_none() && known.is_stale(now));
        if let Some(standing) = to.standing() {
            (known.last, known.last_at) = (Some(standing), now);
        }
        let is_news = known.told.is_none_or(|told| told.standing() != to.standing());
        if is_news {
            effects.push(Effect::Changed { node, from: known.told.replace(to), to, evidence });
        }
    }

    /// Summarises the reports of the node's ring. Only members with a session of their own count.
    fn opinion(&self, known: &NodeFacts) -> Swim {
        if known.ring.is_empty() {
            return Swim::Alone;
        }
        let is_online = |by: &Uid| self.nodes.get(by).is_some_and(|known| known.connected);
        let heard: Vec<(Uid, State)> =
            known.reports.iter().filter(|(by, _)| is_online(by)).map(|(by, state)| (*by, *state)).collect();
        let who = |is: fn(State) -> bool| heard.iter().filter(|(_, state)| is(*state)).map(|(by, _)| *by).collect();
        let down: Vec<Uid> = who(|state| state == State::Down);
        let suspects: Vec<Uid> = who(|state| state == State::Suspect);
        if heard.is_empty() {
            Swim::Unheard
        } else if 2 * down.len() >= heard.len() {
            Swim::Down(down)
        } else if !down.is_empty() {
            Swim::Accused(down)
        } else if suspects.is_empty() {
            Swim::Alive
        } else {
            Swim::Suspect(suspects)
        }
    }

    /// Requests confirmations for nodes whose verdict depends on it, up to the limit: first for nodes that were never
    /// asked, starting with the oldest accusation.
    fn ask(&mut self, now: BootInstant, effects: &mut Vec<Effect>) {
        let room = CONFIRMATIONS_MAX.saturating_sub(self.asked.len());
        if room == 0 || self.wanted.is_empty() {
            return;
        }
        let order = |node: &Uid| self.nodes.get(node).map(|known| (known.outcome.is_some(), known.swim_since));
        let mut wanted: Vec<Uid> = self.wanted.iter().copied().collect();
        wanted.sort_by_key(order);
        for node in wanted.into_iter().take(room) {
            self.wanted.remove(&node);
            if let Some(known) = self.nodes.get_mut(&node) {
                known.asked = Some(now);
                self.asked.insert(node);
                effects.push(Effect::Confirm(node));
            }
        }
    }
}

fn set(nodes: &mut BTreeSet<Uid>, node: Uid, contained: bool) {
    if contained {
        nodes.insert(node);
    } else {
        nodes.remove(&node);
    }
}
