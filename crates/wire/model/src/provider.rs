//! Identity providers: servers at which users sign in with OpenID Connect, or LDAP directories.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{BoundedU32, NoStats, Resource, Secret},
    user::AUTH,
};

/// Name of the provider that has no issuer. It contains the settings for users with a password.
pub const LOCAL: &str = "local";

const DAY_S: u32 = 24 * 60 * 60;

/// Spec of a provider.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProviderSpec {
    /// Issuer URL, for example `https://id.example.org/realms/main`. The provider `local` has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// ID of ACP's client at the provider. Register `https://NODE:9943/signin` there as a redirect URI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// Secret of this client. Default: it is a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<Secret>,
    /// Claim with the groups of a user, with dots for nested ones. Default: `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// Scopes to request. Default: `openid`, and those of `profile`, `email`, `groups` and `offline_access` that the
    /// provider supports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// In place of an issuer: an LDAP server or a controller of Active Directory, like `ldaps://dc.example.org`. With `ldap://`,
    /// STARTTLS is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap: Option<String>,
    /// The part of that directory with its users and groups, like `dc=example,dc=org`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// The account with which ACP searches there, like `acp@example.org` or a DN. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_user: Option<String>,
    /// Password of that account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_password: Option<Secret>,
    /// Certificate authority of that server, in PEM format. Default: those that the controllers trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Interval at which accounts and groups are checked at the provider, in seconds. Default: 15 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recheck_s: Option<BoundedU32<1, 86_400>>,
    /// How long users keep their access while the provider does not confirm them, in seconds. Default: 3 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_s: Option<BoundedU32<5, 2_592_000>>,
    /// For `local`: whether users with a password need a second factor. Default: optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<SecondFactor>,
    /// For `local`: how long a node without contact to a quorum accepts users, in seconds. Default: 1 day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline_grace_s: Option<BoundedU32<5, 31_536_000>>,
}

impl ProviderSpec {
    /// Returns the interval of checks in milliseconds. Several checks fit into the grace period.
    pub fn recheck_ms(&self) -> u64 {
        (u64::from(self.recheck_s.map_or(15 * 60, BoundedU32::get)) * 1_000).min(self.grace_ms() / 4)
    }

    /// Returns the grace period in milliseconds.
    pub fn grace_ms(&self) -> u64 {
        u64::from(self.grace_s.map_or(3 * DAY_S, BoundedU32::get)) * 1_000
    }

    /// Returns how long a disconnected node accepts users, in milliseconds.
    pub fn offline_grace_ms(&self) -> u64 {
        u64::from(self.offline_grace_s.map_or(DAY_S, BoundedU32::get)) * 1_000
    }
}

/// Policy for second factors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum SecondFactor {
    /// Each user decides.
    #[default]
    Optional,
    /// Users without one set it up at their next sign-in.
    Required,
}

impl Resource for ProviderSpec {
    const KIND: Kind = Kind::Provider;
    const OWNER: &'static str = AUTH;
    type Status = ProviderStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("ISSUER", "/spec/issuer"),
        ("LDAP", "/spec/ldap"),
        ("2FA", "/spec/second_factor"),
        ("REASON", "/status/reason"),
    ];
    const SECRETS: &'static [&'static str] = &["client_secret", "bind_password"];
}

/// Status of a provider, as a controller sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProviderStatus {
    /// The problem, as a sentence; empty if there is none.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}

/// Whether secrets may be sent to this URL: it uses TLS, or does not leave the host.
pub fn is_secure_url(url: &str) -> bool {
    let is_loopback = |rest: &str| {
        let authority = rest.split('/').next().unwrap_or_default();
        authority.parse::<std::net::SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
    };
    let is_one_word = url.chars().all(|character| character.is_ascii_graphic());
    is_one_word && (url.starts_with("https://") || url.strip_prefix("http://").is_some_and(is_loopback))
}
