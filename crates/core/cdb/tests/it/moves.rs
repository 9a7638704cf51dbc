//! Moving systems to other nodes.

use acp_base::{Code, Uid};
use acp_core_cdb::{EntryEffects, Refusal, State};
use acp_core_membership::Command;
use acp_wire_model::{
    Kind,
    entry::{Action, LeaseAct, NodeVerdict},
    system::PowerIntent,
};
use serde_json::json;

use crate::world::{World, decided, guest, name, uid};

fn of_level_1() -> World {
    let mut world = World::of_two();
    decided(world.order(Action::FeatureLevel { level: 1 })).expect("above");
    world
}

fn version(world: &World, system: Uid) -> u64 {
    world.state().get(system).expect("there").version
}

fn order(
    world: &mut World,
    system: Uid,
    from: u128,
    to: u128,
    version: u64,
    term: Option<u64>,
) -> Result<EntryEffects, Refusal> {
    let (from, to, reason) = (uid(from), uid(to), "asked".to_owned());
    decided(world.order(Action::Move { system, from, to, version, term, replica: None, is_migration: true, reason }))
}

#[test]
fn a_pinned_system_moves_with_its_spec_when_its_source_node_proposes_it() {
    let mut world = of_level_1();
    world.update(Kind::Image, world.uid_of(Kind::Image, "base"), json!({"nodes": ["n1"]})).expect("nobody uses it");
    let web = world.create(Kind::System, "web", guest("n1", "web")).expect("free").record;
    let action = |from| Action::Move {
        system: web.uid,
        from: uid(from),
        to: uid(2),
        version: web.version,
        term: None,
        replica: None,
        is_migration: true,
        reason: String::new(),
    };
    assert_eq!(world.state().may_propose(uid(1), &action(1)), Ok(()));
    let refused = world.state().may_propose(uid(2), &action(1)).expect_err("another node's");
    assert_eq!(refused.code, Code::PermissionDenied);
    let refused = order(&mut world, web.uid, 1, 2, web.version - 1, None).expect_err("an old version");
    assert_eq!(refused.code, Code::Conflict);
    let refused = order(&mut world, web.uid, 2, 1, web.version, None).expect_err("it is not there");
    assert_eq!(refused.code, Code::FailedPrecondition);
    order(&mut world, web.uid, 1, 2, web.version, None).expect("as it was taken for");
    let now = world.spec_of(Kind::System, "web");
    let mut expected = serde_json::Value::clone(&web.value);
    expected["node"] = json!("n2");
    expected["disks"]["d00"].as_object_mut().expect("a disk").remove("image");
    expected["vm"]["cloud_init"] = json!({});
    assert_eq!(
        now, expected,
        "its addresses stay, its disk stands without the image, which is not there, and it is told who it is"
    );
    let refused = order(&mut world, web.uid, 1, 2, web.version, None).expect_err("once");
    assert_eq!(refused.code, Code::Conflict);
    let version = version(&world, web.uid);
    order(&mut world, web.uid, 2, 1, version, None).expect("and back");
    assert_eq!(world.state().verify(), Ok(()));
}

#[test]
fn a_move_fails_if_the_target_lacks_a_required_network() {
    let mut world = of_level_1();
    let web = world.create(Kind::System, "web", guest("n1", "web")).expect("free").record;
    world
        .update(Kind::Network, world.uid_of(Kind::Network, "lan"), json!({"nodes": ["n1"]}))
        .expect("it is used there");
    let refused = order(&mut world, web.uid, 1, 2, web.version, None).expect_err("no network");
    assert!(refused.code == Code::FailedPrecondition && refused.message.contains("lan"), "{refused}");
    assert_eq!(version(&world, web.uid), web.version);
}

#[test]
fn a_move_to_the_same_node_invalidates_earlier_moves() {
    let mut world = of_level_1();
    let web = world.create(Kind::System, "web", guest("n1", "web")).expect("free").record;
    order(&mut world, web.uid, 1, 1, web.version, None).expect("it stays");
    assert_eq!(
        (world.spec_of(Kind::System, "web"), version(&world, web.uid)),
        (serde_json::Value::clone(&web.value), world.state().index())
    );
    let refused = order(&mut world, web.uid, 1, 2, web.version, None).expect_err("ordered before");
    assert_eq!(refused.code, Code::Conflict);
}

#[test]
fn a_move_transfers_the_lease_with_a_new_term() {
    let mut world = of_level_1();
    let mut spec = guest("n1", "web");
    spec["floating"] = json!(true);
    let web = world.create(Kind::System, "web", spec).expect("free").record;
    world.request_power(web.uid, PowerIntent::On).expect("it is floating");
    decided(world.order(Action::Lease { system: web.uid, act: LeaseAct::Grant { node: uid(1) } })).expect("free");
    for term in [None, Some(2)] {
        let refused = order(&mut world, web.uid, 1, 2, web.version, term).expect_err("another term");
        assert_eq!(refused.code, Code::Conflict);
    }
    order(&mut world, web.uid, 1, 2, web.version, Some(1)).expect("its own");
    let lease = world.state().lease(web.uid).expect("given");
    assert_eq!((lease.holder, lease.term, lease.elsewhere), (Some(uid(2)), 2, [None; 3]));
    decided(world.order(Action::Lease { system: web.uid, act: LeaseAct::Release { node: uid(2), term: 2 } }))
        .expect("its own");
    let version = version(&world, web.uid);
    order(&mut world, web.uid, 2, 1, version, Some(2)).expect("nobody has it");
    let lease = world.state().lease(web.uid).expect("known");
    assert_eq!(lease.holder, None, "who does not run gets none");
    assert_eq!(lease.elsewhere, [Some(world.state().time()), None, None], "every leader knows how often that was");
    assert_eq!(world.state().verify(), Ok(()));
}

