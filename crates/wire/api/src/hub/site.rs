//! Recovery of a whole site.

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_model::resource::{Named, Secret};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::backup::Kit;

/// See [`ExportKit`](super::ExportKit).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ExportKitRequest {
    /// The repository.
    pub name: Name,
}

/// See [`SealConfiguration`](super::SealConfiguration).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct SealedConfiguration {
    /// The ciphertext in base64.
    pub sealed: Secret,
}

/// See [`RestoreSite`](super::RestoreSite).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreSiteRequest {
    /// The kit, with the location and the login that work from here.
    pub kit: Kit,
    /// Beginning of the latest time that backups may have, like `2026-12-20T03`; absent: the newest ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Number of new hosts; absent: one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<u32>,
    /// Directories for pools, by their names. Other pools are placed beside the pool `default`.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub pools: Named<String>,
    /// The new card for each uplink that the new hosts lack.
    #[serde(default)]
    pub uplinks: BTreeMap<String, String>,
    /// Whether the old site is alive, so that nothing may reach its repositories, networks or people.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Whether the authority, all API keys, sessions and passwords are replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_secrets: bool,
    /// As in [`Restore`](super::Restore).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// As in [`Restore`](super::Restore).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
}

/// See [`RestoreSite`](super::RestoreSite).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestoreSiteReply {
    /// Name of the cluster.
    pub name: Name,
    /// Its epoch, if it has begun.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub epoch: String,
    /// Sentences about the restored objects and their changes; empty if this host already has the configuration.
    pub changes: Vec<String>,
}
