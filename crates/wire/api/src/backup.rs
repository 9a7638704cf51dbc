//! `acp.backup`: repositories, the backups in them, and replicas.

mod file;
mod kit;
mod repository;
pub mod worker;

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_wire_model::{repository::BackupKind, resource::Secret};
pub use file::RestoreFileRequest;
pub use kit::Kit;
pub use repository::{
    CoverageReply, CoverageRow, InspectReply, InspectRequest, KitConfiguration, ListSeriesReply, ListSeriesRequest,
    RewindReply, RewindRequest, RunScheduleRequest, SeriesSummary, SetUpBackupsReply, SetUpBackupsRequest,
    VerifyRepositoryRequest,
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::jobs::StartedJob;

/// Step of a restore job while its new system already runs.
pub const STEP_RUNNING: &str = "fetching the disks while the system runs";

/// Returns the name of the snapshot that [`FetchBackup`] creates from the backup with this id.
///
/// # Errors
/// `InvalidArgument` if the text is no id.
pub fn fetched_snapshot(backup: &str) -> Result<Name, Failure> {
    let name = backup.get(..FETCHED_DIGITS).and_then(|digits| format!("backup-{digits}").parse().ok());
    name.ok_or_else(|| Failure::invalid("backup: give the id of a backup, as `acpctl backup list` shows it"))
}

/// Number of characters of a backup's id in the name of its snapshot.
const FETCHED_DIGITS: usize = 16;

interface! {
    /// Backups of the systems on this node. Repositories are declared objects; the backups of a system in a repository are
    /// a reported object of kind `backup`.
    "acp.backup";
    /// Backs up a system now, or share/NAME, volume/NAME, image/NAME or cluster/config. The backup is kept until you delete it, or for the given time.
    Once CreateBackup(CreateBackupRequest) -> StartedJob | crate::Empty, Operate, [], backup repository system
        => POST createBackup "/backups/{repository}/{system}/create" "backup create";
    /// Lists the complete backups of a system, in the order in which they were made.
    Once ListBackups(BackupsRequest) -> ListBackupsReply, Read, [], backup repository system
        => GET listBackups "/backups/{repository}/{system}";
    /// Restores a backup. If the system exists, its disks are restored in place, and their current state is kept as
    /// snapshot `before-revert` for a week. Otherwise, or with a new name, a system is created on this node.
    Once RestoreBackup(RestoreBackupRequest) -> StartedJob | RestorePlan, Write, [], backup repository system
        => POST restoreBackup "/backups/{repository}/{system}/restore";
    /// Fetches a backup of a system whose node has failed to this node. The data is kept for a day, and the system does
    /// not change until you take it over.
    Once FetchBackup(FetchBackupRequest) -> StartedJob | crate::Empty, Admin, [], backup repository system
        => POST fetchBackup "/backups/{repository}/{system}/fetch";
    /// Writes a text to the file that a share grants on this node. Fails with `AlreadyExists` if the file has other content.
    Once RestoreFile(RestoreFileRequest) -> crate::Empty, Internal, ["orchestrator", "node"];
    /// Deletes a backup.
    Once DeleteBackup(DeleteBackupRequest) -> crate::Empty | crate::Empty, Write, [], backup repository system
        => POST deleteBackup "/backups/{repository}/{system}/delete" "--yes backup delete";
    /// Lists everything that has backups in a repository, in the order in which it can be restored.
    Once ListSeries(ListSeriesRequest) -> ListSeriesReply, Read, [], repository name => GET listSeries "/repositories/{name}/series";
    /// Reads all data of a repository, and fails if a backup is damaged. Damaged files are repaired as far as possible, and new
    /// backups store the lost data again.
    Once VerifyRepository(VerifyRepositoryRequest) -> StartedJob | crate::Empty, Write, [], repository name
        => POST verifyRepository "/repositories/{name}/verify" "repository verify";
    /// Makes the files that a bucket with Object Lock had at some time current again, and hides later ones. No version is destroyed.
    Once RewindRepository(RewindRequest) -> RewindReply | RewindReply, Admin, [], cluster;
    /// Lists all data with its last backup, verification and test, or the reason why it has none.
    Once ListCoverage(crate::Empty) -> CoverageReply, Read, [], cluster => GET listCoverage "/coverage" "backup coverage";
    /// Does the work of a schedule for the data on this node now.
    Once RunScheduleHere(RunScheduleRequest) -> StartedJob | crate::Empty, Write, [], schedule name;
    /// Opens a repository that is not declared, and writes nothing there.
    Once Inspect(InspectRequest) -> InspectReply, Internal, ["cluster", "hub"];
    /// Lists a directory in a backup or a snapshot. A small virtual machine reads the disks, which needs libguestfs.
    Once ListFiles(FilesRequest) -> ListFilesReply, Write, [], system system => POST listFiles "/systems/{name}/files";
    /// Sends a file of a backup or a snapshot, or a directory as a tar archive, in the format of `acp-io-sparse-transfer` for changes.
    /// The mark of the end is missing if not everything could be read.
    Upgrade ReadFiles(FilesRequest) -> ReadFilesReply, Write, [], system system;
    /// Returns the socket at which a system that is being restored reads a disk of its backup.
    Once FindDiskSocket(DiskSocketRequest) -> DiskSocketReply, Internal, ["hypervisor"];
    /// Succeeds if the repositories show that no other node has taken a system over from a backup. It needs no quorum.
    Once CheckNotTakenOver(CheckNotTakenOverRequest) -> crate::Empty, Internal, ["hypervisor"];
    /// Sends the changes of a system to its replica on another node now. The first transfer creates the replica.
    Once SyncReplica(ReplicaRequest) -> StartedJob | crate::Empty, Write, [], replica target system
        => POST syncReplica "/replicas/{target}/{system}/sync" "replica sync";
    /// Deletes a replica. A schedule that includes the system creates it again.
    Once DeleteReplica(ReplicaRequest) -> crate::Empty | crate::Empty, Write, [], replica target system
        => DELETE deleteReplica "/replicas/{target}/{system}" "--yes replica delete";
}

/// See [`CreateBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateBackupRequest {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// How long to keep the backup, in milliseconds; absent: until you delete it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// Type of the object that `system` names; absent: a system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
    /// A snapshot of a container, which is stored in place of its present state. Only ACP's own jobs can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
}

