//! Reading the cluster log.

use acp_base::Uid;
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

/// See [`ReadLog`](super::ReadLog).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadLogRequest {
    /// First index, starting at 1; 0 with a cursor.
    #[serde(default)]
    pub from: u64,
    /// Continues after the entry with this [`LogEntry::cursor`], from any node. Fails with `FailedPrecondition` if this
    /// node has a different entry there, or no longer has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Keeps sending new entries.
    #[serde(default)]
    pub follow: bool,
    /// Adds a summary to each entry. For that, the node rebuilds the state before the first entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub describe: bool,
}

/// See [`ReadLog`](super::ReadLog).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadLogReply {
    /// In order.
    pub entries: Vec<LogEntry>,
}

/// A log entry and its result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct LogEntry {
    /// The entry as in `acp_wire_model::entry::Entry`.
    pub entry: Value,
    /// Hash of the chain after the entry, 64 hexadecimal digits.
    pub hash: String,
    /// Why the entry was rejected; absent: it was applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// `<epoch>:<index>`: cursor after the entry, valid on any node.
    #[serde(default)]
    pub cursor: String,
    /// Its description, if that was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<EventSummary>,
}

/// Description of a log entry, with the names of that time and without secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventSummary {
    /// The change that the entry has made, or would have made if it was rejected, like `created system web`.
    pub text: String,
    /// The object of the entry; absent: it concerns the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<EventObject>,
    /// All objects that an undo or an approved proposal has changed. If there is only one, it is also the `object`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<EventObject>,
    /// The job that has made the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
    /// Whether the entry can be undone, at the time of reading.
    pub undo: UndoCheck,
}

/// The object of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventObject {
    /// Its kind.
    pub kind: Kind,
    /// Its name just after the entry, or its last name.
    pub name: String,
    /// Its ID.
    pub uid: Uid,
}

/// Result of the checks of an undo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UndoCheck {
    /// Whether the log would accept the undo. The caller also needs the rights for the change.
    pub possible: bool,
    /// Why it is not possible, as a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// See [`VerifyLog`](super::VerifyLog).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VerifyLogReply {
    /// First stored index.
    pub first: u64,
    /// Last index.
    pub last: u64,
    /// Hash of the chain at the last index.
    pub hash: String,
    /// First index with a wrong hash; absent: the chain is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken_at: Option<u64>,
}
