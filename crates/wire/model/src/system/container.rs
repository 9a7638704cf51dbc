//! Settings that only containers have.

use std::collections::BTreeMap;

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::Restart;
use crate::{
    alias::Alias,
    container::{DependencySpec, FileSpec, Seconds, TmpfsSpec},
    resource::{BoundedU32, Named},
    section::is_default,
};

/// Settings of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ContainerSpec {
    /// Command of a container, with shell quoting. It replaces the entry point and the arguments of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Arguments for the command or the image's entry point, with shell quoting. Default: those of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<String>,
    /// Environment variables of a container, in addition to those of the image. Reading them needs the scope `write`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// User of a container's program, as `USER` or `USER:GROUP`, by name or number. Default: the one of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Working directory of a container's program. Default: the one of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Host name in a container. Default: the name of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Alias>,
    /// Additional entries of a container's `/etc/hosts`: addresses by host name, separated by commas. `host-gateway` is
    /// the address of its node.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub hosts: Named<String>,
    /// Kernel parameters of a container's network, for example `net.core.somaxconn`.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub sysctls: Named<String>,
    /// Read-only files of a container, for configuration and secrets. Reading them needs the scope `write`.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub files: Named<FileSpec>,
    /// Directories of a container that are kept in memory, and are empty after each start.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub tmpfs: Named<TmpfsSpec>,
    /// Whether a container can write only to its other disks, its shares and `tmpfs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Whether a container's program is restarted when it becomes unhealthy, after its health check has passed once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_unhealthy: bool,
    /// Containers that this container waits for when its node starts, by name.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub depends_on: Named<DependencySpec>,
    /// Signal that asks a container's program to end, for example `SIGINT`. Default: the one of the image, or `SIGTERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Whether a container may use up to half of its node's memory. Its own memory is then only the reserved part.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub burst_memory: bool,
    /// Whether a container may use all processors of its node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub burst_cpus: bool,
    /// Whether the disks of a container have layers, like those of a virtual machine. Snapshots then copy nothing, and
    /// backups read only changes. Its node needs the kernel module `nbd`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub layered_disks: bool,
    /// Restart policy of a container. Default: `failure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    /// Number of restarts after which a container's program stays off. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts_max: Option<u32>,
    /// Whether a container starts its program with an init process, which removes zombie processes. Default: yes, unless
    /// the program is an init itself. Use `no` for other programs that must be process 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// Whether a container's program has a terminal, which also takes the input of its console. Otherwise it writes to pipes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Whether the input of a container's program stays open without a terminal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stdin_open: bool,
    /// Files of the node that a container reads, by their path in it: `/etc/localtime`, `/etc/timezone` or `/lib/modules`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_files: BTreeMap<String, String>,
    /// Any text. When it changes, the files that a container has written outside its volumes are set aside for 7 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Capabilities that a container loses, like `NET_RAW` or `ALL`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cap_drop: Vec<String>,
    /// Capabilities that a container gets, like `NET_ADMIN`. Those beyond Docker's defaults need the scope `admin`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cap_add: Vec<String>,
    /// Whether a container boots a whole operating system with its own init, like systemd. This needs the scope `admin`, and cannot
    /// be changed. Default in commands and forms: yes for a root file system archive, or an image that starts systemd.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub system_container: bool,
    /// Public SSH keys for root of a system container. They are added at its first start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub root_keys: Vec<String>,
    /// Whether a container runs no program, and only builds an image from the images of its disks. `acpctl image build` creates
    /// such a container, and deletes it afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub builder: bool,
    /// Whether setuid programs and file capabilities have no effect in a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_new_privileges: bool,
    /// Supplementary groups of a container's program, by name or number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub group_add: Vec<String>,
    /// Resource limits of a container's program, like `nofile=1024` or `nofile=1024:4096`; -1 is the highest that the node allows.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub ulimits: Named<String>,
    /// Maximum number of a container's processes and threads. Default: 4096.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pids_limit: Option<BoundedU32<16, 4096>>,
    /// Size of a container's `/dev/shm`. Default: its memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shm_size_bytes: Option<ByteSize>,
    /// Name servers of a container, in place of those of its networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dns: Vec<String>,
    /// Further domains in which a container looks for names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dns_search: Vec<String>,
    /// Another container on its node whose interfaces, addresses and ports it shares. It has no interface of its own then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_of: Option<Name>,
    /// Size limit of a container's log, from 64 KiB to 4 GiB. The oldest lines are deleted. Default: 64 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_size_bytes: Option<ByteSize>,
    /// Health check of its program.
    #[serde(default, skip_serializing_if = "is_default")]
    pub health_check: HealthCheckSpec,
}

/// Health check of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct HealthCheckSpec {
    /// Health check of a container: `http:8080/health`, `tcp:5432`, a command that has to end with status 0, or `none`.
    /// Default: the one of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<String>,
    /// Interval of the health check, in seconds. Default: 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<Seconds>,
    /// Time limit of the health check, in seconds. Default: 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<Seconds>,
    /// Number of failed health checks in a row after which a container is unhealthy. Default: 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<BoundedU32<1, 100_000>>,
    /// Time after a start in which failed health checks do not count, in seconds. Default: 60 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_s: Option<BoundedU32<0, 86_400>>,
    /// Interval of the health check during that time, until its first success, in seconds. Default: half a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_interval_s: Option<Seconds>,
}
