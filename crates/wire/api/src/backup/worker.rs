//! `acp.backup.worker`: worker process of one repository. Only the backup service calls it.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    job::JobError,
    resource::{Named, Secret},
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::BackedUpState;
use crate::Empty;

/// Maximum number of backups in one reply of [`List`].
pub const LISTED_MAX: usize = 1_000;

/// Exit status of the worker after a backup in which something could not be read or written. The same backup can succeed
/// later.
pub const EXIT_FAILED_BACKUP: i32 = 75;

interface! {
    /// Worker process of one repository. It reads disks over NBD and stores them in restic's format.
    "acp.backup.worker";
    /// Sets the location and the key of the repository, and creates the repository on request. All other methods fail
    /// until this has succeeded.
    Once Open(OpenRequest) -> OpenReply, Internal, ["backup"];
    /// Lists the complete backups, oldest first, in several replies.
    Stream List(ListRequest) -> ListReply, Internal, ["backup"];
    /// Backs up disks of a system and reports the progress. The call contains two file descriptors for each disk: a
    /// connected NBD socket, and a file with its changes as a JSON list of [`acp_wire_model::volume::Extent`]. Those of
    /// the other files follow. If something cannot be read or written, the last reply says so, and the process ends with
    /// status 75; there is no backup then.
    Stream Backup(BackupRequest) -> BackupReply, Internal, ["backup"];
    /// Sends the content of a disk, or the differences between two backups of it, in the format of `acp-io-sparse-transfer` for
    /// changes.
    Upgrade Read(ReadRequest) -> ReadReply, Internal, ["backup"];
    /// Serves a disk of a backup over NBD, read-only, until the client disconnects. The call contains the connection.
    Once ServeDisk(ServeDiskRequest) -> Empty, Internal, ["backup"];
    /// Returns a file of a backup that is no disk, such as `system.json`. The reply contains a file descriptor with its
    /// content.
    Once ReadFile(ReadFileRequest) -> Empty, Internal, ["backup"];
    /// Deletes backups. Their data stays until the next [`Prune`]. Missing backups are no error.
    Once Forget(ForgetRequest) -> Empty, Internal, ["backup"];
    /// Marks data that no backup uses, and deletes data that was marked a week ago and has not been used since.
    Once Prune(Empty) -> PruneReply, Internal, ["backup"];
    /// Reads a part of the repository and verifies it. Reports the backups that are damaged.
    Once Check(CheckRequest) -> CheckReply, Internal, ["backup"];
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    /// Location, as in the spec of the repository.
    pub location: String,
    /// Login at its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Secret>,
    /// Key of the repository, which is restic's password.
    pub key: Secret,
    /// This node, for the locks in the repository.
    pub node: Name,
    /// Id of its cluster. Another one can have a node with the same name.
    pub cluster: Uid,
    /// Whether to create the repository if its directory is empty or missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
    /// Whether the worker must not delete anything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenReply {
    /// Id that restic shows for the repository.
    pub id: String,
    /// Whether this call has created it.
    #[serde(default)]
    pub is_new: bool,
    /// Free space of its file system; absent if the server does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<ByteSize>,
}

/// See [`List`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ListRequest {
    /// Only backups of this system; absent: of all systems.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Uid>,
}

/// See [`List`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReply {
    /// Oldest first.
    pub backups: Vec<StoredBackup>,
}

/// A complete backup in a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredBackup {
    /// Id of restic's snapshot, 64 hexadecimal digits.
    pub id: String,
    /// The backed up state.
    pub state: BackedUpState,
    /// Size of each disk in bytes.
    pub disks: Named<ByteSize>,
    /// The node that created it.
    #[serde(default)]
    pub node: String,
    /// Effort of this backup.
    #[serde(default)]
    pub statistics: BackupEffort,
    /// Why its time cannot be trusted, as a sentence; empty if it can.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

/// Effort of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupEffort {
    /// Data that was read from the disks.
    pub read_bytes: ByteSize,
    /// Growth of the repository: new data, compressed.
    pub stored_bytes: ByteSize,
    /// Duration in milliseconds.
    pub duration_ms: u64,
}

/// See [`Backup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// The state to back up.
    pub state: BackedUpState,
    /// The disks, in the order of the file descriptors.
    pub disks: Vec<BackupDisk>,
    /// Other files that are stored with the disks, such as `system.json`, in the order of the file descriptors.
    pub files: Vec<Name>,
}

/// See [`Backup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BackupDisk {
    /// Name of the disk in the system's spec.
    pub name: Name,
    /// The backup that the list of changes refers to; absent: the list contains all data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

/// See [`Backup`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct BackupReply {
    /// Progress, 0 to 100.
    #[serde(default)]
    pub percent: u32,
    /// The complete backup, in the last reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<StoredBackup>,
    /// Error, in the last reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<JobError>,
}

/// See [`Read`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadRequest {
    /// Id of the backup.
    pub backup: String,
    /// Name of the disk.
    pub disk: Name,
    /// Another backup of this disk, whose content the receiver has; absent: it has an empty disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
}

/// See [`Read`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadReply {
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// Data that is sent, at most.
    pub changed_bytes: ByteSize,
}

/// See [`ServeDisk`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ServeDiskRequest {
    /// Id of the backup.
    pub backup: String,
    /// Name of the disk.
    pub disk: Name,
}

/// See [`ReadFile`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadFileRequest {
    /// Id of the backup.
    pub backup: String,
    /// Name of the file.
    pub file: Name,
}

/// See [`Forget`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// Ids of the backups.
    pub backups: Vec<String>,
}

/// See [`Prune`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct PruneReply {
    /// Space that was freed now.
    pub freed_bytes: ByteSize,
    /// Space of the data that is marked and will be freed later.
    pub marked_bytes: ByteSize,
}

/// See [`Check`]. The repository is divided into `parts` of about the same size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// Number of the part, from 0.
    pub part: u32,
    /// Number of parts; 1: everything.
    pub parts: u32,
}

/// See [`Check`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct CheckReply {
    /// Ids of the damaged backups.
    pub damaged: Vec<String>,
    /// The first errors, as sentences.
    pub errors: Vec<String>,
}
