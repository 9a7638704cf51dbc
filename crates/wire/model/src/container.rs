//! Parts of the spec that only containers have, and the data for the monitor of a container.

use std::time::Duration;

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    resource::BoundedU32,
    system::{Os, SystemSpec, Workload},
};

/// A time from one second to one day.
pub type Seconds = BoundedU32<1, 86_400>;

/// Reason in the status of a container whose program has ended with status 0.
pub const FINISHED: &str = "its program has done its work";

/// Part of the reason in the status of a container whose health check has failed too often in a row.
pub const UNHEALTHY: &str = "its health check fails";

/// Value in `hosts` that stands for the address of the container's node.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Tag of a container whose disks do not have their first content yet; its value lists them. The container starts
/// without its program meanwhile.
pub const UNFILLED: &str = "unfilled";

/// Default interval of health checks before the first success, so that a start does not wait for a whole interval.
const START_EVERY: Duration = Duration::from_millis(500);

/// Directory on a container's disk at `/` with the overlay for its current image. `written` in it has the files.
pub const LAYER_DIRECTORY: &str = "layer";

/// Directory on the same disk with one directory for each `VOLUME` of its images.
pub const VOLUMES_DIRECTORY: &str = "volumes";

/// Returns the name of the directory for the `VOLUME` at an absolute path.
pub fn volume_directory(path: &str) -> String {
    path.replace('%', "%25").replace('/', "%2F")
}

/// Signals that can ask a program to end, with their numbers on Linux.
const STOP_SIGNALS: [(&str, i32); 8] =
    [("HUP", 1), ("INT", 2), ("QUIT", 3), ("KILL", 9), ("USR1", 10), ("USR2", 12), ("TERM", 15), ("WINCH", 28)];

/// Returns the number of a stop signal such as `SIGQUIT`, `QUIT` or `3`.
pub fn stop_signal(text: &str) -> Option<i32> {
    let name = text.strip_prefix("SIG").unwrap_or(text);
    STOP_SIGNALS.iter().find(|(known, number)| *known == name || name.parse() == Ok(*number)).map(|(_, number)| *number)
}

/// Description of a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Container {
    /// Name of the system.
    pub name: Name,
    /// Identity of the system. A clone has another one, and a restored system the same.
    pub identity: Uid,
    /// Spec of the system.
    pub spec: SystemSpec,
    /// Mount points of its disks, in the order of the file descriptors.
    pub mounts: Vec<String>,
    /// The shares whose file descriptors follow, and whether nobody may write to them.
    #[serde(default)]
    pub shares: Vec<(Name, bool)>,
    /// Mount points of the paths of the host, and whether they are read-only. The unit has them at `/mnt/host0` and so on.
    #[serde(default)]
    pub host_mounts: Vec<(String, bool)>,
    /// Whether it starts without its program.
    pub is_held: bool,
    /// Memory that its program may use.
    pub memory_limit: ByteSize,
}

/// Capabilities that root in a container has, as under Docker.
pub const CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Further capabilities that an admin can give to a container. They only affect its own namespaces.
pub const GRANTED_CAPABILITIES: [&str; 10] = [
    "DAC_READ_SEARCH",
    "IPC_LOCK",
    "IPC_OWNER",
    "LEASE",
    "NET_ADMIN",
    "NET_BROADCAST",
    "SYS_NICE",
    "SYS_PTRACE",
    "SYS_RESOURCE",
    "WAKE_ALARM",
];

/// Names of the resource limits of `setrlimit(2)`.
pub const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// Value of a probe that turns the health check of the image off.
pub const NO_PROBE: &str = "none";

/// Parses `SOFT` or `SOFT:HARD`. `-1` means no limit.
pub fn ulimit(text: &str) -> Option<(u64, u64)> {
    let number = |text: &str| if text == "-1" { Some(u64::MAX) } else { text.parse().ok() };
    let (soft, hard) = text.split_once(':').unwrap_or((text, text));
    number(soft).zip(number(hard)).filter(|(soft, hard)| soft <= hard)
}

/// A file of a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FileSpec {
    /// Path in the container. A relative path is below `/run/secrets`.
    pub path: String,
    /// The text. On the command line, `@FILE` reads it from a file.
    pub content: String,
    /// Permissions as octal digits. Default: `644`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// Owner, as `USER` or `USER:GROUP`. Default: the user of the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl FileSpec {
    /// Returns the absolute path.
    pub fn absolute_path(&self) -> String {
        if self.path.starts_with('/') { self.path.clone() } else { format!("/run/secrets/{}", self.path) }
    }

    /// Returns the permissions, if they are valid.
    pub fn permissions(&self) -> Option<u32> {
        u32::from_str_radix(self.mode.as_deref().unwrap_or("644"), 8).ok().filter(|mode| *mode <= 0o777)
    }
}

/// A directory of a container that is kept in memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TmpfsSpec {
    /// Path in the container.
    pub mount: String,
    /// Size limit. Default: the memory of the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Permissions as octal digits. Default: `1777`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// Whether programs in it cannot be run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_exec: bool,
    /// User ID of its owner. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// ID of its group. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
}

/// State of another container that a container waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DependencyCondition {
    /// The other container has been started.
    Started,
    /// Its health check passes. Without one, its program has run for 2 s.
    #[default]
    Healthy,
    /// Its program has ended with status 0.
    Completed,
}

/// A container that another one waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DependencySpec {
    /// The state to wait for. Default: `healthy`.
    #[serde(default)]
    pub condition: DependencyCondition,
    /// Whether to start anyway if the other container fails or does not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Test of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A GET request to this port and path gets a status below 400.
    Http(u16, String),
    /// This port accepts a connection.
    Tcp(u16),
    /// This command ends with status 0.
    Command(Vec<String>),
}

