//! Templates of units.

use std::time::Duration;

use acp_core_supervisor::Policy;
use acp_wire_api::daemons::Daemon;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

/// Time in seconds without a sign of life after which a daemon counts as frozen.
const WATCHDOG_S: u32 = 15;

/// Template from which units are created.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Template {
    /// Program: a path with placeholders, or a name that is searched in the usual directories.
    pub program: String,
    /// Arguments, with placeholders.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// User: the noun of a daemon (`cluster` stands for the user `acp-cluster`), `system` for a separate user of each
    /// instance, or `root`.
    pub user: String,
    /// Supplementary groups: `acp` or nouns.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Capabilities that it keeps, for example `CAP_NET_ADMIN`. All others are dropped permanently.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// Whether it runs as root in its own user, mount, network, IPC and UTS namespaces. On the host, it has an unused
    /// user id. `user` owns its sockets and logs.
    #[serde(default)]
    pub namespaces: bool,
    /// Name of a file descriptor in the request: a directory, or a file that contains a file system. In its own
    /// namespaces, it is mounted at `/mnt`.
    #[serde(default)]
    pub mount: Option<String>,
    /// Name of a file descriptor that is mounted read-only in the same way.
    #[serde(default)]
    pub mount_read_only: Option<String>,
    /// Prefix for names of file descriptors in the request. Each is a file that contains a file system. In its own
    /// namespaces, each of them is mounted and replaces the file.
    #[serde(default)]
    pub disks: Option<String>,
    /// With `namespaces`: directories that it sees below `/mnt`. It then has a private root directory with only these, `/usr`,
    /// its program and some devices, and setuid programs work in it.
    #[serde(default)]
    pub binds: Vec<Bind>,
    /// With `binds`: whether it runs the program of a guest. It gets user IDs of its own, and its limits hold for a subgroup,
    /// which a process enters by writing 0 to each file in `/mnt/cgroups`. Its creator may request any character devices.
    #[serde(default)]
    pub monitors_program: bool,
    /// Devices that it may open for reading and writing.
    #[serde(default)]
    pub devices: Vec<Device>,
    /// Whether the creator of a unit may request IOMMU groups, like `/dev/vfio/12`, among its devices. They belong to the
    /// unit's user until the unit is removed, and the unit may lock all its memory.
    #[serde(default)]
    pub accepts_vfio: bool,
    /// Value of `oom_score_adj`, up to 1000. Without it, its units are protected from the OOM killer like the daemons.
    pub oom_score: Option<u16>,
    /// Time in seconds that owners have to stop its units in their own way before a shutdown, or after their last
    /// `DelayShutdown`. After that, the framework stops them. Without it, the framework stops them in the usual order.
    pub farewell_s: Option<u64>,
    /// Sockets that the framework binds for it.
    #[serde(default)]
    pub sockets: Vec<Socket>,
    /// Files that are opened for appending and passed to it by name.
    #[serde(default)]
    pub logs: Vec<Log>,
    /// Directories that are created before it starts, in this order.
    #[serde(default)]
    pub directories: Vec<Directory>,
    /// Units that must be ready before it starts, and are stopped after it.
    #[serde(default)]
    pub requires: Vec<String>,
    /// Units that it starts after and that are stopped after it. It also starts if they fail.
    #[serde(default)]
    pub after: Vec<String>,
    /// Units that are stopped after it, whatever the start order is.
    #[serde(default)]
    pub stops_before: Vec<String>,
    /// Daemons (by noun) that may create units from this template.
    #[serde(default)]
    pub owners: Vec<String>,
    /// Whether the creator of a unit may add arguments.
    #[serde(default)]
    pub accepts_arguments: bool,
    /// Whether the creator of a unit may pass file descriptors.
    #[serde(default)]
    pub accepts_fds: bool,
    /// With `namespaces`: whether the creator of a unit may request paths of the host that an admin can grant.
    #[serde(default)]
    pub accepts_host_paths: bool,
    /// Whether such a path is created as a file instead of a directory, if it is missing at its first use.
    #[serde(default)]
    pub creates_host_files: bool,
    /// Whether there is one unit of this template, which starts with the framework. All others are created on request,
    /// one for each instance.
    #[serde(default)]
    pub boot: bool,
    /// Condition for being ready. Default `notify`.
    #[serde(default)]
    pub readiness: Readiness,
    /// Whether it is restarted after an unexpected end. Default `always`.
    #[serde(default)]
    pub restart: Restart,
    /// Whether it keeps running its old program after an upgrade, because a restart would disturb guests.
    #[serde(default)]
    pub keeps_program: bool,
    /// Time in seconds without a sign of life after which it counts as frozen and is restarted. Without it, there is no
    /// watchdog.
    #[serde(default)]
    pub watchdog_s: Option<u32>,
    /// Time limit in seconds to become ready. Default 30.
    #[serde(default = "default_start_timeout_s")]
    pub start_timeout_s: u32,
    /// Time limit in seconds to end after it was stopped. Default 10.
    #[serde(default = "default_stop_timeout_s")]
    pub stop_timeout_s: u32,
    /// Limits of its control group.
    #[serde(default)]
    pub limits: Limits,
    /// Maximum number of open files. Default: as for the framework itself.
    #[serde(default)]
    pub open_files_max: Option<u64>,
}

fn default_start_timeout_s() -> u32 {
    30
}

fn default_stop_timeout_s() -> u32 {
    10
}

/// Condition for [`Template::readiness`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// The process sends `READY=1` (`sd_notify(3)`).
    #[default]
    Notify,
    /// The program runs.
    Exec,
}

