//! A manifest: the objects that `acpctl apply` manages with one set of files.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{Claim, Named, NoStats, NoStatus, Resource},
};

/// Spec of a manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ManifestSpec {
    /// Its objects, by their uids. They are not references: an object can be deleted while it is listed here.
    #[serde(default)]
    pub objects: Named<ManifestEntry>,
}

/// An object of a manifest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ManifestEntry {
    /// Kind of the object.
    pub kind: Kind,
    /// Name of the object in the files.
    pub name: Name,
}

impl Resource for ManifestSpec {
    const KIND: Kind = Kind::Manifest;
    // No daemon has this name, and nothing waits for a status.
    const OWNER: &'static str = "acpctl";
    const OPEN_FIELDS: &'static str = "objects";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[("OBJECTS", "/spec/objects/*/name")];
    const LEAVES: &'static str = "its objects stay";

    fn claims(&self, _name: &Name) -> Vec<Claim> {
        self.objects.0.keys().cloned().map(Claim::ManifestEntry).collect()
    }
}
