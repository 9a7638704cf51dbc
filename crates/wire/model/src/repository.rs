//! A repository: storage for backups, in restic's format.

mod location;

use acp_base::{ByteSize, Name, Uid};
pub use location::{Location, S3Location, SftpLocation};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{BoundedU32, Home, Resource, Secret},
};

/// Tag of a repository whose kit somebody has exported since its location, login or key last changed.
pub const KIT_EXPORTED: &str = "kit-exported";
/// Tag of a node that was lost with its site and is not recovered yet. The value is its former name.
pub const LOST_SITE: &str = "lost-site";
/// Tag of such a node, with the repository and the sequence number of the restored configuration, like `far/14`.
pub const LOST_AFTER: &str = "lost-after";
/// Number of epochs in a generation. Each recovery of the site begins a generation.
pub const GENERATION_EPOCHS: u64 = 1_000;
/// Name of the backups of the cluster's configuration.
pub const CONFIGURATION: &str = "config";

/// Tag of a share, an image or a system that needs no backup.
pub const NO_BACKUP: &str = "no-backup";

/// Tag of a share that a recovery could not fill. Its guests do not start while its path is missing, or while a share in a pool
/// has the tag for their node ([`crate::share::ShareLoss`]).
pub const MUST_EXIST: &str = "must-exist";

/// Tag of a restored system that had two copies, until it has them again.
pub const LOST_COPY: &str = "lost-copy";

/// Tag of a restored system whose pools were too full for its reservations. The value lists these disks, with commas between them.
pub const LOST_RESERVE: &str = "lost-reserve";

/// Returns the patch that gives a restored system its second copy again.
pub fn second_copy_patch() -> serde_json::Value {
    serde_json::json!({ "copies": 2, crate::notes::NOTES: { "tags": { LOST_COPY: null } } })
}

/// Tag of a share whose path a recovery has filled. Its value has the IDs of the node and of the backup.
pub const RESTORED: &str = "restored";

/// Time by which a backup or a replica may be ahead of a clock before its time counts as wrong.
pub const CLOCK_TOLERANCE_MS: u64 = 300_000;

/// Spec of a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RepositorySpec {
    /// Where the backups are stored: a directory like `/srv/backup`, `nfs:SERVER:/PATH`, `sftp:USER@SERVER/PATH`,
    /// `s3:https://SERVER/BUCKET/PATH`, or `rest:https://SERVER/PATH` for restic's REST server.
    pub location: String,
    /// Login at the server. For `sftp`: the password or a private key. For `s3`: `ACCESS_KEY:SECRET_KEY`. For `rest`:
    /// `USER:PASSWORD`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Secret>,
    /// Key of the repository, which is also its password for restic. Default: a random key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// The nodes whose systems can be backed up there. Default: every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// Whether the server must refuse to delete backups, which ACP tests daily. Only a `rest` server can. You delete old
    /// backups with restic, from another machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// Time for which nobody can destroy a backup, for example `30d`. It needs an `s3` bucket with Object Lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable_s: Option<BoundedU32<60, 315_360_000>>,
    /// Limit for the data that all nodes together send per second, at least 64 KiB. Restores are not limited. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_bytes: Option<ByteSize>,
    /// Hours in UTC in which that limit applies, like `07:00-19:00`. Default: always.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_hours: Option<String>,
    /// Whether ACP only restores from it, and writes nothing there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// IDs of other clusters whose backups count as this cluster's, also for the retention.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopt: Vec<Uid>,
}

impl Resource for RepositorySpec {
    const KIND: Kind = Kind::Repository;
    const OWNER: &'static str = "backup";
    type Status = RepositoryStatus;
    type Stats = RepositoryStats;

    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("STATE", "/status/state"),
        ("LOCATION", "/spec/location"),
        ("BACKUPS", "/stats/backups"),
        ("FREE", "/stats/free_bytes"),
        ("PROTECTION", "/status/protection"),
        ("NODES", "/spec/nodes"),
        ("REASON", "/status/reason"),
    ];
    const LEAVES: &'static str = "its backups stay, and can be read with its key";
    const SECRETS: &'static [&'static str] = &["key", "login"];
    const SERVER_SET: &'static [&'static str] = &["key"];
    const DATA_LOSS: &'static str = "its key, without which nobody can read its backups";

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }
}