/// Rule for [`Template::restart`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// Unless it ended with status 64 or 78.
    #[default]
    Always,
    /// Unless it ended with status 0, 64 or 78.
    OnFailure,
    /// Never.
    Never,
}

/// Limits of a control group. Missing ones do not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Memory in bytes.
    pub memory_bytes: Option<u64>,
    /// Processor time in percent of one processor.
    pub cpu_percent: Option<u32>,
    /// Relative share of the processors if several units need them: 1 to 10,000, default 100.
    pub cpu_weight: Option<u32>,
    /// Number of processes and threads.
    pub tasks: Option<u32>,
}

/// A device.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Device {
    /// Path of the device.
    pub path: String,
    /// Whether the unit also starts without it.
    #[serde(default)]
    pub optional: bool,
    /// Noun whose group gets the device if only root may open it. Default: the group of all such devices.
    pub group: Option<String>,
}

/// A listening Unix socket.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Socket {
    /// Name in `LISTEN_FDNAMES` or `{fd:NAME}`. The chassis serves the one called `varlink`.
    pub name: String,
    /// Path, with placeholders.
    pub path: String,
    /// Method of passing the socket to the unit. Default `listen`.
    #[serde(default)]
    pub pass: Pass,
    /// Owner: `root`, `self` or a noun. Default `root`.
    #[serde(default = "default_socket_owner")]
    pub owner: String,
    /// Group: `root`, `self`, `acp` or a noun. Default `acp`.
    #[serde(default = "default_socket_group")]
    pub group: String,
    /// Mode in octal. Default `0660`.
    #[serde(default = "default_socket_mode")]
    pub mode: String,
}

fn default_socket_owner() -> String {
    "root".to_owned()
}

fn default_socket_group() -> String {
    "acp".to_owned()
}

fn default_socket_mode() -> String {
    "0660".to_owned()
}

/// Method of passing a socket to a unit, see [`Socket::pass`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Pass {
    /// With `LISTEN_FDS` and `LISTEN_FDNAMES` (`sd_listen_fds(3)`).
    #[default]
    Listen,
    /// Only with `{fd:NAME}` in the arguments.
    Named,
}

/// A file for appending.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// Name in `{fd:NAME}`.
    pub name: String,
    /// Path, with placeholders. The file belongs to the unit's user.
    pub path: String,
}

/// A directory of the host in a private root directory.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Bind {
    /// Its name below `/mnt`.
    pub name: String,
    /// Path, with placeholders.
    pub path: String,
    /// Whether it is read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// A directory.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Directory {
    /// Path, with placeholders. The parent directory must exist or be listed before.
    pub path: String,
    /// Owner: `root`, `self`, `container` (root in user namespaces) or a noun. Default `self`.
    #[serde(default = "default_directory_owner")]
    pub owner: String,
    /// Mode in octal.
    pub mode: String,
}

fn default_directory_owner() -> String {
    "self".to_owned()
}

impl Template {
    /// Returns the template of a daemon, from the common settings and its row in the daemons' table.
    pub(crate) fn of(daemon: &Daemon) -> Self {
        let noun = daemon.noun;
        // A required device gets the group of the daemon, an optional one the common group, because other daemons also
        // use it.
        let device = |optional: bool| move |path: &&str| json!({ "path": path, "optional": optional, "group": (!optional).then_some(noun) });
        let devices = daemon.devices.iter().map(device(false)).chain(daemon.optional_devices.iter().map(device(true)));
        let socket = |name: &str, file: &str| json!({ "name": name, "path": format!("{{run}}/{file}.sock") });
        let sockets = [socket("varlink", noun)].into_iter().chain(daemon.sockets.iter().map(|name| socket(name, name)));
        let template = json!({
            "boot": true,
            "program": format!("{{bin}}/acp-{noun}"),
            "user": noun,
            "groups": ["acp"],
            "capabilities": daemon.capabilities,
            "devices": devices.collect::<Vec<Value>>(),
            "requires": daemon.requires,
            "after": daemon.after,
            "stops_before": daemon.stops_before,
            "sockets": sockets.collect::<Vec<Value>>(),
            "directories": [{ "path": format!("{{state}}/{noun}"), "mode": daemon.state_mode }],
            "watchdog_s": WATCHDOG_S,
        });
        serde_json::from_value(template).expect("these are keys of a template")
    }

    /// Returns the rules for the state machine of its units.
    pub(crate) fn policy(&self) -> Policy {
        use acp_core_supervisor as core;
        Policy {
            restart: match self.restart {
                Restart::Always => core::Restart::Always,
                Restart::OnFailure => core::Restart::OnFailure,
                Restart::Never => core::Restart::Never,
            },
            readiness: match self.readiness {
                Readiness::Notify => core::Readiness::Notify,
                Readiness::Exec => core::Readiness::Exec,
            },
            start_timeout: Duration::from_secs(self.start_timeout_s.into()),
            stop_timeout: Duration::from_secs(self.stop_timeout_s.into()),
            watchdog: self.watchdog(),
        }
    }

    /// Returns the maximum time without a sign of life.
    pub(crate) fn watchdog(&self) -> Option<Duration> {
        self.watchdog_s.map(|seconds| Duration::from_secs(seconds.into()))
    }
}

/// Parses a mode in octal.
pub(crate) fn mode(text: &str) -> Result<u32, String> {
    let parsed = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    parsed.ok_or_else(|| format!("{text:?} is not an octal mode, for example 0660"))
}