impl Probe {
    /// Parses `http:PORT/PATH`, `tcp:PORT`, or a command with shell quoting.
    pub fn parse(text: &str) -> Option<Self> {
        let port = |digits: &str| digits.parse().ok().filter(|port| *port > 0);
        if let Some(rest) = text.strip_prefix("http:") {
            let (digits, path) = rest.split_once('/').unwrap_or((rest, ""));
            let is_plain = path.chars().all(|character| character.is_ascii_graphic());
            return port(digits).filter(|_| is_plain).map(|port| Self::Http(port, format!("/{path}")));
        }
        match text.strip_prefix("tcp:") {
            Some(digits) => port(digits).map(Self::Tcp),
            None => words(text).ok().filter(|words| !words.is_empty()).map(Self::Command),
        }
    }
}

/// A health check, with the defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The test.
    pub probe: Probe,
    /// Interval of the tests.
    pub every: Duration,
    /// Time limit of one test.
    pub timeout: Duration,
    /// Number of failures in a row after which the container is unhealthy.
    pub failures: u32,
    /// Time after a start in which failures do not count, until the first success.
    pub grace: Duration,
    /// Interval of the tests during that time.
    pub start_every: Duration,
    /// Whether the program is restarted when it becomes unhealthy after a success.
    pub restarts: bool,
}

fn seconds(given: Option<Seconds>, default: u32) -> Duration {
    Duration::from_secs(given.map_or(default, BoundedU32::get).into())
}

impl SystemSpec {
    /// Whether the snapshots of its disks are copies: it is a container whose disks have no layers.
    pub fn copies_disks(&self) -> bool {
        self.is_container() && !self.container.layered_disks
    }

    /// Whether a container has a disk at `/`, which keeps everything that it writes.
    pub fn has_own_disk(&self) -> bool {
        self.disks.0.values().any(|disk| disk.mount.as_deref() == Some("/"))
    }

    /// Returns the capabilities of root in a container.
    pub fn capabilities(&self) -> Vec<&str> {
        let (added, dropped) = (&self.container.cap_add, &self.container.cap_drop);
        let is_kept = |name: &&str| {
            !dropped.iter().any(|one| one == name || one == "ALL") && !added.iter().any(|one| one == name)
        };
        CAPABILITIES.into_iter().filter(is_kept).chain(added.iter().map(String::as_str)).collect()
    }

    /// Returns the health check of a container.
    pub fn health_check(&self) -> Option<HealthCheck> {
        Some(HealthCheck {
            probe: Probe::parse(self.container.health_check.probe.as_deref().filter(|probe| *probe != NO_PROBE)?)?,
            every: seconds(self.container.health_check.interval_s, 30),
            timeout: seconds(self.container.health_check.timeout_s, 30),
            failures: self.container.health_check.failures.map_or(3, BoundedU32::get),
            grace: Duration::from_secs(self.container.health_check.grace_s.map_or(60, BoundedU32::get).into()),
            start_every: self
                .container
                .health_check
                .start_interval_s
                .map_or(START_EVERY, |given| Duration::from_secs(given.get().into())),
            restarts: self.container.restart_unhealthy,
        })
    }

    /// Returns how long its guest may take to shut down. Windows installs its updates in that time.
    pub fn stop_time(&self) -> Duration {
        let default = match self.workload() {
            Workload::Container(_) => 10,
            Workload::Vm(vm) if vm.os == Some(Os::Windows) => 20 * 60,
            Workload::Vm(_) => 5 * 60,
        };
        seconds(self.stop_timeout_s, default)
    }
}

/// The container's end of a pair of network interfaces.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// Its name, for example `eth0`.
    pub name: String,
    /// IPv4 address with prefix length; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Default gateway; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// IPv6 address with prefix length; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address6: Option<String>,
    /// IPv6 default gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway6: Option<String>,
    /// Address of the node in its network; absent: the node is not the router there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// ID of its network, which is also the name of the file with the network's names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Uid>,
    /// Whether the container asks a DHCP server for its IPv4 address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_dhcp: bool,
    /// Whether the router that the DHCP server names becomes the default gateway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_dhcp_gateway: bool,
    /// Name servers. Each of them can answer all queries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub name_servers: Vec<String>,
    /// The domains in which names without dots are looked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
}

/// Error: a quote or a backslash at the end of a command is not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a quote in it is not closed")]
pub struct OpenQuote;

/// Splits a command into words with shell quoting. Other shell syntax is not supported.
///
/// # Errors
/// When a quote is not closed.
pub fn words(command: &str) -> Result<Vec<String>, OpenQuote> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = command.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if open == letter => quote = None,
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => word.get_or_insert_default().push(letters.next().ok_or(OpenQuote)?),
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    if quote.is_some() { Err(OpenQuote) } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_split_like_shell_words() {
        let read = |command: &str| words(command).map(|words| words.join("|"));
        assert_eq!(read("nginx -g 'daemon off;'").as_deref(), Ok("nginx|-g|daemon off;"));
        assert_eq!(read(r#"  sh -c "echo \"a b\" '$x'" a\ b "" "#).as_deref(), Ok(r#"sh|-c|echo "a b" '$x'|a b|"#));
        assert_eq!(read("").as_deref(), Ok(""));
        for open in ["echo 'a", "echo \"a'", "echo \\"] {
            assert_eq!(words(open), Err(OpenQuote), "{open}");
        }
    }
}
