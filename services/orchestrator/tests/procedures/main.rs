//! Fails every step of every procedure, against a fake site. The README of this service says how to add a scenario.

#![cfg(test)]

mod injection;
mod outcomes;
mod planned;
mod rig;
mod scenario;
mod scenarios;
mod sweep;
mod verdict;

use std::collections::BTreeSet;

use acp_wire_api::{
    Method as _,
    orchestrator::{Selftest, interface},
};

/// Procedures without a scenario. The self-test judges what real guests do, and the fake site has none.
const WITHOUT_SCENARIO: [&str; 1] = [Selftest::NAME];

/// The procedures are the methods with a plan.
#[test]
fn every_procedure_has_a_scenario() {
    let covered: BTreeSet<&str> = scenarios::all().map(|scenario| scenario.request.method).collect();
    let procedures = interface().methods.into_iter().filter(|method| method.has_plan).map(|method| method.name);
    let missing: Vec<&str> = procedures.filter(|name| !covered.contains(name)).collect();
    assert_eq!(missing, WITHOUT_SCENARIO, "add a scenario in tests/procedures/scenarios");
}
