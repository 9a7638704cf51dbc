//! Controllers that are or believe to be the leader, and the log of the true leader.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_core_lease::{Fact, Renewal, Sessions, Timing};
use acp_wire_api::hub::{RenewSessionReply, RenewSessionRequest};
use acp_wire_model::entry::LeaseAct;

use crate::sim::{clock::Clock, world::Mistake};

/// Leases in the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) facts: BTreeMap<Uid, Fact>,
}

impl Log {
    pub(crate) fn fact(&self, system: Uid) -> Option<Fact> {
        self.facts.get(&system).copied()
    }

    /// Applies an entry like the real database does.
    pub(crate) fn apply(&mut self, system: Uid, act: &LeaseAct) {
        let fact = self.facts.entry(system).or_insert(Fact { holder: None, term: 0 });
        match *act {
            LeaseAct::Grant { node } if fact.holder.is_none_or(|holder| holder == node) => {
                *fact = Fact { holder: Some(node), term: fact.term + 1 };
            }
            LeaseAct::Grant { .. } => {}
            LeaseAct::Release { node, term } | LeaseAct::Revoke { node, term } => {
                if *fact == (Fact { holder: Some(node), term }) {
                    fact.holder = None;
                }
            }
        }
    }
}

/// A controller with the table of its term.
#[derive(Debug)]
pub(crate) struct Leader {
    clock: Clock,
    /// Number of the term.
    pub(crate) number: u64,
    sessions: Sessions,
    /// The applied log. A deposed leader applies nothing more.
    pub(crate) view: Log,
}

impl Leader {
    pub(crate) fn elected(number: u64, clock: Clock, time_ms: u64, view: Log, mistake: Mistake) -> Self {
        let now = clock.at(time_ms);
        let ttl = if mistake == Mistake::GrantsAfterOneSecond { 1 } else { 6 };
        let timing = Timing::of_ttl(std::time::Duration::from_secs(ttl)).expect("within the bounds");
        let began = if mistake == Mistake::NewLeaderExtendsNothing { clock.at(0) } else { now };
        Self { clock, number, sessions: Sessions::new_leader(began, timing), view }
    }

    pub(crate) fn take(&mut self, node: Uid, request: &RenewSessionRequest, received_ms: u64) -> Option<Renewal> {
        let view = &self.view;
        self.sessions.renew(node, request, self.clock.at(received_ms), |system| view.fact(system)).ok()
    }

    pub(crate) fn answer(&self, renewal: &Renewal) -> RenewSessionReply {
        let mut reply = renewal.reply(|system| self.view.fact(system), |node| node.to_string());
        // Nodes always get the default times, whatever error is simulated in the leader.
        (reply.ttl_ms, reply.pause_ms, reply.kill_ms) = (6_000, 3_000, 4_500);
        reply
    }

    pub(crate) fn expired(&mut self, time_ms: u64) -> Vec<(Uid, LeaseAct)> {
        self.sessions.expired(self.clock.at(time_ms), self.view.facts.clone())
    }
}
