//! Compares the replay with a log that format 1 has applied.

use std::collections::BTreeSet;

use acp_base::Uid;
use acp_core_cdb::{Hash, encode};
use acp_core_membership::Digest;
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    ruling::Ruling,
};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{entry::decode, voter::Blob, *};

const REFUSED: u8 = 1;
const SNAPSHOT: u8 = 2;

/// Entries, and the snapshot after them.
struct Section {
    entries: Vec<StoredEntry>,
    snapshot: Vec<u8>,
}

fn sections(file: &[u8]) -> Vec<Section> {
    let records: Vec<(u8, &[u8])> = decode(file).unwrap();
    let sections = records.split_inclusive(|(tag, _bytes)| *tag == SNAPSHOT).map(|records| {
        let ((_tag, snapshot), entries) = records.split_last().unwrap();
        let entries =
            entries.iter().map(|(tag, bytes)| StoredEntry { bytes: bytes.to_vec(), is_refused: *tag == REFUSED });
        Section { entries: entries.collect(), snapshot: snapshot.to_vec() }
    });
    sections.collect()
}

fn recorded() -> Vec<Section> {
    sections(include_bytes!("../../../tests/data/log-1.bin"))
}

fn assert_same(replay: &Replay, snapshot: &[u8]) {
    let (stored, index) = (Replay::restore(snapshot).unwrap(), replay.header.index);
    let described = |replay: &Replay| -> Vec<Value> {
        replay.objects.all().map(|one| json!([one.kind, one.name, one.uid, one.version, one.value, one.spec])).collect()
    };
    let (ours, theirs) = (described(replay), described(&stored));
    ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours.to_string(), theirs.to_string(), "at {index}"));
    assert_eq!(ours.len(), theirs.len(), "at {index}");
    assert_eq!(json!(replay.header).to_string(), json!(stored.header).to_string(), "at {index}");
}

fn assert_replays(sections: &[Section]) {
    let mut replay = Replay::default();
    for section in sections {
        for StoredEntry { bytes, is_refused } in &section.entries {
            let is_accepted = replay.apply(bytes, false).unwrap();
            assert_eq!(is_accepted, !is_refused, "{:?}", decode::<entry::Entry>(bytes));
        }
        assert_same(&replay, &section.snapshot);
    }
}

/// Returns the next entry after a state. Without a ruling, these actions have the same bytes in all formats.
fn next(state: &State, offset: u64, action: Action, ruling: Option<Ruling>) -> StoredEntry {
    let (index, epoch, time) = (state.index() + offset, state.epoch().unwrap(), state.time());
    let entry = Entry { index, epoch, time, actor: "root".into(), request: String::new(), action, ruling };
    StoredEntry { bytes: encode(&entry), is_refused: false }
}

fn create(kind: Kind, name: &str) -> Action {
    Action::Create { kind, name: name.parse().unwrap(), uid: Uid::from_u128(7), spec: json!({}) }
}

#[test]
fn the_replay_refuses_and_stores_what_format_1_did() {
    let sections = recorded();
    assert_replays(&sections);
    let entries = sections.iter().flat_map(|section| &section.entries).filter(|entry| !entry.is_refused);
    let kinds = entries.filter_map(|entry| match decode::<entry::Entry>(&entry.bytes).unwrap().action {
        entry::Action::Create { kind, .. } | entry::Action::Update { kind, .. } => Some(kind),
        _ => None,
    });
    assert_eq!(kinds.collect::<BTreeSet<_>>().len(), 27, "the log has every kind");
}

#[test]
fn a_replica_gets_the_state_of_the_next_snapshot_with_or_without_notes() {
    let mut before = None;
    for Section { entries, snapshot } in recorded() {
        let (expected, old) = (state(&snapshot).unwrap(), Replay::restore(&snapshot).unwrap());
        assert_eq!((expected.index(), expected.hash()), (old.header.index, old.header.hash));
        assert_eq!(expected.len(), old.objects.all().len());
        let unnoted: Vec<_> = entries.iter().map(|entry| StoredEntry { is_refused: false, ..entry.clone() }).collect();
        for entries in [entries, unnoted] {
            assert!(replica(before.as_deref(), &entries).unwrap() == Some(expected.clone()));
        }
        before = Some(snapshot);
    }
}

#[test]
fn an_acknowledged_entry_is_never_dropped_silently() {
    let Section { mut entries, .. } = recorded().remove(0);
    let first = entries.iter().position(|entry| entry.is_refused).unwrap();
    entries[first].is_refused = false;
    let error = replica(None, &entries).unwrap_err();
    assert_eq!(error.what, format!("entry {} of the cluster log", first + 1));
    assert!(error.reason.starts_with("it counts as accepted"), "{error}");
}

#[test]
fn damaged_data_is_refused() {
    let Section { mut entries, snapshot } = recorded().remove(0);
    assert!(state(&snapshot[..snapshot.len() / 2]).unwrap_err().reason.starts_with("its snapshot cannot be read"));
    entries.swap(5, 6);
    assert_eq!(replica(None, &entries).unwrap_err().reason, "it does not continue the entries before it");
    entries[3].bytes.truncate(20);
    assert!(replica(None, &entries).unwrap_err().reason.starts_with("it is damaged"));
}

