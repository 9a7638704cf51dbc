//! Failures without a rule of their own: they follow from the status of objects, for every service and kind.

use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::world::{START, World};

/// Events during a test: lets some seconds pass and changes the objects.
type Scenario = fn(&mut World);

fn status(world: &mut World, kind: Kind, name: &str, spec: Value, reporter: &str, status: Value) {
    let uid = name.bytes().fold(1_000, |sum, byte| sum * 31 + u128::from(byte));
    world.put(kind, uid, name, spec, reporter, status);
}

/// Sets the restart count of a unit.
fn restarted(world: &mut World, name: &str, restarts: u32) {
    let exit = json!({"signal": 11, "out_of_memory": false, "lost": false});
    let unit = json!({
        "state": "ready", "reason": "", "template": name, "uid": 0, "restarts": restarts, "exit": exit, "since_ms": START,
    });
    status(world, Kind::Service, name, Value::Null, "framework@n2", unit);
}

fn running(exit: &str, pid: u32, reason: &str) -> Value {
    json!({"state": "running", "intent": "on", "reason": reason, "exit": exit, "pid": pid, "node": "n2", "since_ms": START})
}

const STORIES: &[(&str, Scenario, &str)] = &[
    (
        "a service ignores a change",
        |world| {
            let old = json!({"state": "ready", "reason": "", "observed": 5});
            status(world, Kind::Network, "lan", json!({"address": "10.0.0.1/24", "nodes": ["n2"]}), "network@n2", old);
        },
        "-5 unapplied network | lan; its last change has no effect there yet, and the service network does not report a reason",
    ),
    (
        "a service never takes up an object",
        |world| {
            status(
                world,
                Kind::Zone,
                "inside",
                json!({"domain": "in.example.org", "nodes": ["n2"]}),
                "network@n9",
                json!({}),
            )
        },
        "-2 unapplied zone | inside; is not ready there yet, and the service dns does not report a reason",
    ),
    (
        "roles leave an object without any node that serves it",
        |world| {
            let spec = json!({"host": "shop.example.org", "systems": ["web"]});
            status(world, Kind::Ingress, "shop", spec, "network@n9", json!({}));
        },
        "-2 unapplied ingress | shop; has no effect: none of its nodes runs the service ingress, because of their roles",
    ),
    (
        "every node that serves an object reaches nobody",
        |world| {
            world.unit(12, "ingress", "n1", "ready", "");
            let spec = json!({"host": "shop.example.org", "systems": ["web"]});
            status(
                world,
                Kind::Ingress,
                "shop",
                spec,
                "ingress@n1",
                json!({"reason": "", "observed": 7, "backends": []}),
            );
        },
        "-2 unapplied ingress | shop; has no reachable target: none of its nodes can reach the systems that it names",
    ),
    (
        "a system belongs to a node that was removed",
        |world| status(world, Kind::System, "web", json!({"node": "n9"}), "network@n9", json!({})),
        "-5 unapplied system | web; its node n9 is no longer in the cluster",
    ),
    (
        "a daemon crashes every minute and is back in milliseconds",
        |world| {
            for restarts in 0..5 {
                restarted(world, "telemetry", restarts);
                world.after(60);
            }
        },
        "-5 reason service | telemetry; was restarted: signal 11 ended it (4 times)",
    ),
    (
        "the same of a program that was started for an object",
        |world| {
            for restarts in 0..5 {
                restarted(world, "dnsmasq@0b", restarts);
                world.after(60);
            }
        },
        "-5 reason service | dnsmasq@0b; was restarted: signal 11 ended it (4 times)",
    ),
    (
        "a guest is killed again and again and runs now",
        |world| {
            for pid in 0..5 {
                let said = running("out_of_memory", 100 + pid, "");
                status(world, Kind::System, "mail", json!({"node": "n2"}), "hypervisor@n2", said);
                world.after(100);
            }
        },
        "-5 reason system | mail; it was restarted: its memory limit was reached (4 times)",
    ),
    (
        "a container's program ends every 5 s",
        |world| {
            for round in 0..60 {
                let reason = if round % 6 == 0 { "its program has ended with status 137" } else { "" };
                let said = running("stopped", 7, reason);
                status(world, Kind::System, "box", json!({"node": "n2"}), "hypervisor@n2", said);
                world.after(1);
            }
        },
        "-5 reason system | box; its program has ended with status 137 (10 times)",
    ),
    (
        "a guest stands still, and its state does not say failed",
        |world| {
            let paused = json!({
                "state": "paused", "intent": "on", "reason": "disk d0: write failed", "node": "n2", "since_ms": START,
            });
            status(world, Kind::System, "db", json!({"node": "n2"}), "hypervisor@n2", paused);
        },
        "-5 reason system | db; disk d0: write failed",
    ),
    (
        "a reconciler retries in vain",
        |world| {
            let text = "its disk is slow; keeps failing: the certificate was not renewed: no route (7 times)";
            world.unit(2_000, "agent", "n2", "ready", text);
        },
        "-2 repeated service | agent; keeps failing: the certificate was not renewed: no route (7 times)",
    ),
    (
        "a volume is left of a system",
        |world| {
            let disk = json!({"node": "n2", "disks": {"root": {"pool": "bulk", "volume": "web-root"}}});
            status(world, Kind::System, "web", disk, "hypervisor@n2", json!({"observed": 7}));
            // One volume was created by a user, and one was detached.
            for (volume, system) in [("web-root", "web"), ("old-root", "old"), ("mine", ""), ("web-data", "web")] {
                let said = json!({"pool": "bulk", "volume": volume, "reason": "", "system": system, "unused_ms": 1});
                let said =
                    if system.is_empty() { json!({"pool": "bulk", "volume": volume, "reason": ""}) } else { said };
                status(world, Kind::Volume, &format!("bulk/{volume}"), Value::Null, "storage@n2", said);
            }
            world.after(600);
        },
        "-1 unused volume | bulk/old-root; it belonged to system old, which was deleted",
    ),
];

