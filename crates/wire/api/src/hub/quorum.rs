//! The cluster log and its voters.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

use crate::cluster::ControllerKey;

/// See [`Bootstrap`](super::Found).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    /// This node's id.
    pub node: Uid,
    /// This node's name.
    pub name: Name,
    /// Initial state, encoded, in base64; absent: a new cluster, whose first entry names this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

/// See [`Bootstrap`](super::Found).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct BootstrapReply {
    /// The cluster.
    pub cluster: Uid,
    /// Epoch as `<number>-<id>`.
    pub epoch: String,
    /// The controllers: this node.
    pub controllers: Vec<ControllerKey>,
}

/// An entry for the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Proposal {
    /// The user who requested it, as the entry will say.
    pub actor: String,
    /// Id of the request; empty if there is none.
    pub request: String,
    /// The change, as in `acp_wire_model::entry::Action`.
    pub action: Value,
}

/// See [`Propose`](super::Propose).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ProposeRequest {
    /// The entries, at most 512 with 1 MiB in total.
    pub entries: Vec<Proposal>,
}

/// Result of a proposed entry. `refused` is absent if it was applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ProposalResult {
    /// Index of the entry; 0: it was not committed, because it is malformed or the caller may not propose it.
    pub index: u64,
    /// Error code, for example `NotFound`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// See [`Propose`](super::Propose).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ProposeReply {
    /// One result per entry, in the same order.
    pub outcomes: Vec<ProposalResult>,
}

/// See [`ReadIndex`](super::ReadIndex).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadIndexReply {
    /// The log index.
    pub index: u64,
}

/// See [`Prepare`](super::Prepare).
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PrepareRequest {
    /// The cluster.
    pub cluster: Uid,
    /// Epoch as `<number>-<id>`.
    pub epoch: String,
    /// Raft group of the leader. A hub that has joined another group leaves that one.
    pub group: Uid,
    /// Id of this node.
    pub node: Uid,
    /// Certificate and private key of the authority, PEM. A secret.
    pub authority: String,
}

impl std::fmt::Debug for PrepareRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PrepareRequest")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// See [`Prepare`](super::Prepare).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct PrepareReply {
    /// Its public key for checkpoints, Ed25519 in hexadecimal digits.
    pub checkpoint_key: String,
}

/// See [`Raft`](super::Raft).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RaftRequest {
    /// The cluster. Frames of other clusters are rejected.
    pub cluster: Uid,
    /// Epoch as `<number>-<id>`. Frames of other epochs are rejected.
    pub epoch: String,
}

/// See [`GetQuorum`](super::GetQuorum).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuorumStatus {
    /// The node that replies.
    pub node: Name,
    /// Epoch as `<number>-<id>`.
    pub epoch: String,
    /// Raft term.
    pub term: u64,
    /// Name of the leader; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<Name>,
    /// Why nothing can be changed at the moment; empty if changes are possible.
    pub degraded: String,
    /// Last log index that this hub has applied.
    pub applied: u64,
    /// Maximum number of voters.
    pub max_voters: u32,
    /// Current and future voters, in the order of their names.
    pub voters: Vec<VoterStatus>,
}

/// A voter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VoterStatus {
    /// The node's id.
    pub uid: Uid,
    /// The node's name.
    pub name: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Number of log entries that it is behind; absent: unknown, because only the leader knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_entries: Option<u64>,
    /// Time since the leader last heard it, in milliseconds; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contact_age_ms: Option<u64>,
}

/// See [`Transfer`](super::Transfer).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// The new leader; absent: the voter that is least behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Name>,
}

/// See [`SetVoters`](super::SetVoters).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VotersRequest {
    /// 1, 3 or 5.
    pub voters: u32,
}

/// See [`GetFeatureLevel`](super::GetFeatureLevel) and [`Upgrade`](super::Upgrade).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct UpgradePlan {
    /// Current feature level of the cluster.
    pub level: u32,
    /// Feature level after the upgrade; the same if there is none.
    pub to: u32,
    /// Obstacles, as sentences.
    pub obstacles: Vec<String>,
    /// New features, as sentences.
    pub effects: Vec<String>,
}

/// See [`Recover`](super::Recover).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RecoverRequest {
    /// Return what would be lost, and change nothing.
    #[serde(default)]
    pub plan: bool,
}

/// See [`Backup`](super::Backup).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {}

/// See [`Backup`](super::Backup). A secret: it allows to create certificates of this cluster.
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
pub struct Backup {
    /// Version of the format.
    pub version: u32,
    /// The cluster.
    pub cluster: Uid,
    /// Its name; empty if it has none.
    pub name: String,
    /// Log index of the state.
    pub index: u64,
    /// Hash of the chain there, 64 hexadecimal digits.
    pub hash: String,
    /// Time of the backup, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The state, encoded, in base64.
    pub image: String,
    /// Certificate and private key of the authority, PEM; empty if no cluster was created.
    pub authority: String,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup").field("cluster", &self.cluster).field("index", &self.index).finish_non_exhaustive()
    }
}

/// See [`Restore`](super::Restore).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The backup.
    pub backup: Backup,
    /// For a node that the backup does not contain: its address for connections from other nodes, as `IP` or `IP:PORT`;
    /// absent: the first address of the host that is neither loopback nor link-local.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// For such a node: the SHA-256 of a secret that root has generated and stored, in hexadecimal digits. It becomes
    /// the API key `root@<node>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
    /// Return what would happen, and change nothing.
    #[serde(default)]
    pub plan: bool,
}
