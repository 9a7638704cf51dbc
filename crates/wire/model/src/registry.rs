//! A registry of container images.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{Claim, NoStats, NoStatus, Resource, Secret},
};

/// Spec of a registry. Public registries need none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RegistrySpec {
    /// Host as in the names of its images, for example `docker.io` or `registry.example.org:5000`. It may be a node.
    pub host: String,
    /// User name for the login. Default: no login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Password or token of this user. On the command line, `@FILE` reads it from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Whether to accept any certificate, and plain HTTP.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
    /// Certificate of the authority that signed the registry's, in PEM format. Default: the authorities of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

impl Resource for RegistrySpec {
    const KIND: Kind = Kind::Registry;
    const OWNER: &'static str = "storage";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("HOST", "/spec/host"), ("USER", "/spec/user"), ("INSECURE", "/spec/insecure")];
    const SECRETS: &'static [&'static str] = &["password"];

    fn claims(&self, _name: &Name) -> Vec<Claim> {
        vec![Claim::Registry(self.host.clone())]
    }
}
