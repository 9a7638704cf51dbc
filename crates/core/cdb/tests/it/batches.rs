//! Approved proposals and undos in the history.

use acp_core_cdb::{DescribedEntry, PastChange, decode};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
};
use serde_json::{Value, json};

use crate::world::{World, decided, plain_system};

fn update(world: &World, kind: Kind, name: &str, patch: Value) -> Action {
    Action::Update { kind, uid: world.uid_of(kind, name), patch, runtime: None, if_version: None }
}

/// Orders a batch, and returns its entry, its description and its changes.
fn order(world: &mut World, actions: Vec<Action>, undoes: Vec<u64>) -> (Entry, DescribedEntry, Vec<PastChange>) {
    let mut before = world.state().clone();
    decided(world.order(Action::Batch { actions, versions: Vec::new(), undoes })).expect("valid");
    let bytes = world.log.last().expect("an entry");
    let entry = decode(bytes, world.state().index()).expect("it was ordered");
    let (described, changes) = (before.clone().replay(&entry, bytes), before.replay_changes(&entry, bytes));
    (entry, described, changes)
}

fn world() -> World {
    let mut world = World::furnished();
    decided(world.order(Action::FeatureLevel { level: 1 })).expect("it is higher");
    for name in ["web", "db"] {
        world.create(Kind::System, name, plain_system()).expect("valid");
        world.update(Kind::System, world.uid_of(Kind::System, name), json!({ "cpus": 2 })).expect("valid");
    }
    world
}

#[test]
fn an_approved_proposal_is_a_change_of_its_object_by_its_key() {
    let mut world = world();
    let proposal = json!({ "key": "bot", "summary": "change system web", "changes": "{}", "until_ms": 1_u64 << 50 });
    world.create(Kind::Proposal, "p1", proposal).expect("valid");
    let actions = vec![
        update(&world, Kind::System, "web", json!({ "cpus": 3 })),
        update(&world, Kind::Proposal, "p1", json!({ "approved_by": "user anna" })),
    ];
    let (entry, described, changes) = order(&mut world, actions, Vec::new());
    assert_eq!(described.text, "approved a proposal of key bot: changed system web: cpus 2 -> 3");
    assert_eq!(described.object.as_ref().map(|object| object.name.as_str()), Some("web"));
    let reversal =
        world.state().clone().reverse(&changes, |change| change.actor == "key bot", |_state, _action| Ok(()));
    assert_eq!(reversal.actions.len(), 1, "{reversal:?}");
    world.order(world.state().undo(&entry, &described).expect("nothing was changed since"));
    assert_eq!(world.spec_of(Kind::System, "web")["cpus"], 2);
}

#[test]
fn an_undo_names_each_of_its_objects() {
    let mut world = world();
    let actions = ["web", "db"].map(|name| update(&world, Kind::System, name, json!({ "cpus": 1 })));
    let (_entry, described, _changes) = order(&mut world, actions.into(), vec![7, 8]);
    assert!(
        described.text.ends_with(": changed system web: cpus 2 -> 1; changed system db: cpus 2 -> 1"),
        "{described:?}"
    );
    let (batch, excerpt) = described.excerpt(|part| part.names == [(Kind::System, "db".to_owned())]).expect("one part");
    assert_eq!(excerpt.text, "in an undo or an approved proposal: changed system db: cpus 2 -> 1");
    assert!(matches!(&batch, Action::Batch { actions, .. } if actions.len() == 1), "{batch:?}");
    let names: Vec<String> = described.objects().into_iter().map(|object| object.name).collect();
    assert_eq!((names, described.object), (vec!["web".to_owned(), "db".to_owned()], None));
}
