//! Tests of valid and invalid data from a source.

use acp_base::{EpochId, WallTime, to_base64};
use acp_core_cdb::{checkpoint_message, encode};
use acp_io_pki::CheckpointKey;
use acp_wire_api::cluster::SnapshotPiece;
use acp_wire_model::{Kind, entry::Entry};
use serde_json::json;

use super::*;

const CLUSTER: Uid = Uid::from_u128(1);
const SIGNER: Uid = Uid::from_u128(2);

/// A log with a controller that signs its positions.
struct World {
    key: CheckpointKey,
    epoch: EpochId,
    states: Vec<State>,
    entries: Vec<Vec<u8>>,
    _folder: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let key = CheckpointKey::ensure(&folder.path().join("key")).expect("a key");
        let epoch = EpochId { number: 3, id: Uid::from_u128(9) };
        let mut world = Self { key, epoch, states: vec![State::default()], entries: Vec::new(), _folder: folder };
        world.enter(Action::Genesis { cluster: CLUSTER, node: SIGNER, node_name: "n1".parse().expect("valid") });
        for number in 0..8_u128 {
            let name = format!("s{number}").parse().expect("valid");
            let spec = json!({"node": "n1", "cpus": 1, "memory_bytes": 64 << 20});
            world.enter(Action::Create { kind: Kind::System, name, uid: Uid::from_u128(100 + number), spec });
        }
        world
    }

    fn enter(&mut self, action: Action) {
        let index = u64::try_from(self.states.len()).expect("small");
        let mut state = self.states.last().expect("one").clone();
        let (bytes, _outcome) = state.rule_on(Entry {
            index,
            epoch: self.epoch,
            time: WallTime(index),
            actor: "root".into(),
            request: String::new(),
            action,
            ruling: None,
        });
        assert_eq!(state.index(), index);
        self.states.push(state);
        self.entries.push(bytes);
    }

    fn state(&self, index: usize) -> State {
        self.states[index].clone()
    }

    fn keys(&self) -> Keys {
        let mut keys = Keys::default();
        keys.add(SIGNER, &self.key.public());
        keys
    }

    fn signed(&self, unsigned: Checkpoint) -> Checkpoint {
        let signature = self.key.sign(&checkpoint_message(&unsigned)).expect("signed");
        Checkpoint { signature, ..unsigned }
    }

    fn checkpoint(&self, index: usize) -> Checkpoint {
        let state = &self.states[index];
        self.signed(Checkpoint {
            cluster: CLUSTER,
            epoch: state.epoch().expect("founded").to_string(),
            index: state.index(),
            hash: state.hash().to_string(),
            signer: SIGNER,
            signature: String::new(),
        })
    }

    /// Returns the entries between two indices, and a checkpoint.
    fn reply(&self, after: usize, to: usize, checkpoint: Option<Checkpoint>) -> FollowReply {
        let entries = self.entries[after..to].iter().map(|bytes| to_base64(bytes)).collect();
        FollowReply { snapshot: None, entries, checkpoint, head: 9, degraded: String::new() }
    }

    fn verifier(&self, trust: Trust, at: usize) -> EntryVerifier {
        EntryVerifier::new(trust, Position::of(&self.states[at]).expect("founded"))
    }
}

fn through(verifier: &mut EntryVerifier, reply: FollowReply, keys: &Keys) -> Result<Vec<Vec<u8>>, VerifyError> {
    assert_eq!(verifier.take(reply)?, None);
    verifier.release(keys).map(|proven| bytes(proven.entries))
}

fn bytes(entries: Vec<VerifiedEntry>) -> Vec<Vec<u8>> {
    entries.into_iter().map(|entry| entry.bytes).collect()
}

