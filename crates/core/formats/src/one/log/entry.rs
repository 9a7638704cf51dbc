//! Log entries of format 1.

use acp_base::{EpochId, Name, Uid, WallTime};
use acp_wire_model::{
    account::{EndedSession, ProviderIdentity, SealedCredentials, Session},
    entry::NodeVerdict,
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

/// Maximum depth of an encoded value. Each level uses stack space.
const DEPTH_MAX: usize = 160;

/// Decodes MessagePack.
pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, rmp_serde::decode::Error> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer)
}

/// Whether an entry has the leader's ruling, as all entries from format 3 on do.
pub(super) fn has_ruling(bytes: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Head {
        ruling: Option<IgnoredAny>,
    }
    decode::<Head>(bytes).is_ok_and(|head| head.ruling.is_some())
}

/// An entry, without the fields that only describe it.
#[derive(Debug, Deserialize)]
pub(super) struct Entry {
    pub(super) index: u64,
    pub(super) epoch: EpochId,
    pub(super) time: WallTime,
    pub(super) action: Action,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Action {
    Genesis {
        cluster: Uid,
        node: Uid,
        node_name: Name,
    },
    Create {
        kind: String,
        name: String,
        uid: Uid,
        spec: Value,
    },
    Update {
        kind: String,
        uid: Uid,
        patch: Value,
        if_version: Option<u64>,
    },
    Rename {
        kind: String,
        uid: Uid,
        name: String,
    },
    Delete {
        kind: String,
        uid: Uid,
    },
    Membership {
        command: Value,
    },
    Lease {
        system: Uid,
        act: LeaseAct,
    },
    Move(Move),
    Arming {
        act: ArmingAct,
    },
    Horizon {
        epoch: EpochId,
        reason: String,
    },
    FeatureLevel {
        level: u32,
    },
    Verdict {
        node: Uid,
        standing: NodeVerdict,
        evidence: String,
        #[serde(default)]
        unsaid: u32,
    },
    Account {
        user: Uid,
        change: AccountChange,
    },
    Note {
        kind: String,
        uid: Uid,
        text: String,
    },
}

#[derive(Debug, Deserialize)]
pub(super) struct Move {
    pub(super) system: Uid,
    pub(super) from: Uid,
    pub(super) to: Uid,
    pub(super) version: u64,
    pub(super) term: Option<u64>,
    pub(super) replica: Option<Uid>,
    pub(super) why: String,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub(super) enum LeaseAct {
    Grant { node: Uid },
    Release { node: Uid, term: u64 },
    Revoke { node: Uid, term: u64 },
}

#[derive(Debug, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub(super) enum ArmingAct {
    Disarm { for_ms: u64 },
    Arm,
    Vouch { node: Uid },
}

#[derive(Debug, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub(super) enum AccountChange {
    SignedIn { session: Session, code_step: u64 },
    Refused,
    SessionEnded(EndedSession),
    Credentials { credentials: SealedCredentials, signs_out: bool, what: String },
    Confirmed { identity: ProviderIdentity, is_sign_in: bool },
    Closed { sign_in: Uid },
}
