//! A rolling upgrade: nodes install packages or reboot, one after the other.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{Named, NoStats, NoStatus, Resource},
};

/// Name of the only object of the kind. Each upgrade replaces the previous one.
pub const UPGRADE: &str = "cluster";

/// The current or last upgrade, with its progress. Only the methods for upgrades change it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeSpec {
    /// User or maintenance window that has started it.
    pub by: String,
    /// Whether a maintenance window has started it. Then nodes begin their turns only while a window is open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
    /// Start, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Its state.
    pub state: UpgradeState,
    /// Why it is paused, waits, or has ended early; absent: nothing holds it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The work of each node.
    pub work: UpgradeWork,
    /// If the work does not change ACP: the version that the upgrade before it has installed. It can still be rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_version: Option<String>,
    /// Seconds for which the first node must show no new error. Other nodes are watched for at most a minute.
    pub watch_s: u32,
    /// The nodes, by name.
    pub nodes: Named<UpgradeNode>,
}

/// State of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum UpgradeState {
    /// Nodes are being upgraded.
    Running,
    /// None of the remaining nodes can begin now. The upgrade continues by itself when one can.
    Waiting,
    /// An operator has paused it, or a node has failed. It continues only when an operator resumes it.
    Paused,
    /// An operator has ended it early, or a maintenance window could not start it.
    Aborted,
    /// All nodes are done or skipped.
    Done,
}

/// The work of one node in an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeWork {
    /// Version of ACP's package to install; absent: ACP is not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// SHA-256 of the uploaded package, in hexadecimal digits; absent: the package comes from the host's package sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Whether this is a rollback: a node that has `version` installs its previous package again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// Whether to also install the updates of the host's distribution.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host: bool,
    /// Whether to reboot the host afterwards.
    #[serde(default)]
    pub reboot: RebootPolicy,
    /// For a reboot: whether to also migrate running pinned systems, with their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_all: bool,
    /// For a reboot: whether to shut down systems that cannot be migrated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
}

/// When an upgrade reboots a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum RebootPolicy {
    /// Never.
    #[default]
    Never,
    /// If a newer kernel is installed, or a package has asked for a reboot.
    Needed,
    /// Always.
    Always,
}

/// Progress of one node in an upgrade.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeNode {
    /// Its position in the upgrade, starting at 0.
    pub order: u32,
    /// Its state.
    pub state: UpgradeNodeState,
    /// Version of ACP's package before the upgrade; absent: the node was offline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Number of its last turn, which is unique in the cluster; absent: it has had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<u64>,
    /// Errors that existed before its first turn. They do not hold up the upgrade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_errors: Vec<String>,
}

/// State of one node in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum UpgradeNodeState {
    /// The node waits for its turn.
    Waiting,
    /// The node installs packages or reboots. Its maintenance shows the step.
    Working,
    /// The node is back in service, and is watched for new errors.
    Watching,
    /// The node is upgraded, or needed no upgrade.
    Done,
    /// Its turn has failed. It gets another one when the upgrade is resumed.
    Failed,
    /// The node is left out.
    Skipped,
}

/// The turn of a node in an upgrade, as part of its maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeTurn {
    /// Number of the turn.
    pub number: u64,
    /// The work of the node.
    pub work: UpgradeWork,
}

impl UpgradeWork {
    /// Returns whether a package manager runs.
    pub const fn installs(&self) -> bool {
        self.version.is_some() || self.host
    }

    /// Returns a noun phrase for messages, for example `upgrade to 1.5.0`.
    pub fn title(&self) -> String {
        match &self.version {
            Some(version) if self.rollback => format!("rollback of {version}"),
            Some(version) => format!("upgrade to {version}"),
            None if self.host => "update of the hosts".to_owned(),
            None => "rolling reboot".to_owned(),
        }
    }
}

impl UpgradeSpec {
    /// Returns the version of ACP that a rollback would replace.
    pub fn reversible_version(&self) -> Option<&String> {
        self.work.version.as_ref().or(self.earlier_version.as_ref()).filter(|_| !self.work.rollback)
    }

    /// Returns whether a maintenance window could not start it. `reason` names the obstacles.
    pub fn is_refused(&self) -> bool {
        self.automatic
            && self.state == UpgradeState::Aborted
            && self.reason.is_some()
            && self.nodes.0.values().all(|node| node.turn.is_none())
    }

    /// Returns the nodes in their order.
    pub fn in_order(&self) -> Vec<(&Name, &UpgradeNode)> {
        let mut nodes: Vec<_> = self.nodes.0.iter().collect();
        nodes.sort_by_key(|(_name, node)| node.order);
        nodes
    }

    /// Returns the nodes in this state, in their order.
    pub fn nodes_in(&self, state: UpgradeNodeState) -> Vec<&Name> {
        self.in_order().into_iter().filter(|(_name, node)| node.state == state).map(|(name, _node)| name).collect()
    }
}

impl Resource for UpgradeSpec {
    const KIND: Kind = Kind::Upgrade;
    const OWNER: &'static str = "monitor";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("PROGRESS", "/spec/state"), ("PACKAGE", "/spec/work/version"), ("BY", "/spec/by")];
}
