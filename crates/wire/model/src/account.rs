//! The account of a user: credentials, sessions, and data from the provider. It is in the log, but not in the spec. So
//! only `auth` changes it, and neither a replaced spec nor an undo restores an old password.

use acp_base::Uid;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Account of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(default)]
pub struct Account {
    /// Sessions of earlier generations are invalid. An increase signs the user out everywhere.
    pub generation: u64,
    /// Password and second factor.
    pub credentials: SealedCredentials,
    /// Recorded sessions that have not ended, oldest first.
    pub sessions: Vec<Session>,
    /// Sessions of this generation that were ended before their time.
    pub ended: Vec<EndedSession>,
    /// Time of the last sign-in in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_in_ms: Option<u64>,
    /// Public SSH keys for new virtual machines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh_keys: Vec<String>,
    /// Time step of the last one-time code that was accepted.
    pub code_step: u64,
    /// Identity at the provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<ProviderIdentity>,
    /// When the provider last confirmed the identity, in milliseconds since 1970; absent: the account is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_ms: Option<u64>,
    /// Whether the identity and the login belong to an earlier issuer. At the new one they may mean somebody else.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unlinked: bool,
    /// Whether the provider cannot be asked until the next sign-in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}

/// Credentials, encrypted with a key that only controllers have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct SealedCredentials {
    /// Number of changes so far. A change is rejected unless it has the next number.
    pub version: u64,
    /// The ciphertext in hexadecimal digits; empty if there are no credentials.
    pub sealed: String,
    /// Whether they contain a password.
    pub has_password: bool,
    /// Whether they contain a second factor.
    pub has_second_factor: bool,
}

/// A session of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Session {
    /// ID of the session.
    pub uid: Uid,
    /// Generation of the account at the sign-in.
    pub generation: u64,
    /// Program and sign-in method, for example `browser, password and code`.
    pub method: String,
    /// Address from which the user signed in.
    pub from: String,
    /// Start in milliseconds since 1970.
    pub started_ms: u64,
    /// End in milliseconds since 1970.
    pub ends_ms: u64,
}

/// A session that was ended early.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct EndedSession {
    /// ID of the session.
    pub uid: Uid,
    /// When its token expires, in milliseconds since 1970.
    pub ends_ms: u64,
}

/// Identity of a user at a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct ProviderIdentity {
    /// The claim `sub`, which never changes.
    pub subject: String,
    /// Groups at the provider, sorted.
    pub groups: Vec<String>,
    /// ID of the newest sign-in. Only its refresh token is used to check the account.
    pub sign_in: Uid,
}

/// Change of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum AccountChange {
    /// Records a sign-in. Without a quorum, this entry follows later.
    SignedIn {
        /// The new session.
        session: Session,
        /// Time step of the one-time code; 0 without a code.
        code_step: u64,
    },
    /// Records a sign-in with a wrong password or code. Changes nothing.
    Refused,
    /// Replaces the public SSH keys.
    SshKeys {
        /// The new keys.
        keys: Vec<String>,
    },
    /// Ends a session.
    SessionEnded(EndedSession),
    /// Ends a session that may be in the wrong hands, and revokes the API keys that were created in it.
    SessionRevoked(EndedSession),
    /// Replaces the credentials.
    Credentials {
        /// The new credentials.
        credentials: SealedCredentials,
        /// Whether all sessions end.
        signs_out: bool,
        /// Whether all API keys of the user are revoked.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        revokes_keys: bool,
        /// Description for the audit log, for example `changed the password`.
        description: String,
    },
    /// The provider has confirmed the account.
    Confirmed {
        /// The identity.
        identity: ProviderIdentity,
        /// Whether this is a sign-in. Otherwise the change is rejected after a newer sign-in.
        is_sign_in: bool,
    },
    /// The provider has refused the refresh token of this sign-in. All sessions end, and API keys are suspended.
    Closed {
        /// ID of the sign-in.
        sign_in: Uid,
    },
    /// The provider has refused the refresh token of this sign-in, but may have replaced it in an answer that was lost.
    Unconfirmed {
        /// ID of the sign-in.
        sign_in: Uid,
    },
    /// An admin has linked the user to the current issuer of the provider. All sessions end.
    Linked {
        /// Whether the subject stays. Otherwise the next sign-in with the user's `login` sets it.
        keeps_subject: bool,
    },
}
