//! Watches of objects.

use acp_base::{Name, Uid};
use acp_wire_model::{Kind, Object};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`Watch`](super::Watch).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WatchRequest {
    /// The kinds; empty: all kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<Kind>,
    /// Reports only the object with this ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Uid>,
    /// Continues after this cursor if possible. Otherwise `resync` and the complete state come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Leaves out measurements (`stats`), which change all the time.
    #[serde(default)]
    pub without_stats: bool,
    /// As in [`GetRequest`](super::GetRequest).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
    /// Leaves out declared objects that are not on this node. If one moves to another node, it is reported as deleted.
    /// Deletions of objects on other nodes may be reported too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_node: bool,
    /// Whether specs refer to pools, networks, firewalls and images by their ids instead of their names. A service that
    /// stores specs or compares them with running processes does not notice renames then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uids: bool,
}

/// Type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum WatchChange {
    /// A new or changed object or slot, or an object of the initial state.
    Put,
    /// The object was deleted.
    Delete,
    /// The initial state is complete, and changes follow. `object` is absent.
    Synced,
    /// The client was too slow or its cursor too old. Discard everything; the complete state follows. `object` is
    /// absent.
    Resync,
}

/// See [`Watch`](super::Watch).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WatchEvent {
    /// Type of the event.
    pub change: WatchChange,
    /// The complete current object; for `delete`, its last state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Object>,
}

/// See [`Watch`](super::Watch).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WatchReply {
    /// In order.
    pub events: Vec<WatchEvent>,
    /// Cursor after these events.
    pub cursor: String,
    /// Name of this node in the specs of these events; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
}
