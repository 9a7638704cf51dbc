//! A stack: the containers, networks and volumes of one compose file.

use std::collections::BTreeMap;

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStats, NoStatus, Resource, Secret},
};

/// Tag of the objects of a stack. Its value is the name of the stack.
pub const STACK_TAG: &str = "stack";

/// Tag of a read-only share with files of its stack's project. A tag `no-backup` beside it is the choice of a user.
pub const PROJECT_FILES_TAG: &str = "project-files";

/// Returns whether a path is in the directory of a compose project.
pub fn is_in_project(path: impl AsRef<std::path::Path>, directory: &str) -> bool {
    !directory.is_empty() && path.as_ref().starts_with(directory)
}

/// Returns the notes of a system for its copy, which is no part of a stack.
pub fn notes_of_copy(system: &crate::Object) -> serde_json::Value {
    let mut notes = system.spec[crate::notes::NOTES].clone();
    notes.get_mut("tags").and_then(|tags| tags.as_object_mut()).map(|tags| tags.remove(STACK_TAG));
    notes
}

/// Spec of a stack. `acpctl stack up` writes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StackSpec {
    /// Directory of its compose file, on the client.
    #[serde(default)]
    pub directory: String,
    /// The node that has its volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<Name>,
    /// Its files as Docker Compose has resolved them, in JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Secret>,
    /// Its files and variables as they were sent, in JSON. They are stored for the web interface, and for root on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Secret>,
    /// Whether the files in `source` were on a node, so that a recovery writes them to the new one. Only admins can set this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restores_source: bool,
    /// The image that the file names for each of its systems.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// Keys of the file whose difference from Docker was accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<String>,
    /// The pools of its volumes that are disks, by the name of the volume.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, Name>,
    /// For each volume that was filled from a directory of the client: the digest of that directory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copied: BTreeMap<String, String>,
    /// Whether bind mounts are copies, as after `--copy`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copies: bool,
}

impl Resource for StackSpec {
    const KIND: Kind = Kind::Stack;
    const OWNER: &'static str = "orchestrator";
    const OPEN_FIELDS: &'static str =
        "directory host config source restores_source images accepted volumes copied copies";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("HOST", "/spec/host"), ("DIRECTORY", "/spec/directory")];
    const SECRETS: &'static [&'static str] = &["config", "source"];
    const LEAVES: &'static str = "its containers and volumes stay";
}
