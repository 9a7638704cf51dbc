//! Requests that concern a whole pool on one node.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// A pool by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PoolRequest {
    /// The pool.
    pub name: Name,
}

/// See [`ListVolumes`](super::ListVolumes).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListVolumesReply {
    /// Names of the volumes.
    pub volumes: Vec<Name>,
}