/// The backups of a system in a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupsRequest {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Type of the object that `system` names; absent: a system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
}

/// See [`FetchBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FetchBackupRequest {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// Id of the backup.
    pub backup: String,
}

/// See [`ListBackups`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListBackupsReply {
    /// In the order in which they were made.
    pub backups: Vec<worker::StoredBackup>,
}

/// See [`RestoreBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreBackupRequest {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// Beginning of the backup's id or time, like `2026-12-20`; absent: the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The only disk to restore, by its name in the spec; absent: all disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// Name of a new system with the disks of the backup, and with its own MAC and IP addresses; absent: the system
    /// itself is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#as: Option<Name>,
    /// Pool for the disks of a new system; absent: the same as before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Whether to stop the system first if it runs, and start it again afterwards. Otherwise, a running system is an
    /// error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
    /// Whether to start the system. A new virtual machine starts at once, and fetches its data while it runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start: bool,
    /// Whether a copy is created without network interfaces and shares, to test the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// ID of the new system. Only ACP's own jobs can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// Type of the object that `system` names; absent: a system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
    /// Whether damaged parts of disks are restored as zeros. The result of the job lists them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub salvage: bool,
    /// Whether no data is replaced: a share must be empty on this node, and a system gets only the disks whose volumes are lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_empty: bool,
}

/// Details of the plan of [`RestoreBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestorePlan {
    /// Id of the backup.
    pub backup: String,
    /// Time of the backed up state in milliseconds since 1970.
    pub taken_ms: u64,
    /// Name of the system that is restored or created.
    pub system: Name,
    /// Whether the system is created.
    #[serde(default)]
    pub is_new: bool,
    /// All disks of the system and of the backup.
    pub disks: Vec<PlannedDisk>,
    /// The node of the system, if it has failed. This node then has to fetch the backup and take the system over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_node: Option<Name>,
    /// Data that the backup does not contain, and other warnings, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Part of a [`RestorePlan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedDisk {
    /// Name of the disk.
    pub disk: Name,
    /// Effect of the restore.
    pub action: DiskAction,
    /// Data that is fetched from the repository, at most.
    pub fetched_bytes: ByteSize,
    /// Explanation of the action, as a sentence.
    pub reason: String,
}

/// Effect of a restore on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DiskAction {
    /// The content of the disk is replaced by that of the backup.
    Restore,
    /// The disk is created with the content of the backup.
    Create,
    /// The disk stays as it is.
    Keep,
    /// The disk is only in the backup, and is not restored.
    Skip,
}

/// See [`DeleteBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteBackupRequest {
    /// The repository.
    pub repository: Name,
    /// The system.
    pub system: Name,
    /// Beginning of the backup's id or time, like `2026-12-20`. If it fits several backups, only the newest of them is
    /// deleted.
    pub at: String,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Type of the object that `system` names; absent: a system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
}

