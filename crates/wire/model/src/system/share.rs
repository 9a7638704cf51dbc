//! A share in a system.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SlotNumber;

/// A share in a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SharedSpec {
    /// Position on the virtual hardware; assigned automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<SlotNumber>,
    /// Mount point in a container. Virtual machines mount their shares themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
    /// Whether the guest can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}
