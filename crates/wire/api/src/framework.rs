//! `acp.framework`: process supervisor of a node.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_wire_model::{
    unit::{UnitStats, UnitStatus},
    upgrade::{UpgradeTurn, UpgradeWork},
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Empty,
    daemons::OWNERS,
    host_report::{HostReport, HostReportRequest},
};

interface! {
    /// Process supervisor of a node. A unit is named `<template>` or `<template>@<instance>`.
    "acp.framework";
    /// Returns all units in start order.
    Once ListUnits(Empty) -> ListUnitsReply, Read, [], node;
    /// Returns one unit.
    Once GetUnit(UnitRequest) -> UnitReply, Read, [], service name => GET getService "/services/{unit}";
    /// Sends all units, then each unit that changes. Deleted units are listed in `removed`. Also reports that a shutdown
    /// begins, while owners can still stop their units cleanly.
    Stream WatchUnits(WatchUnitsRequest) -> WatchUnitsReply, Read, [], node;
    /// Starts a stopped or failed unit. Replies when it is ready or has failed.
    Once StartUnit(UnitRequest) -> UnitReply, Admin, [], service name => POST startService "/services/{unit}/start" "service start";
    /// Stops a unit and keeps it stopped. Replies when its processes have ended.
    Once StopUnit(UnitRequest) -> UnitReply, Admin, [], service name => POST stopService "/services/{unit}/stop" "service stop";
    /// Restarts a unit. Replies when it is ready or has failed.
    Once RestartUnit(UnitRequest) -> UnitReply, Admin, [], service name => POST restartService "/services/{unit}/restart" "service restart";
    /// Creates a unit from a template that lists the caller as an owner, and starts it. Replies when its process runs.
    /// The process inherits the file descriptors of the call, with the names in `fds`. If the unit already runs with
    /// the same parameters, the call succeeds and changes nothing.
    Once SpawnUnit(SpawnUnitRequest) -> UnitReply, Internal, OWNERS;
    /// Stops and deletes a unit that was created from a template. Succeeds if there is none. Replies when its processes
    /// have ended.
    Once RemoveUnit(UnitRequest) -> RemoveUnitReply, Internal, OWNERS;
    /// Deletes the state and logs of a unit that no longer exists. Fails while the unit exists.
    Once EraseUnit(UnitRequest) -> Empty, Internal, ["hypervisor", "telemetry", "backup", "storage"];
    /// Creates a missing directory for the caller below `/srv`, `/mnt`, `/media` or `/var/backups`. Its parent must exist, and only
    /// root may be able to write there. An existing directory is never changed.
    Once CreateDirectory(CreateDirectoryRequest) -> Empty, Internal, ["backup"];
    /// Generates root's API key for the other nodes, unless there is one.
    Once PrepareRootKey(Empty) -> RootKeyReply, Internal, ["agent", "hub"];
    /// Opens the files with the output of a container's unit, which need not exist any more. The reply has their file
    /// descriptors, the newest first.
    Once OpenOutput(UnitRequest) -> Empty, Internal, ["hypervisor"];
    /// Sends a signal to a unit's main process (`HUP`, `USR1`, `USR2`), or `KILL` to all its processes.
    Once SignalUnit(SignalUnitRequest) -> Empty, Internal, OWNERS;
    /// Changes the processor limits of running units, until the unit or the framework restarts. Other units are skipped.
    Once SetCpuLimits(SetCpuLimitsRequest) -> Empty, Internal, ["hypervisor"];
    /// Changes the memory limit of a unit until it is removed. A limit below its present use is refused.
    Once SetMemoryLimit(SetMemoryLimitRequest) -> Empty, Internal, ["hypervisor"];
    /// Reports during a shutdown that guests are still within their stop times. The time that their owner has to stop
    /// them begins again, and so do the time limits of the guard and of systemd.
    Once DelayShutdown(Empty) -> Empty, Internal, ["hypervisor"];
    /// Returns the last lines of a unit's log, and new ones if requested. Also works for units that no longer exist.
    /// The logs of other units than guests need the scope `admin`.
    Stream ReadLog(ReadLogRequest) -> ReadLogReply, Operate, ["hypervisor", "ingress"], service name;
    /// Returns properties of the host that were detected at the start.
    Once GetHost(Empty) -> Host, Read, [], node;
    /// Returns the output of a fixed command that describes the host, for a support bundle.
    Once ReadHostReport(HostReportRequest) -> HostReport, Admin, [], node;
    /// Returns the processes whose program was replaced on disk since they started, in start order. After an upgrade,
    /// these must be restarted.
    Once ListReplaced(Empty) -> ListReplacedReply, Read, [], node;
    /// Restarts the framework and its guard with the programs on disk. Units keep running. The connection may close
    /// before the reply.
    Once RestartFramework(Empty) -> Empty, Admin, [], node;
    /// Returns the ID of the host's current boot. Fails if ACP cannot reboot this host.
    Once GetBootId(Empty) -> BootId, Internal, ["cluster"];
    /// Begins a reboot of the host.
    Once RebootHost(Empty) -> Empty, Internal, ["cluster"];
    /// Begins to power off the host.
    Once PowerOffHost(Empty) -> Empty, Internal, ["cluster"];
    /// Gets the package of an upgrade and checks that it can be installed. An uploaded package is passed as a file
    /// descriptor, and must be signed by a key of the installed package.
    Once FetchPackages(FetchPackagesRequest) -> HostPackages, Internal, ["cluster"];
    /// Begins to install the fetched package, the previous package, or the updates of the host. The installation
    /// continues while the daemons restart. Repeating the call does no harm.
    Once BeginInstall(UpgradeTurn) -> Empty, Internal, ["cluster"];
    /// Returns the state of an installation. Continues it if a power failure has interrupted it.
    Once GetInstall(UpgradeTurn) -> Install, Internal, ["cluster"];
}

