//! Guests without a working address or without a suitable node, and hosts whose network or KVM does not work.

use acp_wire_api::cluster::Misfit;
use acp_wire_model::{
    Kind,
    network::{AddressProblem, is_switch_name},
};

use super::{Finding, Rule, RuleInput, Strength, of_node, rule};
use crate::remedy;

/// The hold time is longer than the request of a guest that then stays silent is remembered.
const NO_ADDRESS: Rule = rule("no-address", 120, [5, 40]);

const EMULATED: Rule = rule("emulated", 10, [5, 40]);

/// The gateway or the resolver of a host does not answer, or an edit of a card's configuration has no effect.
const HOST_NETWORK: Rule = rule("host-network", 60, [5, 40]);

/// The probe has found traffic of guests that the host's firewall drops.
pub(super) const BLOCKED: Rule = rule("blocked", 10, [5, 40]);

/// No other node could take a system. The hold time lets an operator add the missing pool or network to a new node.
const STUCK: Rule = rule("stuck", 300, [1, 5]);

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

pub(super) fn host_network(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.measured.host_networks.iter().map(|((uid, node), problem)| {
        let link = problem.edited_link.as_deref().filter(|link| is_switch_name(link));
        let remedy = link.map_or_else(|| remedy::links(node), |link| remedy::copy_link_again(node, link));
        Finding { remedy: vec![remedy], ..of_node(HOST_NETWORK, Strength::Raises, (*uid, node), problem.text.clone()) }
    })
}

pub(super) fn misfits(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter(|subject| subject.kind == Kind::System).filter_map(|system| {
        let (Misfit { is_stuck, reason, .. }, node) =
            (known.measured.misfits.get(&system.name)?, system.home.as_ref()?);
        let (rule, text, remedy) = match is_stuck {
            true => (STUCK, format!("no other node could take it: {reason}"), remedy::placement(&system.name)),
            false => (
                super::placement::MISPLACED,
                format!("its node could not start it: {reason}"),
                remedy::move_system(&system.name),
            ),
        };
        let found = of_node(rule, Strength::Raises, (system.uid, node), text);
        Some(Finding { kind: Kind::System, name: system.name.clone(), remedy: vec![remedy], ..found })
    })
}