#[test]
fn unapplied_and_repeatedly_failing_objects_are_reported() {
    for (what, story, expected) in STORIES {
        let mut world = World::new(2);
        for (at, noun) in ["dns", "hypervisor", "ingress", "monitor", "network", "storage"].iter().enumerate() {
            for (node, name) in [(10, "n1"), (20, "n2")] {
                let withheld = (*noun == "ingress").then_some(("stopped", acp_wire_model::unit::WITHHELD));
                let (state, reason) = withheld.unwrap_or(("ready", ""));
                world.unit(node + u128::try_from(at).expect("few"), noun, name, state, reason);
            }
        }
        assert_eq!(world.says(130), "100", "{what}");
        story(&mut world);
        // Recurring problems must be found while they occur. Unapplied changes have a hold time of two minutes.
        let said = [world.says(1), world.says(120)];
        assert!(said.iter().any(|said| said.contains(expected)), "{what}: {said:#?}");
    }
}

#[test]
fn a_pipeline_with_a_secret_is_expected_only_on_its_own_nodes() {
    let mut world = World::new(2);
    world.unit(10, "telemetry", "n1", "ready", "");
    let spec = json!({"inputs": ["alarm"], "to": "***", "nodes": ["n2"]});
    status(&mut world, Kind::Pipeline, "page", spec, "telemetry@n2", json!({"observed": 7}));
    assert_eq!(world.says(130), "100");
}

#[test]
fn failures_end_when_their_object_is_stopped_changed_or_deleted() {
    let uid = acp_base::Uid::from_u128("box".bytes().fold(1_000, |sum, byte| sum * 31 + u128::from(byte)));
    let repairs: [fn(&mut World, acp_base::Uid); 3] = [
        |world, uid| drop(world.objects.remove(&uid)),
        |world, uid| world.objects.get_mut(&uid).expect("it is there").version += 1,
        |world, uid| world.objects.get_mut(&uid).expect("it is there").slots[0].data["intent"] = "off".into(),
    ];
    for repair in repairs {
        let mut world = World::new(2);
        let say = |world: &mut World, reason| {
            status(world, Kind::System, "box", json!({"node": "n2"}), "hypervisor@n2", running("stopped", 7, reason));
        };
        for _ in 0..4 {
            say(&mut world, "its program has ended with status 137");
            world.after(3);
            say(&mut world, "");
            world.after(60);
        }
        let log = "keeps failing: it does not start (system box): status 137 (4 times)";
        world.unit(2_000, "hypervisor", "n2", "ready", log);
        assert!(world.says(1).starts_with("95\n-5 reason system | box"), "it comes again and again");
        repair(&mut world, uid);
        assert_eq!(world.says(1), "100");
    }
}

#[test]
fn a_problem_of_a_running_system_is_not_dated_to_its_start() {
    let mut world = World::new(2);
    world.after(100);
    let unhealthy = running("stopped", 7, "its health check fails");
    status(&mut world, Kind::System, "web", json!({"node": "n2"}), "hypervisor@n2", unhealthy);
    assert_eq!(world.after(20).groups[0].problems[0].since_ms, START + 101_000);
}

#[test]
fn single_crashes_and_manual_restarts_are_not_reported() {
    let mut world = World::new(2);
    for (pid, exit) in [(1, "stopped"), (2, "crashed"), (3, "stopped"), (4, "stopped"), (5, "stopped")] {
        status(&mut world, Kind::System, "web", json!({"node": "n2"}), "hypervisor@n2", running(exit, pid, ""));
        restarted(&mut world, "telemetry", pid / 4);
        assert_eq!(world.says(60), "100");
    }
}

#[test]
fn an_unknown_unit_in_a_role_is_reported_with_a_suggestion() {
    let mut world = World::new(1);
    world.unit(20, "ingress", "n1", "ready", "");
    world.unit(21, "dns", "n1", "ready", "");
    let role = json!({"name": "edge", "units": ["dns", "ingres"], "nodes": ["n1"], "requires": [], "bootstrap": []});
    world.roles = vec![serde_json::from_value(role).expect("a role")];
    let said = "95\n-5 role node | n1; its role edge names the unit ingres, which no node has; ; acpctl role set edge --units dns,ingress";
    assert_eq!(world.says(11), said);
}
