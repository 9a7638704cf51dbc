//! A repository: storage for backups, in restic's format.

mod location;

use acp_base::{ByteSize, Name, Uid};
pub use location::{Location, S3Location, SftpLocation};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{Home, Resource, Secret},
};

/// Tag of a repository with the day on which somebody has last saved the cluster's configuration, like `2026-12-20`.
pub const CONFIGURATION_SAVED: &str = "config-saved";

/// Tag of a share, an image or a system that needs no backup.
pub const NO_BACKUP: &str = "no-backup";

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
    /// Whether ACP never deletes backups there. Then you delete them with restic, from another machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
}

impl Resource for RepositorySpec {
    const KIND: Kind = Kind::Repository;
    const OWNER: &'static str = "backup";
    type Status = RepositoryStatus;
    type Stats = RepositoryStats;
    const IMMUTABLE: &'static [&'static str] = &["location", "key"];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("STATE", "/status/state"),
        ("LOCATION", "/spec/location"),
        ("BACKUPS", "/stats/backups"),
        ("FREE", "/stats/free_bytes"),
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
}
