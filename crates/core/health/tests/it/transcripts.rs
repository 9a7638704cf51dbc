//! Transcripts of the monitor's output, one for each rule.

use std::sync::Arc;

use acp_base::Uid;
use acp_wire_api::{hub::MemberLiveness, monitor::Cause};
use acp_wire_model::{Kind, alarm::RuleSpec};
use serde_json::json;

use crate::world::{START, World, name};

#[test]
fn a_lasting_problem_costs_points_until_it_ends() {
    let mut world = World::new(3);
    world.system(10, "web", "n1", "running", "");
    world.system(11, "mail", "n1", "failed", "QEMU crashed");
    assert_eq!(world.says(10), "100", "it may pass");
    assert_eq!(world.says(1), "95\n-5 reason system | mail; QEMU crashed; ; acpctl system start mail");
    world.system(10, "web", "n1", "failed", "QEMU crashed");
    assert!(world.says(11).starts_with("77\n-23 reason system"), "half of them cost half of the rest more");
    world.system(10, "web", "n1", "running", "");
    world.system(11, "mail", "n1", "running", "");
    assert_eq!(world.says(1), "100", "whoever mends it sees it at once");
}

#[test]
fn a_recurring_problem_shows_its_first_and_latest_start() {
    let mut world = World::new(3);
    let times = |world: &mut World, seconds| {
        let problem = &world.after(seconds).groups[0].problems[0];
        (problem.since_ms, problem.first_ms)
    };
    world.judged(3, MemberLiveness::Down);
    assert_eq!(times(&mut world, 10), (START + 1_000, None));
    world.judged(3, MemberLiveness::Online);
    assert_eq!(world.says(100), "100");
    world.judged(3, MemberLiveness::Down);
    assert_eq!(times(&mut world, 10), (START + 111_000, Some(START + 1_000)));
}

#[test]
fn a_recurring_problem_is_grouped_under_its_new_cause() {
    let mut world = World::new(3);
    world.system(11, "mail", "n2", "failed", "QEMU crashed");
    assert!(world.says(11).contains("mail"));
    world.system(11, "mail", "n2", "running", "");
    assert_eq!(world.says(60), "100");
    world.unit(20, "storage", "n2", "stopped", "");
    world.system(11, "mail", "n2", "failed", "storage does not answer");
    let said = "95\n-5 reason service | storage; was stopped; +1 system; acpctl --node n2 service start storage";
    assert_eq!(world.says(11), said);
}

#[test]
fn a_new_failure_is_reported_despite_many_earlier_ones() {
    let mut world = World::new(1);
    (0..25).for_each(|number| world.system(10 + number, &format!("s{number}"), "n1", "failed", "QEMU crashed"));
    world.after(60);
    world.system(99, "shop", "n1", "failed", "QEMU crashed");
    assert!(world.says(11).contains(" | shop; QEMU crashed"), "nobody would be told");
}

#[test]
fn a_blocked_router_guest_gets_the_command_to_allow_it() {
    let mut world = World::new(1);
    let links = json!({"links": [{"nic": "lan", "refused_packets": 3}, {"nic": "dmz", "refused_packets": 900}]});
    world.put(Kind::System, 10, "router", json!({"node": "n1"}), "network@n1", links);
    world.refused = 0.5;
    assert_eq!(world.says(40), "100", "a stray word is none");
    world.refused = 20.0;
    assert!(world.says(31).ends_with("; acpctl system set router --nic dmz,trusted=yes"));
    world.refused = 0.0;
    assert_eq!(world.says(1), "100");
}

#[test]
fn a_user_defined_rule_has_its_own_line() {
    let mut world = World::new(1);
    world.system(10, "web", "n1", "running", "");
    let rule = json!({"object_kind": "system", "condition": "cpu>=90", "for_s": 300, "severity": "error", "remedy": "call somebody"});
    let rule: RuleSpec = serde_json::from_value(rule).expect("a rule");
    world.declared = vec![(name("busy"), Arc::new(rule), Uid::from_u128(10))];
    assert_eq!(world.says(300), "100", "it may pass");
    assert_eq!(world.says(1), "95\n-5 busy system | web; cpu>=90; ; call somebody");
    world.declared.clear();
    assert_eq!(world.says(1), "100");
}

