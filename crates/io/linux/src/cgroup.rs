//! Control groups (cgroups): one group per unit, in all hierarchies of the host.
//!
//! Linux has three layouts: `v1` (one hierarchy per controller), `v2` (one for all) and `hybrid` (controllers in v1,
//! and a v2 hierarchy without them to track processes). [`Cgroups`] detects the layout from the mounts. [`Group`]
//! represents the groups of one unit in all hierarchies. The caller defines the limits of a unit.
//!
//! **Invariant**: nothing outside the directory with the given name is changed. There is one exception that v2
//! requires: if the parent group contains processes, they are moved to a subgroup, because a group with processes
//! cannot pass on its controllers.
//!
//! `services/framework` uses this module.

mod error;
mod group;
mod probe;
mod tree;

pub use error::CgroupError;
pub use group::{Group, Limits, Usage};
pub use probe::{Layout, Version};
pub use tree::Cgroups;
