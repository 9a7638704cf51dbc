//! Requests for tools that declare whole specs: replacing a spec, and planning changes.

use acp_base::{Name, Uid};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

/// See [`Replace`](super::Replace).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRequest {
    /// The kind.
    pub kind: Kind,
    /// Id of the object.
    pub uid: Uid,
    /// The whole spec. `***` in place of a secret keeps the secret.
    pub spec: Value,
    /// Expected version of the object. If it differs, the call fails with `Conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
}

/// See [`Plan`](super::Plan).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// The changes, at most 1,000. Each one sees the results of the earlier ones.
    pub steps: Vec<PlanStep>,
}

/// The method that a step of a plan stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum PlanAction {
    /// Creates the object.
    Create,
    /// Replaces its spec.
    Replace,
    /// Changes its spec with a merge patch.
    Update,
    /// Renames it.
    Rename,
    /// Deletes it.
    Delete,
}

/// A change to plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PlanStep {
    /// The change.
    pub action: PlanAction,
    /// A declared kind.
    pub kind: Kind,
    /// Name or id of the object.
    pub name: Name,
    /// The spec or the patch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
    /// The new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Name>,
    /// Expected version of the object whose spec changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// Whether a running system may be deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl PlanStep {
    /// Creates a step without a spec or options.
    pub const fn new(action: PlanAction, kind: Kind, name: Name) -> Self {
        Self { action, kind, name, spec: None, to: None, if_version: None, force: false }
    }
}

/// See [`Plan`](super::Plan).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct PlanReply {
    /// The result of each step.
    pub plans: Vec<ObjectPlan>,
}

/// The result that a change would have. Secrets are always shown as `***`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObjectPlan {
    /// Kind of the object.
    pub kind: Kind,
    /// Name of the object before the change.
    pub name: Name,
    /// The change.
    pub action: PlanAction,
    /// The resulting spec; absent after a deletion. Values that the cluster chooses, such as new addresses, may differ
    /// when the change is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
    /// The fields that would change; empty for a deletion, and if the object is already in this state.
    pub changes: Vec<PlannedChange>,
    /// Changes that a running system only gets with its next start, for example `memory`.
    pub restart: Vec<String>,
    /// Data that the object would lose, as phrases.
    pub data_loss: Vec<String>,
    /// Changes that would not have the expected effect, as sentences with a remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A field that would change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedChange {
    /// Path of the field, like `disks.root.size_bytes` or `tag.prod`.
    pub path: String,
    /// The present value; absent: it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Value>,
    /// The new value; absent: it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<Value>,
}
