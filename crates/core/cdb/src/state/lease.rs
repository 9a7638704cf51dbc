//! Leases: the exclusive right to run a floating system.
//!
//! **Invariant**: at any index, at most one node holds the lease of a system, and no term is used twice. The leader
//! detects that a holder is unreachable; in this state, a lease only ends by a log entry.

use std::collections::BTreeMap;

use acp_base::{Code, Uid, WallTime};
use acp_wire_model::{Kind, entry::LeaseAct};

use super::{EntryEffects, Record, State};
use crate::{refusal::Refusal, spec::Spec};

/// Number of failovers remembered for each system: the maximum within some minutes.
const STARTS_ELSEWHERE_KEPT: usize = 3;

/// The lease of one system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LeaseRecord {
    /// The node that holds the lease, if any.
    pub holder: Option<Uid>,
    /// Latest term. Terms increase over the whole log, across all systems.
    pub term: u64,
    /// Index of the entry that last changed the lease.
    pub index: u64,
    /// Times of the latest failovers, in which the system was moved to another node because no node held the lease. The
    /// latest is first.
    #[serde(default, skip_serializing_if = "has_stayed")]
    pub elsewhere: [Option<WallTime>; STARTS_ELSEWHERE_KEPT],
}

const fn has_stayed(elsewhere: &[Option<WallTime>; STARTS_ELSEWHERE_KEPT]) -> bool {
    elsewhere[0].is_none()
}

impl State {
    /// Returns the lease of a system, or `None` if it was never granted.
    pub fn lease(&self, system: Uid) -> Option<LeaseRecord> {
        self.header.leases.get(&system).copied()
    }

    /// Returns all leases by system ID.
    pub const fn leases(&self) -> &BTreeMap<Uid, LeaseRecord> {
        &self.header.leases
    }

    pub(super) fn lease_act(&mut self, system: Uid, act: &LeaseAct) -> Result<EntryEffects, Refusal> {
        match *act {
            LeaseAct::Grant { node } => self.grant(system, node),
            LeaseAct::Release { node, term } | LeaseAct::Revoke { node, term } => self.end_lease(system, node, term),
        }
    }

    fn grant(&mut self, system: Uid, node: Uid) -> Result<EntryEffects, Refusal> {
        let record = self.get(system).filter(|record| record.kind == Kind::System && !record.is_deleted());
        let record = record.ok_or_else(|| Refusal::new(Code::NotFound, format!("no system with the uid {system}")))?;
        let Spec::System(spec) = &record.spec else {
            return Err(Refusal::new(Code::NotFound, format!("no system with the uid {system}")));
        };
        let name = record.name.as_str();
        // A guest whose mirror was removed keeps its lease until it ends.
        if !spec.floating && self.lease(system).is_none_or(|lease| lease.holder != Some(node)) {
            return Err(Refusal::precondition(format!(
                "system {name:?} is pinned to node {} and needs no lease",
                spec.node
            )));
        }
        let member = self.node_of(node)?;
        if member.name != spec.node {
            let (on, asks) = (&spec.node, &member.name);
            return Err(Refusal::precondition(format!("system {name:?} is on node {on}: node {asks} cannot run it")));
        }
        if let Some(holder) = self.lease(system).and_then(|lease| lease.holder).filter(|holder| *holder != node) {
            let holder = self.describe(holder);
            return Err(Refusal::new(Code::Conflict, format!("{holder} has the lease of system {name:?}")));
        }
        self.give_lease(system, node);
        Ok(EntryEffects::none())
    }

    /// Grants the lease to a node with a new term.
    pub(super) fn give_lease(&mut self, system: Uid, node: Uid) {
        self.header.last_term += 1;
        let lease = self.header.leases.entry(system).or_default();
        (lease.holder, lease.term, lease.index) = (Some(node), self.header.last_term, self.header.index);
    }

    /// Records a failover of a system.
    pub(super) fn note_start_elsewhere(&mut self, system: Uid) {
        if let Some(lease) = self.header.leases.get_mut(&system) {
            lease.elsewhere.rotate_right(1);
            lease.elsewhere[0] = Some(self.header.time);
        }
    }

    fn end_lease(&mut self, system: Uid, node: Uid, term: u64) -> Result<EntryEffects, Refusal> {
        let index = self.header.index;
        let held = self.header.leases.get_mut(&system).filter(|lease| (lease.holder, lease.term) == (Some(node), term));
        let Some(lease) = held else {
            let (holder, system) = (self.describe(node), self.describe(system));
            return Err(Refusal::new(
                Code::Conflict,
                format!("{holder} does not have the lease of {system} with term {term}"),
            ));
        };
        (lease.holder, lease.index) = (None, index);
        Ok(EntryEffects::none())
    }

    /// Returns the object of a node in this cluster.
    pub(super) fn node_of(&self, node: Uid) -> Result<&Record, Refusal> {
        let found = self.get(node).filter(|record| record.kind == Kind::Node);
        found.map(AsRef::as_ref).ok_or_else(|| Refusal::new(Code::NotFound, format!("no node with the uid {node}")))
    }

    fn has_system(&self, uid: Uid) -> bool {
        self.get(uid).is_some_and(|record| record.kind == Kind::System)
    }

    /// Checks that each lease belongs to an existing system, and that each holder is a node.
    pub(super) fn leases_are_of_systems(&self) -> Result<(), String> {
        for (system, lease) in &self.header.leases {
            if !self.has_system(*system) {
                return Err(format!("the lease of {system} belongs to no system"));
            }
            if lease.holder.is_some_and(|holder| self.node_of(holder).is_err()) || lease.term > self.header.last_term {
                return Err(format!("the lease of {system} has a holder that cannot hold it"));
            }
        }
        if let Some((system, _version)) = self.header.left.iter().find(|(system, _version)| !self.has_system(**system))
        {
            return Err(format!("{system} has left a node but is not a system"));
        }
        Ok(())
    }
}
