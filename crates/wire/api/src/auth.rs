//! `acp.auth`: sign-in of users, and their sessions.

use acp_base::{Name, Uid};
use acp_wire_model::resource::Secret;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Empty, Scope};

interface! {
    /// Sign-in of users, and their sessions. This service runs on the controllers. Methods with the scope `send` are
    /// open to admins, and to users with a session for their own account.
    "acp.auth";
    /// Returns what the sign-in page can offer.
    Once GetSignInOptions(Empty) -> SignInOptions, Internal, ["webapi", "node"];
    /// Checks a password and a second factor, and starts a session.
    Once SignIn(SignInRequest) -> SignInReply, Internal, ["webapi", "node"];
    /// Sets the password of a user with the link from [`ResetUser`].
    Once SetUp(SetUpRequest) -> SetUpReply, Internal, ["webapi", "node"];
    /// Creates the first admin of a single node, with the setup code that the console of its host shows.
    Once CreateFirstAdmin(FirstAdminRequest) -> SetUpReply, Internal, ["webapi"];
    /// Returns the address at which a browser signs in at a provider.
    Once BeginProviderSignIn(BeginRequest) -> BeginReply, Internal, ["webapi", "node"];
    /// Redeems the authorization code from a provider, and starts a session.
    Once FinishProviderSignIn(FinishRequest) -> SignInReply, Internal, ["webapi", "node"];
    /// Starts a session of the calling user for a program. The caller's session must be at most an hour old.
    Once ApproveProgram(Origin) -> SignInReply, Send, [], cluster;
    /// Removes the password of a user, and returns a link that sets a new one. The link works once, within a day. All
    /// sessions of the user end, and the API keys are revoked.
    Once ResetUser(ResetUserRequest) -> ResetUserReply | RevokedKeys, Admin, [], user name => POST resetUser "/users/{name}/reset";
    /// Links a user to an account at the provider, for example after a change of its issuer. All sessions end. The API keys
    /// work again after the next sign-in.
    Once LinkUser(LinkUserRequest) -> Empty, Admin, [], user name => POST linkUser "/users/{name}/link" "user link";
    /// Returns the scope of a user, and where it comes from.
    Once ExplainAccess(UserRequest) -> AccessExplanation, Send, [], user name => GET explainAccess "/users/{name}/access";
    /// Returns the name, the groups and the scope of the caller.
    Once GetCaller(Empty) -> CallerIdentity, Read, [], cluster => GET getCaller "/whoami" "whoami";
    /// Stores public SSH keys in the account of the calling user. The web interface offers them for new virtual machines.
    Once SetSshKeys(SshKeysRequest) -> Empty, Send, [], cluster => POST setSshKeys "/whoami/ssh-keys" "user ssh-keys";
    /// Lists all users and API keys, with their current scope.
    Once ListAccess(Empty) -> ListAccessReply, Admin, [], cluster => GET listAccess "/access" "access list";
    /// Lists the sessions of users. Admins see all sessions, other users their own. A session that has ended stays in the list
    /// as long as an API key that was created in it is valid.
    Once ListSessions(Empty) -> ListSessionsReply, Send, [], cluster => GET listSessions "/sessions" "session list";
    /// Ends a session on all nodes, with its consoles and watches. Unless it is the caller's own, the keys that were created in it
    /// are revoked.
    Once EndSession(SessionRequest) -> Empty | RevokedKeys, Send, [], session uid => DELETE endSession "/sessions/{uid}" "session end";
}

/// See [`GetSignInOptions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct SignInOptions {
    /// Names of the identity providers.
    pub providers: Vec<Name>,
    /// Whether there is any user.
    pub has_users: bool,
    /// Whether a setup code can create the first admin.
    #[serde(default)]
    pub needs_setup: bool,
}

/// Origin of a sign-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// Address of the client.
    pub from: String,
    /// The program, for example `acpctl on tp14`; absent: a browser. Its session lasts 30 days, a browser's 12 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

/// See [`SignIn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SignInRequest {
    /// Origin of the sign-in.
    pub origin: Origin,
    /// Name of the user.
    pub user: String,
    /// The password.
    pub password: Secret,
    /// A one-time code of 6 digits, or a recovery code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Secret>,
    /// Whether to set up a second factor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enrol: bool,
    /// Ticket of the [`Enrolment`] that `code` confirms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Secret>,
    /// A new password. All other sessions of the user end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_password: Option<Secret>,
}

/// Result of a sign-in. Without a token and without an enrolment, the request must be repeated with a code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct SignInReply {
    /// Token of the new session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// The second factor that the user has to confirm with a code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrolment: Option<Enrolment>,
    /// Recovery codes of a new second factor. Each works once in place of a code.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovery_codes: Vec<Secret>,
}

/// A second factor that is not confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Enrolment {
    /// The TOTP secret in base32.
    pub secret: Secret,
    /// The same as an `otpauth:` URI for a QR code.
    pub uri: Secret,
    /// Value for [`SignInRequest::ticket`], valid for 10 minutes.
    pub ticket: Secret,
}

