//! A share in a system.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SlotNumber;
use crate::resource::Named;

/// A share in a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SharedSpec {
    /// Position on the virtual hardware; assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<SlotNumber>,
    /// Mount point in a container. Virtual machines mount their shares themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
    /// Whether the guest can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The part of the share that a container sees, as a relative path. It is created if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// Whether an empty share stays empty. Otherwise it gets the files that a container's image has at the mount point.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
    /// Further mounts of it in a container.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub also: Named<ShareMount>,
}

/// A mount of a share in a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ShareMount {
    /// Mount point.
    pub mount: String,
    /// Whether the container can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The part of the share that the container sees, as a relative path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// Whether it stays empty if it is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
}

impl SharedSpec {
    /// Returns whether one of its mounts lets the guest write.
    pub fn is_writable(&self) -> bool {
        !self.read_only || self.also.0.values().any(|mount| !mount.read_only)
    }

    /// Returns all its mounts in a container.
    pub fn mounts(&self) -> Vec<ShareMount> {
        let Self { slot: _, mount, read_only, subpath, no_copy, also } = self.clone();
        mount
            .map(|mount| ShareMount { mount, read_only, subpath, no_copy })
            .into_iter()
            .chain(also.0.into_values())
            .collect()
    }
}