#[test]
fn stopped_and_waiting_objects_are_not_problems() {
    let mut world = World::new(1);
    let status =
        json!({"state": "stopped", "intent": "off", "reason": "the guest powered off", "node": "n1", "since_ms": 1});
    world.put(Kind::System, 10, "web", json!({"node": "n1"}), "hypervisor@n1", status);
    world.unit(20, "api", "n1", "waiting", "waits for agent");
    world.unit(21, "vmm@0123", "n1", "failed", "it is the system's to say");
    world.unit(22, "hypervisor", "n1", "stopped", acp_wire_model::unit::WITHHELD);
    assert_eq!(world.says(60), "100");
}

#[test]
fn service_commands_in_remedies_include_the_node() {
    let mut world = World::new(2);
    world.system(11, "mail", "n2", "failed", "QEMU ended; for details, see its log: acpctl service log qemu@0b");
    assert!(world.says(11).contains("see its log: acpctl --node n2 service log qemu@0b; "));
}

#[test]
fn consequences_are_grouped_under_the_failed_daemon() {
    let mut world = World::new(3);
    world.unit(20, "storage", "n2", "stopped", "");
    world.system(10, "web", "n2", "failed", "storage does not answer");
    let said = "95\n-5 reason service | storage; was stopped; +1 system; acpctl --node n2 service start storage";
    assert_eq!(world.says(11), said);
}

#[test]
fn a_silent_service_is_reported_unless_the_database_is_the_cause() {
    let mut world = World::new(1);
    world.pool(0);
    let age = |world: &mut World, uid: u128, age_ms| {
        let object = world.objects.get_mut(&Uid::from_u128(uid)).expect("it is there");
        object.slots.iter_mut().for_each(|slot| slot.age_ms = age_ms);
    };
    age(&mut world, 100, 31_000);
    assert_eq!(world.says(20), "100", "it has just come back");
    let said = "95\n-5 silent service | storage; has not reported for 31 s; ; acpctl --node n1 service restart storage";
    assert_eq!(world.says(1), said);
    age(&mut world, 1, 40_000);
    let said = "95\n-5 silent service | cluster; has not reported for 31 s; ; acpctl --node n1 service restart cluster";
    assert_eq!(world.says(21), said);
}

#[test]
fn silence_is_ignored_for_stopped_services_and_reported_for_the_framework() {
    let mut world = World::new(1);
    world.unit(20, "hypervisor", "n1", "stopped", acp_wire_model::unit::WITHHELD);
    world.unit(21, "storage", "n1", "ready", "");
    world.pool(0);
    let silence = |world: &mut World, uid: u128| {
        let object = world.objects.get_mut(&Uid::from_u128(uid)).expect("it is there");
        object.slots.iter_mut().for_each(|slot| slot.age_ms = 31_000);
    };
    silence(&mut world, 1);
    assert_eq!(world.says(20), "100");
    [20, 21].into_iter().for_each(|unit| silence(&mut world, unit));
    assert!(world.says(21).ends_with("service | framework; has not reported for 31 s; ; systemctl reload acp"));
}

#[test]
fn missing_answers_prevent_a_healthy_report() {
    let mut world = World::new(3);
    assert_eq!(world.says(10), "100");
    world.unanswered = Some(10);
    assert_eq!(world.says(59), "100", "some looks take a while");
    let said = "95\n-5 silent service | cluster; has not reported for 70 s; ; acpctl --node n1 service restart cluster";
    assert_eq!(world.says(11), said);
}

