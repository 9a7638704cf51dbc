//! Types for API keys.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Scope, principal::KeyMode};

/// An API key without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Key {
    /// Its id.
    pub uid: Uid,
    /// Its unique name; `root@<node>` for the key of a node's root.
    pub name: String,
    /// The SHA-256 of its secret in hexadecimal digits.
    pub hash: String,
    /// Its scope. Each scope includes those before it (read, operate, exec, write, admin).
    pub scope: Scope,
    /// When it was created, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When it expires, in milliseconds since the Unix epoch; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// ID of the user who created it. The key never has a higher scope than this user, and ends with the user. Absent:
    /// it depends on no user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Uid>,
    /// The only projects in which it is valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// Limit on its changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<KeyMode>,
    /// Its owner and its last use. Only lists have this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<KeyDetails>,
}

/// Part of a [`Key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyDetails {
    /// Name of its owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Name>,
    /// Time of its last use in milliseconds since the Unix epoch, up to an hour too early. Not recorded for the root of a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_ms: Option<u64>,
    /// Address from which it was used then; absent: on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_from: Option<String>,
}

/// Minimum time between two records of a key's use, in milliseconds.
pub const KEY_USE_PERIOD_MS: u64 = 3_600_000;

/// See [`RecordKeyUse`](super::RecordKeyUse).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct KeyUse {
    /// ID of the key.
    pub key: Uid,
    /// Address of the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

/// See [`CreateKey`](super::CreateKey).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// Its name.
    pub name: Name,
    /// Its scope. Each scope includes those before it (read, operate, exec, write, admin).
    pub scope: Scope,
    /// Lifetime in milliseconds. Default: 90 days for the key of a person, otherwise until it is revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
    /// The service account that owns it; this needs the scope admin. Default: the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Name>,
    /// The only projects in which it is valid. Default: those of its owner; for an admin's key, `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// With `undoable`, it makes only changes that `acpctl undo` can reverse. With `propose`, a person approves each change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<KeyMode>,
}

impl CreateKeyRequest {
    /// Requests a key of the caller with the defaults.
    pub const fn new(name: Name, scope: Scope) -> Self {
        Self { name, scope, lifetime_ms: None, user: None, projects: Vec::new(), mode: None }
    }
}

/// See [`CreateKey`](super::CreateKey).
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CreateKeyReply {
    /// The key without its secret.
    pub key: Key,
    /// The secret: `acpk.<hexadecimal digits>`.
    pub secret: String,
}

impl std::fmt::Debug for CreateKeyReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateKeyReply").field("key", &self.key).finish_non_exhaustive()
    }
}

/// See [`ListKeys`](super::ListKeys).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListKeysReply {
    /// The keys in the order of their names.
    pub keys: Vec<Key>,
}

/// See [`RevokeKey`](super::RevokeKey) and [`RotateKey`](super::RotateKey).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    /// The key's name.
    pub name: String,
}