/// A replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplicaRequest {
    /// The node that stores the replica.
    pub target: Name,
    /// The system.
    pub system: Name,
}

/// A path in a backup or a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FilesRequest {
    /// The system.
    pub system: Name,
    /// The repository with the backup. Give either this or a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<Name>,
    /// Beginning of the backup's id or time, like `2026-12-20`; absent: the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
    /// Absolute path in the guest, like `/etc/nginx`.
    pub path: String,
    /// The only file system to read, like `/dev/sdb1`; absent: those that the guest's operating system mounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filesystem: Option<String>,
    /// Passphrase of encrypted disks (LUKS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Secret>,
    /// Type of the object that `system` names; absent: a system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
}

/// See [`ListFiles`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListFilesReply {
    /// The files, in the format of `ls -la`.
    pub lines: Vec<String>,
    /// Parts of the disks that were not read, as sentences.
    pub notes: Vec<String>,
}

/// See [`ReadFiles`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadFilesReply {
    /// Whether a tar archive follows. Otherwise, it is the content of a single file.
    pub is_archive: bool,
    /// Parts of the disks that were not read, as sentences.
    pub notes: Vec<String>,
}

/// See [`CheckNotTakenOver`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CheckNotTakenOverRequest {
    /// Id of the system.
    pub system: Uid,
}

/// See [`FindDiskSocket`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct DiskSocketRequest {
    /// Id of the system.
    pub system: Uid,
    /// Name of the disk in its spec.
    pub disk: Name,
}

/// See [`FindDiskSocket`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct DiskSocketReply {
    /// Path of a socket of an NBD server. It only accepts the QEMU of the system.
    pub path: String,
}

/// State of a system that a backup contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackedUpState {
    /// Id of the cluster. Several clusters can share a repository.
    pub cluster: Uid,
    /// Id of the system.
    pub system: Uid,
    /// Identity of the system, if it differs from its id. A system that is restored after its deletion has a new id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Uid>,
    /// Name of the system at that time. It is also its directory in the repository.
    pub system_name: Name,
    /// Restore point: identifies the content of the disks on every node and repository.
    pub restore_point: Uid,
    /// Position among the backups of its cluster in the repository. Unlike the time, it does not depend on a clock.
    #[serde(default)]
    pub sequence: u64,
    /// Time of the state in milliseconds since 1970.
    pub taken_ms: u64,
    /// Time at which the backup is deleted automatically, in milliseconds since 1970; absent: its schedule decides, or
    /// it is kept until somebody deletes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Name of the schedule that created it; absent: a person did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Name>,
    /// Type of the data. `system` and `system_name` describe that object.
    #[serde(default)]
    pub kind: BackupKind,
    /// Number of recoveries of the whole site before this backup.
    #[serde(default)]
    pub generation: u64,
    /// Whether the system ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_running: bool,
    /// Disks with `backup=no`, which are stored without their data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omitted_disks: Vec<Name>,
    /// The snapshot of its stack that it was made from. All containers of that backup of the stack name the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack_snapshot: Option<Name>,
    /// IDs of the images that the system needs to start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<Uid>,
    /// Whether these are the files of a share that a restore has replaced. Only its ID selects such a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_before_restore: bool,
}

impl BackedUpState {
    /// Returns the first state of a system, with all optional fields empty.
    pub const fn new(cluster: Uid, system: Uid, system_name: Name, restore_point: Uid, taken_ms: u64) -> Self {
        Self {
            cluster,
            system,
            identity: None,
            system_name,
            restore_point,
            sequence: 0,
            taken_ms,
            until_ms: None,
            schedule: None,
            stack_snapshot: None,
            kind: BackupKind::System,
            generation: 0,
            was_running: false,
            omitted_disks: Vec::new(),
            images: Vec::new(),
            is_before_restore: false,
        }
    }

    /// Returns the name of these backups within their repository, like `web` or `share/media`.
    pub fn path(&self) -> String {
        self.kind.path(&self.system_name)
    }
    /// Returns the identity of the system, by which its backups belong together.
    pub fn identity(&self) -> Uid {
        self.identity.unwrap_or(self.system)
    }
}

impl RestoreBackupRequest {
    /// Returns the request for the newest backup of a system, without any option.
    pub const fn new(repository: Name, system: Name) -> Self {
        Self {
            repository,
            system,
            at: None,
            from: None,
            disk: None,
            r#as: None,
            pool: None,
            restart: false,
            start: false,
            isolated: false,
            uid: None,
            kind: None,
            salvage: false,
            if_empty: false,
        }
    }
}