/// See [`FetchPackages`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FetchPackagesRequest {
    /// The work that the node will do.
    pub work: UpgradeWork,
    /// Whether to get the newest package that is offered, if `work` names none.
    pub newest: bool,
    /// Feature level of the cluster, which the package must support.
    pub level: u32,
}

/// Packages of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct HostPackages {
    /// Installed version of ACP's package.
    pub installed: String,
    /// Version that the work leads to.
    pub version: String,
    /// Number of other packages with an update; 0 unless the work includes them.
    pub updates: u32,
    /// Whether the host needs a reboot.
    pub needs_reboot: bool,
}

/// See [`GetInstall`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Install {
    /// Its state.
    pub state: InstallState,
    /// Why it has failed, as a sentence; empty in other states.
    pub reason: String,
    /// Whether the host needs a reboot.
    pub needs_reboot: bool,
}

/// State of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum InstallState {
    /// Not begun.
    New,
    /// In progress.
    Running,
    /// The packages are installed, and the daemons run their new programs.
    Done,
    /// Failed.
    Failed,
}

/// See [`GetBootId`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct BootId {
    /// A text that changes with every boot.
    pub id: String,
}

/// Which unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UnitRequest {
    /// `<template>` or `<template>@<instance>`.
    pub name: String,
}

/// A unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Unit {
    /// `<template>` or `<template>@<instance>`.
    pub name: String,
    /// Id of this unit since it was created.
    pub uid: Uid,
    /// Its state.
    pub status: UnitStatus,
    /// Its measurements.
    pub stats: UnitStats,
}

/// One unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnitReply {
    /// As it is now.
    pub unit: Unit,
}

/// See [`ListUnits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListUnitsReply {
    /// In start order.
    pub units: Vec<Unit>,
}

/// See [`WatchUnits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WatchUnitsRequest {
    /// Templates of the requested units; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub templates: Vec<String>,
}

/// See [`WatchUnits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WatchUnitsReply {
    /// All units in the first reply, then changed ones.
    pub units: Vec<Unit>,
    /// Names of deleted units.
    #[serde(default)]
    pub removed: Vec<String>,
    /// Whether all units are being stopped, for example because the host shuts down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopping: bool,
}

