//! Recovery of a pool whose data is lost.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`RecoverPool`](super::RecoverPool).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoverPoolRequest {
    /// The pool.
    pub name: Name,
    /// The node that has lost the data; absent: the one on which the pool has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Name>,
    /// Whether the systems stay off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_start: bool,
}
