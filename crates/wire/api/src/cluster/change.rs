//! Requests that create, change and delete one object.

use acp_base::{Name, Uid};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

/// See [`Create`](super::Create).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CreateRequest {
    /// A declared kind.
    pub kind: Kind,
    /// Name, unique within the kind.
    pub name: Name,
    /// Id of the object; generated if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// The spec, as in the `...Spec` of this kind.
    pub spec: Value,
    /// Whether a system gets a network and a size that suits its image, and a network a subnet, unless the spec has them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub defaults: bool,
    /// Whether a system gives up the addresses, ports and networks that are not available. The plan lists them as warnings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reassign: bool,
}

impl CreateRequest {
    /// Requests an object with exactly this spec.
    pub const fn new(kind: Kind, name: Name, uid: Option<Uid>, spec: Value) -> Self {
        Self { kind, name, uid, spec, defaults: false, reassign: false }
    }
}

/// See [`Update`](super::Update).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct UpdateRequest {
    /// The kind.
    pub kind: Kind,
    /// Name of the object.
    pub uid: Uid,
    /// JSON merge patch (RFC 7396).
    pub patch: Value,
    /// Merge patch for the runtime state of a system, in the same entry. Only the hypervisor may change other fields than
    /// `previous_image`, `rollbacks` and `trial`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Value>,
    /// Expected version of the object. If it differs, the call fails with `Conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
}

/// See [`Rename`](super::Rename).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RenameRequest {
    /// The kind.
    pub kind: Kind,
    /// Current name.
    pub uid: Uid,
    /// New name, unique within the kind.
    pub name: Name,
}

/// See [`Create`](super::Create), [`Update`](super::Update) and [`Rename`](super::Rename).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WriteReply {
    /// Id of the object.
    pub uid: Uid,
    /// Index of the log entry, for `min_index`.
    pub index: u64,
    /// The resulting spec.
    pub spec: Value,
}

/// See [`Delete`](super::Delete).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct DeleteRequest {
    /// The kind.
    pub kind: Kind,
    /// Name of the object.
    pub uid: Uid,
}

/// See [`Note`](super::Note).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct NoteRequest {
    /// The kind.
    pub kind: Kind,
    /// Name of the object.
    pub uid: Uid,
    /// One line of text, at most 1,024 bytes.
    pub text: String,
}

/// See [`Delete`](super::Delete) and [`Note`](super::Note).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct DeleteReply {
    /// Index of the log entry.
    pub index: u64,
}
