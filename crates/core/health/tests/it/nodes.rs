//! Findings about nodes, clocks and roles.

use std::collections::BTreeMap;

use acp_base::{BootInstant, WallTime};
use acp_core_health::{Alarms, Health, Order};
use acp_wire_api::hub::{MemberLiveness, Role};
use acp_wire_model::Kind;
use serde_json::json;

use crate::world::{START, World, name};

#[test]
fn a_new_problem_is_mentioned_immediately() {
    let mut world = World::new(3);
    assert_eq!(world.after(1).summary, "All is well.");
    world.judged(3, MemberLiveness::Down);
    assert_eq!(
        world.after(1).summary,
        "New problem: node n3: it is down: no session for 2 s; start it, or park it if it should stay off."
    );
    "this hub hears no majority".clone_into(&mut world.degraded);
    let score = world.after(1);
    assert_eq!(score.summary, "New problem: nothing can be changed: this hub hears no majority.");
    assert!(score.score == 100 && score.groups.is_empty(), "it costs nothing until it has lasted");
}

#[test]
fn a_planned_reboot_is_no_problem_until_it_takes_too_long() {
    let mut world = World::new(3);
    let reboot = json!({ "maintenance": { "by": "anna", "action": "reboot", "step": "down", "since_ms": START } });
    world.put(Kind::Node, 3, "n3", reboot, "hypervisor@n3", json!({}));
    world.system(10, "db", "n3", "stopping", "it was shut down with its node");
    world.judged(3, MemberLiveness::Down);
    assert_eq!(world.after(14 * 60).summary, "All is well.");
    let said = world.says(2 * 60);
    assert!(said.contains("-10 away node | n3; it is not back 15 minutes after anna has rebooted it"), "{said}");
}

#[test]
fn a_failed_reboot_is_reported_unless_it_was_cancelled() {
    let mut world = World::new(3);
    for (uid, node, reason) in
        [(2, "n2", "anna has cancelled the reboot"), (3, "n3", "the reboot has failed: no D-Bus")]
    {
        world.put(Kind::Node, uid, node, json!({}), &format!("hypervisor@{node}"), json!({}));
        let node = world.objects.get_mut(&acp_base::Uid::from_u128(uid)).expect("it was added");
        node.runtime.maintenance_failure = Some(reason.to_owned());
    }
    let said = world.says(5);
    assert!(said.contains("n3; the reboot has failed: no D-Bus") && !said.contains("anna"), "{said}");
}

#[test]
fn remedies_that_need_quorum_are_not_suggested_without_it() {
    let mut world = World::new(3);
    "this hub hears no majority".clone_into(&mut world.degraded);
    world.nodes[2].online = false;
    let said = world.says(11);
    assert!(said.contains("n3; this side does not receive its datagrams; ") && !said.contains("park"), "{said}");
    assert_eq!(world.after(1).summary, "2 nodes need attention.");
    // The finding is attached to a controller that is still online.
    let mut world = World::new(3);
    "this hub hears no majority".clone_into(&mut world.degraded);
    world.nodes[..2].iter_mut().for_each(|node| node.online = false);
    let said = world.says(11);
    assert!(said.contains("node | n3; nothing can be changed"), "{said}");
}

#[test]
fn a_dead_node_and_its_objects_are_one_line() {
    let mut world = World::new(5);
    for number in 0..41 {
        world.system(1_000 + number, &format!("s{number}"), "n3", "running", "");
    }
    world.system(10, "elsewhere", "n1", "running", "");
    // A system had failed before its node went offline. Its present state is unknown.
    world.system(1_000, "s0", "n3", "failed", "QEMU crashed");
    assert!(world.says(30).contains("reason system | s0"));
    world.judged(3, MemberLiveness::Down);
    assert_eq!(
        world.says(6),
        "90\n-10 away node | n3; it is down: no session for 2 s; start it, or park it if it should stay off; +41 system; acpctl node park n3"
    );
    world.nodes[2].node.parked = true;
    assert_eq!(world.says(1).lines().next(), Some("95"), "it is meant to be away; what was wrong there still is");
    world.nodes[2].node.parked = false;
    world.judged(3, MemberLiveness::Online);
    world.system(1_000, "s0", "n3", "running", "");
    assert_eq!(world.says(1), "100");
}

#[test]
fn problems_of_an_offline_node_are_not_resolved() {
    let mut world = World::new(3);
    world.system(10, "web", "n3", "failed", "QEMU crashed");
    let score = world.after(11);
    let orders = Alarms::new(1).step(BootInstant::default(), WallTime(START), 1, &score, &BTreeMap::new());
    let [Order::Create(alarm, _)] = orders.as_slice() else { panic!("{orders:?}") };
    assert!(!world.health.beneath().contains(alarm));
    world.judged(3, MemberLiveness::Down);
    assert!(!world.says(400).contains("web") && world.health.beneath().contains(alarm));
    world.judged(3, MemberLiveness::Online);
    world.system(10, "web", "n3", "running", "");
    assert!(world.says(1) == "100" && !world.health.beneath().contains(alarm));
}