#[test]
fn state_records_the_version_at_which_a_system_left_its_previous_node() {
    let mut world = of_level_1();
    let left = |world: &World, system| world.state().moved_at_version(system);
    let web = world.create(Kind::System, "web", guest("n1", "web")).expect("free").record;
    order(&mut world, web.uid, 1, 1, web.version, None).expect("it stays");
    assert_eq!(left(&world, web.uid), 0, "it has not left yet");
    let there = version(&world, web.uid);
    order(&mut world, web.uid, 1, 2, there, None).expect("it goes");
    assert_eq!(left(&world, web.uid), there);
    world.command(Command::Rename { node: uid(2), to: name("west") }).expect("free");
    assert_eq!(world.spec_of(Kind::System, "web")["node"], "west");
    assert_eq!(left(&world, web.uid), there, "its node has another name, and is the same");
    world.update(Kind::System, web.uid, json!({"cpus": 2})).expect("it can have more");
    assert_eq!(left(&world, web.uid), there);

    let mut spec = guest("n1", "db");
    spec["floating"] = json!(true);
    let db = world.create(Kind::System, "db", spec).expect("free").record;
    world.update(Kind::System, db.uid, json!({"node": "west"})).expect("nobody runs it");
    assert_eq!(left(&world, db.uid), db.version, "by a change of its spec, too");

    let restored = State::restore(&world.state().image().expect("founded").encode()).expect("its own snapshot");
    assert_eq!((&restored, restored.moved_at_version(db.uid)), (world.state(), db.version));
    world.delete(Kind::System, db.uid).expect("nobody runs it");
    assert_eq!((left(&world, db.uid), world.state().verify()), (0, Ok(())));
}

#[test]
fn a_replica_is_promoted_only_by_a_controller_and_while_its_source_is_down() {
    let mut world = of_level_1();
    let web = world.create(Kind::System, "web", guest("n2", "web")).expect("free").record;
    let (system, version, replica) = (web.uid, web.version, Some(uid(77)));
    let promote = Action::Move {
        system,
        from: uid(2),
        to: uid(1),
        version,
        term: None,
        replica,
        is_migration: true,
        reason: String::new(),
    };
    assert_eq!(world.state().may_propose(uid(1), &promote), Ok(()));
    let refused = world.state().may_propose(uid(2), &promote).expect_err("it is no controller");
    assert_eq!(refused.code, Code::PermissionDenied);
    assert_eq!(decided(world.order(promote.clone())).expect_err("it is online").code, Code::FailedPrecondition);
    let down = Action::Verdict { node: uid(2), state: NodeVerdict::Down, evidence: String::new(), omitted: 0 };
    decided(world.order(down)).expect("a member");
    decided(world.order(promote)).expect("it is down");
    let spec = world.spec_of(Kind::System, "web");
    let disks = spec["disks"].as_object().expect("it has disks");
    let source = format!("@replica-{}", uid(77));
    assert!(disks.values().all(|disk| disk["snapshot"].as_str().is_some_and(|it| it.ends_with(&source))), "{spec}");
}

#[test]
fn a_disk_changes_its_pool_only_at_the_end_of_a_move() {
    let mut world = World::furnished();
    world.create(Kind::Pool, "other", json!({})).expect("pool");
    let system = world.create(Kind::System, "web", crate::world::plain_system()).expect("valid").record.uid;
    let begin = json!({"moving_to": "other"});
    let (cancel, commit) = (json!({"moving_to": null}), json!({"pool": "other", "moving_to": null}));
    let mut change = |disk: &serde_json::Value| {
        let result = match disk["stale_copies"].is_object() {
            true => world.change_runtime(system, disk.clone()),
            false => world.update(Kind::System, system, json!({"disks": {"data": disk}})),
        };
        result
            .ok()
            .map(|outcome| outcome.record.runtime.stale_copies.0.values().map(ToString::to_string).collect::<String>())
    };
    // The result is the pool with the stale copy; `None`: the change is refused.
    for (disk, stale) in [
        (json!({"size_bytes": 512}), Some("")),
        (commit.clone(), None),
        (begin.clone(), Some("")),
        (json!({"pool": "other"}), None),
        (json!({"size_bytes": 1024}), None),
        (json!(null), None),
        (cancel.clone(), Some("other")),
        // A delayed request must not choose the copy that is being deleted.
        (commit.clone(), None),
        (begin.clone(), None),
        (json!(null), None),
        (json!({"stale_copies": {"data": null}}), Some("")),
        (begin, Some("")),
        (commit, Some("default")),
        (cancel, Some("default")),
    ] {
        assert_eq!(change(&disk).as_deref(), stale, "{disk}");
    }
    let pool = world.uid_of(Kind::Pool, "default");
    decided(world.order(Action::Rename { kind: Kind::Pool, uid: pool, name: name("old") })).expect("free");
    assert_eq!(json!(world.state().get(system).expect("it exists").runtime), json!({"stale_copies": {"data": "old"}}));
    assert_eq!(world.state().verify(), Ok(()));
}
