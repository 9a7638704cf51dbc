//! Rules for the choice of the node of a system.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Rules for the choice of the node of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PlacementSpec {
    /// Anti-affinity group: systems with the same group are placed on different nodes if possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anti_affinity: Option<Name>,
    /// Affinity group: systems with the same group are placed on the same node if possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Name>,
    /// Tags that its node must have, like `ssd zone=a,b rack!=2`. No other node is selected, not even for a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<String>,
    /// Whether rebalancing may migrate it. Default: yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<bool>,
}