#[test]
fn a_problem_known_to_another_monitor_keeps_its_start() {
    let mut world = World::new(1);
    let memory = json!({"memory_bytes": 1_000, "memory_available_bytes": 40});
    world.put(Kind::Node, 1, "n1", json!({}), "hypervisor@n1", memory);
    let score = world.after(301);
    let orders = Alarms::new(1).step(BootInstant::default(), WallTime(START), 1, &score, &BTreeMap::new());
    let [Order::Create(alarm, _)] = orders.as_slice() else { panic!("{orders:?}") };
    world.health = Health::new(1);
    assert!(world.says(299) == "100" && world.health.beneath().contains(alarm));
}

#[test]
fn a_rejected_node_reports_the_reason() {
    let mut world = World::new(3);
    world.unit(20, "agent", "n3", "ready", "its certificate has expired");
    world.judged(3, MemberLiveness::Unmanaged);
    let said = world.says(20);
    assert!(said.contains("no session for 2 s; its agent is degraded: its certificate has expired; "), "{said}");
}

#[test]
fn an_expired_node_certificate_suggests_rejoining() {
    let mut world = World::new(3);
    world.nodes[0].node.address = "10.0.0.1:9932".to_owned();
    world.unit(20, "agent", "n3", "ready", "its certificate has expired");
    world.judged(3, MemberLiveness::Unmanaged);
    let said = world.says(20);
    assert!(said.contains("; acpctl node rejoin 10.0.0.1:9932 --token-file - "), "{said}");
    world.clocks = vec![(name("n2"), 0), (name("n3"), 3 * 86_400_000)];
    let said = world.says(1);
    assert!(said.contains("; chronyc makestep") && !said.contains("rejoin"), "it renews by itself then: {said}");
}

#[test]
fn a_running_node_without_a_session_is_repaired_not_parked() {
    let mut world = World::new(3);
    world.clocks = vec![(name("n2"), 0), (name("n3"), -3 * 86_400_000)];
    world.judged(3, MemberLiveness::Unmanaged);
    let said = world.says(20);
    assert!(said.contains("; its clock is 3 days behind; ; chronyc makestep") && !said.contains("park"), "{said}");
    world.clocks.clear();
    world.unit(20, "agent", "n3", "stopped", "");
    let said = world.says(1);
    assert!(said.ends_with("; its agent was stopped; ; acpctl service start agent"), "{said}");
    world.unit(20, "agent", "n3", "ready", "");
    world.judged(3, MemberLiveness::Isolated);
    assert!(world.says(1).ends_with("; ; acpctl network doctor"));
}

#[test]
fn times_follow_the_clock_of_the_majority() {
    let day = 86_400_000;
    let mut world = World::new(3);
    world.after(1);
    // This node's clock is a day behind, and the clock of n2 is a day ahead.
    world.clocks = vec![(name("n2"), 2 * day), (name("n3"), day)];
    world.judged(3, MemberLiveness::Down);
    let failed = json!({"state": "failed", "intent": "on", "reason": "QEMU crashed", "node": "n2", "since_ms": START + 2 * day.unsigned_abs()});
    world.put(Kind::System, 10, "web", json!({"node": "n2"}), "hypervisor@n2", failed);
    let score = world.after(20);
    let now = START + day.unsigned_abs() + 21_000;
    assert_eq!(score.at_ms, now);
    let since: BTreeMap<&str, u64> =
        score.groups.iter().map(|line| (line.rule.as_str(), now - line.problems[0].since_ms)).collect();
    assert_eq!((since["away"], since["reason"]), (19_000, 21_000));
    // An operator corrects the clocks.
    world.clocks = vec![(name("n2"), 0), (name("n3"), 0)];
    let score = world.after(1);
    assert_eq!((score.at_ms, score.at_ms - score.groups[0].problems[0].since_ms), (START + 22_000, 20_000));
}

#[test]
fn an_expired_certificate_is_blamed_on_a_wrong_clock() {
    let mut world = World::new(3);
    world.unit(20, "agent", "n3", "ready", "its certificate has expired");
    world.clocks = vec![(name("n2"), 0), (name("n3"), 3 * 86_400_000 - 1)];
    assert_eq!(
        world.says(61),
        "95\n-5 clock node | n3; its clock is 3 days ahead; ; chronyc makestep || systemctl restart systemd-timesyncd"
    );
}

#[test]
fn clock_and_memory_problems_must_last_for_a_while() {
    let mut world = World::new(3);
    world.clocks = vec![(name("n2"), 1), (name("n3"), 61)];
    assert_eq!(world.says(60), "100");
    assert!(world.says(1).starts_with("98\n-2 clock node | n3; its clock is 60 ms ahead; ; chronyc makestep"));
    world.clocks = vec![(name("n2"), -61), (name("n3"), -60)];
    assert!(world.says(61).contains("clock node | n1; its clock is 60 ms ahead"), "the one that differs is wrong");
    world.clocks.clear();
    let memory = json!({"memory_bytes": 1_000, "memory_available_bytes": 40});
    world.put(Kind::Node, 2, "n2", json!({}), "hypervisor@n2", memory);
    assert_eq!(world.says(300), "100");
    let said = "98\n-2 memory node | n2; 4 % of its memory is free; ; acpctl system list --where node=n2";
    assert_eq!(world.says(1), said);
}

