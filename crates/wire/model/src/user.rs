//! Users, and grants that give permissions to users and groups.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStats, Resource},
};

/// The service that signs users in.
pub const AUTH: &str = "auth";

/// Scope that a user can have. Each one includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum UserScope {
    /// Reads, changes nothing.
    #[default]
    Read,
    /// Changes power states, and makes snapshots and backups.
    Operate,
    /// Gets into guests: runs programs, copies files, and uses consoles and tunnels.
    Exec,
    /// Changes specs, volumes and images.
    Write,
    /// Changes nodes and permissions.
    Admin,
}

/// Spec of a user. Passwords and sessions are in the user's [`Account`](crate::account::Account).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UserSpec {
    /// Full name of the person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display: Option<String>,
    /// Scope in the project `default`, with `read` or `admin` on the cluster. Default: only what grants give.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may: Option<UserScope>,
    /// Local groups, which grants can name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Name>,
    /// Whether the user has no access. This ends all sessions, and suspends the user's API keys.
    #[serde(default)]
    pub disabled: bool,
    /// Whether it is a service account: it cannot sign in, and admins create its API keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub service: bool,
    /// Identity provider at which the user signs in. Default: the user has a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<Name>,
    /// E-mail address or user name at the provider. It identifies the user at the first sign-in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
}

impl Resource for UserSpec {
    const KIND: Kind = Kind::User;
    const OWNER: &'static str = AUTH;
    type Status = UserStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("STATE", "/status/state"),
        ("SCOPE", "/status/scope"),
        ("GROUPS", "/status/groups"),
        ("PROVIDER", "/spec/provider"),
        ("2FA", "/status/second_factor"),
        ("SIGNED-IN", "/status/signed_in_ms"),
    ];
    const IMMUTABLE: &'static [&'static str] = &["service"];
    const LEAVES: &'static str = "its sessions end, and its API keys are revoked";
    const DATA_LOSS: &'static str = "the password, the second factor and the API keys";

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.provider.iter_mut().for_each(|provider| each(Kind::Provider, provider));
    }
}

/// State of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum UserState {
    /// The user can sign in.
    Active,
    /// The user has not set a password yet, or has never signed in at the provider.
    #[default]
    Invited,
    /// An admin has disabled the user.
    Disabled,
    /// The provider no longer confirms the account. A new sign-in there restores the access.
    Suspended,
    /// An answer of the provider was lost, so it cannot be asked again. The user has access until its grace period ends, and has
    /// to sign in before that.
    Unconfirmed,
    /// The user's provider has another issuer now. The user has no access until an admin runs `acpctl user link`.
    Unlinked,
}

/// Status of a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UserStatus {
    /// State of the user.
    pub state: UserState,
    /// Current scope on the cluster, including grants; absent: no access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<UserScope>,
    /// Local groups, and groups at the provider as `PROVIDER:GROUP`.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Whether the user has a second factor.
    pub second_factor: bool,
    /// Time of the last sign-in in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_in_ms: Option<u64>,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}

/// Spec of a grant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GrantSpec {
    /// Users who get the scope.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Name>,
    /// Groups whose members get the scope: local ones, or `PROVIDER:GROUP`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The scope. Without projects and systems: in the project `default`, with `read` or `admin` on the cluster.
    pub may: UserScope,
    /// Projects in which it applies. It shows nothing else of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// Single systems to which it applies, with at most the scope `exec`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub systems: Vec<Name>,
    /// End time in milliseconds since 1970; absent: the grant does not end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

impl Resource for GrantSpec {
    const KIND: Kind = Kind::Grant;
    const OWNER: &'static str = AUTH;
    type Status = GrantStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("MAY", "/spec/may"),
        ("USERS", "/spec/users"),
        ("GROUPS", "/spec/groups"),
        ("PROJECTS", "/spec/projects"),
        ("SYSTEMS", "/spec/systems"),
        ("UNTIL", "/spec/until_ms"),
    ];

    // A group refers to its provider. Otherwise a later provider with the same name would inherit the grant.
    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.users.iter_mut().for_each(|user| each(Kind::User, user));
        let projects = self.projects.iter_mut().filter(|project| project.as_str() != crate::project::DEFAULT);
        projects.for_each(|project| each(Kind::Project, project));
        self.systems.iter_mut().for_each(|system| each(Kind::System, system));
        for group in &mut self.groups {
            if let Some((provider, name)) = group.split_once(':')
                && let Ok(mut provider) = provider.parse()
            {
                each(Kind::Provider, &mut provider);
                *group = format!("{provider}:{name}");
            }
        }
    }
}

/// Status of a grant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GrantStatus {
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}
