//! Descriptions and tags: stored with every kind, bounded, and undone one by one.

use acp_base::Code;
use acp_core_cdb::{
    Outcome, State, decode,
    limits::{TAG_VALUE_BYTES_MAX, TAGS_MAX, TEXT_BYTES_MAX},
};
use acp_wire_model::{Kind, entry::Action};
use serde_json::{Map, Value, json};

use crate::world::{World, guest, name, uid};

#[test]
fn every_kind_has_notes_that_survive_renames_and_snapshots() {
    let mut world = World::of_two();
    let mut spec = guest("n1", "a");
    spec["notes"] = json!({"description": "", "tags": {"prod": "", "rack": "12"}});
    let a = world.create(Kind::System, "a", spec).expect("valid").record.uid;
    let pool = world.uid_of(Kind::Pool, "default");
    for (kind, uid) in [(Kind::Pool, pool), (Kind::Node, uid(2))] {
        world.update(kind, uid, json!({"notes": {"description": "x"}})).expect("valid");
        assert_eq!(world.state().get(uid).expect("there").value["notes"], json!({"description": "x"}), "{kind}");
    }
    assert!(matches!(world.order(Action::Rename { kind: Kind::System, uid: a, name: name("b") }), Outcome::Done(_)));
    let notes = json!({"tags": {"prod": "", "rack": "12"}});
    assert_eq!(world.spec_of(Kind::System, "b")["notes"], notes, "without the empty description");
    let restored = State::restore(&world.state().image().expect("founded").encode()).expect("it is read");
    assert_eq!(restored, *world.state());
    world.update(Kind::System, a, json!({"notes": {"tags": {"prod": null, "rack": null}}})).expect("valid");
    assert_eq!(world.spec_of(Kind::System, "b").get("notes"), None, "nothing is left of them");
}

#[test]
fn invalid_notes_are_rejected_with_the_field_name() {
    let mut world = World::of_two();
    let tags = |count| (0..count).map(|at| (format!("t{at}"), json!(""))).collect::<Map<String, Value>>();
    world.update(Kind::Node, uid(1), json!({"notes": {"tags": tags(TAGS_MAX)}})).expect("just as many");
    let long = |bytes| "x".repeat(bytes + 1);
    for (notes, expected) in [
        (json!({"tags": {"one-more": ""}}), "tags: there would be 33; the maximum for one object is 32"),
        (json!({"tags": {"a b": ""}}), "a name can only contain letters"),
        (json!({"tags": {"t1": 12}}), "tags.t1: invalid type: integer `12`, expected a string"),
        (json!({"tags": {"t1": long(TAG_VALUE_BYTES_MAX)}}), "the value of tag t1 has 257 bytes; the maximum is 256"),
        (json!({"tags": {"t1": "a\nb"}}), "the value of tag t1 contains control characters"),
        (json!({"description": long(TEXT_BYTES_MAX)}), "description has 1025 bytes; the maximum is 1024"),
        (json!("prod"), "the spec of a node"),
    ] {
        let refusal = world.update(Kind::Node, uid(1), json!({"notes": notes})).expect_err(expected);
        assert!(refusal.code == Code::InvalidArgument && refusal.message.contains(expected), "{refusal}");
    }
}

#[test]
fn undoing_a_tag_keeps_tags_added_later() {
    let mut world = World::of_two();
    let tag = |tag: &str| json!({"notes": {"tags": {tag: ""}}});
    world.update(Kind::Node, uid(2), tag("prod")).expect("valid");
    let index = world.state().index();
    world.update(Kind::Node, uid(2), tag("ssd")).expect("valid");
    let mut before = State::default();
    let at = usize::try_from(index - 1).expect("small");
    world.log[..at].iter().for_each(|bytes| drop(before.apply(bytes)));
    let entry = decode(&world.log[at], index).expect("it was ordered");
    let action = world.state().undo(&entry, &before.replay(&entry, &world.log[at])).expect("it has not changed since");
    assert!(matches!(world.order(action), Outcome::Done(_)));
    assert_eq!(world.spec_of(Kind::Node, "n2")["notes"], json!({"tags": {"ssd": ""}}));
}
