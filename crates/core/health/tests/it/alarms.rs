//! Alarms: orders of the primary while problems come and go.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Name, Remedy, Risk, Uid, WallTime};
use acp_core_health::{Alarm, Alarms, Order, is_muted, is_outdated, message};
use acp_wire_api::monitor::{AffectedObjects, Problem, ProblemGroup, Score, Severity};
use acp_wire_model::{Kind, alarm::MuteSpec, merge};

/// A cluster log that executes all orders of the primary.
struct World {
    rules: Alarms,
    second: u64,
    alarms: BTreeMap<Name, Alarm>,
    entries: u64,
}

fn score(problems: &[&str]) -> Score {
    let problem = |name: &&str| Problem {
        name: (*name).to_owned(),
        uid: Uid::from_u128(1),
        node: None,
        title: "it is away".to_owned(),
        evidence: Vec::new(),
        since_ms: 1,
        first_ms: None,
        cause: None,
        affected: Vec::new(),
        remedies: Vec::new(),
    };
    let line = ProblemGroup {
        rule: "away".to_owned(),
        kind: Kind::Node,
        severity: Severity::Error,
        penalty: 10,
        count: 1,
        total: 9,
        problems: problems.iter().map(problem).collect(),
    };
    Score::of(vec![line], Vec::new())
}

impl World {
    fn new() -> Self {
        Self { rules: Alarms::new(1), second: 0, alarms: BTreeMap::new(), entries: 0 }
    }

    /// Lets this number of seconds pass with these problems.
    fn pass(&mut self, seconds: u64, problems: &[&str]) {
        let score = score(problems);
        for _ in 0..seconds {
            self.second += 1;
            let now = BootInstant::default() + Duration::from_secs(self.second);
            for order in self.rules.step(now, WallTime(self.second * 1_000), 7, &score, &self.alarms) {
                self.entries += 1;
                self.apply(order);
            }
        }
    }

    fn apply(&mut self, order: Order) {
        match order {
            Order::Create(name, spec) => {
                let uid = Uid::from_u128(self.entries.into());
                assert!(self.alarms.insert(name, Alarm { uid, version: self.entries, spec }).is_none());
            }
            Order::Change(uid, version, patch) => {
                let alarm = self.alarms.values_mut().find(|alarm| alarm.uid == uid).expect("it is there");
                assert_eq!(alarm.version, version);
                let mut value = serde_json::to_value(&alarm.spec).expect("JSON");
                merge(&mut value, &patch);
                alarm.spec = serde_json::from_value(value).expect("a spec");
                alarm.version = self.entries;
            }
            Order::Forget(_, uid) => self.alarms.retain(|_, alarm| alarm.uid != uid),
        }
    }

    fn only(&self) -> (&Name, &Alarm) {
        assert_eq!(self.alarms.len(), 1);
        self.alarms.iter().next().expect("one")
    }
}

#[test]
fn a_flapping_problem_is_raised_and_resolved_once() {
    let mut world = World::new();
    for _ in 0..20 {
        world.pass(60, &["n3"]);
        world.pass(60, &[]);
    }
    assert_eq!(world.entries, 1);
    let gone: Vec<_> = world.rules.gone().collect();
    assert_eq!(gone, [(world.only().0, WallTime(2_341_000))], "the alarm is active, and its problem is gone");
    world.pass(300, &[]);
    assert_eq!(world.rules.gone().count(), 0);
    let (_, alarm) = world.only();
    assert_eq!((world.entries, alarm.spec.count), (2, 1));
    assert!(alarm.spec.ended_ms.is_some());
    world.pass(1, &["n3"]);
    let (_, alarm) = world.only();
    assert_eq!((alarm.spec.count, alarm.spec.ended_ms), (2, None), "the same pair is the same alarm");
}