#[test]
fn entries_are_released_up_to_their_checkpoint() {
    let world = World::new();
    let keys = world.keys();
    for trust in [Trust::Controller, Trust::Neighbour] {
        let mut verifier = world.verifier(trust, 2);
        assert!(through(&mut verifier, world.reply(2, 6, None), &keys).expect("held").is_empty(), "nobody vouches yet");
        let reply = world.reply(6, 8, Some(world.checkpoint(5)));
        assert_eq!(through(&mut verifier, reply, &keys).expect("vouched"), world.entries[2..5]);
        let reply = world.reply(8, 9, Some(world.checkpoint(9)));
        assert_eq!(through(&mut verifier, reply, &keys).expect("vouched"), world.entries[5..9]);
        let early = world.reply(0, 0, Some(world.checkpoint(9)));
        assert!(through(&mut verifier, early, &keys).expect("a heartbeat").is_empty());
    }
    let mut ahead = world.verifier(Trust::Controller, 2);
    let reply = world.reply(2, 4, Some(world.checkpoint(6)));
    assert!(through(&mut ahead, reply, &keys).expect("held").is_empty(), "the checkpoint waits for its entries");
    assert_eq!(through(&mut ahead, world.reply(4, 6, None), &keys).expect("vouched"), world.entries[2..6]);
    let mut own = world.verifier(Trust::Own { alone: false }, 2);
    assert_eq!(through(&mut own, world.reply(2, 6, None), &Keys::default()).expect("believed"), world.entries[2..6]);
}

#[test]
fn an_entry_without_a_ruling_is_rejected_only_after_a_conversion_from_format_1() {
    let world = World::new();
    let old = encode(&Entry { ruling: None, ..decode(&world.entries[2], 3).expect("an entry") });
    let hash = world.state(2).hash().link(&old).to_string();
    let checkpoint = world.signed(Checkpoint { hash, ..world.checkpoint(3) });
    let reply = FollowReply { entries: vec![to_base64(&old)], ..world.reply(2, 2, Some(checkpoint)) };
    for trust in [Trust::Controller, Trust::Neighbour] {
        let result = |converted_at: Option<usize>| {
            let hash = converted_at.map(|index| world.state(index).hash());
            through(&mut world.verifier(trust, 2).with_conversion_at(hash), reply.clone(), &world.keys())
        };
        assert_eq!(result(Some(2)), Err(VerifyError::OldFormat));
        assert_eq!(result(None), Ok(vec![old.clone()]), "a leader of format 2 writes such entries");
        assert_eq!(result(Some(1)), Ok(vec![old.clone()]), "the log has continued since the conversion");
    }
}

#[test]
fn forged_replayed_or_foreign_messages_are_rejected() {
    let world = World::new();
    let good = world.checkpoint(5);
    let refused = |checkpoint: Checkpoint, keys: &Keys| {
        let mut verifier = world.verifier(Trust::Controller, 2);
        through(&mut verifier, world.reply(2, 5, Some(checkpoint)), keys).expect_err("refused")
    };
    let keys = world.keys();
    let cluster = world.signed(Checkpoint { cluster: Uid::from_u128(7), ..good.clone() });
    assert_eq!(refused(cluster, &keys), VerifyError::Cluster { found: Uid::from_u128(7) });
    for epoch in ["2-00000009", "3-00000008"] {
        let other = world.signed(Checkpoint { epoch: epoch.into(), ..good.clone() });
        assert!(matches!(refused(other, &keys), VerifyError::Epoch { found, .. } if found == epoch));
    }
    let hash = world.signed(Checkpoint { hash: "0".repeat(64), ..good.clone() });
    assert_eq!(refused(hash, &keys), VerifyError::Chain { index: 5 });
    assert!(matches!(refused(good.clone(), &Keys::default()), VerifyError::Signature(_)), "nobody knows the signer");
    let mut others = Keys::default();
    others.add(SIGNER, &"ab".repeat(32));
    assert!(matches!(refused(good.clone(), &others), VerifyError::Signature(_)), "another key of that name");
    let mut signature = good.signature.clone();
    signature.replace_range(0..1, if signature.starts_with('0') { "1" } else { "0" });
    assert!(matches!(refused(Checkpoint { signature, ..good }, &keys), VerifyError::Signature(_)));

    let mut verifier = world.verifier(Trust::Controller, 2);
    through(&mut verifier, world.reply(2, 7, Some(world.checkpoint(7))), &keys).expect("good");
    let replayed =
        through(&mut verifier, world.reply(7, 7, Some(world.checkpoint(5))), &keys).expect_err("an old word");
    assert_eq!(replayed, VerifyError::Replayed { index: 5, newest: 7 });
}

