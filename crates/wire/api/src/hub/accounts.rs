//! Types for users: what each node needs to verify them, and what `auth` needs to sign them in.

use acp_base::{Name, Uid};
use acp_wire_model::{account::Account, resource::Secret, user::UserSpec};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

use super::Key;
use crate::{Scope, auth::KeyOrigin};

/// Permissions of all users, as each node has a copy of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Users {
    /// The users in the order of their names; at most 1,000.
    pub all: Vec<UserAccess>,
    /// How long a node without contact to a quorum accepts users, in milliseconds.
    pub offline_grace_ms: u64,
}

/// Permissions of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct UserAccess {
    /// ID of the user.
    pub uid: Uid,
    /// Name of the user.
    pub name: Name,
    /// Sessions of earlier generations are invalid.
    pub generation: u64,
    /// Sessions that were ended early.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<Uid>,
    /// Whether an admin has disabled the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disabled: bool,
    /// For a user of a provider: the end of the grace period, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_until_ms: Option<u64>,
    /// The user's scopes. For each object, the highest one counts.
    pub permissions: Vec<Permission>,
}

/// A scope of a user. Without projects and systems, it applies to the project `default`, and includes reading the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Permission {
    /// The scope.
    pub scope: Scope,
    /// End in milliseconds since 1970; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Projects in which it applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// Systems to which it applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub systems: Vec<Name>,
}

/// See [`GetAccessList`](super::GetAccessList).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct AccessList {
    /// The API keys.
    pub keys: Vec<Key>,
    /// The users.
    pub users: Users,
    /// The delegations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delegations: Vec<crate::delegation::Delegation>,
    /// Certificate that verifies session tokens, DER in hexadecimal digits; empty if there is none yet.
    pub authority: String,
}

/// See [`ListAccounts`](super::ListAccounts).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ListAccountsRequest {
    /// Name or ID of a user; absent: all users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// See [`ListAccounts`](super::ListAccounts).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListAccountsReply {
    /// The matching users in the order of their names.
    pub accounts: Vec<UserAccount>,
    /// The API keys of all users that have not expired; only if all users were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<KeyOrigin>,
}

/// A user with account and permissions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct UserAccount {
    /// Version of the spec.
    pub version: u64,
    /// The spec.
    pub spec: UserSpec,
    /// The account.
    pub account: Account,
    /// ID, name and permissions.
    pub access: UserAccess,
}

/// See [`ChangeAccount`](super::ChangeAccount).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ChangeAccountRequest {
    /// ID of the user.
    pub user: Uid,
    /// The actor for the audit log.
    pub actor: String,
    /// An `AccountChange`.
    pub change: Value,
}

/// See [`SignSession`](super::SignSession) and [`GetCredentialKey`](super::GetCredentialKey).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct SecretReply {
    /// The token, or 32 bytes in hexadecimal digits.
    pub secret: Secret,
}