#[test]
fn many_alarms_are_sent_gradually_and_old_ones_are_dropped() {
    let mut world = World::new();
    let names: Vec<String> = (0..50).map(|number| format!("n{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    world.pass(1, &names);
    assert_eq!(world.alarms.len(), 30);
    world.pass(60, &names);
    assert_eq!(world.alarms.len(), 50);
    world.pass(301, &[]);
    assert!(world.alarms.values().all(|alarm| alarm.spec.ended_ms.is_some()));
    world.second += 31 * 24 * 3_600;
    world.pass(1, &[]);
    assert_eq!(world.alarms.len(), 0);
}

#[test]
fn a_remedy_that_is_too_long_is_omitted() {
    let mut score = score(&["n3"]);
    let step = |command: String| Remedy::host("Fix", Risk::Safe, None, command);
    score.groups[0].problems[0].remedies = vec![step("b".repeat(1_025))];
    let orders = Alarms::new(1).step(BootInstant::default(), WallTime(1), 7, &score, &BTreeMap::new());
    let [Order::Create(_, spec)] = orders.as_slice() else { panic!("{orders:?}") };
    assert_eq!(spec.remedy, "");
    score.groups[0].problems[0].remedies = vec![Remedy { node: "n3".parse().ok(), ..step("a".to_owned()) }];
    let orders = Alarms::new(1).step(BootInstant::default(), WallTime(1), 7, &score, &BTreeMap::new());
    let [Order::Create(_, spec)] = orders.as_slice() else { panic!("{orders:?}") };
    assert_eq!(spec.remedy, "on the host n3: a");
}

#[test]
fn an_acknowledged_alarm_reports_its_end() {
    let mut world = World::new();
    world.pass(1, &["n3"]);
    let name = world.only().0.clone();
    world.alarms.get_mut(&name).expect("it began").spec.acknowledged = Some("seen".to_owned());
    let is_silent = |world: &World| is_muted(&name, world.only().1, WallTime(1), &[]);
    assert!(is_silent(&world));
    world.pass(301, &[]);
    assert!(!is_silent(&world), "{:?}", world.only());
}

#[test]
fn a_worse_alarm_is_raised_again_with_the_new_cause() {
    let mut score = score(&["n3"]);
    let (mut rules, mut alarms) = (Alarms::new(1), BTreeMap::new());
    let mut step = |score: &Score, alarms: &BTreeMap<Name, Alarm>, second| {
        rules.step(BootInstant::default() + Duration::from_secs(second), WallTime(1), 7, score, alarms)
    };
    score.groups[0].severity = Severity::Warning;
    let orders = step(&score, &alarms, 1);
    let [Order::Create(name, spec)] = orders.as_slice() else { panic!("{orders:?}") };
    alarms.insert(name.clone(), Alarm { uid: Uid::from_u128(1), version: 1, spec: spec.clone() });
    "it is away for 7 s".clone_into(&mut score.groups[0].problems[0].title);
    "it is away for 8 s".clone_into(&mut alarms.get_mut(name).expect("it began").spec.text);
    assert_eq!(step(&score, &alarms, 2), [], "numbers change all the time");
    "its disk is full".clone_into(&mut score.groups[0].problems[0].title);
    let orders = step(&score, &alarms, 3);
    let [Order::Change(_, _, patch)] = orders.as_slice() else { panic!("it has another cause: {orders:?}") };
    assert!(patch["text"] == "its disk is full" && patch["notified"].is_null(), "{patch}");
    assert_eq!(step(&score, &alarms, 4), [], "a cause that changes all the time does not fill the log");
    score.groups[0].severity = Severity::Error;
    let orders = step(&score, &alarms, 5);
    let [Order::Change(_, _, patch)] = orders.as_slice() else { panic!("it is worse: {orders:?}") };
    assert!(patch["severity"] == "error" && patch["notified"] == serde_json::json!([]), "{patch}");
}

#[test]
fn a_mute_covers_its_selection_until_it_ends() {
    let mut world = World::new();
    world.pass(1, &["n3"]);
    let (name, alarm) = world.only();
    let mute = |only: &str| MuteSpec {
        filter: serde_json::from_value(only.into()).ok(),
        until_ms: Some(9),
        note: String::new(),
    };
    let is_muted = |only: &str, at| is_muted(name, alarm, WallTime(at), &[mute(only)]);
    assert!(is_muted("object=n3", 8) && is_muted(&format!("alarm={name}"), 8));
    assert!(!is_muted("object=n3", 9) && !is_muted("object=n4", 8));
    let mut over = alarm.clone();
    over.spec.ended_ms = Some(5);
    let mutes = [mute("object=n3")];
    assert!(!acp_core_health::is_muted(name, &over, WallTime(8), &mutes), "who knows of it hears of its end at once");
    let month = 30 * 24 * 3_600_000;
    assert!(!is_outdated(&mute(""), WallTime(9 + month)) && is_outdated(&mute(""), WallTime(10 + month)));
    let told = message("home", name, alarm, true);
    assert_eq!((told.body["state"].as_str(), told.body["repeated"].as_bool()), (Some("begun"), Some(true)));
}

#[test]
fn a_chat_message_names_the_problem_its_place_and_its_start() {
    let mut score = score(&["mail"]);
    score.groups[0].kind = Kind::System;
    let problem = &mut score.groups[0].problems[0];
    (problem.node, problem.since_ms) = ("n4".parse().ok(), 1_795_269_720_000);
    "QEMU was killed because its memory limit was reached".clone_into(&mut problem.title);
    problem.affected = vec![AffectedObjects { kind: Kind::Ingress, count: 2 }];
    let orders = Alarms::new(1).step(BootInstant::default(), WallTime(1), 7, &score, &BTreeMap::new());
    let [Order::Create(name, spec)] = orders.as_slice() else { panic!("{orders:?}") };
    let mut alarm = Alarm { uid: Uid::from_u128(1), version: 1, spec: spec.clone() };
    let title = |alarm: &Alarm, is_repeated| {
        message("home", name, alarm, is_repeated).body["title"].as_str().map(str::to_owned).expect("a title")
    };
    let text = "system mail on n4: QEMU was killed because its memory limit was reached; also affects 2 ingresses";
    assert_eq!(title(&alarm, false), format!("[home] ERROR {text}. Since 2026-11-21 14:02 UTC"));
    assert_eq!(title(&alarm, true), format!("[home] ERROR (repeated) {text}. Since 2026-11-21 14:02 UTC"));
    alarm.spec.ended_ms = Some(alarm.spec.since_ms + 14 * 60_000);
    assert_eq!(title(&alarm, false), format!("[home] RESOLVED after 14 min: {text}"));
    (alarm.spec.object_kind, alarm.spec.object) = (Kind::Node, "n4".to_owned());
    assert!(title(&alarm, false).contains(": node n4: QEMU"));
}
