//! The restore of a single file from a text.

use acp_base::Name;
use acp_wire_model::resource::Secret;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`RestoreFile`](super::RestoreFile).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RestoreFileRequest {
    /// A writable share with the path of the file.
    pub share: Name,
    /// The content.
    pub text: Secret,
    /// Owner of the file, as `UID:GID`; absent: root. Only the owner can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}
