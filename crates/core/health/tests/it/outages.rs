//! Ingresses without a ready system, and systems that a failed job has left off.

use acp_base::Uid;
use acp_wire_api::hub::MemberLiveness;
use acp_wire_model::{Kind, job::procedure_request_id};
use serde_json::{Value, json};

use crate::world::{START, World};

const WELL: &str = "All is well.";

/// Sets a container on n2. Its status has these fields too.
fn container(world: &mut World, (uid, name): (u128, &str), state: &str, mut status: Value) {
    let intent = if state == "stopped" { "off" } else { "on" };
    for (field, value) in [("state", state), ("intent", intent), ("node", "n2")] {
        status[field] = json!(value);
    }
    status["since_ms"] = json!(START);
    world.put(Kind::System, uid, name, json!({"node": "n2", "type": "container"}), "hypervisor@n2", status);
}

fn job(world: &mut World, verb: &str, state: &str) {
    let id = Uid::from_u128(70);
    let job = json!({
        "id": id, "verb": verb, "owner": "orchestrator", "object_kind": "stack", "object_name": "shop", "state": state,
        "started_ms": START, "request_id": "request-1",
    });
    world.put(Kind::Job, 70, &id.to_string(), Value::Null, "orchestrator@n1", job);
}

#[test]
fn a_container_that_stays_on_trial_is_a_problem() {
    let mut world = World::new(2);
    container(&mut world, (50, "db"), "running", json!({"phase": "ready"}));
    let db = world.objects.get_mut(&Uid::from_u128(50)).expect("it was put");
    db.spec["disks"] = json!({"root": {"image": "box"}});
    db.runtime.trial = serde_json::from_value(json!({"job": Uid::from_u128(70), "since_ms": START, "peers": []})).ok();
    assert_eq!(world.after(60).summary, WELL);
    let said = world.says(600);
    assert!(said.contains("clients cannot connect") && said.contains("acpctl system update db --image box"), "{said}");
}

#[test]
fn writes_that_a_failed_update_has_reverted_are_a_problem_until_their_snapshot_is_deleted() {
    let mut world = World::new(2);
    container(&mut world, (50, "db"), "running", json!({"phase": "ready"}));
    for (uid, name) in [(51, "db/before-revert"), (52, "db/failed-updates"), (53, "db/failed-update-2")] {
        assert_eq!(world.after(60).summary, WELL);
        world.put(Kind::Snapshot, uid, name, Value::Null, "storage@n2", json!({"system": "db"}));
    }
    let said = world.says(60);
    assert!(
        said.contains("only in this snapshot") && said.contains("acpctl snapshot delete db/failed-update-2"),
        "{said}"
    );
}

#[test]
fn an_ingress_needs_one_ready_system() {
    let mut world = World::new(2);
    let spec = json!({"host": "shop.example.org", "systems": ["a", "b"]});
    world.put(Kind::Ingress, 60, "shop", spec, "ingress@n1", json!({"backends": ["a", "b"]}));
    container(&mut world, (50, "a"), "stopped", json!({}));
    container(&mut world, (51, "b"), "running", json!({"phase": "ready"}));
    assert_eq!(world.after(60).summary, WELL);
    container(&mut world, (51, "b"), "running", json!({"phase": "running"}));
    assert!(world.after(1).summary.starts_with("New problem: ingress shop: it serves no requests"));
    let said = world.says(40);
    assert!(said.starts_with("95\n-5 unserved ingress | shop;") && said.ends_with("acpctl system start a"), "{said}");
    container(&mut world, (51, "b"), "running", json!({"phase": "ready"}));
    assert_eq!(world.after(1).summary, WELL);
    world.judged(2, MemberLiveness::Down);
    world.nodes[1].node.parked = true;
    assert!(world.says(40).contains("unserved"), "the last status of a parked node does not count");
}

#[test]
fn a_system_that_a_failed_job_has_left_off_is_a_problem() {
    let of_procedure = procedure_request_id(Uid::from_u128(70));
    for (request, verb, state, phase, is_problem) in [
        (of_procedure.as_str(), "stack-update", "failed", None, true),
        (&of_procedure, "stack-update", "cancelled", None, true),
        ("request-1", "backup-restore", "failed", None, true),
        ("request-2", "backup-restore", "failed", None, false),
        (&of_procedure, "stack-update", "running", None, false),
        (&of_procedure, "stack-update", "succeeded", None, false),
        (&of_procedure, "stack-stop", "failed", None, false),
        (&of_procedure, "stack-update", "failed", Some("completed"), false),
    ] {
        let mut world = World::new(2);
        let status = json!({"phase": phase, "last_request": {"request_id": request, "intent": "off"}});
        container(&mut world, (50, "db"), "stopped", status);
        job(&mut world, verb, state);
        assert_eq!(world.after(1).summary != WELL, is_problem, "{request} {verb} {state}");
        let said = world.says(40);
        let is_named = said.contains(&format!("-5 left-off system | db; it is off, because {verb} shop has failed"));
        assert_eq!(is_named && said.ends_with("acpctl system start db && acpctl system stop db"), is_problem, "{said}");
    }
}

#[test]
fn a_failed_start_is_a_problem_until_the_system_is_stopped() {
    let mut world = World::new(2);
    let mut status = json!({"exit": "start_failed", "reason": "its disks cannot be opened"});
    container(&mut world, (50, "db"), "stopped", status.clone());
    assert_eq!(world.says(40), "100");
    status["last_request"] = json!({"request_id": "", "intent": "on"});
    container(&mut world, (50, "db"), "stopped", status);
    let said = world.says(40);
    assert!(said.contains("its start has failed: its disks cannot be opened"), "{said}");
}

#[test]
fn a_system_that_a_job_should_have_started_stays_a_problem_without_that_job() {
    let mut world = World::new(2);
    let id = Uid::from_u128(70);
    let status = json!({"last_request": {"request_id": procedure_request_id(id), "intent": "on"}});
    container(&mut world, (50, "db"), "stopped", status);
    let running = json!({
        "id": id, "verb": "stack-start", "owner": "orchestrator", "object_kind": "stack", "object_name": "shop",
        "state": "running", "started_ms": START, "steps": [{"name": "start", "state": "running"}],
    });
    world.put(Kind::Job, 70, &id.to_string(), Value::Null, "orchestrator@n1", running);
    assert_eq!(world.after(60).summary, WELL);
    job(&mut world, "stack-start", "failed");
    assert!(world.says(40).contains("it is off, because stack-start shop has failed"));
    world.objects.remove(&id);
    let said = world.says(40);
    assert!(said.contains("left-off system | db; it is off, because job"), "{said}");
}
