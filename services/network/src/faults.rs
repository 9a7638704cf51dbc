//! Reasons why networks are not up, found during one reconcile.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_core_network::{DesiredState, DesiredTap, Plan};

/// Reasons why networks are not up.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    pub(crate) reasons: BTreeMap<Uid, Vec<String>>,
    /// Networks that need help from an operator or another program.
    pub(crate) blocked: BTreeSet<Uid>,
    /// Networks for which a retry can help.
    pub(crate) passing: BTreeSet<Uid>,
    /// Whether a retry can help for any problem.
    pub(crate) can_pass: bool,
}

impl Faults {
    pub(crate) fn of(plan: &Plan) -> Self {
        let mut faults = Self::default();
        for problem in &plan.problems {
            faults.reasons.entry(problem.network()).or_default().push(problem.to_string());
            if problem.is_blocking() {
                faults.blocked.insert(problem.network());
            }
        }
        faults
    }

    pub(crate) fn failed(&mut self, network: Option<Uid>, reason: String) {
        self.can_pass = true;
        if let Some(network) = network {
            self.passing.insert(network);
            self.reasons.entry(network).or_default().push(reason);
        }
    }

    pub(crate) fn lost_tap(&mut self, tap: &DesiredTap) {
        let DesiredTap { link, system_name, nic, .. } = tap;
        let reason = format!(
            "the link {link} was removed by another program: interface {nic} of system {system_name} has no connection \
             until you stop and start the system"
        );
        self.reasons.entry(tap.network).or_default().push(reason);
    }

    pub(crate) fn without_guard(&mut self, desired: &DesiredState, reason: &str) {
        self.can_pass = true;
        for network in desired.taps.values().map(|tap| tap.network).collect::<BTreeSet<_>>() {
            self.passing.insert(network);
            let reason = format!("guests can use the addresses of other guests: {reason}");
            self.reasons.entry(network).or_default().push(reason);
        }
    }

    pub(crate) fn without_filter(&mut self, desired: &DesiredState, reason: &str) {
        self.can_pass = true;
        for network in desired.networks.values() {
            self.passing.insert(network.uid);
            self.reasons.entry(network.uid).or_default().push(format!("isolation and NAT: {reason}"));
        }
    }
}