#[test]
fn data_of_a_later_format_is_not_replayed() {
    let snapshot = recorded().remove(0).snapshot;
    let converted = state(&snapshot).unwrap();
    let later = [next(&converted, 1, create(Kind::Mute, "later"), Some(Ruling::Accepted(Vec::new())))];
    assert!(replica(Some(&snapshot), &later).unwrap() == Some(converted.clone()));
    assert!(replica(Some(&converted.image().unwrap().encode()), &later).unwrap().is_none());
    assert!(replica(None, &later).unwrap().is_none());
}

#[test]
fn keys_keep_their_rights_and_a_role_makes_no_witness() {
    let snapshot = recorded().remove(0).snapshot;
    let before = state(&snapshot).unwrap();
    let (user, node) = (Uid::from_u128(7), &before.objects(Kind::Node).next().unwrap().name);
    // Today a user can have 50 keys.
    let keys = (0..60_u8).map(|number| {
        json!({
            "type": "create_key", "uid": Uid::from_u128(1_000 + u128::from(number)), "name": format!("own-{number}"),
            "digest": Digest::of(&[number]), "scope": "operate", "owner": user,
        })
    });
    let role = json!({ "type": "set_role", "name": "witness", "units": ["dns"], "nodes": [node] });
    let actions = [create(Kind::User, "owner")]
        .into_iter()
        .chain(keys.chain([role]).map(|command| Action::Membership { command }));
    let entries: Vec<_> = actions.zip(1..).map(|(action, offset)| next(&before, offset, action, None)).collect();
    let after = replica(Some(&snapshot), &entries).unwrap().unwrap();
    let key = json!(after.members().key("own-59"));
    assert_eq!((&key["scope"], &key["owner"]), (&json!("exec"), &json!(user)));
    let member = after.members().members().values().find(|member| member.name == *node).unwrap();
    assert!(!member.is_witness() && member.roles.contains(&"witness-role".parse().unwrap()), "{member:?}");
}

#[test]
fn voters_that_know_of_different_commits_reach_the_same_state() {
    let sections = recorded();
    let image = rmp_serde::to_vec(&(1, Blob(sections[0].snapshot.clone()), Hash::ZERO, [0; 0])).unwrap();
    let first = state(&sections[0].snapshot).unwrap().index() + 1;
    let batches = sections[1].entries.chunks(50).zip((first..).step_by(50)).map(|(entries, first)| {
        rmp_serde::to_vec(&(first, entries.iter().map(|entry| Blob(entry.bytes.clone())).collect::<Vec<_>>())).unwrap()
    });
    let mut commands: Vec<_> = batches.collect();
    // A batch that is not the next one has no effect.
    commands.insert(2, commands[0].clone());
    let expected = state(&sections[1].snapshot).unwrap();
    for known in [0, 3, commands.len()] {
        let (committed, tail) = (commands[..known].to_vec(), commands[known..].to_vec());
        let log = voter(&VoterLog { image: image.clone(), committed, tail }, &BTreeSet::new()).unwrap().unwrap();
        assert_eq!(log.tail.len(), commands.len() - known);
        let (_layout, snapshot, ..): (u32, &[u8], IgnoredAny, IgnoredAny) = decode(&log.image).unwrap();
        let amendments = log.tail.iter().filter_map(|command| decode::<(u64, IgnoredAny, &[u8])>(command).ok());
        let reached = amendments.fold(State::restore(snapshot).unwrap(), |state, (first, _entries, amendment)| {
            assert_eq!(first, state.index() + 1);
            amend(&state, amendment).unwrap()
        });
        assert!(reached == expected, "{known} commands were known to be committed");
        assert_eq!(voter(&log, &BTreeSet::new()), Ok(None), "a log is converted once");
    }
}

#[test]
fn events_have_the_names_of_their_time_and_no_values() {
    let (mut replay, mut texts) = (EventReplay::new(None, 0).unwrap(), Vec::new());
    for Section { entries, snapshot } in recorded() {
        let mut hash = String::new();
        for StoredEntry { bytes, is_refused } in entries {
            let event = replay.describe(&bytes, None).unwrap();
            assert_eq!(event.refused.is_some(), is_refused, "a refusal without a note is found");
            let (entry, summary) = (serde_json::from_value::<Entry>(event.entry).unwrap(), event.summary.unwrap());
            match &entry.action {
                Action::Create { spec: fields, .. } | Action::Update { patch: fields, .. } => {
                    assert!(fields.as_object().unwrap().values().all(|value| value == "***"), "{fields}");
                }
                Action::Membership { command } => assert!(command.as_object().unwrap().len() <= 2, "{command}"),
                action => assert!(!matches!(action, Action::Account { .. })),
            }
            if let Some(object) = summary.object.filter(|_| !is_refused) {
                assert!(summary.text.contains(&object.name), "{} is about {object:?}", summary.text);
            }
            assert!(!summary.undo.possible && summary.undo.reason.is_some());
            assert!(is_refused || !summary.text.contains("does not support"));
            hash = event.hash;
            texts.push(summary.text);
        }
        assert_eq!(hash, state(&snapshot).unwrap().hash().to_string());
    }
    for part in ["created system ", "tried to create ", "changed system ", "vm.", "renamed ", "signed in"] {
        assert!(texts.iter().any(|text| text.contains(part)), "{part}");
    }
}
