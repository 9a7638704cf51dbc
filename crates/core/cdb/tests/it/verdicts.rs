//! Verdicts on members, and the feature level that they need.

use acp_base::Code;
use acp_core_cdb::{Outcome, State};
use acp_core_membership::Command;
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
};

use crate::world::{World, decided, name, uid};

fn verdict(node: u128, standing: NodeVerdict) -> Action {
    Action::Verdict { node: uid(node), state: standing, evidence: "no session for 2 s".to_owned(), omitted: 0 }
}

fn of_level_1() -> World {
    let mut world = World::of_two();
    decided(world.order(Action::FeatureLevel { level: 1 })).expect("above");
    world
}

fn code(outcome: Outcome) -> Code {
    decided(outcome).expect_err("refused").code
}

#[test]
fn duplicate_verdicts_are_rejected() {
    let mut world = of_level_1();
    assert_eq!(world.state().verdict(uid(2)), NodeVerdict::Online, "nothing was said");
    assert_eq!(code(world.order(verdict(2, NodeVerdict::Online))), Code::Conflict, "which goes without saying");
    for standing in [NodeVerdict::Down, NodeVerdict::Unmanaged, NodeVerdict::Isolated, NodeVerdict::Online] {
        decided(world.order(verdict(2, standing))).expect("it has changed");
        assert_eq!(world.state().verdict(uid(2)), standing);
        let again = decided(world.order(verdict(2, standing))).expect_err("so already");
        assert_eq!(again.code, Code::Conflict);
        let wanted = format!("node \"n2\" is already recorded as {}", standing.word());
        assert_eq!(again.message, wanted);
    }
    assert_eq!(code(world.order(verdict(9, NodeVerdict::Down))), Code::NotFound);
    let control =
        Action::Verdict { node: uid(2), state: NodeVerdict::Down, evidence: "a\u{1b}[2J".to_owned(), omitted: 0 };
    assert_eq!(code(world.order(control)), Code::InvalidArgument);
    assert_eq!(world.state().verify(), Ok(()));
}

#[test]
fn a_note_requires_an_existing_object_and_changes_nothing() {
    let mut world = of_level_1();
    let network = world.uid_of(Kind::Network, "lan");
    let note = |uid, text: &str| Action::Note { kind: Kind::Network, uid, text: text.to_owned() };
    let before = world.state().find(Kind::Network, "lan").cloned();
    assert!(decided(world.order(note(network, "was mended"))).expect("it is there").changes.is_empty());
    assert_eq!(world.state().find(Kind::Network, "lan").cloned(), before);
    assert_eq!(code(world.order(note(uid(99), "was mended"))), Code::NotFound);
    assert_eq!(code(world.order(note(network, "a\nb"))), Code::InvalidArgument);
}

#[test]
fn verdicts_survive_snapshots_and_are_removed_with_their_node() {
    let mut world = of_level_1();
    decided(world.order(verdict(2, NodeVerdict::Down))).expect("it has changed");
    let kept = world.state().image().expect("founded").encode();
    let restored = State::restore(&kept).expect("it is read");
    assert_eq!((&restored, restored.verdict(uid(2))), (world.state(), NodeVerdict::Down));
    let command = serde_json::to_value(Command::Remove { name: name("n2") }).expect("JSON");
    decided(world.order(Action::Membership { command })).expect("it is removed");
    assert_eq!((world.state().verdict(uid(2)), world.state().verify()), (NodeVerdict::Online, Ok(())));
}

#[test]
fn verdicts_are_rejected_below_their_feature_level() {
    let mut world = World::of_two();
    let action = verdict(2, NodeVerdict::Down);
    let refusal = world.state().may_occur(&action).expect_err("an earlier version would stall");
    assert!(refusal.message.ends_with("the cluster is at 0: acpctl upgrade finish"), "{refusal}");
    assert_eq!(world.state().may_propose(uid(1), &action).expect_err("nor proposed").code, refusal.code);
    assert_eq!(decided(world.order(action)).expect_err("nor applied").code, Code::FailedPrecondition);
    decided(world.order(Action::FeatureLevel { level: 1 })).expect("above");
    assert_eq!(world.state().may_occur(&verdict(2, NodeVerdict::Down)), Ok(()));
    decided(world.order(verdict(2, NodeVerdict::Down))).expect("now it may");
}
