//! Runs every method that has a plan on a virtual machine in every state, and compares the plan with the call.
//!
//! A plan changes nothing. If it refuses, the call fails with the same code and changes nothing. If it accepts, the call
//! succeeds with the effects that the plan names, and with no others.
//!
//! Containers, and operations of other services, are in `tests/e2e/systems/matrix.rs`.

mod facts;
mod rows;
mod states;

use std::collections::BTreeSet;

use acp_base::Uid;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Method as _,
    hypervisor::{DeleteSystem, MoveDisk, MoveSystem, RevertSystem},
    plan::Plan,
};
use serde_json::json;

use self::{
    facts::Facts,
    rows::Row,
    states::{Power, Setup, State},
};
use crate::{LIMIT, node::Node};

/// Number of times that an operation runs on the same system. Each round finds what the earlier ones have left.
const ROUNDS: u32 = 3;

#[test]
fn every_method_with_a_plan_has_a_row() {
    let methods = acp_wire_api::hypervisor::interface().methods;
    let planned: BTreeSet<&str> = methods.iter().filter(|method| method.has_plan).map(|method| method.name).collect();
    let with_row: BTreeSet<&str> = rows::all().iter().map(|row| row.method).collect();
    assert_eq!(planned, with_row);
}

#[tokio::test]
async fn calls_follow_their_plans_for_a_plain_system() {
    run_all(Setup::Plain).await;
}

#[tokio::test]
async fn calls_follow_their_plans_for_a_protected_system() {
    run_all(Setup::Protected).await;
}

#[tokio::test]
async fn calls_follow_their_plans_for_a_system_with_snapshots_and_a_share() {
    run_all(Setup::Share).await;
}

async fn run_all(setup: Setup) {
    let node = states::start_node().await;
    let mut rows = rows::all();
    rows.retain(|row| match setup {
        // The hypervisor waits some seconds for the report of a snapshot before it refuses a revert.
        Setup::Plain => row.method != RevertSystem::NAME,
        Setup::Protected => [DeleteSystem::NAME, MoveDisk::NAME, MoveSystem::NAME].contains(&row.method),
        Setup::Share => true,
    });
    let mut wrong = 0;
    for power in Power::ALL {
        for (number, row) in rows.iter().enumerate() {
            let name = format!("{power:?}-{number}").to_lowercase();
            if let Err(difference) = run_row(&node, &name, row, State { setup, power }).await {
                eprintln!("{difference}");
                wrong += 1;
            }
        }
    }
    assert_eq!(wrong, 0, "the rows above differ from their plans");
}

/// Runs the rounds of a row on a new system.
async fn run_row(node: &Node, name: &str, row: &Row, state: State) -> Result<(), String> {
    node.world.change(|world| {
        world.calls.clear();
        world.spawned.clear();
    });
    let uid = state.create(node, name).await;
    for round in 1..=ROUNDS {
        let cell = format!("{} {}, {state:?}, round {round}", row.method, (row.request)(round));
        run_round(node, (uid, name), row, state, round).await.map_err(|difference| format!("{cell}: {difference}"))?;
        // A refusal has changed nothing, so the next one would be the same.
        if (round..=ROUNDS).all(|later| !(row.is_accepted)(state, later)) {
            break;
        }
    }
    states::release(node, uid).await;
    Ok(())
}

async fn run_round(node: &Node, (uid, name): (Uid, &str), row: &Row, state: State, round: u32) -> Result<(), String> {
    state.enter(node, uid).await;
    let mut request = (row.request)(round);
    request["name"] = json!(name);
    let before = Facts::read(node, uid, name);

    let planned = (row.plan)(node, request.clone()).await;
    wait_for_facts(node, (uid, name), &before).await.map_err(|error| format!("the plan has had an effect: {error}"))?;
    if planned.is_ok() != (row.is_accepted)(state, round) {
        return Err(format!("the row does not expect {planned:?}"));
    }

    let called = (row.call)(node, request).await;
    let expected = match (&planned, &called) {
        (Ok(plan), Ok(notes)) if notes.iter().all(|note| is_announced(plan, note)) => before.after(plan, name)?,
        (Err(refusal), Err(failure)) if refusal.code == failure.code => before,
        _ => return Err(format!("the plan is {planned:?}, and the call ends with {called:?}")),
    };
    wait_for_facts(node, (uid, name), &expected).await.map_err(|error| format!("after {planned:?}: {error}"))
}

/// Returns whether the plan has told what a note in the reply says. An empty plan says that there is nothing to do.
fn is_announced(plan: &Plan, note: &String) -> bool {
    plan.effects.is_empty() || plan.warnings.contains(note)
}

async fn wait_for_facts(node: &Node, (uid, name): (Uid, &str), expected: &Facts) -> Result<(), String> {
    let look = async || seen(Facts::read(node, uid, name), |facts| facts == expected);
    wait_for_async(&format!("{expected:?}"), LIMIT, look).await.map(drop).map_err(|error| error.to_string())
}