/// See [`SpawnUnit`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SpawnUnitRequest {
    /// The template.
    pub template: String,
    /// The instance: 1 to 64 letters, digits, dots, underscores and dashes.
    pub instance: String,
    /// Additional arguments, if the template allows them. Placeholders: `{fd:NAME}` for the number of an inherited file
    /// descriptor, and `{run}`, `{state}`, `{log}` and `{instance}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arguments: Vec<String>,
    /// Names of the file descriptors of the call, in order; at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fds: Vec<String>,
    /// Additional environment variables; their names must begin with `ACP_`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Devices of the template that the unit may open, by path. A container gets copies of any character devices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Paths of the host, if the template accepts them. A private root directory has them at `/mnt/host0` and so on.
    /// Otherwise, the first one is mounted at `/mnt`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_paths: Vec<acp_wire_model::share::HostPath>,
    /// A running instance of the same template whose user and network namespaces the unit enters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joins: Option<String>,
    /// Lower limits than those of the template.
    #[serde(default)]
    pub limits: Limits,
}

/// Limits of a unit's cgroup; absent: those of the template.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Memory in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Processor time in percent of one processor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u32>,
    /// Number of processes and threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<u32>,
}

/// See [`PrepareRootKey`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RootKeyReply {
    /// The SHA-256 of the key, in hexadecimal digits.
    pub hash: String,
}

/// See [`CreateDirectory`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CreateDirectoryRequest {
    /// Its absolute path.
    pub path: String,
}

/// See [`RemoveUnit`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RemoveUnitReply {
    /// Last state of the unit; absent: there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<Unit>,
}

/// See [`SetCpuLimits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetCpuLimitsRequest {
    /// The units with their limits.
    pub units: Vec<CpuLimits>,
}

/// Processor limits of a unit's cgroup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CpuLimits {
    /// Name of the unit.
    pub unit: String,
    /// Processor time in percent of one processor; absent: the limit of the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Relative share of busy processors, from 1 to 10,000. Daemons have 100.
    pub weight: u32,
    /// Processors that it may use; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_set: Option<acp_wire_model::cpu_set::CpuSet>,
}

/// See [`SetMemoryLimit`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetMemoryLimitRequest {
    /// The unit.
    pub name: String,
    /// The limit in bytes.
    pub memory_bytes: u64,
    /// Whether a higher limit stays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_minimum: bool,
}

/// See [`SignalUnit`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SignalUnitRequest {
    /// The unit.
    pub name: String,
    /// `HUP`, `KILL`, `USR1` or `USR2`.
    pub signal: String,
}

/// See [`ReadLog`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadLogRequest {
    /// The unit.
    pub name: String,
    /// Number of last lines, at most 10,000.
    pub lines: u32,
    /// Keeps sending new lines.
    #[serde(default)]
    pub follow: bool,
    /// Reads one of the other logs in the unit's template instead, for example `consolelog` of `qemu`. New lines are
    /// not available for these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
}

/// See [`ReadLog`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadLogReply {
    /// Lines without their ends. Invalid UTF-8 is replaced.
    pub lines: Vec<String>,
}

/// See [`GetHost`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Host {
    /// `v1`, `v2` or `hybrid`.
    pub cgroups: String,
    /// Available cgroup controllers, for example `memory cpu pids`.
    pub controllers: Vec<String>,
    /// Boot id of the kernel, which changes with each boot.
    pub boot_id: String,
    /// The node's name.
    pub node: String,
}

/// See [`ListReplaced`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReplacedReply {
    /// The guard and the framework first, then the units in start order.
    pub processes: Vec<OutdatedProcess>,
}

/// A process whose program was replaced on disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OutdatedProcess {
    /// Name of the unit; `framework` for the framework and its guard.
    pub unit: String,
    /// Role of the process.
    pub role: Role,
    /// The process.
    pub pid: u32,
    /// Path of the program.
    pub program: String,
    /// Whether it keeps the old program until its unit ends, because a restart would stop it, for example a guest.
    pub keeps_program: bool,
}

/// Role of a process in its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Role {
    /// The unit's main process.
    Main,
    /// Its shim.
    Shim,
    /// The framework's guard.
    Guard,
}