#[test]
fn a_missing_dependency_is_reported_once() {
    let mut world = World::new(1);
    world.unit(20, "agent", "n1", "ready", "its certificate has expired");
    world.unit(21, "storage", "n1", "ready", "pool bulk is full");
    let full = json!({"reason": "it is full: make room", "capacity_bytes": 1_000, "free_bytes": 40});
    world.put(Kind::Pool, 100, "bulk", json!({}), "storage@n1", full);
    let said = "93\n-5 reason pool | bulk; it is full: make room; ; acpctl --node n1 volume list --where pool=bulk\n\
                -2 lacks service | agent; is degraded: its certificate has expired; ; acpctl --node n1 service log agent";
    assert_eq!(world.says(11), said);
    world.unit(20, "agent", "n1", "ready", "the disk of /var/lib/acp is 97 % full: make room there");
    assert!(world.says(11).ends_with("; du -xahd3 $(findmnt -no TARGET -T /var/lib/acp) | sort -h | tail"));
    "2 of 3 voters are not heard".clone_into(&mut world.degraded);
    assert!(!world.says(1).contains("lacks"), "the reason for that is known");
}

#[test]
fn a_pool_that_fills_up_names_the_space_of_the_recycle_bin() {
    let mut world = World::new(1);
    let status = json!({"reason": "", "capacity_bytes": 10 << 20, "free_bytes": 1 << 20, "trash_bytes": 4 << 20});
    world.put(Kind::Pool, 100, "bulk", json!({}), "storage@n1", status);
    let said = world.says(2);
    assert!(said.contains("the recycle bin holds 4MiB there") && said.contains("acpctl trash purge NAME"), "{said}");
}

#[test]
fn a_value_at_its_threshold_causes_one_problem() {
    let mut world = World::new(1);
    world.pool(849);
    assert_eq!(world.says(1), "100");
    let mut lines = std::collections::BTreeSet::new();
    for round in 0..60 {
        world.pool(if round % 2 == 0 { 851 } else { 849 });
        let score = world.after(1);
        lines.insert((score.score, score.groups[0].problems[0].since_ms));
    }
    assert_eq!(lines, [(98, START + 2_000)].into());
    world.pool(799);
    assert_eq!(world.says(1), "100");
    world.pool(960);
    assert!(world.says(1).starts_with("95\n-5 full pool | bulk; 96 % of its space is used"));
}

#[test]
fn undoing_the_cause_is_the_first_remedy() {
    let mut world = World::new(1);
    let status = json!({
        "state": "failed", "intent": "on", "reason": "out of memory", "problem_field": "memory_bytes", "node": "n1", "since_ms": START,
    });
    world.put(Kind::System, 10, "mail", json!({"node": "n1"}), "hypervisor@n1", status);
    world.after(11);
    let questions = world.health.questions();
    let asked: Vec<_> = questions.iter().map(|question| (question.field.as_str(), question.version)).collect();
    assert_eq!(asked, [("memory_bytes", 7)]);
    let cause = Cause { index: 7, time_ms: START, text: "root halved it".to_owned() };
    world.health.answer(questions[0].clone(), Some(cause));
    assert_eq!(world.health.questions(), []);
    assert!(world.says(1).ends_with("; acpctl system undo mail 7 && acpctl logs mail"));
}

#[test]
fn a_lasting_failure_of_the_disks_is_a_problem_of_a_stopped_system_without_an_undo() {
    for (field, is_shown) in [("disks", true), ("memory_bytes", false)] {
        let mut world = World::new(1);
        let status = json!({
            "state": "stopped", "intent": "off", "reason": "cannot grow", "problem_field": field, "node": "n1", "since_ms": START,
        });
        world.put(Kind::System, 10, "mail", json!({"node": "n1"}), "hypervisor@n1", status);
        world.after(120);
        assert_eq!(world.says(1).contains("cannot grow"), is_shown, "{field}");
        assert_eq!(world.health.questions(), []);
    }
}

#[test]
fn each_kind_has_its_own_score_and_states() {
    let mut world = World::new(2);
    world.system(10, "web", "n1", "running", "");
    world.system(11, "mail", "n1", "failed", "QEMU crashed");
    world.system(12, "far", "n2", "running", "");
    world.judged(2, MemberLiveness::Down);
    let score = world.after(20);
    assert_eq!(score.score, 85);
    let systems = score.of_kind(Kind::System);
    assert_eq!((systems.score, systems.summary.as_str()), (95, "1 system needs attention."));
    let [states] = systems.kinds[..] else { panic!("{systems:?}") };
    assert_eq!((states.healthy, states.warning, states.error, states.unavailable), (1, 0, 1, 1));
}
