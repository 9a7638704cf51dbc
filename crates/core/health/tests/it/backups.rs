//! Rules about backups, on simulated time.

use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::world::{self, START, World};

const HOUR: u64 = 3_600;

/// Returns a number for an ID that contains this creation time.
const fn created(ms: u64, number: u128) -> u128 {
    (ms as u128) << 80 | number
}

fn schedule(world: &mut World, systems: &str) {
    let spec = json!({"systems": systems, "backup": "nas", "every_s": 24 * HOUR});
    world.put(Kind::Schedule, created(START, 1), "nightly", spec, "hypervisor@n1", json!({"observed": 7}));
}

fn repository(world: &mut World, is_exported: bool) {
    let tags = if is_exported { json!({"kit-exported": ""}) } else { json!({}) };
    let spec = json!({"location": "/srv/backup", "key": "***", "notes": {"tags": tags}});
    let status = json!({"state": "ready", "observed": 7});
    world.put(Kind::Repository, created(START, 2), "nas", spec, "backup@n1", status);
}

fn system(world: &mut World, name: &str, r#type: &str, state: &str, since_ms: u64) {
    let number = name.bytes().fold(0, |sum, byte| sum * 31 + u128::from(byte));
    let spec =
        json!({"node": "n1", "type": r#type, "disks": {"root": {"pool": "bulk", "volume": format!("{name}-root")}}});
    let status =
        json!({"state": state, "intent": "on", "reason": "", "node": "n1", "since_ms": since_ms, "observed": 7});
    world.put(Kind::System, created(START, number), name, spec, "hypervisor@n1", status);
}

/// Sets the time of the newest backup of `web`, in hours since the start.
fn backup(world: &mut World, hour: u64, reason: &str) {
    let web = world.objects.values().find(|object| object.name == "web").expect("it is there").uid;
    let taken = START + hour * HOUR * 1_000;
    let status = json!({"repository": "nas", "system": "web", "system_uid": web, "taken_ms": taken, "reason": reason});
    world.put(Kind::Backup, created(START, 3), "nas/web", Value::Null, "backup@n1", status);
}

fn configuration_backup(world: &mut World, hour: u64) {
    let (uid, taken) = (acp_base::Uid::from_u128(0), START + hour * HOUR * 1_000);
    let status =
        json!({"repository": "nas", "kind": "cluster", "system": "config", "system_uid": uid, "taken_ms": taken});
    world.put(Kind::Backup, created(START, 4), "nas/cluster/config", Value::Null, "backup@n1", status);
}

/// Changes the world at an hour.
type Scenario = fn(&mut World, hour: u64);

/// Hour in which an alarm starts, and its text.
type Alarm = Option<(u64, &'static str)>;

const STORIES: &[(&str, Scenario, Alarm)] = &[
    (
        "there is a backup each night",
        |world, hour| {
            if hour % 24 == 2 {
                backup(world, hour, "");
            }
        },
        None,
    ),
    ("the schedule is stuck", |_world, _hour| {}, Some((51, "its newest backup in nas is 2 days old"))),
    (
        "the node is parked",
        |world, hour| world.nodes[0].node.parked = hour > 5,
        Some((51, "its newest backup in nas is 2 days old")),
    ),
    (
        "the key of the server has expired",
        |world, _hour| backup(world, 2, "the server has refused the login"),
        Some((51, ": the last attempt failed: the server has refused the login")),
    ),
    (
        "a backup is still running",
        |world, hour| {
            if hour > 24 {
                let job = json!({"verb": "backup-create", "state": "running", "object_name": "nas/web"});
                world.put(Kind::Job, 99, "job", Value::Null, "backup@n1", job);
            }
        },
        Some((51, "its newest backup in nas is 2 days old")),
    ),
    (
        "the system has not changed since before the last backup",
        |world, _hour| {
            system(world, "web", "vm", "stopped", START);
            let web = world.objects.values_mut().find(|object| object.name == "web").expect("it is there");
            web.slots[0].data["unchanged_since_ms"] = json!(START);
        },
        None,
    ),
    (
        "the system is off, and another container writes to its volume",
        |world, _hour| system(world, "web", "container", "stopped", START),
        Some((51, "its newest backup in nas is 2 days old")),
    ),
    (
        "the system has been off since before the last backup, on a node of format 2",
        |world, _hour| {
            world.outdated = vec![world::name("n1")];
            system(world, "web", "vm", "stopped", START);
        },
        None,
    ),
    (
        "the last backup has a time in the future",
        |world, _hour| backup(world, 500, ""),
        Some((3, "its last backup in nas has a time in the future")),
    ),
    (
        "there never was a backup",
        |world, _hour| world.objects.retain(|_uid, object| object.kind != Kind::Backup),
        Some((49, "it has no backup in nas yet")),
    ),
];

#[test]
fn a_system_without_a_recent_backup_is_reported_regardless_of_its_jobs() {
    for (what, story, expected) in STORIES {
        let mut world = World::new(1);
        repository(&mut world, true);
        schedule(&mut world, "*");
        system(&mut world, "web", "vm", "running", START);
        backup(&mut world, 2, "");
        let mut found = None;
        for hour in 2..100 {
            story(&mut world, hour);
            configuration_backup(&mut world, hour);
            world.second = hour * HOUR;
            let score = world.after(1);
            let late = score.groups.iter().find(|line| line.rule == "late");
            if let Some(problem) = late.map(|line| &line.problems[0]).filter(|_late| found.is_none()) {
                assert_eq!(problem.remedies[0].command, "acpctl backup create nas/web", "{what}");
                found = Some((hour, problem.text()));
            }
        }
        match (expected, &found) {
            (None, None) => {}
            (Some((hour, text)), Some((at, said))) if at == hour && said.contains(text) => {}
            _ => panic!("{what}: expected {expected:?}, found {found:?}"),
        }
    }
}

#[test]
fn systems_without_a_schedule_are_reported_with_one_command_for_all() {
    let mut world = World::new(1);
    for name in ["db", "mail", "web"] {
        system(&mut world, name, "vm", "running", START);
    }
    assert_eq!(world.says(700), "100", "nobody makes backups");
    repository(&mut world, true);
    let said = world.says(700);
    assert_eq!(
        said.matches("acpctl schedule create nightly --systems 'db,web,mail' --backup nas").count(),
        3,
        "{said}"
    );
    schedule(&mut world, "web");
    let said = world.says(700);
    let remedy = "no schedule backs it up; ; acpctl schedule set nightly --systems 'web,db,mail'";
    assert_eq!(said.matches(remedy).count(), 2, "{said}");
    schedule(&mut world, "name=www,web");
    let said = world.says(1);
    let remedy = "acpctl schedule create nightly-2 --systems 'db,mail' --backup nas";
    assert_eq!(said.matches(remedy).count(), 2, "a condition is not replaced: {said}");
    schedule(&mut world, "*");
    assert_eq!(world.says(1), "100");
}

#[test]
fn an_old_replica_is_reported_in_both_directions() {
    let mut world = World::new(2);
    system(&mut world, "web", "vm", "running", START);
    let schedule = |world: &mut World, node: &str| {
        let spec = json!({"systems": "*", "replicate": [node], "every_s": 300});
        world.put(Kind::Schedule, created(START, 1), "dr", spec, "hypervisor@n1", json!({"observed": 7}));
    };
    schedule(&mut world, "n1");
    let said = world.says(1_000);
    assert!(said.contains("it is on the only node that schedule dr names") && !said.contains("backs it up"), "{said}");
    let replica = |world: &mut World, seconds: u64| {
        let status = json!({"node": "n2", "system": "web", "taken_ms": START + seconds * 1_000});
        world.put(Kind::Replica, created(START, 3), "n2/web", Value::Null, "storage@n2", status);
    };
    // After a failover, the node that the system came from has the replica.
    replica(&mut world, 1_000);
    assert_eq!(world.says(100), "100");
    schedule(&mut world, "n2");
    assert_eq!(world.says(400), "100");
    let said = world.says(500);
    assert!(said.contains("its replica on n2 is 16 min old") && said.contains("acpctl replica sync n2/web"), "{said}");
}

#[test]
fn damaged_backups_and_unexported_kits_are_reported() {
    let mut world = World::new(1);
    system(&mut world, "web", "vm", "running", START);
    repository(&mut world, false);
    schedule(&mut world, "*");
    backup(&mut world, 0, "");
    let backups = world.objects.values_mut().find(|object| object.kind == Kind::Backup).expect("it is there");
    backups.slots[0].data["damaged"] = json!(2);
    let said = world.says(700);
    assert!(said.contains("-5 damaged backup | nas/web; 2 backups are damaged"), "{said}");
    assert!(said.contains("; acpctl backup create nas/web"), "{said}");
    assert!(
        said.contains("-1 kit repository | nas; ") && said.contains("; acpctl repository kit nas > nas.kit"),
        "{said}"
    );
    repository(&mut world, true);
    backup(&mut world, 0, "");
    assert_eq!(world.says(1), "100");
}

/// Sets a volume that was detached at this time. Its ID is a hash.
fn spare_volume(world: &mut World, unused_ms: u64) {
    let status = json!({
        "pool": "bulk", "volume": "spare", "format": "raw", "size_bytes": 1, "allocated_bytes": 1, "system": "proxy",
        "unused_ms": unused_ms,
    });
    world.put(Kind::Volume, u128::MAX, "bulk/spare", Value::Null, "storage@n1", status);
}

#[test]
fn a_detached_volume_needs_one_backup_since_it_was_detached() {
    let mut world = World::new(1);
    repository(&mut world, true);
    schedule(&mut world, "*");
    system(&mut world, "proxy", "vm", "running", START);
    spare_volume(&mut world, START);
    let problems = |world: &mut World| {
        world.second += 72 * HOUR;
        world.after(1);
        world.second += HOUR;
        let volumes = world.after(1).groups.into_iter().filter(|line| line.kind == Kind::Volume);
        volumes.map(|line| line.rule).filter(|rule| rule != "untested").collect::<Vec<_>>()
    };
    assert_eq!(problems(&mut world), ["late"]);
    let uid = acp_base::Uid::from_u128(u128::MAX);
    let status = json!({"repository": "nas", "kind": "volume", "system_uid": uid, "taken_ms": START + 1});
    world.put(Kind::Backup, created(START, 3), "nas/volume/spare", Value::Null, "backup@n1", status);
    assert_eq!(problems(&mut world), [""; 0]);
    spare_volume(&mut world, START + 2);
    assert_eq!(problems(&mut world), ["late"]);
}

#[test]
fn a_detached_volume_on_a_node_of_format_2_is_omitted_and_not_late() {
    let mut world = World::new(1);
    world.outdated = vec![world::name("n1")];
    repository(&mut world, true);
    schedule(&mut world, "*");
    system(&mut world, "proxy", "vm", "running", START);
    spare_volume(&mut world, START);
    world.second += 72 * HOUR;
    world.after(1);
    world.second += HOUR;
    let groups = world.after(1).groups;
    let volumes: Vec<_> = groups.iter().filter(|line| line.kind == Kind::Volume).collect();
    assert_eq!(Vec::from_iter(volumes.iter().map(|line| line.rule.as_str())), ["omitted"]);
    assert!(volumes[0].problems[0].text().contains("upgrade n1"));
}

#[test]
fn data_that_no_backup_contains_is_named() {
    let mut world = World::new(1);
    let put = |world: &mut World, tags: Value| {
        for (kind, uid, name, mut spec) in [
            (Kind::Share, 11, "media", json!({})),
            (Kind::Image, 12, "app", json!({"source": "app.tar"})),
            (Kind::Image, 13, "debian", json!({"source": "https://example.org/debian.qcow2"})),
            (Kind::System, 14, "proxy", json!({"node": "n1"})),
        ] {
            spec["notes"] = json!({ "tags": tags });
            world.put(kind, uid, name, spec, "storage@n1", json!({"observed": 7}));
        }
    };
    let named = |world: &mut World, seconds| {
        let lines = world
            .after(seconds)
            .groups
            .into_iter()
            .filter(|line| ["omitted", "unprotected"].contains(&line.rule.as_str()));
        let mut names: Vec<String> = lines.flat_map(|line| line.problems).map(|problem| problem.name).collect();
        names.sort();
        names.join(" ")
    };
    put(&mut world, json!({}));
    spare_volume(&mut world, START);
    assert_eq!(named(&mut world, 60), "", "nobody makes backups");
    repository(&mut world, true);
    assert_eq!(named(&mut world, 700), "app bulk/spare media proxy");
    assert!(world.says(1).contains("acpctl share set media --tag no-backup"));
    put(&mut world, json!({"no-backup": ""}));
    assert_eq!(named(&mut world, 600), "bulk/spare");
    schedule(&mut world, "*");
    configuration_backup(&mut world, 0);
    assert!(!world.says(1).contains("cluster/config"));
    world.second += 3 * 24 * HOUR;
    world.after(1);
    world.second += HOUR;
    assert!(world.says(60).contains("acpctl backup create nas/cluster/config"), "the stored configuration is outdated");
}

#[test]
fn a_container_without_a_disk_for_its_files_has_partial_backups() {
    let own = json!({"pool": "bulk", "volume": "web-own", "mount": "/"});
    for (disks, is_partial) in
        [(json!({"root": {"image": "box"}}), true), (json!({"root": {"image": "box"}, "own": own}), false)]
    {
        let mut world = World::new(1);
        repository(&mut world, true);
        schedule(&mut world, "*");
        let spec = json!({"node": "n1", "type": "container", "cpus": 1, "memory_bytes": 1 << 28, "disks": disks});
        let status = json!({"state": "running", "intent": "on", "reason": "", "node": "n1", "observed": 7});
        world.put(Kind::System, created(START, 9), "web", spec, "hypervisor@n1", status);
        backup(&mut world, 0, "");
        let said = world.says(700);
        assert_eq!(said.contains("acpctl set web --disk own,size=10GiB,mount=/"), is_partial, "{said}");
    }
}
