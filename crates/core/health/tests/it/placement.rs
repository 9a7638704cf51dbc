//! Placement rules and maintenance windows.

use acp_wire_model::Kind;
use serde_json::json;

use crate::world::World;

#[test]
fn a_system_is_reported_while_its_node_lacks_its_tags() {
    let mut world = World::new(3);
    let status = json!({"state": "running", "intent": "on", "reason": "", "node": "n2"});
    world.put(
        Kind::System,
        50,
        "db-9",
        json!({"node": "n2", "placement": {"node_selector": "ssd"}}),
        "hypervisor@n2",
        status,
    );
    world.put(Kind::Node, 2, "n2", json!({"notes": {"tags": {"ssd": ""}}}), "hypervisor@n2", json!({}));
    assert!(!world.says(70).contains("misplaced"));
    world.put(Kind::Node, 2, "n2", json!({}), "hypervisor@n2", json!({}));
    let said = world.says(70);
    assert!(
        said.contains("its node does not match --node-selector ssd") && said.contains("acpctl system move db-9"),
        "{said}"
    );
}

#[test]
fn an_upgrade_that_a_window_could_not_start_is_reported() {
    let mut world = World::new(3);
    let spec = json!({
        "by": "window night", "automatic": true, "started_ms": 1, "state": "aborted", "reason": "n2: its disk is full",
        "work": {"host": true}, "watch_s": 600, "nodes": {},
    });
    world.put(Kind::Upgrade, 50, "cluster", spec, "monitor@n1", json!({}));
    let said = world.says(10);
    assert!(said.contains("window night could not start the update of the hosts: n2: its disk is full"), "{said}");
}

#[test]
fn a_system_without_failovers_is_reported_next_to_its_lost_node() {
    let mut world = World::new(3);
    world.system(50, "db", "n2", "running", "");
    world.judged(2, acp_wire_api::hub::MemberLiveness::Down);
    for has_lease in [true, false] {
        let floating = json!([{"name": "db", "node": "n2", "has_lease": has_lease, "failover_limit": "used up"}]);
        world.floating = serde_json::from_value(floating).expect("systems");
        let said = world.says(30);
        assert_eq!(said.contains("db; used up; ; acpctl why db"), !has_lease, "{said}");
    }
}

#[test]
fn a_node_whose_kvm_does_not_work_is_reported_until_it_does() {
    let mut world = World::new(3);
    for is_broken in [false, true] {
        let status = json!({"is_kvm_broken": is_broken, "accelerator_reason": "/dev/kvm cannot be opened"});
        world.put(Kind::Node, 2, "n2", json!({}), "hypervisor@n2", status);
        let said = world.says(20);
        assert_eq!(
            said.contains("/dev/kvm cannot be opened") && said.contains("modprobe kvm_intel"),
            is_broken,
            "{said}"
        );
    }
    world.put(Kind::Node, 2, "n2", json!({}), "hypervisor@n2", json!({}));
    assert!(!world.says(600).contains("KVM"));
}

#[test]
fn a_broken_group_is_reported_if_another_placement_would_be_better() {
    let says = |nodes: u128, field: &str, homes: &[&str]| {
        let mut world = World::new(nodes);
        for (uid, node) in (50..).zip(homes) {
            let status = json!({"state": "running", "intent": "on", "node": node, "since_ms": 1});
            let spec = json!({"node": node, "placement": {field: "g"}});
            world.put(Kind::System, uid, &format!("s{uid}"), spec, &format!("hypervisor@{node}"), status);
        }
        world.says(70)
    };
    for nodes in [1, 3] {
        assert_eq!(
            says(nodes, "anti_affinity", &["n1", "n1"]),
            "99\n-1 group system | s51; it shares its node with s50 of its --anti-affinity group g; ; acpctl why s51 && \
             acpctl system set s51 --unset anti-affinity"
        );
    }
    assert_eq!(says(2, "anti_affinity", &["n1", "n2", "n1"]), "100");
    assert_eq!(says(2, "affinity", &["n1", "n1"]), "100");
    assert!(says(2, "affinity", &["n1", "n2", "n1"]).contains("s51; s50 of its --affinity group g is on n1"));
}

#[test]
fn a_local_share_with_systems_on_several_nodes_is_reported() {
    let says = |is_shared: bool, homes: [&str; 2]| {
        let mut world = World::new(2);
        let ready = json!({"state": "ready", "reason": "", "capacity_bytes": 1_000, "free_bytes": 900});
        world.put(Kind::Pool, 100, "bulk", json!({"shared": is_shared}), "storage@n1", ready);
        world.put(Kind::Share, 101, "docs", json!({"pool": "bulk"}), "storage@n1", json!({}));
        for (uid, node) in (50..).zip(homes) {
            let status = json!({"state": "running", "intent": "on", "node": node, "since_ms": 1});
            let spec = json!({"node": node, "shares": {"docs": {}}});
            world.put(Kind::System, uid, &format!("s{uid}"), spec, &format!("hypervisor@{node}"), status);
        }
        world.says(70)
    };
    let said = says(false, ["n1", "n2"]);
    assert!(said.contains("docs; s50 on n1 and s51 on n2 see different files"), "{said}");
    assert!(!says(false, ["n1", "n1"]).contains("different files"));
    assert!(!says(true, ["n1", "n2"]).contains("different files"));
}

#[test]
fn a_restored_system_is_reported_while_it_lacks_its_second_copy_or_a_reservation() {
    let says = |mut spec: serde_json::Value, tags| {
        let mut world = World::new(3);
        (spec["node"], spec["notes"]) = (json!("n2"), json!({"tags": tags}));
        let status = json!({"state": "running", "intent": "on", "reason": "", "node": "n2", "since_ms": 1});
        world.put(Kind::System, 50, "db", spec, "hypervisor@n2", status);
        world.says(310)
    };
    let said = says(json!({}), json!({"lost-copy": ""}));
    assert!(said.contains("acpctl system set db --copies 2 --unset tag.lost-copy"), "{said}");
    assert!(!says(json!({"copies": 2}), json!({"lost-copy": ""})).contains("restore"));
    let disks = |reserve| json!({"disks": {"data": {"reserve": reserve}, "root": {}}});
    let said = says(disks(false), json!({"lost-reserve": "data"}));
    assert!(said.contains("acpctl system set db --disk data,reserve=yes"), "{said}");
    assert!(!says(disks(true), json!({"lost-reserve": "data"})).contains("restore"));
}
