//! `acp.backup.worker`: worker process of one repository. Only the backup service calls it.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    job::JobError,
    repository::BackupTestResult,
    resource::{Named, Secret},
    volume::Extent,
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{BackedUpState, ListFilesReply, ReadFilesReply, RewindReply};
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
    /// connected NBD socket on which the caller has requested the default disk, and a file with its changes as a JSON
    /// list of [`acp_wire_model::volume::Extent`]. Those of the other files follow. If something cannot be read or
    /// written, the last reply says so, and the process ends with status 75; there is no backup then.
    /// For a share, the only descriptor is a connection to the unit `backup-files@`.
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
    /// Restores the files of a share. The call contains a connection to the unit `backup-files@`.
    Once RestoreTree(RestoreTreeRequest) -> Empty, Internal, ["backup"];
    /// Lists a directory in the backup of a share.
    Once ListTree(TreeRequest) -> ListFilesReply, Internal, ["backup"];
    /// Tells whether a backup is that of a share whose path is a file. The request has that path.
    Once IsSingleFile(TreeRequest) -> SingleFileReply, Internal, ["backup"];
    /// Sends a file in the backup of a share, or a directory as a tar archive, like [`super::ReadFiles`].
    Upgrade ReadTree(TreeRequest) -> ReadFilesReply, Internal, ["backup"];
    /// Reads up to 100 random files of a backup.
    Once ReadSample(ReadSampleRequest) -> Empty, Internal, ["backup"];
    /// Records the result of a test in the repository.
    Once RecordTest(RecordTestRequest) -> Empty, Internal, ["backup"];
    /// Records in the repository that this node takes a system over from a backup.
    Once RecordTakeover(RecordTakeoverRequest) -> Empty, Internal, ["backup"];
    /// Limits the data that backups send per second, also a running one.
    Once SetRate(SetRateRequest) -> Empty, Internal, ["backup"];
    /// Extends the locks of all files of an immutable repository, if that is due.
    Once ExtendLocks(Empty) -> Empty, Internal, ["backup"];
    /// Does the work of [`super::RewindRepository`]. The repository need not be open.
    Once Rewind(RewindBucketRequest) -> RewindReply, Internal, ["backup"];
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
    /// Whether the worker must not write anything, not even locks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Time for which the server must lock the files, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable_s: Option<u32>,
}

/// See [`Open`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenReply {
    /// Id that restic shows for the repository.
    pub id: String,
    /// Whether this call has created it.
    #[serde(default)]
    pub is_new: bool,
    /// Free space of its file system; absent if the server does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<ByteSize>,
    /// Whether the server has refused to delete a file at the last test.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_append_only: bool,
    /// Whether it is on a disk of this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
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
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReply {
    /// Oldest first.
    pub backups: Vec<StoredBackup>,
    /// When all data was last verified, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_ms: Option<u64>,
    /// Time until which all files are locked, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked_until_ms: Option<u64>,
    /// In the last reply: the takeovers from this repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takeovers: Vec<Takeover>,
}

/// See [`RecordTakeover`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RecordTakeoverRequest {
    /// The new record.
    pub takeover: Takeover,
}

/// The record that a node has begun to take a system over from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Takeover {
    /// Id of the system.
    pub system: Uid,
    /// Version of its spec before the takeover.
    pub version: u64,
    /// The node that takes it over.
    pub node: Name,
}

/// A complete backup in a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredBackup {
    /// Id of restic's snapshot, 64 hexadecimal digits.
    pub id: String,
    /// The backed up state.
    pub state: BackedUpState,
    /// Its format; absent: 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<u64>,
    /// Size of each disk in bytes.
    pub disks: Named<ByteSize>,
    /// The node that created it.
    #[serde(default)]
    pub node: String,
    /// Effort of this backup.
    #[serde(default)]
    pub statistics: BackupEffort,
    /// Why it is incomplete, or why its time cannot be trusted, as a sentence; empty if there is no problem.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// The first files of a share that could not be read, and that it lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    /// Its damage; absent: none is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<Damage>,
    /// Its last test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<BackupTestResult>,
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
    /// Size of all its data, without empty parts of disks.
    #[serde(default)]
    pub data_bytes: ByteSize,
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
    /// The earlier backup of a share, whose unchanged files are not read again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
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
    /// Whether data that the repository has lost is sent as zeros.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub salvage: bool,
}

/// See [`Read`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadReply {
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// Data that is sent, at most.
    pub changed_bytes: ByteSize,
    /// The parts that are lost. Of more than 1,000, the last one covers all others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<Extent>,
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
    /// Number of parts; 1: everything; 0: only the files that were read last.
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

impl StoredBackup {
    /// Returns a backup without disks, about which nothing else is known.
    pub fn new(id: String, state: BackedUpState) -> Self {
        let (disks, node, statistics, warning, unreadable) = Default::default();
        Self { id, state, format: None, disks, node, statistics, warning, unreadable, damage: None, test: None }
    }

    /// Whether its time begins with this text, like `2026-12-20T03`, or is earlier. Every time fits the empty text.
    pub fn is_not_after(&self, at: &str) -> bool {
        acp_base::WallTime(self.state.taken_ms).to_string().bytes().take(at.len()).le(at.bytes())
    }
}

/// Damage of a backup.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Damage {
    /// The files of the repository that are affected, as a sentence.
    pub cause: String,
    /// When it was found, in milliseconds since 1970.
    pub found_ms: u64,
}

/// See [`RestoreTree`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RestoreTreeRequest {
    /// Id of the backup.
    pub backup: String,
    /// Whether the call fails with `AlreadyExists` if the share has files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_empty: bool,
}

/// A path in the backup of a share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TreeRequest {
    /// Id of the backup.
    pub backup: String,
    /// Absolute path in the share.
    pub path: String,
}

/// See [`IsSingleFile`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct SingleFileReply {
    /// Whether the path of the share was a file.
    pub is_file: bool,
}

/// See [`ReadSample`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadSampleRequest {
    /// Id of the backup.
    pub backup: String,
}

/// See [`RecordTest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RecordTestRequest {
    /// Id of the backup.
    pub backup: String,
    /// The result.
    pub result: BackupTestResult,
}

/// See [`SetRate`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetRateRequest {
    /// Bytes per second; 0: no limit.
    pub rate_bytes: ByteSize,
}

/// See [`Rewind`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RewindBucketRequest {
    /// The request of the user.
    pub request: super::RewindRequest,
    /// Whether the files are only counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plan: bool,
}