/// See [`SetUp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetUpRequest {
    /// Address of the client.
    pub from: String,
    /// Secret of the link.
    pub link: Secret,
    /// The new password, at least 10 characters.
    pub password: Secret,
}

/// See [`SetUp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct SetUpReply {
    /// Name of the user.
    pub user: Name,
}

/// See [`CreateFirstAdmin`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FirstAdminRequest {
    /// Address of the client.
    pub from: String,
    /// The setup code. Case, spaces and dashes do not matter.
    pub code: Secret,
    /// Name of the new user.
    pub user: String,
    /// The password, at least 10 characters.
    pub password: Secret,
}

/// See [`SetSshKeys`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SshKeysRequest {
    /// Public keys, each like a line of `authorized_keys`; at most 16. They replace the present ones.
    pub keys: Vec<String>,
}

/// See [`BeginProviderSignIn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BeginRequest {
    /// Name of the provider.
    pub provider: Name,
    /// Address to which the provider sends the browser back.
    pub redirect_uri: String,
}

/// See [`BeginProviderSignIn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct BeginReply {
    /// Address of the provider's sign-in page.
    pub url: String,
    /// Value that the provider returns unchanged.
    pub state: String,
    /// Value for [`FinishRequest::ticket`], valid for 10 minutes. The browser keeps it, so any node can finish.
    pub ticket: Secret,
}

/// See [`FinishProviderSignIn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FinishRequest {
    /// Address of the client.
    pub from: String,
    /// Ticket from [`BeginProviderSignIn`].
    pub ticket: Secret,
    /// The parameter `code` from the provider.
    pub authorization: Secret,
    /// The parameter `state` from the provider.
    pub state: String,
}

/// See [`ResetUser`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ResetUserRequest {
    /// The user.
    pub name: Name,
    /// Remove only the second factor, and keep the password.
    #[serde(default)]
    pub second_factor: bool,
}

/// See [`ResetUser`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResetUserReply {
    /// Secret of the link `https://NODE:9943/#setup=SECRET`; empty if the password was kept.
    pub secret: Secret,
}

/// See [`LinkUser`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LinkUserRequest {
    /// The user.
    pub name: Name,
    /// E-mail address or user name at the provider. The next person who signs in with it becomes this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// Keep the subject of the user, because the same server has only moved to another address.
    #[serde(default)]
    pub same_subjects: bool,
}

/// See [`ExplainAccess`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UserRequest {
    /// The user.
    pub name: Name,
}

/// See [`ExplainAccess`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessExplanation {
    /// Scope on the cluster; absent: no access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Source of this scope, or why there is none.
    pub reason: String,
}

/// See [`ListAccess`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListAccessReply {
    /// First the users, then the keys, each in the order of their names.
    pub access: Vec<AccessRow>,
}

/// A user or an API key with its current scope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessRow {
    /// `user NAME` or `key NAME`.
    pub name: String,
    /// Scope on the cluster; absent: no access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Number of sessions of a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Source of the scope, or why there is none.
    pub reason: String,
}

/// See [`ListSessions`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListSessionsReply {
    /// The current sessions by user, oldest first, and then those that have ended.
    pub sessions: Vec<UserSession>,
}

/// A session of a user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UserSession {
    /// ID of the session.
    pub uid: Uid,
    /// Name of the user.
    pub user: Name,
    /// Program and sign-in method.
    pub method: String,
    /// Address from which the user signed in.
    pub from: String,
    /// Start in milliseconds since 1970.
    pub started_ms: u64,
    /// End in milliseconds since 1970.
    pub ends_ms: u64,
    /// Whether it has ended, and is listed only for its keys. Its method and address are no longer known. Its start is then
    /// the creation of its first key, and its end the latest time at which its token can expire.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ended: bool,
    /// Names of the valid API keys that were created in it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

/// An API key with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct KeyOrigin {
    /// Name of the key.
    pub name: String,
    /// ID of the user on whom it depends.
    pub owner: Uid,
    /// The session in which it was created, directly or with another key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Uid>,
    /// Time of its creation in milliseconds since 1970.
    pub created_ms: u64,
}

/// Details of the plans of [`EndSession`] and [`ResetUser`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevokedKeys {
    /// Names of the API keys that the call revokes.
    pub keys: Vec<String>,
}

/// See [`EndSession`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SessionRequest {
    /// ID of the session.
    pub uid: Uid,
}

/// See [`GetCaller`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CallerIdentity {
    /// The caller as events name it, like `key ci from 192.0.2.7`.
    pub actor: String,
    /// The user, or the owner of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Name>,
    /// The groups of that user.
    pub groups: Vec<String>,
    /// The public SSH keys in the account of that user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh_keys: Vec<String>,
    /// The highest scope of the caller.
    pub scope: Scope,
    /// Where the caller has which scope; absent: everywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<crate::principal::Rights>,
    /// Whether the user has to sign in again, because the provider can no longer be asked. Otherwise the access ends after the
    /// provider's grace period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}
