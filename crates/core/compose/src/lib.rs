//! Translates a compose project into objects, and gives each key a verdict. Docker Compose has already resolved its files.
//!
//! **Invariant**: a key that the translation has not read is refused.

mod adoption;
mod dependencies;
mod grants;
mod images;
mod keys;
mod mounts;
mod names;
mod networks;
mod program;
pub mod project_files;
pub mod recovery;
mod rights;
mod services;
pub mod templates;
mod volumes;
pub mod yaml;

use std::collections::BTreeMap;

use acp_base::Name;
use acp_core_storage::Reference;
use acp_wire_api::orchestrator::stack::{BuildContext, StackReport};
use acp_wire_model::{Kind, Object, resource::Resource as _, stack::StackSpec};
use serde_json::Value;

pub use crate::{
    names::stack_name,
    services::{SERVICE_TAG, translate},
};

/// The output of Docker Compose.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// The resolved file.
    pub document: Value,
    /// The services of all profiles.
    pub all_services: Vec<String>,
}

/// The state of the cluster that a translation depends on.
#[derive(Debug)]
pub struct Cluster {
    /// The node for a new stack.
    pub node: Name,
    /// Its processor architecture as Docker names it, like `amd64`.
    pub architecture: &'static str,
    /// The stacks, systems, networks, shares, mappings, images, pools and volumes.
    pub objects: Vec<Object>,
    /// The project of the stack in ACP.
    pub project: String,
    /// The spec of that project.
    pub limits: acp_wire_model::project::ProjectSpec,
}

/// The result of a translation.
#[derive(Debug, Default)]
pub struct Translation {
    /// The verdicts, and the things that are missing.
    pub report: StackReport,
    /// Spec of the stack.
    pub stack: StackSpec,
    /// Specs of its objects.
    pub objects: BTreeMap<(Kind, Name), Value>,
    /// Stand-ins for missing objects, with which the cluster can check the others.
    pub assumed: BTreeMap<(Kind, Name), Value>,
    /// Images to fetch or to build, by the names that the specs use.
    pub images: BTreeMap<Name, NewImage>,
    /// Pool of these images; absent: the default one.
    pub image_pool: Option<Name>,
    /// Systems of services that have left the file.
    pub removed: Vec<Name>,
    /// Pairs of systems of which the first is restarted when the second one is.
    pub restarts_with: Vec<(Name, Name)>,
}

/// The source of an image.
#[derive(Clone, Debug, PartialEq)]
pub enum NewImage {
    /// A registry.
    Fetched(Reference),
    /// A Dockerfile.
    Built(Build),
}

/// The options of a build.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Build {
    /// Its files.
    pub context: BuildContext,
    /// Text of the Dockerfile, if the compose file contains it.
    pub dockerfile_inline: Option<String>,
    /// Values of its `ARG` instructions.
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
}

/// Returns the spec of a stack without its files, which most callers may not read.
pub fn stack_of(object: &Object) -> Option<StackSpec> {
    let mut object = object.clone();
    object.spec.as_object_mut()?.retain(|field, _value| !StackSpec::SECRETS.contains(&field.as_str()));
    object.spec_as().ok()
}

/// Returns the key in the `images` of a stack under which `down` records the image of a system, for the next `up`.
pub fn last_image_key(system: &str) -> String {
    format!("{system}:last")
}
