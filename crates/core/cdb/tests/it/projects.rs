//! Projects: references, quotas, and the reversal of one caller's changes.

use std::collections::BTreeMap;

use acp_base::{Code, WallTime};
use acp_core_cdb::{PastChange, Refusal, State, encode};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, Entry},
};
use serde_json::{Value, json};

use crate::world::{EPOCH, World, decided, name, plain_system, system, uid};

fn furnished() -> World {
    let mut world = World::furnished();
    decided(world.order(Action::FeatureLevel { level: 1 })).expect("it is higher");
    world
}

fn two_projects(shop: Value) -> World {
    let mut world = furnished();
    for (number, project, spec) in [(0x10, "shop", shop), (0x20, "rival", json!({}))] {
        decided(world.order(Action::Create { kind: Kind::Project, name: name(project), uid: uid(number), spec }))
            .expect("valid");
    }
    world
}

fn disk(volume: &str) -> Value {
    system(json!([{"pool": "default", "volume": volume, "size_bytes": 64 << 20}]), json!([]))
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Refusal>, reason: &str) {
    let refusal = result.expect_err(reason);
    assert!(refusal.message.contains(reason), "{refusal:?}");
}

#[test]
fn a_spec_refers_only_to_its_project_and_to_its_uses() {
    let mut world = two_projects(json!({"uses": ["image/base"]}));
    world.create(Kind::System, "db.rival", disk("data")).expect("valid");
    let on = |network: &str| system(json!([]), json!([{ "network": network }]));
    world.create(Kind::System, "web.shop", on("default")).expect("its own network");
    assert_eq!(world.spec_of(Kind::System, "web.shop")["nics"]["n00"]["network"], "default.shop");
    let id = world.uid_of(Kind::Network, "default.rival").to_string();
    for spec in [on("lan"), on("default.rival"), on(&id), disk("data.rival")] {
        assert_eq!(world.create(Kind::System, "spy.shop", spec).expect_err("foreign").code, Code::NotFound);
    }
    refused(world.create(Kind::System, "spy", on("default.shop")), "belongs to project shop");
}

#[test]
fn a_project_has_its_own_hosts_ports_and_subnets() {
    let mut world = two_projects(json!({"hosts": ["*.shop.test"], "ports": ["8000-8099"]}));
    let forward =
        |port: u16| system(json!([]), json!([{"network": "default", "forwards": {"web": format!("{port}:80")}}]));
    world.create(Kind::System, "web.shop", forward(8_000)).expect("its port");
    refused(world.create(Kind::System, "web.rival", forward(8_001)), "not among the ports");
    let ingress = |host: &str| json!({"host": host, "systems": ["web"]});
    world.create(Kind::Ingress, "www.shop", ingress("www.shop.test")).expect("its host");
    refused(world.create(Kind::Ingress, "id.shop", ingress("idshop.test")), "not among the hosts");
    refused(world.create(Kind::Network, "far.shop", json!({"address": "172.31.0.1/24"})), "not among the subnets");
}

#[test]
fn a_project_whose_bin_exceeds_its_quota_deletes_nothing_more_until_a_purge() {
    let mut world = two_projects(json!({"disk_bytes": 100 << 20}));
    let delete = |world: &mut World, system: &str| {
        let made = world.create(Kind::System, &format!("{system}.shop"), disk(system)).expect("room");
        let (uid, change) = (made.record.uid, DeletionChange::Trash);
        let action = Action::Deletion { kind: Kind::System, uid, volume: None, change };
        let after = world.state().preview(&action).expect("allowed").and_then(|preview| preview.after);
        let entry = world.state().trash_of(&after.expect("it stays")).remove(0);
        (entry, action)
    };
    for system in ["one", "two"] {
        let (entry, action) = delete(&mut world, system);
        world.state().check_room_in_bin(&entry).expect("room");
        decided(world.order(action)).expect("deleted");
    }
    let (entry, _action) = delete(&mut world, "three");
    refused(world.state().check_room_in_bin(&entry), "acpctl trash purge NAME");
    let oldest = world.state().trash().remove(0);
    decided(world.order(oldest.purge())).expect("it is in the bin");
    world.delete(Kind::System, oldest.uid).expect("its node has deleted the data");
    world.state().check_room_in_bin(&entry).expect("room");
}

#[test]
fn a_lower_quota_stops_only_growth() {
    let mut world = two_projects(json!({"memory_bytes": 128 << 20, "disk_bytes": 100 << 20}));
    let one = world.create(Kind::System, "one.shop", disk("one")).expect("room").record.uid;
    world.create(Kind::System, "two.shop", plain_system()).expect("room");
    refused(world.create(Kind::System, "three.shop", plain_system()), "cannot create three.shop: it needs 64");
    let reserve = |bytes: u64| Action::Reserve {
        project: name("shop"),
        volumes: BTreeMap::from([("default/v.shop".to_owned(), bytes)]),
        is_measured: false,
    };
    refused(decided(world.order(reserve(37 << 20))), "disk space");
    decided(world.order(reserve(36 << 20))).expect("room");
    world.update(Kind::Project, uid(0x10), json!({"memory_bytes": 64 << 20})).expect("lower");
    world.update(Kind::System, one, json!({"cpus": 2})).expect("no more memory");
    refused(world.update(Kind::System, one, json!({"memory_bytes": 65 << 20})), "cannot change one.shop");
    let outside = world.create(Kind::System, "outside", plain_system()).expect("no quota").record.uid;
    refused(
        decided(world.order(Action::Rename { kind: Kind::System, uid: outside, name: name("outside.shop") })),
        "memory",
    );
}

