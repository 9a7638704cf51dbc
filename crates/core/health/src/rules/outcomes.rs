//! Guests without a working address, and nodes that would have to emulate their guests.

use acp_wire_model::{Kind, network::AddressProblem};

use super::{Finding, Rule, RuleInput, Strength, of_node, rule};
use crate::remedy;

/// The hold time is longer than the request of a guest that then stays silent is remembered.
const NO_ADDRESS: Rule = rule("no-address", 120, [5, 40]);

const EMULATED: Rule = rule("emulated", 10, [5, 40]);

pub(super) fn no_address(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.measured.address_problems.iter().filter_map(|((uid, node, nic), (problem, used))| {
        let name = &known.subjects.get(uid)?.name;
        let (text, remedy) = match problem {
            AddressProblem::NoOffer => (
                format!("its guest asks for an address on {nic}, and no DHCP server answers; start one, or let the network's range supply it"),
                remedy::assign_address(name, nic),
            ),
            AddressProblem::NotAssigned => (
                format!("its guest uses {} on {nic} instead of the assigned address, so its packets are dropped", used.first()?),
                remedy::release_address(name, nic),
            ),
        };
        Some(Finding { kind: Kind::System, name: name.clone(), remedy: vec![remedy], ..of_node(NO_ADDRESS, Strength::Raises, (*uid, node), text) })
    })
}

pub(super) fn emulated(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter_map(|node| {
        let (reason, name) = (node.kvm_problem.as_deref()?, node.name.parse().ok()?);
        let text = format!(
            "its processor supports virtualization, but KVM does not work, so no virtual machine starts: {reason}"
        );
        Some(Finding {
            remedy: vec![remedy::load_kvm(&name)],
            ..of_node(EMULATED, Strength::Raises, (node.uid, &name), text)
        })
    })
}
