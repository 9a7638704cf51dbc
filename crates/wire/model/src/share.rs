//! A share: a directory in a pool or on the host that several systems can use at the same time.

mod copy;
mod loss;

use std::path::Path;

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

pub use self::{
    copy::{MissingMount, check_export, leave_shares, leave_shares_of_archive},
    loss::{ShareLoss, check_not_lost, command_to_accept},
};
use crate::{
    Kind, Object,
    resource::{Home, NoStats, Resource},
};

/// Spec of a share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ShareSpec {
    /// The nodes of the share. Default: those of its pool. Unless the pool is shared, its systems must be on the node of its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// The pool. Without a volume, it needs the driver `directory`. Default: `default`.
    #[serde(default = "default_pool")]
    pub pool: Name,
    /// Size limit, which the pool reserves. You can only increase it. Default: the space of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// A directory or a file of its nodes, in place of a directory in the pool. This needs the scope `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A volume of the pool, in place of a directory. It is the disk of one container, and so in its snapshots and backups.
    /// Other containers of that node can then mount it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Name>,
    /// Whether no system can write to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// Directory below which a container has disks that its program only sees through shares.
pub const HIDDEN_DISKS: &str = "/.acp-volumes";

/// Returns the disk of a system that is the volume of a share.
pub fn disk_with<'a>(system: &'a Object, share: &Object) -> Option<&'a String> {
    let is_it = |disk: &serde_json::Value| ["pool", "volume"].iter().all(|field| disk[field] == share.spec[field]);
    let mut disks = system.spec["disks"].as_object().filter(|_| share.spec["volume"].is_string())?.iter();
    disks.find(|(_name, disk)| is_it(disk)).map(|(name, _disk)| name)
}

/// Returns whether `user` is another system that mounts a disk of `holder`, through one of these shares.
pub fn mounts_disk_of(user: &Object, holder: &Object, shares: &[Object]) -> bool {
    let is_link = |share: &Object| !user.spec["shares"][&share.name].is_null() && disk_with(holder, share).is_some();
    user.uid != holder.uid && user.spec["node"] == holder.spec["node"] && shares.iter().any(is_link)
}

/// Files of a node that every container may read.
pub const PUBLIC_PATHS: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/lib/modules"];

/// Directories of a node of which no part is granted. A grant of one of their parents is refused too.
const CLOSED: [&str; 15] = [
    "/boot",
    "/dev",
    "/etc/acp",
    "/proc",
    "/run",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/sbin",
    "/var/lib/acp",
    "/var/lib/docker",
    "/var/log/acp",
    "/var/run",
];

/// Returns whether a path consists of plain names, without `.`, `..` or control characters.
pub fn is_plain_path(relative: &str) -> bool {
    relative.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.contains(char::is_control))
}

/// Returns whether an admin can grant this path of a node.
pub fn can_be_granted(path: &str) -> bool {
    let is_related = |closed: &&str| Path::new(path).starts_with(closed) || Path::new(closed).starts_with(path);
    path.strip_prefix('/').is_some_and(is_plain_path) && !CLOSED.iter().any(is_related)
}

/// A directory or a file of the host that a unit sees, with the owners that it has on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct HostPath {
    /// ID of the share that grants it; absent: the path is one of [`PUBLIC_PATHS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Uid>,
    /// The granted path.
    pub path: String,
    /// A relative path below it; empty: all of it.
    #[serde(default)]
    pub subpath: String,
    /// Whether the unit can only read it.
    #[serde(default)]
    pub read_only: bool,
}

/// A share that was opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenedShare {
    /// Its place on the host, which only the framework can open; absent: the reply has a file descriptor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<HostPath>,
    /// Whether nobody may write to it.
    #[serde(default)]
    pub read_only: bool,
    /// Whether it is the disk of a container.
    #[serde(default)]
    pub is_volume: bool,
}

fn default_pool() -> Name {
    "default".parse().expect("it is a name")
}

/// Status of a share on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ShareStatus {
    /// Why it cannot be used, as a sentence; empty if it can.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec. The share is set up, or the reason says what an operator must do.
    #[serde(default)]
    pub observed: u64,
    /// The directory, or the file with the file system if it has a size.
    #[serde(default)]
    pub path: String,
    /// Whether the share has files in the pool on this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
}

impl Resource for ShareSpec {
    const KIND: Kind = Kind::Share;
    const OWNER: &'static str = "storage";
    const OPEN_FIELDS: &'static str = "nodes pool size_bytes volume read_only";
    type Status = ShareStatus;
    type Stats = NoStats;
    const IMMUTABLE: &'static [&'static str] = &["pool", "path", "volume"];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("POOL", "/spec/pool"),
        ("SIZE", "/spec/size_bytes"),
        ("PATH", "/spec/path"),
        ("VOLUME", "/spec/volume"),
        ("NODES", "/spec/nodes"),
        ("REASON", "/status/reason"),
    ];
    const LEAVES: &'static str = "its files stay in the pool";
    const DATA_LOSS: &'static str = "access to its files, which stay in the pool";

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        each(Kind::Pool, &mut self.pool);
    }
}
