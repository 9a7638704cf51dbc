//! Leases of floating systems in format 1, and the switch for failover.

use acp_base::{Uid, WallTime};
use acp_wire_model::entry::NodeVerdict;
use serde::{Deserialize, Serialize};

use super::{
    entry::{ArmingAct, LeaseAct},
    json::{ensure, has},
    replay::Replay,
};

/// Maximum time without failover.
const DISARMED_MAX_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lease {
    pub(super) holder: Option<Uid>,
    pub(super) term: u64,
    /// Index of the entry that last changed the lease.
    index: u64,
    /// Times of the latest failovers, the latest first.
    #[serde(default)]
    elsewhere: [Option<WallTime>; 3],
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FailoverSwitch {
    disarmed_until: Option<WallTime>,
    /// Last term of the time without failover.
    floor: u64,
}

impl Replay {
    pub(super) fn change_lease(&mut self, system: Uid, act: &LeaseAct) -> Option<()> {
        match *act {
            LeaseAct::Grant { node } => {
                let (object, member) = (self.objects.living("system", system)?, self.objects.living("node", node)?);
                ensure(has(&object.spec["floating"]) && object.spec["node"] == *member.name)?;
                ensure(self.lease_holder(system).is_none_or(|holder| holder == node))?;
                self.give_lease(system, node);
            }
            LeaseAct::Release { node, term } | LeaseAct::Revoke { node, term } => {
                let lease = self.header.leases.get_mut(&system)?;
                ensure((lease.holder, lease.term) == (Some(node), term))?;
                (lease.holder, lease.index) = (None, self.header.index);
            }
        }
        Some(())
    }

    pub(super) fn lease_holder(&self, system: Uid) -> Option<Uid> {
        self.header.leases.get(&system)?.holder
    }

    pub(super) fn give_lease(&mut self, system: Uid, node: Uid) {
        self.header.last_term += 1;
        let lease = self.header.leases.entry(system).or_default();
        (lease.holder, lease.term, lease.index) = (Some(node), self.header.last_term, self.header.index);
    }

    pub(super) fn note_failover(&mut self, system: Uid) {
        if let Some(lease) = self.header.leases.get_mut(&system) {
            lease.elsewhere.rotate_right(1);
            lease.elsewhere[0] = Some(self.header.time);
        }
    }

    /// Whether a node has a session with the control plane.
    pub(super) fn is_heard(&self, node: Uid) -> bool {
        matches!(self.header.verdicts.get(&node), None | Some(NodeVerdict::Online | NodeVerdict::Isolated))
    }

    pub(super) fn arm(&mut self, act: &ArmingAct) -> Option<()> {
        match *act {
            ArmingAct::Disarm { for_ms } => {
                ensure((1..=DISARMED_MAX_MS).contains(&for_ms))?;
                self.header.arming.disarmed_until = Some(WallTime(self.header.time.0.saturating_add(for_ms)));
            }
            ArmingAct::Arm => {
                ensure(self.header.arming.disarmed_until.is_some())?;
                self.header.arming = FailoverSwitch { disarmed_until: None, floor: self.header.last_term };
            }
            ArmingAct::Vouch { node } => {
                ensure(self.objects.living("node", node).is_some() && !self.is_heard(node))?;
                for lease in self.header.leases.values_mut().filter(|lease| lease.holder == Some(node)) {
                    (lease.holder, lease.index) = (None, self.header.index);
                }
            }
        }
        Some(())
    }
}
