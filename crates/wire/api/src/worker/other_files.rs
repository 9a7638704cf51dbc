//! Files of mirrors and shares, which are no volumes.

use acp_base::{ByteSize, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`OpenMirror`](super::OpenMirror).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenMirrorRequest {
    /// Id of the mirror.
    pub mirror: Uid,
}

/// See [`OpenMirror`](super::OpenMirror).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenMirrorReply {
    /// Paths of the data that was set aside, below the directory of the pool.
    pub superseded: Vec<String>,
}

/// See [`RemoveMirror`](super::RemoveMirror).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RemoveMirrorRequest {
    /// Id of the mirror.
    pub mirror: Uid,
    /// Whether to keep its data under another name.
    pub sets_aside: bool,
}

/// See [`OpenShare`](super::OpenShare).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenShareRequest {
    /// Id of the share.
    pub share: Uid,
    /// Size limit; absent: the space of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
}
