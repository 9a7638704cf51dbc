//! Automatic failover can be switched off for a limited time, for example during work on the network. Leases of
//! unreachable nodes are not revoked then.
//!
//! **Invariant**: a lease that was held while failover was off can only be ended by its holder or by an operator,
//! because its guest may continue to run for as long as its node is unreachable.

use acp_base::{Code, Uid, WallTime};
use acp_wire_model::entry::{ArmingAct, NodeVerdict};

use super::{EntryEffects, State};
use crate::refusal::Refusal;

/// Maximum time without failover, in milliseconds: 7 days, far less than guests run on unreachable nodes.
const DISARMED_MAX_MS: u64 = 7 * 24 * 3_600_000;

/// State of automatic failover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FailoverState {
    /// Time until which failover is off. `None` if it is on.
    pub disarmed_until: Option<WallTime>,
    /// Leases with this term or a lower one are never revoked because their node is unreachable: the holder may not
    /// know yet that failover is on again. 0 if failover has never been off.
    pub floor: u64,
}

impl FailoverState {
    /// Whether failover has never been switched off.
    pub(crate) fn is_initial(&self) -> bool {
        *self == Self::default()
    }
}

impl State {
    /// Returns the state of automatic failover.
    pub const fn arming(&self) -> FailoverState {
        self.header.arming
    }

    pub(super) fn arm(&mut self, act: &ArmingAct) -> Result<EntryEffects, Refusal> {
        match *act {
            ArmingAct::Disarm { for_ms } if (1..=DISARMED_MAX_MS).contains(&for_ms) => {
                self.header.arming.disarmed_until = Some(WallTime(self.header.time.0.saturating_add(for_ms)));
            }
            ArmingAct::Disarm { .. } => {
                return Err(Refusal::invalid("for_ms: the duration must be more than 0 and at most 7 days"));
            }
            ArmingAct::Arm if self.header.arming.disarmed_until.is_none() => {
                return Err(Refusal::new(
                    Code::Conflict,
                    "failover is already enabled: systems start on other nodes when their node fails",
                ));
            }
            ArmingAct::Arm => self.header.arming = FailoverState { disarmed_until: None, floor: self.header.last_term },
            ArmingAct::Vouch { node } => return self.confirm_node_off(node),
        }
        Ok(EntryEffects::none())
    }

    /// Ends all leases of a node, because an operator has confirmed that it is switched off.
    fn confirm_node_off(&mut self, node: Uid) -> Result<EntryEffects, Refusal> {
        let name = self.node_of(node)?.name.clone();
        if matches!(self.verdict(node), NodeVerdict::Online | NodeVerdict::Isolated) {
            return Err(Refusal::precondition(format!(
                "node {name} is online: it is not switched off, and its systems may be running"
            )));
        }
        let index = self.header.index;
        for lease in self.header.leases.values_mut().filter(|lease| lease.holder == Some(node)) {
            (lease.holder, lease.index) = (None, index);
        }
        Ok(EntryEffects::none())
    }
}
