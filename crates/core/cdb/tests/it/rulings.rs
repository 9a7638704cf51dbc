//! A replay, and a replica of another version, get the state that was acknowledged.

use acp_base::{Code, WallTime};
use acp_core_cdb::{Hash, Outcome, Stall, State, decode, encode};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    ruling::{Admission, Ruling},
};
use serde_json::json;

use crate::world::{EPOCH, World, guest, name, uid};

/// A log's title, the digest of its final snapshot, and each entry with whether it was accepted.
type StoredLog = (String, String, Vec<(&'static [u8], bool)>);

/// Returns the logs of this crate's tests at `9c794fae`, with the outcomes there. Never write the file again.
fn logs_of_format_2() -> Vec<StoredLog> {
    let logs: Vec<StoredLog> = rmp_serde::from_slice(include_bytes!("../golden/outcomes-2")).expect("MessagePack");
    assert!(logs.len() > 100);
    logs
}

fn next(state: &State, action: Action, ruling: Option<Ruling>) -> Entry {
    let (index, actor) = (state.index() + 1, "root".to_owned());
    Entry { index, epoch: EPOCH, time: WallTime(5_000), actor, request: String::new(), action, ruling }
}

/// Returns a creation that today's rules refuse, because its text has a control character.
fn outlawed() -> Action {
    let spec = json!({"address": "10.9.0.1/24", "notes": {"description": "bell \u{7}"}});
    Action::Create { kind: Kind::Network, name: name("old"), uid: uid(0x900), spec }
}

/// Entries of format 2 have no ruling, and nodes of that format ignore rulings. So the rules must still decide as they
/// did. If this fails, move the new check or default to the code that runs before the proposal.
#[test]
fn the_rules_decide_entries_of_format_2_as_that_format_did() {
    for (title, digest, entries) in logs_of_format_2() {
        let mut state = State::default();
        for (bytes, was_accepted) in entries {
            let outcome = state.apply(bytes);
            assert_eq!(matches!(outcome, Outcome::Done(_)), was_accepted, "{title}: {outcome:?}");
        }
        assert_eq!(Hash::ZERO.link(&state.image().expect("founded").encode()).to_string(), digest, "{title}");
    }
}

#[test]
fn following_a_ruling_gives_the_state_and_the_effects_of_the_rules() {
    for (title, _digest, entries) in logs_of_format_2() {
        let (mut leader, mut follower, mut without_rulings) = <(State, State, State)>::default();
        for (bytes, _was_accepted) in entries {
            let (ruled, outcome) = leader.rule_on(decode(bytes, 0).expect("an entry"));
            assert!(decode(&ruled, 0).expect("an entry").ruling.is_some(), "{title}");
            assert_eq!(follower.apply(&ruled), outcome, "{title}");
            assert_eq!(without_rulings.apply(bytes), outcome, "{title}");
            assert!(follower == leader, "{title}: entry {}", leader.index());
        }
    }
}

#[test]
fn accepted_entries_take_effect_although_the_rules_now_refuse_them() {
    let mut state = World::furnished().state().clone();
    assert!(matches!(state.clone().rule_on(next(&state, outlawed(), None)).1, Outcome::Refused(_)));
    let mut accept = |action, admissions| {
        let outcome = state.apply(&encode(&next(&state, action, Some(Ruling::Accepted(admissions)))));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        state.get(uid(0x900)).cloned()
    };
    let as_asked = || vec![Some(Admission::default())];
    assert_eq!(accept(outlawed(), as_asked()).expect("created").value["notes"]["description"], "bell \u{7}");
    let (kind, uid) = (Kind::Network, uid(0x900));
    let update = Action::Update { kind, uid, patch: json!({"dhcp": false}), runtime: None, if_version: None };
    assert_eq!(accept(update, as_asked()).expect("there").value["dhcp"], false);
    let looks_like_an_id = name(&uid.to_string());
    let renamed = accept(Action::Rename { kind, uid, name: looks_like_an_id.clone() }, Vec::new());
    assert_eq!(renamed.expect("there").name, looks_like_an_id);
    assert_eq!(accept(Action::Delete { kind, uid }, Vec::new()), None);
}

#[test]
fn a_ruling_keeps_the_addresses_that_the_leader_has_chosen() {
    let mut world = World::furnished();
    let create = Action::Create { kind: Kind::System, name: name("web"), uid: uid(0x900), spec: guest("n1", "web") };
    let mut follower = world.state().clone();
    // The leader's allocation differs from that of the follower's rules, as it would in another version.
    world.create(Kind::System, "other", guest("n1", "other")).expect("free");
    let mut leader = world.state().clone();
    let (ruled, _outcome) = leader.rule_on(next(&leader, create.clone(), None));
    let (mut by_rules, ruling) = (follower.clone(), decode(&ruled, 0).expect("an entry").ruling);
    by_rules.apply(&encode(&next(&by_rules, create.clone(), None)));
    follower.apply(&encode(&next(&follower, create, ruling)));
    let spec = |state: &State| state.get(uid(0x900)).expect("created").value.clone();
    assert_ne!(spec(&by_rules), spec(&leader));
    assert_eq!(spec(&follower), spec(&leader));
}

#[test]
fn refused_entries_stay_refused_although_the_rules_now_accept_them() {
    let mut state = World::furnished().state().clone();
    let delete = Action::Delete { kind: Kind::Network, uid: state.find(Kind::Network, "lan").expect("there").uid };
    let ruling = Ruling::Refused { code: Code::Conflict, message: "in use".to_owned() };
    assert!(matches!(state.apply(&encode(&next(&state, delete.clone(), Some(ruling)))), Outcome::Refused(_)));
    let noted = state.follow_stored(next(&state, delete, None), Hash::ZERO, Some("in use"));
    assert!(matches!(noted, Outcome::Refused(refusal) if refusal.message == "in use"));
    assert!(state.find(Kind::Network, "lan").is_some());
}

#[test]
fn a_replica_stalls_before_an_accepted_entry_that_it_cannot_apply() {
    let before = World::furnished().state().clone();
    let missing = Action::Delete { kind: Kind::Network, uid: uid(0x900) };
    for entry in [next(&before, missing, Some(Ruling::Accepted(Vec::new()))), next(&before, outlawed(), None)] {
        let mut state = before.clone();
        let outcome = state.follow_stored(entry, Hash::ZERO, None);
        assert!(matches!(outcome, Outcome::Stalled(Stall::Contradiction { .. })), "{outcome:?}");
        assert_eq!((state.index(), state.hash()), (before.index(), before.hash()));
    }
}
