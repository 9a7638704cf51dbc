//! Parameters for reading the log of a container.

use acp_base::Name;
use acp_wire_model::output::OutputRecord;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`ReadOutput`](super::ReadOutput).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadOutputRequest {
    /// The container.
    pub name: Name,
    /// Earliest time, in microseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_us: Option<u64>,
    /// Latest time, in microseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_us: Option<u64>,
    /// Number of last records within these times; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u32>,
    /// Keeps sending new records. An empty reply marks the end of the existing ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
}

impl AsRef<Name> for ReadOutputRequest {
    fn as_ref(&self) -> &Name {
        &self.name
    }
}

/// See [`ReadOutput`](super::ReadOutput).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct ReadOutputReply {
    /// The next records.
    pub records: Vec<OutputRecord>,
}