#[test]
fn changed_missing_or_moved_entries_are_rejected() {
    let world = World::new();
    let keys = world.keys();
    let with = |change: &dyn Fn(&mut Vec<String>)| {
        let mut reply = world.reply(2, 7, Some(world.checkpoint(6)));
        change(&mut reply.entries);
        let mut own = world.verifier(Trust::Own { alone: false }, 2);
        let believed = through(&mut own, reply.clone(), &keys).map(drop);
        (through(&mut world.verifier(Trust::Neighbour, 2), reply, &keys).expect_err("refused"), believed)
    };
    let unchained =
        |found: u64, due: u64| (VerifyError::Chain { index: 6 }, Err(VerifyError::Order { expected: due, found }));
    assert_eq!(with(&|entries| entries.swap(1, 2)), unchained(5, 4));
    assert_eq!(with(&|entries| drop(entries.remove(1))), unchained(5, 4));
    assert_eq!(with(&|entries| entries.insert(0, to_base64(&world.entries[1]))), unchained(2, 3));
    let forged = |entries: &mut Vec<String>| {
        let mut entry = decode(&world.entries[3], 4).expect("readable");
        entry.actor = "mallory".into();
        entries[1] = to_base64(&encode(&entry));
    };
    assert_eq!(with(&forged), (VerifyError::Chain { index: 6 }, Ok(())));
    let elsewhere = |entries: &mut Vec<String>| {
        let mut entry = decode(&world.entries[3], 4).expect("readable");
        entry.epoch.number = 4;
        entries[1] = to_base64(&encode(&entry));
    };
    assert!(matches!(with(&elsewhere), (VerifyError::Chain { index: 6 }, Err(VerifyError::Epoch { .. }))));
    assert_eq!(with(&|entries| entries[0] = "?".into()), (VerifyError::Encoding, Err(VerifyError::Encoding)));
}

#[test]
fn the_number_of_unconfirmed_entries_is_limited() {
    let world = World::new();
    let mut verifier = world.verifier(Trust::Neighbour, 2);
    let mut entry = decode(&world.entries[3], 4).expect("readable");
    entry.actor = "x".repeat(200_000);
    for index in 3.. {
        entry.index = index;
        let entries = vec![to_base64(&encode(&entry))];
        match verifier.take(FollowReply { entries, ..world.reply(2, 2, None) }) {
            Ok(_) => assert!(index < 300, "32 MiB have come"),
            Err(refused) => return assert!(matches!(refused, VerifyError::Unvouched { entries } if entries > 100)),
        }
    }
}

fn pieces(state: &State, bytes: usize) -> Vec<FollowReply> {
    let image = state.image().expect("founded").encode();
    let total = u64::try_from(image.len()).expect("small");
    let piece = |(number, chunk): (usize, &[u8])| {
        let offset = u64::try_from(number * bytes).expect("small");
        let snapshot = Some(SnapshotPiece { index: state.index(), offset, total, bytes: to_base64(chunk) });
        FollowReply { snapshot, entries: Vec::new(), checkpoint: None, head: 9, degraded: String::new() }
    };
    image.chunks(bytes).enumerate().map(piece).collect()
}

/// Assembles and restores a snapshot from these pieces.
fn assembled(verifier: &mut EntryVerifier, pieces: Vec<FollowReply>) -> Result<(), VerifyError> {
    for piece in pieces {
        if let Some(bytes) = verifier.take(piece)? {
            let state = State::restore(&bytes).expect("an image");
            return verifier.restored(RestoredSnapshot { state, bytes });
        }
    }
    panic!("it never was whole")
}

#[test]
fn a_snapshot_needs_a_matching_checkpoint() {
    let world = World::new();
    let keys = world.keys();
    let mut verifier = world.verifier(Trust::Controller, 2);
    assembled(&mut verifier, pieces(&world.state(6), 100)).expect("whole");
    assert!(verifier.release(&keys).expect("held").snapshot.is_none());
    assert!(verifier.take(world.reply(6, 8, Some(world.checkpoint(8)))).expect("taken").is_none());
    let proven = verifier.release(&keys).expect("proven");
    assert_eq!(proven.snapshot.expect("first").state, world.state(6));
    assert_eq!(bytes(proven.entries), world.entries[6..8]);
    let lying = world.signed(Checkpoint { hash: world.states[5].hash().to_string(), ..world.checkpoint(6) });
    let mut verifier = world.verifier(Trust::Controller, 2);
    assembled(&mut verifier, pieces(&world.state(6), 100)).expect("whole");
    verifier.take(world.reply(6, 6, Some(lying))).expect("taken");
    assert_eq!(verifier.release(&keys).expect_err("another hash"), VerifyError::Chain { index: 6 });
}