#[test]
fn a_node_whose_systems_have_no_failover_target_is_reported() {
    let mut world = World::new(3);
    world.homeless = BTreeMap::from([(name("n2"), "if it is lost, system db has no place: n1 is drained".to_owned())]);
    assert_eq!(world.says(90), "100", "it may pass");
    assert_eq!(world.says(1), "98\n-2 spare node | n2; if it is lost, system db has no place: n1 is drained; ; ");
    world.judged(3, MemberLiveness::Down);
    assert!(!world.says(10).contains("spare"), "one is lost already, which is trouble enough");
}

#[test]
fn missing_objects_of_a_dead_node_are_grouped_under_it() {
    let mut world = World::new(3);
    world.system(10, "web", "n2", "running", "");
    let said = json!({"reason": "web is on n2, which does not answer", "observed": 7});
    world.put(Kind::Ingress, 11, "shop", json!({"host": "shop.test", "systems": ["web"]}), "ingress@n1", said.clone());
    assert!(world.says(11).contains("reason ingress | shop"), "nobody knows better");
    world.put(
        Kind::Ingress,
        11,
        "shop",
        json!({"host": "shop.test", "systems": []}),
        "ingress@n1",
        json!({"observed": 7}),
    );
    assert_eq!(world.says(400), "100");
    world.judged(2, MemberLiveness::Down);
    world.after(5);
    world.put(Kind::Ingress, 11, "shop", json!({"host": "shop.test", "systems": ["web"]}), "ingress@n1", said);
    let said = world.says(11);
    assert!(said.starts_with("90\n-10 away node | n2") && said.contains("+1 system +1 ingress"), "{said}");
}

#[test]
fn guests_on_a_failed_node_are_not_separate_failures() {
    let mut world = World::new(3);
    for _ in 0..4 {
        world.judged(2, MemberLiveness::Down);
        world.after(20);
        world.judged(2, MemberLiveness::Online);
        world.system(10, "web", "n2", "starting", "QEMU was killed: it ended for an unknown reason");
        world.after(5);
        world.system(10, "web", "n2", "running", "");
        assert_eq!(world.says(60), "100");
    }
}

#[test]
fn a_restarted_hub_reports_no_node_as_away() {
    let mut world = World::new(3);
    world.nodes[1].online = false;
    assert_eq!(world.after(9).summary, "All is well.");
    assert!(world.says(2).starts_with("95\n-5 away node | n2; no controller receives its messages"));
}

#[test]
fn a_required_role_without_an_online_node_is_reported() {
    let mut world = World::new(3);
    let role = |text: &str, nodes: &[&str], requires: &[&str]| {
        let names = |names: &[&str]| names.iter().map(|text| name(text)).collect();
        Role {
            name: name(text),
            units: Vec::new(),
            nodes: names(nodes),
            requires: names(requires),
            bootstrap: Vec::new(),
        }
    };
    world.roles = vec![role("dns", &["n1"], &[]), role("ingress", &["n2", "n3"], &["dns", "unknown"])];
    assert_eq!(world.says(20), "100");
    world.judged(1, MemberLiveness::Down);
    let said = "-5 role node | n2; its role ingress requires the role dns, but no online node has that; ; acpctl role set dns --nodes n1,n2";
    assert_eq!(world.says(11).lines().nth(2), Some(said));
}

#[test]
fn a_missing_quorum_is_listed_first() {
    let mut world = World::new(3);
    world.degraded = "2 of 3 voters are not heard".to_owned();
    world.judged(2, MemberLiveness::Unmanaged);
    let said = world.says(11);
    let first = "-40 majority node | n1; nothing can be changed: 2 of 3 voters are not heard; ; acpctl hub status";
    assert_eq!(said.lines().nth(1), Some(first), "{said}");
}

#[test]
fn reserved_huge_pages_do_not_count_as_low_memory() {
    let mut world = World::new(1);
    let memory = json!({"memory_bytes": 1_000, "memory_available_bytes": 40, "hugepages_bytes": 900});
    world.put(Kind::Node, 1, "n1", json!({}), "hypervisor@n1", memory);
    assert_eq!(world.says(301), "100");
}

#[test]
fn a_pool_is_reported_two_weeks_before_it_is_full() {
    let mut world = World::new(3);
    world.pool(500);
    for (days, is_reported) in [(15, false), (14, true), (20, true), (21, false)] {
        world.forecasts.insert((acp_base::Uid::from_u128(100), name("n1")), days);
        let said = world.says(120);
        assert_eq!(said.contains("it is full in"), is_reported, "{days}: {said}");
    }
}
