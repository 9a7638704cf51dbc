//! Encoding of log entries, and the errors that stop a replica.

use acp_base::{EpochId, Failure};
use acp_wire_model::entry::{Entry, FEATURE_LEVEL};
use serde::Deserialize;

use crate::limits::DEPTH_MAX;

/// The entry kinds that this version can apply, by their tags on the wire.
const KNOWN: [&str; 16] = [
    "deletion",
    "trash_settings",
    "genesis",
    "create",
    "update",
    "rename",
    "delete",
    "membership",
    "lease",
    "power",
    "move",
    "arming",
    "end_epoch",
    "feature_level",
    "verdict",
    "note",
];

/// Reason why a replica stops applying the log. If it continued, its state would differ from the other replicas. The
/// state is unchanged, and running systems continue to run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stall {
    /// The entry was written by a newer version.
    #[error("this version of ACP does not support entry {index} of the kind {kind:?}: upgrade ACP on this node")]
    UnknownKind {
        /// Index of the entry.
        index: u64,
        /// Tag of the entry.
        kind: String,
    },
    /// The bytes are not a valid entry.
    #[error("entry {index} cannot be read: {reason}")]
    Unreadable {
        /// Expected index of the entry.
        index: u64,
        /// Error message of the decoder.
        reason: String,
    },
    /// Entries are missing.
    #[error("received entry {found} instead of entry {expected}")]
    Gap {
        /// The next index to apply.
        expected: u64,
        /// Index of the received entry.
        found: u64,
    },
    /// The entry belongs to another epoch.
    #[error("entry {index} belongs to epoch {found}, but this replica is in epoch {expected}")]
    Epoch {
        /// Index of the entry.
        index: u64,
        /// Epoch of the replica.
        expected: EpochId,
        /// Epoch of the entry.
        found: EpochId,
    },
    /// The entry contains a membership command of a newer version.
    #[error(
        "this version of ACP does not support the membership command in entry {index} ({reason}): upgrade ACP on this \
         node"
    )]
    UnknownCommand {
        /// Index of the entry.
        index: u64,
        /// Error message of the decoder.
        reason: String,
    },
    /// The entry raises the feature level above the one that this version supports. The entries after it may be of
    /// unknown kinds.
    #[error(
        "entry {index} activates feature level {level}, but this version of ACP supports up to {FEATURE_LEVEL}: \
         upgrade ACP on this node"
    )]
    FeatureLevel {
        /// Index of the entry.
        index: u64,
        /// The new feature level.
        level: u32,
    },
    /// The cluster has accepted the entry, but this version cannot apply it.
    #[error(
        "entry {index} was accepted, but this version of ACP would drop it ({reason}): install the version that has \
         written it on this node"
    )]
    Contradiction {
        /// Index of the entry.
        index: u64,
        /// Reason for which this version refuses it.
        reason: String,
    },
    /// The first entry is not a genesis entry, which creates a cluster.
    #[error("the first entry of the log does not create a cluster")]
    NoGenesis,
}

impl From<Stall> for Failure {
    fn from(stall: Stall) -> Self {
        Self::unavailable(format!("this replica has stopped applying the log: {stall}"))
    }
}

/// Encodes an entry in canonical form: MessagePack with field names, fields in the order of declaration, maps sorted by
/// key.
pub fn encode(entry: &Entry) -> Vec<u8> {
    rmp_serde::to_vec_named(entry).expect("an entry holds nothing that MessagePack cannot express")
}

/// Decodes an entry. `due` is its expected index, for error messages.
///
/// # Errors
/// [`Stall::UnknownKind`] for an entry of a newer version, [`Stall::Unreadable`] for anything else.
pub fn decode(bytes: &[u8], due: u64) -> Result<Entry, Stall> {
    read(bytes).map_err(|source| match read::<Head>(bytes) {
        Ok(head) if !KNOWN.contains(&head.action.kind.as_str()) => {
            Stall::UnknownKind { index: head.index, kind: head.action.kind }
        }
        _ => Stall::Unreadable { index: due, reason: source.to_string() },
    })
}

/// Decodes MessagePack. Values that are nested deeper than [`DEPTH_MAX`] are rejected, because each level uses stack
/// space.
pub(crate) fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, rmp_serde::decode::Error> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer)
}

/// The fields that entries of all versions have.
#[derive(Deserialize)]
struct Head {
    index: u64,
    action: HeadAction,
}

#[derive(Deserialize)]
struct HeadAction {
    #[serde(rename = "type")]
    kind: String,
}

#[cfg(test)]
mod tests {
    use acp_base::{Uid, WallTime};
    use acp_wire_model::{
        Kind,
        entry::{Action, ArmingAct, NodeVerdict},
    };
    use serde_json::json;

    use super::*;

    fn entry(action: Action) -> Entry {
        let epoch = EpochId { number: 1, id: Uid::from_u128(9) };
        Entry { index: 7, epoch, time: WallTime(5), actor: "root".into(), request: "r".into(), action, ruling: None }
    }

    #[test]
    fn every_kind_survives_encoding() {
        let name: acp_base::Name = "a".parse().expect("valid");
        let uid = Uid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0001);
        let spec = json!({"a": [1, -2, 2.5, null, true, "x"], "b": {"c": u64::MAX}});
        for action in [
            Action::Genesis { cluster: uid, node: uid, node_name: name.clone() },
            Action::Create { kind: Kind::System, name: name.clone(), uid, spec: spec.clone() },
            Action::Rename { kind: Kind::System, uid, name },
            Action::Update { kind: Kind::System, uid, patch: spec.clone(), runtime: None, if_version: Some(3) },
            Action::Update { kind: Kind::System, uid, patch: spec, runtime: None, if_version: None },
            Action::Delete { kind: Kind::System, uid },
            Action::Verdict { node: uid, state: NodeVerdict::Down, evidence: "x".into(), omitted: 0 },
            Action::Verdict { node: uid, state: NodeVerdict::Online, evidence: String::new(), omitted: 3 },
            Action::Note { kind: Kind::System, uid, text: "started".into() },
            Action::Arming { act: ArmingAct::Disarm { for_ms: 5 } },
            Action::Arming { act: ArmingAct::Vouch { node: uid } },
            Action::Move {
                system: uid,
                from: uid,
                to: uid,
                version: 3,
                term: None,
                replica: None,
                is_migration: false,
                reason: "asked".into(),
            },
        ] {
            let entry = entry(action);
            let bytes = encode(&entry);
            assert_eq!(decode(&bytes, 7), Ok(entry.clone()));
            assert_eq!(encode(&decode(&bytes, 7).expect("read above")), bytes, "canonical");
            let kind = read::<Head>(&bytes).expect("read above").action.kind;
            assert!(KNOWN.contains(&kind.as_str()), "{kind}");
        }
    }

    #[test]
    fn decoding_an_unknown_entry_kind_reports_its_name() {
        let newer = json!({"index": 7, "action": {"type": "teleport", "to": 2}, "more": 1});
        let bytes = rmp_serde::to_vec_named(&newer).expect("plain");
        assert_eq!(decode(&bytes, 7), Err(Stall::UnknownKind { index: 7, kind: "teleport".into() }));
    }

    #[test]
    fn other_bytes_are_unreadable() {
        for bytes in [&b""[..], b"\xc1", b"\x81", &[0x93; 2000]] {
            assert!(matches!(decode(bytes, 4), Err(Stall::Unreadable { index: 4, .. })), "{bytes:?}");
        }
    }
}
