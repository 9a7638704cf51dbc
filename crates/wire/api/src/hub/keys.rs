//! Types for API keys.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Scope;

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
    /// Its scope. Each scope includes those before it (read, operate, write, admin).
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
}

/// See [`CreateKey`](super::CreateKey).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// Its name.
    pub name: Name,
    /// Its scope. Each scope includes those before it (read, operate, write, admin).
    pub scope: Scope,
    /// Lifetime in milliseconds; absent: until it is revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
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

/// See [`RevokeKey`](super::RevokeKey).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    /// The key's name.
    pub name: String,
}
