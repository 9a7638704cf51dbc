//! Recovery of the systems of a lost node.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Recovery of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoverNodeRequest {
    /// The lost node.
    pub name: Name,
    /// Filter for its systems, like `db-*`; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub systems: Option<String>,
    /// The node for all of them; absent: the best one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Name>,
    /// Whether the systems stay off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_start: bool,
}

/// See [`FindCopies`](super::FindCopies).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FindCopiesRequest {
    /// The lost nodes.
    pub nodes: Vec<Name>,
    /// The systems to recover.
    pub systems: Vec<Name>,
    /// The node for all of them; absent: the best one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Name>,
}

/// The systems of a lost node, in the order of their recovery.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryPlan {
    /// Its pinned systems. Floating ones fail over by themselves.
    pub systems: Vec<RecoveredSystem>,
}

/// Part of a [`RecoveryPlan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveredSystem {
    /// The system.
    pub name: Name,
    /// The copy of its disks; absent: it has no disks with data, or there is no copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RecoverySource>,
    /// Its new node; absent: it cannot be recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Name>,
    /// Whether it is started.
    pub start: bool,
    /// Why it cannot be recovered or started, with the remedy; empty if it can.
    pub problem: String,
}

/// A replica or a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoverySource {
    /// Repository of a backup; absent: it is the replica on the new node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<Name>,
    /// Restore point of a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<Uid>,
    /// Time of its state in milliseconds since 1970. Later changes are lost.
    pub taken_ms: u64,
}

impl RecoverySource {
    /// Describes it like `its replica, 3 min old`. `now_ms` is in milliseconds since 1970.
    pub fn describe(&self, now_ms: u64) -> String {
        let age = match now_ms.saturating_sub(self.taken_ms) / 1_000 {
            seconds @ ..120 => format!("{seconds} s"),
            seconds @ 120..7_200 => format!("{} min", seconds / 60),
            seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
            seconds => format!("{} days", seconds / 86_400),
        };
        match &self.repository {
            Some(repository) => format!("its backup in {repository}, {age} old"),
            None => format!("its replica, {age} old"),
        }
    }
}

/// See [`ConfirmNodeOff`](super::ConfirmNodeOff).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ConfirmNodeOffRequest {
    /// The node.
    pub node: Name,
}

/// Recovery of the data of a site.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoverSiteRequest {
    /// Beginning of the latest time that backups may have, like `2026-12-20T03`; absent: the newest ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Whether the systems stay off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_start: bool,
}
