//! Certificates for ingresses, and the authorities that issue them with ACME (RFC 8555).

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    host_name::HostName,
    resource::{NoStats, NoStatus, Resource, Secret},
};

/// Name of the issuer for ingresses that name none. It is created when it is first needed.
pub const DEFAULT_ISSUER: &str = "default";

/// Spec of an issuer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct IssuerSpec {
    /// URL of its ACME directory. Using it accepts its terms of service. Default: Let's Encrypt.
    #[serde(default = "lets_encrypt")]
    pub url: String,
    /// Certificate of the authority that signed this server's, in PEM format. Default: the authorities of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Private key of the account (P-256, PKCS #8) in PEM format. Default: a new key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
}

fn lets_encrypt() -> String {
    "https://acme-v02.api.letsencrypt.org/directory".to_owned()
}

impl Resource for IssuerSpec {
    const KIND: Kind = Kind::Issuer;
    const OWNER: &'static str = "ingress";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[("URL", "/spec/url")];
    const SECRETS: &'static [&'static str] = &["key"];
    const SERVER_SET: &'static [&'static str] = &["key"];
}

/// Spec of a certificate. The ingress service writes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CertificateSpec {
    /// The host name.
    pub host: HostName,
    /// URL of the issuer's directory.
    pub issued_by: String,
    /// The certificate, followed by the intermediate ones, in PEM format.
    pub chain: String,
    /// Its private key in PEM format.
    pub key: Secret,
    /// Time at which a third of its lifetime is left, in milliseconds since 1970.
    pub renew_ms: u64,
    /// End of its lifetime, in milliseconds since 1970.
    pub expires_ms: u64,
}

impl Resource for CertificateSpec {
    const KIND: Kind = Kind::Certificate;
    const OWNER: &'static str = "ingress";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("EXPIRES", "/spec/expires_ms"), ("ISSUER", "/spec/issued_by")];
    const LEAVES: &'static str = "a new one is ordered if an ingress needs it";
    const SECRETS: &'static [&'static str] = &["key"];
}
