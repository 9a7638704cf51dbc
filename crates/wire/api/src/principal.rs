//! Caller of a method from another node, or through the API.

use std::collections::BTreeMap;

use acp_base::{Uid, from_hex, to_hex};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Scope;

/// Type of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum PrincipalKind {
    /// Owner of an API key that is in this node's directory.
    Key,
    /// A user with the token of a session.
    User,
    /// Root of this node without an API key. Only the orchestrator and its jobs have such callers.
    Root,
    /// A member with its certificate.
    Node,
    /// A member that renews its certificate, which may have expired.
    Renewal,
    /// A node with a join token and without a certificate.
    JoiningNode,
}

/// The caller on whose behalf a call is executed. A service accepts it only from the agent of its own node, which has
/// verified the certificate and the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Principal {
    /// Its type.
    pub kind: PrincipalKind,
    /// Id of the key, the user or the node; absent for a node that joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// Name of the key, the user or the node, for logs and the event log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Scope of a key or a user; absent for others, whose permissions depend on the listed callers of a method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Where that scope applies; absent for admins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<Rights>,
    /// The node whose certificate was used for the connection; absent if the call came from this node's own API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<Uid>,
    /// The daemon on that node, which has the same permissions as here; absent: root or the agent of that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon: Option<String>,
    /// Fingerprint of the public key of a node that joins or renews its certificate, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// The user, or the user who created the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Uid>,
    /// The session of a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionClaims>,
    /// Address of a caller outside the cluster, as the node that accepted the connection reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For the orchestrator: lets it act for this caller while the connection is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handle: Option<Uid>,
    /// Whether the orchestrator calls for this principal. It can then only call the delegable methods.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_delegated: bool,
    /// The job that calls for this principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
}

impl Principal {
    /// Creates a principal of this type without further data.
    pub const fn of_kind(kind: PrincipalKind) -> Self {
        Self {
            kind,
            uid: None,
            name: None,
            scope: None,
            rights: None,
            via: None,
            daemon: None,
            fingerprint: None,
            user: None,
            session: None,
            from: None,
            handle: None,
            is_delegated: false,
            job: None,
        }
    }
}

/// The scopes of a key or a user who is no admin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Rights {
    /// Scope on the whole cluster: `send` or `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Scope>,
    /// Scopes in projects, by their names.
    #[serde(default)]
    pub projects: BTreeMap<String, Scope>,
    /// Scopes on single systems, by their names.
    #[serde(default)]
    pub systems: BTreeMap<String, Scope>,
    /// Mode of a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<KeyMode>,
}

impl Rights {
    /// Whether the objects of all projects, and the cluster itself, can be read.
    pub fn reads_cluster(&self) -> bool {
        self.cluster >= Some(Scope::Read)
    }
}

/// Limit on the changes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum KeyMode {
    /// The key makes only changes that `acpctl undo` can reverse.
    Undoable,
    /// The key changes nothing. Its requests become proposals, which a person approves.
    Propose,
}

/// Content of a session token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SessionClaims {
    /// ID of the session.
    pub id: Uid,
    /// ID of the user.
    pub user: Uid,
    /// Generation of the user's account at the sign-in.
    pub generation: u64,
    /// Time of the sign-in in milliseconds since 1970.
    pub started_ms: u64,
    /// End in milliseconds since 1970.
    pub ends_ms: u64,
}

/// Prefix of session tokens. A token is `acps.CLAIMS.SIGNATURE`, both in hexadecimal digits. The claims are JSON. The
/// authority signs everything before the last dot.
pub const TOKEN_PREFIX: &str = "acps.";

impl SessionClaims {
    /// Returns the part of the token that is signed.
    pub fn message(&self) -> String {
        format!("{TOKEN_PREFIX}{}", to_hex(&serde_json::to_vec(self).expect("IDs and numbers can be written")))
    }

    /// Splits a token into claims, signed part and signature. Does not verify the signature.
    pub fn split(token: &str) -> Option<(Self, &str, Vec<u8>)> {
        let (message, signature) = token.rsplit_once('.')?;
        let claims = serde_json::from_slice(&from_hex(message.strip_prefix(TOKEN_PREFIX)?)?).ok()?;
        Some((claims, message, from_hex(signature)?))
    }
}