#[test]
fn a_snapshot_must_be_newer_and_from_a_controller() {
    let world = World::new();
    let back = assembled(&mut world.verifier(Trust::Controller, 7), pieces(&world.state(6), 100));
    assert!(matches!(back, Err(VerifyError::Backwards { .. })), "{back:?}");
    let neighbour = assembled(&mut world.verifier(Trust::Neighbour, 2), pieces(&world.state(6), 100));
    assert_eq!(neighbour, Err(VerifyError::NeighbourSnapshot));
    let elsewhere = EpochId { number: 1, id: Uid::from_u128(4) };
    let name = "n1".parse().expect("valid");
    let other = world.state(6).alone(SIGNER, &name, elsewhere, Uid::from_u128(5));
    for trust in [Trust::Controller, Trust::Own { alone: false }] {
        let refused = assembled(&mut world.verifier(trust, 2), pieces(&other, 100));
        assert_eq!(refused, Err(VerifyError::Cluster { found: Uid::from_u128(5) }));
    }
    assembled(&mut world.verifier(Trust::Own { alone: true }, 2), pieces(&other, 100)).expect("its hub was given it");
    let older = world.state(6).alone(SIGNER, &name, elsewhere, CLUSTER);
    let refused = assembled(&mut world.verifier(Trust::Controller, 2), pieces(&older, 100));
    assert!(matches!(refused, Err(VerifyError::Backwards { .. })), "an older epoch: {refused:?}");
    let newer = EpochId { number: 4, id: Uid::from_u128(4) };
    let newer = world.state(6).alone(SIGNER, &name, newer, CLUSTER);
    assembled(&mut world.verifier(Trust::Controller, 9), pieces(&newer, 100))
        .expect("a later epoch, at an earlier index");
}

#[test]
fn missing_mixed_or_excess_parts_are_rejected() {
    let world = World::new();
    let good = || pieces(&world.state(6), 100);
    let refused = |pieces: Vec<FollowReply>| {
        let mut verifier = world.verifier(Trust::Controller, 2);
        pieces.into_iter().find_map(|piece| verifier.take(piece).err())
    };
    assert_eq!(refused(good()), None);
    assert_eq!(refused(good().into_iter().skip(1).collect()), Some(VerifyError::Pieces));
    let mut mixed = good();
    mixed[1] = pieces(&world.state(7), 100).remove(1);
    assert_eq!(refused(mixed), Some(VerifyError::Pieces));
    let mut between = good();
    between.insert(1, world.reply(2, 3, None));
    assert_eq!(refused(between), Some(VerifyError::Pieces));
    let mut large = good();
    if let Some(piece) = &mut large[0].snapshot {
        piece.total = 1 << 40;
    }
    assert_eq!(refused(large), Some(VerifyError::SnapshotSize { bytes: 1 << 40 }));
}

#[test]
fn a_horizon_entry_starts_a_new_epoch() {
    let mut world = World::new();
    let next = EpochId { number: 4, id: Uid::from_u128(44) };
    world.enter(Action::EndEpoch { epoch: next, reason: "recover".into() });
    world.epoch = next;
    world.enter(Action::Delete { kind: Kind::System, uid: Uid::from_u128(100) });
    let keys = world.keys();
    let mut verifier = world.verifier(Trust::Controller, 8);
    let proven = through(&mut verifier, world.reply(8, 11, Some(world.checkpoint(11))), &keys).expect("one chain");
    assert_eq!(proven.len(), 3);
    let old = world.signed(Checkpoint { epoch: "3-00000009".into(), ..world.checkpoint(11) });
    let refused = through(&mut verifier, world.reply(11, 11, Some(old)), &keys).expect_err("that epoch is over");
    assert!(matches!(refused, VerifyError::Epoch { .. }), "{refused:?}");
}
