//! Objects are found by their IDs, too, and what a service stores by ID stays valid when objects are renamed.

use acp_base::Code;
use acp_core_cdb::{Refusal, WatchFilter};
use acp_core_membership::Command;
use acp_wire_model::{Kind, entry::Action};
use serde_json::{Value, json};

use crate::world::{World, guest, name, uid};

fn rename(world: &mut World, kind: Kind, from: &str, to: &str) -> Result<(), Refusal> {
    let uid = world.uid_of(kind, from);
    match world.order(Action::Rename { kind, uid, name: name(to) }) {
        acp_core_cdb::Outcome::Done(_) => Ok(()),
        acp_core_cdb::Outcome::Refused(refusal) => Err(refusal),
        acp_core_cdb::Outcome::Stalled(stall) => panic!("{stall:?}"),
    }
}

/// Returns the spec of the only system as a service sees it that stores specs.
fn stored(world: &World) -> Value {
    let filter = WatchFilter { kinds: vec![Kind::System], uids: true, ..WatchFilter::default() };
    let (views, _position) = world.db.watch_state(&filter);
    let record = views[0].record.as_ref().expect("systems are declared");
    Value::clone(&record.value)
}

#[test]
fn a_stored_spec_is_the_same_after_every_rename() {
    let mut world = World::furnished();
    world.create(Kind::System, "a", guest("n1", "a")).expect("free");
    let before = stored(&world);
    let pool = world.uid_of(Kind::Pool, "default").to_string();
    assert!(before.to_string().contains(&pool), "{before}");
    for (kind, from, to) in [
        (Kind::Pool, "default", "fast"),
        (Kind::Network, "lan", "dmz"),
        (Kind::Image, "base", "debian"),
        (Kind::System, "a", "web"),
    ] {
        rename(&mut world, kind, from, to).expect("free");
        assert_eq!(stored(&world), before, "{kind} {to}");
    }
    let shown = world.spec_of(Kind::System, "web").to_string();
    assert!(["\"fast\"", "\"dmz\"", "\"debian\""].iter().all(|name| shown.contains(name)), "{shown}");
    assert_eq!(world.state().verify(), Ok(()));
}

#[test]
fn a_spec_may_name_objects_by_their_ids() {
    let mut world = World::furnished();
    let id = |world: &World, kind, name| json!(world.uid_of(kind, name));
    let mut spec = guest("n1", "a");
    let disk = spec["disks"].as_object_mut().expect("disks").values_mut().next().expect("one");
    (disk["pool"], disk["image"]) = (id(&world, Kind::Pool, "default"), id(&world, Kind::Image, "base"));
    world.create(Kind::System, "a", spec).expect("they are found");
    world.create(Kind::System, "b", guest("n1", "b")).expect("free");
    let disk = |name| world.spec_of(Kind::System, name)["disks"].clone();
    assert_eq!(disk("a").to_string().replace("\"a\"", "\"b\""), disk("b").to_string(), "names are stored");
    let found = world.uid_of(Kind::System, "a");
    assert_eq!(world.uid_of(Kind::System, &found.to_string()), found);
}

#[test]
fn no_name_looks_like_an_id() {
    let mut world = World::furnished();
    let id = uid(77).to_string();
    let refused = world.create(Kind::Pool, &id, json!({})).expect_err("it would be ambiguous");
    assert_eq!(refused.code, Code::InvalidArgument);
    assert_eq!(rename(&mut world, Kind::Pool, "default", &id).expect_err("so, too").code, Code::InvalidArgument);
    let node = world.command(Command::Rename { node: uid(1), to: name(&uid(77).simple()) });
    assert_eq!(node.expect_err("so, too").code, Code::InvalidArgument);
}

#[test]
fn a_schedule_follows_the_rename_of_a_system() {
    let mut world = World::furnished();
    world.create(Kind::System, "a", guest("n1", "a")).expect("free");
    world.create(Kind::Schedule, "daily", json!({"systems": "a"})).expect("free");
    rename(&mut world, Kind::System, "a", "web").expect("free");
    assert_eq!(world.spec_of(Kind::Schedule, "daily")["systems"], json!("web"));
}