#[test]
fn a_project_neither_takes_nor_leaves_objects() {
    let mut world = two_projects(json!({}));
    world.create(Kind::Firewall, "wall.later", json!({})).expect("in default");
    refused(world.create(Kind::Project, "later", json!({})), "wall.later");
    let wall = world.create(Kind::Firewall, "wall.shop", json!({})).expect("valid").record.uid;
    refused(world.delete(Kind::Project, uid(0x10)), "wall.shop");
    world.delete(Kind::Firewall, wall).expect("unused");
    decided(world.order(Action::Delete { kind: Kind::Project, uid: uid(0x10) })).expect("empty");
    refused(world.create(Kind::Firewall, "wall.shop", json!({})), "its name is reserved");
}

#[test]
fn a_batch_makes_all_its_changes_or_none() {
    let mut world = furnished();
    let create = |number, text: &str| Action::Create {
        kind: Kind::Firewall,
        name: name(text),
        uid: uid(number),
        spec: json!({}),
    };
    let batch = |actions, versions| Action::Batch { actions, versions, undoes: Vec::new() };
    let stale = vec![(world.uid_of(Kind::Network, "lan"), 0)];
    refused(decided(world.order(batch(vec![create(7, "a")], stale))), "changed meanwhile");
    refused(decided(world.order(batch(vec![create(7, "a"), create(8, "a")], Vec::new()))), "exists");
    assert!(world.state().find(Kind::Firewall, "a").is_none());
}

fn replay(state: &mut State, actor: &str, action: Action) -> Vec<PastChange> {
    let (index, request) = (state.index() + 1, String::new());
    let entry = Entry {
        index,
        epoch: EPOCH,
        time: WallTime(2_000 + index),
        actor: actor.to_owned(),
        request,
        action,
        ruling: None,
    };
    let changes = state.replay_changes(&entry, &encode(&entry));
    assert!(!changes.is_empty(), "{entry:?}");
    changes
}

#[test]
fn a_reversal_leaves_the_later_changes_of_others() {
    let mut world = furnished();
    let [web, db] =
        ["web", "db"].map(|name| world.create(Kind::System, name, plain_system()).expect("valid").record.uid);
    let wall = world.create(Kind::Firewall, "wall", json!({})).expect("valid").record.uid;
    let set = |patch| Action::Update { kind: Kind::System, uid: web, patch, runtime: None, if_version: None };
    let mut state = world.state().clone();
    let entries = [
        ("key agent", set(json!({"cpus": 2}))),
        ("key agent", set(json!({"memory_bytes": 128 << 20}))),
        ("key agent", Action::Deletion { kind: Kind::System, uid: db, volume: None, change: DeletionChange::Trash }),
        ("key agent", Action::Delete { kind: Kind::Firewall, uid: wall }),
        ("key agent", Action::Create { kind: Kind::System, name: name("db"), uid: uid(7), spec: plain_system() }),
        ("user anna", set(json!({"cpus": 3}))),
    ];
    let changes: Vec<_> = entries.into_iter().flat_map(|(actor, action)| replay(&mut state, actor, action)).collect();
    let reversal = state.reverse(&changes, |change| change.actor == "key agent", |_state, _action| Ok(()));
    assert!(
        matches!(&reversal.conflicts[..], [one] if one.ends_with("spec.cpus has been changed since")),
        "{reversal:?}"
    );
    let spec = &state.get(web).expect("it stays").value;
    assert_eq!((&spec["cpus"], &spec["memory_bytes"]), (&json!(3), &json!(64 << 20)));
    let id = |kind, name| state.find(kind, name).map(|found| found.uid);
    assert_eq!((id(Kind::System, "db"), id(Kind::Firewall, "wall")), (Some(db), Some(wall)));
    assert!(state.get(uid(7)).is_some_and(|new| new.is_deleted()));
}

#[test]
fn enlargements_that_each_fit_cannot_pass_the_limit_of_a_pool_together() {
    let mut world = furnished();
    let pool = world.create(Kind::Pool, "tight", json!({"provision_max_percent": 200})).expect("valid").record.uid;
    let mut spec = plain_system();
    spec["disks"] = json!({"root": {"pool": "tight", "size_bytes": 1 << 20}});
    let runtime = Some(json!({"capacity": {spec["node"].as_str().expect("a name"): 5 << 20}}));
    decided(world.order(Action::Update { kind: Kind::Pool, uid: pool, patch: json!({}), runtime, if_version: None }))
        .expect("valid");
    let [web, db] = ["web", "db"].map(|name| world.create(Kind::System, name, spec.clone()).expect("valid").record.uid);
    let mut grow =
        |uid, mib: u64| world.update(Kind::System, uid, json!({"disks": {"root": {"size_bytes": mib << 20}}}));
    grow(web, 6).expect("it fits");
    assert!(grow(db, 6).expect_err("12 of 10 MiB").message.contains("the limit is 200%"));
    grow(db, 4).expect("it fits");
}
