//! Membership commands and their results.

use std::net::SocketAddr;

use acp_base::{Name, Uid};
use acp_wire_api::Scope;
use serde::{Deserialize, Serialize};

use crate::Digest;

/// A requested change. The caller chooses new random IDs. Commands are stored as JSON in log entries. A command that
/// cannot be parsed exactly, for example because it has an unknown field, belongs to a newer version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Creates the cluster with its first node, which runs the control plane. If the same node repeats the request, it
    /// gets the same reply.
    Init {
        /// ID of the cluster.
        cluster: Uid,
        /// Name of the cluster.
        name: Name,
        /// Certificate of the certificate authority: DER in hexadecimal digits.
        authority: String,
        /// The first node.
        node: NewNode,
    },
    /// Admits a node. If a member with the same key repeats the request, it gets the same reply, and no use of the
    /// token is consumed. This works with the token of its first request, even if that is no longer valid, or with
    /// another valid token.
    Join {
        /// Digest of the token's secret.
        token: Digest,
        /// The node.
        node: NewNode,
    },
    /// Stores the join request of a node without a token, until it is answered or expires. The node may be a former
    /// member that still has its key. If the node repeats the request, the time limit is extended and the first
    /// request's ID stays valid. A current member with the same key gets its reply immediately.
    Ask {
        /// ID of the request.
        request: Uid,
        /// The node.
        node: NewNode,
        /// Time limit in milliseconds.
        wait_ms: u64,
    },
    /// Approves a join request and admits the node.
    Approve {
        /// ID of the request.
        request: Uid,
    },
    /// Rejects a join request.
    Reject {
        /// ID of the request.
        request: Uid,
    },
    /// Readmits a node that was removed or has left, with its old ID and key. It needs a valid token. A node that is
    /// still a member is handled like in [`Command::Join`].
    Rejoin {
        /// Digest of the token's secret.
        token: Digest,
        /// The node.
        node: NewNode,
    },
    /// Renames a member, and the API key of its root user.
    Rename {
        /// ID of the member.
        node: Uid,
        /// The new name.
        to: Name,
    },
    /// Changes the address of a member.
    Readdress {
        /// ID of the member.
        node: Uid,
        /// The new address.
        address: SocketAddr,
    },
    /// Assigns a member to a domain.
    AssignDomain {
        /// ID of the member.
        node: Uid,
        /// The domain; [`DEFAULT_DOMAIN`](acp_wire_api::hub::DEFAULT_DOMAIN) is the domain of members without an
        /// assignment.
        domain: Name,
    },
    /// Parks a member that is switched off on purpose.
    Park {
        /// ID of the member.
        node: Uid,
    },
    /// Ends the parking of a member.
    Unpark {
        /// ID of the member.
        node: Uid,
    },
    /// Makes a member a controller, or ends this role.
    SetController {
        /// ID of the member.
        node: Uid,
        /// Public checkpoint key: Ed25519 in hexadecimal digits. If absent, the member is no longer a controller.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checkpoint_key: Option<String>,
    },
    /// Records whether a controller keeps the log without a vote. Does nothing for other members.
    SetLearner {
        /// ID of the member.
        node: Uid,
        /// Whether it has no vote.
        is_learner: bool,
    },
    /// Sets the desired number of voters.
    SetVoters {
        /// 1, 3 or 5.
        max_voters: u32,
    },
    /// Changes a role. A role without units and nodes is deleted, unless it is built in.
    SetRole {
        /// Name of the role.
        name: Name,
        /// The new units; unchanged if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        units: Option<Vec<Name>>,
        /// Names of the members with this role; unchanged if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nodes: Option<Vec<Name>>,
        /// The new required roles; unchanged if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        requires: Option<Vec<Name>>,
        /// The new roles that the units wait for when they start; unchanged if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bootstrap: Option<Vec<Name>>,
    },
    /// Removes a member at its own request.
    Leave {
        /// ID of the node.
        node: Uid,
    },
    /// Removes a member at the request of an operator.
    Remove {
        /// Name of the node.
        name: Name,
    },
    /// Creates a token.
    CreateToken(NewToken),
    /// Revokes a token.
    RevokeToken {
        /// ID of the token.
        uid: Uid,
    },
    /// Creates an API key.
    CreateKey(NewKey),
    /// Replaces an API key by one with the same name, rights and length of life. The old one is kept for a day.
    RotateKey {
        /// Name of the key.
        name: String,
        /// ID of the new key.
        uid: Uid,
        /// Digest of its secret.
        digest: Digest,
        /// See [`NewKey::session`].
        session: Option<Uid>,
    },
    /// Records the use of an API key.
    UseKey {
        /// Name of the key.
        name: String,
        /// Address of the caller.
        from: Option<String>,
    },
    /// Revokes an API key.
    RevokeKey {
        /// Name of the key.
        name: String,
    },
    /// Lets a job act for its caller, or replaces the caller of a job.
    Delegate {
        /// The delegation.
        delegation: acp_wire_api::delegation::Delegation,
    },
    /// Ends the delegation of a job, if it has one.
    EndDelegation {
        /// ID of the job.
        job: Uid,
    },
    /// Deletes expired data.
    Prune,
}

impl Command {
    /// Returns the feature level that this command needs. Replicas of versions that only support a lower level would
    /// stall.
    pub const fn level(&self) -> u32 {
        match self {
            Self::AssignDomain { .. } => 1,
            _ => 0,
        }
    }
}

/// A node that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    /// ID of the node.
    pub uid: Uid,
    /// Name of the node.
    pub name: Name,
    /// Address of its agent.
    pub address: SocketAddr,
    /// Fingerprint of its public key.
    pub key: Digest,
    /// API key for its root user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key: Option<RootKey>,
    /// Names of the systems that the node brings. The caller checks them for conflicts with existing systems.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub systems: Vec<Name>,
    /// Present if it joins as a witness. The caller checks that it is no guest of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<acp_wire_api::hub::NewWitness>,
}

/// The API key of a node's root user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RootKey {
    /// ID of the key.
    pub uid: Uid,
    /// Digest of its secret.
    pub digest: Digest,
}

/// A new token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// ID of the token.
    pub uid: Uid,
    /// Digest of its secret.
    pub digest: Digest,
    /// Lifetime in milliseconds.
    pub lifetime_ms: u64,
    /// Number of nodes that may join with it.
    pub uses: u32,
    /// Whether the root user of a joining node gets no API key.
    pub no_root_key: bool,
}

/// A new API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    /// ID of the key.
    pub uid: Uid,
    /// Name of the key. Names with an `@` are reserved for the root users of nodes.
    pub name: Name,
    /// Digest of its secret.
    pub digest: Digest,
    /// Widest scope that it grants.
    pub scope: Scope,
    /// Lifetime in milliseconds; `None` if it is valid until revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
    /// The user on whom it depends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Uid>,
    /// The only projects in which it is valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// Limit on its changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<acp_wire_api::principal::KeyMode>,
    /// The session in which it is created, directly or with another key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Uid>,
}

/// Result of a successful command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The state has changed.
    Changed,
    /// The state was already as requested.
    Unchanged,
}
