//! Changes of the runtime state of systems.

use acp_base::{Name, Uid};
use acp_wire_model::system::PowerIntent;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`RequestPower`](super::RequestPower).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RequestPowerRequest {
    /// Name or id of the system.
    pub name: String,
    /// Whether it should run.
    pub intent: PowerIntent,
}

/// See [`ReportPower`](super::ReportPower).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReportPowerRequest {
    /// Id of the system.
    pub uid: Uid,
    /// Its power intent on this node.
    pub intent: PowerIntent,
    /// Last generation that this node has followed.
    pub observed: u64,
}

/// See [`ForgetStaleCopy`](super::ForgetStaleCopy).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ForgetStaleCopyRequest {
    /// The system.
    pub name: Name,
    /// Name of the disk.
    pub disk: Name,
}