/// State of a repository on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum RepositoryState {
    /// The node can use it.
    Ready,
    /// The node cannot use it; the reason says why.
    #[default]
    Failed,
}

/// Status of a repository on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RepositoryStatus {
    /// State of the repository.
    pub state: RepositoryState,
    /// The problem, as a sentence; empty if there is none.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
    /// ID that restic shows for it; empty if this node has never opened it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Result of the last test: `deletable`, `append-only`, or `locked until` and a date.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub protection: String,
    /// Whether it is on a disk of this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
    /// Whether the cluster was recovered elsewhere, and has stored backups there since. This site then deletes none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_superseded: bool,
}

/// Measurements of a repository.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RepositoryStats {
    /// Free space of its file system in bytes; absent for `sftp`, `s3` and `rest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Number of complete backups.
    pub backups: u32,
    /// When this node last sent data under the limit of the bandwidth, in milliseconds since 1970; absent: it is idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sending_ms: Option<u64>,
}

/// Status of the backups of a system in a repository. The object's name is `<repository>/<system>`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupStatus {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// Id of the system.
    pub system_uid: Uid,
    /// Id of the other cluster that has made these backups; absent: this cluster has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Uid>,
    /// Name of the system in the backups, if they are listed under its id because the name is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_name: Option<Name>,
    /// Sequence number of the backup that was made last.
    #[serde(default)]
    pub sequence: u64,
    /// Number of complete backups.
    pub backups: u32,
    /// Time of the backup that was made last, in milliseconds since 1970; absent: there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
    /// Data that the newest backup has read from the disks.
    pub read_bytes: ByteSize,
    /// Growth of the repository by the newest backup.
    pub stored_bytes: ByteSize,
    /// Number of backups with damaged data.
    #[serde(default)]
    pub damaged: u32,
    /// Why the last attempt failed, as a sentence; empty if it was successful.
    #[serde(default)]
    pub reason: String,
    /// Type of the data. `system` and `system_uid` describe that object.
    #[serde(default)]
    pub kind: BackupKind,
    /// Whether the system ran at its last backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_running: bool,
    /// Number of attempts in a row that have failed.
    #[serde(default)]
    pub failures: u32,
    /// The first files that the last backup could not read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    /// When all data of the repository was last verified, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_ms: Option<u64>,
    /// The last test of one of these backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<BackupTestResult>,
}

/// Result of a test of a backup.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupTestResult {
    /// Time of the test in milliseconds since 1970.
    pub tested_ms: u64,
    /// Why it has failed; empty if it has passed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// Type of the data in a backup, in the order in which it is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum BackupKind {
    /// The configuration of the cluster, with its users and secrets.
    Cluster,
    /// The file of an image.
    Image,
    /// The files of a share.
    Share,
    /// The settings and the disks of a system.
    #[default]
    System,
    /// The content of a volume that no system has.
    Volume,
}

impl BackupKind {
    /// Returns its name in JSON and in the names of backups.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Image => "image",
            Self::Share => "share",
            Self::System => "system",
            Self::Volume => "volume",
        }
    }

    /// Returns the kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Cluster, Self::Image, Self::Share, Self::System, Self::Volume]
            .into_iter()
            .find(|kind| kind.name() == name)
    }

    /// Returns the kind of the object whose data it is.
    pub const fn object_kind(self) -> Option<Kind> {
        match self {
            Self::Cluster => None,
            Self::Image => Some(Kind::Image),
            Self::Share => Some(Kind::Share),
            Self::System => Some(Kind::System),
            Self::Volume => Some(Kind::Volume),
        }
    }

    /// Returns the name of the backups of an object within their repository, like `web` or `share/media`.
    pub fn path(self, name: impl std::fmt::Display) -> String {
        if self == Self::System { name.to_string() } else { format!("{}/{name}", self.name()) }
    }
}

/// Returns the identity of the backups of the files that one node has in a share. In a shared pool, it is the share's ID.
pub const fn share_identity(share: Uid, node: Uid) -> Uid {
    Uid::from_u128(share.as_u128() ^ node.as_u128().rotate_left(48))
}
