//! Maintenance of a node: a drain, a reboot, a shutdown, or its turn in an upgrade.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Object, node::NodeSpec, runtime::Runtime, upgrade::UpgradeTurn};

/// Maintenance of a node, with its progress. A node has at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Maintenance {
    /// User or service that has started it.
    pub by: String,
    /// Action that follows when the systems have left.
    pub action: MaintenanceAction,
    /// The current step.
    pub step: MaintenanceStep,
    /// Start of the current step, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// For a reboot or shutdown: whether to also migrate running pinned systems, with their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_all: bool,
    /// Whether to shut down systems that cannot be migrated. A drain does this once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
    /// For a reboot or shutdown: whether to continue even if the cluster loses its quorum, or a guest does not power off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// For a reboot or shutdown: whether the node was drained before. Then it is drained afterwards, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_drained: bool,
    /// ID of the host's boot in which the reboot or shutdown began; absent: the node has not begun yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// Systems that the drain has shut down. They start again when it ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<Uid>,
    /// Pinned systems that were migrated for a reboot or shutdown. They return afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<MovedSystem>,
    /// The node's turn in an upgrade; absent: the maintenance is not part of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<UpgradeTurn>,
}

/// Maintenance of a node from its spec, with the result of the last one from its runtime state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MaintenanceState {
    /// See [`NodeSpec::maintenance`].
    pub maintenance: Option<Maintenance>,
    /// See [`Runtime::maintenance_failure`].
    pub maintenance_failure: Option<String>,
    /// See [`Runtime::last_upgrade_turn`].
    pub last_upgrade_turn: Option<u64>,
}

impl MaintenanceState {
    /// Combines both parts of a node.
    pub fn new(NodeSpec { maintenance, .. }: NodeSpec, runtime: &Runtime) -> Self {
        let (maintenance_failure, last_upgrade_turn) = (runtime.maintenance_failure.clone(), runtime.last_upgrade_turn);
        Self { maintenance, maintenance_failure, last_upgrade_turn }
    }

    /// Reads it from a node. Returns `None` if the spec is invalid.
    pub fn of(node: &Object) -> Option<Self> {
        Some(Self::new(node.spec_as().ok()?, &node.runtime))
    }

    /// Splits it into both parts of a node.
    pub fn into_parts(self) -> (NodeSpec, Runtime) {
        let Self { maintenance, maintenance_failure, last_upgrade_turn } = self;
        (
            NodeSpec { maintenance, ..NodeSpec::default() },
            Runtime { maintenance_failure, last_upgrade_turn, ..Runtime::default() },
        )
    }

    /// See [`Maintenance::is_drained`].
    pub fn is_drained(&self) -> bool {
        self.maintenance.as_ref().is_some_and(Maintenance::is_drained)
    }

    /// See [`Maintenance::is_going_down`].
    pub fn is_going_down(&self) -> bool {
        self.maintenance.as_ref().is_some_and(Maintenance::is_going_down)
    }
}

/// Purpose of a maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MaintenanceAction {
    /// Keep the node empty until an operator ends the maintenance.
    Drain,
    /// Reboot the host.
    Reboot,
    /// Power off the host. The maintenance ends when it is switched on again.
    Shutdown,
    /// Install packages while the systems keep running. A reboot may follow.
    Upgrade,
}

/// Step of a maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MaintenanceStep {
    /// Packages are installed, and the services restart.
    Install,
    /// Systems are migrated to other nodes. A drain stays in this step.
    Migrate,
    /// The remaining guests are shut down. They start again with the host, or if the maintenance ends early.
    Stop,
    /// The host shuts down, is off, or boots.
    Down,
    /// The host has booted, and its services are starting.
    Check,
    /// Systems return, and those that were shut down start again.
    Restore,
}

/// A system that waits on another node for the end of a maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MovedSystem {
    /// The system.
    pub system: Uid,
    /// The node that it was migrated to. It returns only from there.
    pub to: Name,
}

impl MaintenanceAction {
    /// Returns the noun for messages.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Reboot => "reboot",
            Self::Shutdown => "shutdown",
            Self::Upgrade => "upgrade",
        }
    }
}

impl Maintenance {
    /// Creates a maintenance in its first step.
    pub const fn new(action: MaintenanceAction, by: String, since_ms: u64) -> Self {
        Self {
            by,
            action,
            step: match action {
                MaintenanceAction::Upgrade => MaintenanceStep::Install,
                _ => MaintenanceStep::Migrate,
            },
            since_ms,
            move_all: false,
            stop: false,
            force: false,
            stays_drained: false,
            boot: None,
            stopped: Vec::new(),
            moved: Vec::new(),
            turn: None,
        }
    }

    /// Returns whether the node stays empty until an operator ends the maintenance.
    pub fn is_drained(&self) -> bool {
        self.stays_drained || (self.action == MaintenanceAction::Drain && self.step != MaintenanceStep::Restore)
    }

    /// Returns whether the host or its services are about to go down, are down, or are not ready again.
    pub fn is_going_down(&self) -> bool {
        self.action != MaintenanceAction::Drain && self.step != MaintenanceStep::Restore
    }

    /// Returns the state of the node for lists.
    pub const fn state(&self) -> &'static str {
        match (self.action, self.step) {
            (_, MaintenanceStep::Restore) => "returning",
            (MaintenanceAction::Drain, _) => "drained",
            (MaintenanceAction::Upgrade, _) => "upgrading",
            (MaintenanceAction::Reboot, _) | (_, MaintenanceStep::Check) => "rebooting",
            (MaintenanceAction::Shutdown, _) => "shutdown",
        }
    }
}
