//! Keeps the power intent of a floating system the same on its node and in the cluster log.
//!
//! The log numbers the requests ([`Power::generation`]), and the node stores the number that it has followed last. A
//! higher number in the log is a request. With equal numbers, a different intent is news from the node, for example
//! because the guest has powered off, and the node reports it.
//!
//! | input | log | node |
//! |---|---|---|
//! | start or stop while the node does not answer | new intent; generation + 1 | [`PowerAction::Follow`] |
//! | start, stop or shutdown on the node | takes the report for the newest generation | [`NodePower::after_own_request`] |
//! | the guest powers off; a start or shutdown fails; a stop without quorum | takes the report; same generation | [`PowerAction::Report`] |
//! | crash, lost lease, preemption, restart of guest, daemon or host | | no change |
//! | pinned becomes floating | `off`; same generation | reports, if the system runs |
//! | floating becomes pinned | `off`; same generation | observes each generation without following it |
//! | migration | no change | the target copies intent and generation from the source |
//! | failover, promotion | generation + 1 | follows |
//!
//! **Invariant**: when all messages have arrived, node and log agree on the last request or on a later event of the node.

use acp_wire_model::{runtime::Power, system::PowerIntent};

/// Power state in the record of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodePower {
    /// Whether the system should run.
    pub intent: PowerIntent,
    /// Last generation that the node has followed; `None`: the system is new on this node.
    pub observed: Option<u64>,
}

/// Next action of the node that owns a floating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerAction {
    /// Node and log agree.
    None,
    /// Store this state, and then start or stop the guest.
    Follow(NodePower),
    /// Report the intent of the node for this generation.
    Report(u64),
    /// The system should run, but may be started on another node as long as it has no lease here.
    AwaitLease,
    /// The replica of the log is older than the record.
    AwaitReplica,
}

impl NodePower {
    /// Compares the record with the replica of the log.
    pub fn next_action(self, log: Power, has_lease: bool) -> PowerAction {
        match self.observed {
            Some(observed) if observed > log.generation => PowerAction::AwaitReplica,
            Some(observed) if observed == log.generation => match self.intent {
                intent if intent == log.intent => PowerAction::None,
                PowerIntent::On if !has_lease => PowerAction::AwaitLease,
                _ => PowerAction::Report(observed),
            },
            Some(_) | None => PowerAction::Follow(Self { intent: log.intent, observed: Some(log.generation) }),
        }
    }

    /// Returns the state after the log has recorded a request to this node, which replaces all earlier ones. The intent
    /// stays, because the request may have failed since.
    #[must_use]
    pub fn after_own_request(self, log: Power) -> Self {
        Self { observed: self.observed.max(Some(log.generation)), ..self }
    }
}
