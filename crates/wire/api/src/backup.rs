//! `acp.backup`: repositories and the backups in them.

pub mod worker;

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::jobs::StartedJob;

interface! {
    /// Backups of the systems on this node. Repositories are declared objects; the backups of a system in a repository are
    /// a reported object of kind `backup`.
    "acp.backup";
    /// Backs up a system now. The backup is kept until you delete it, or for the given time.
    Once CreateBackup(CreateBackupRequest) -> StartedJob, Operate, [], backup repository system
        => POST createBackup "/backups/{repository}/{system}/create" "backup create";
    /// Lists the complete backups of a system, oldest first.
    Once ListBackups(BackupsRequest) -> ListBackupsReply, Read, [], backup repository system
        => GET listBackups "/backups/{repository}/{system}";
    /// Restores a backup. If the system exists, its disks are restored in place, and their current state is kept as
    /// snapshot `before-revert` for a week. Otherwise, or with a new name, a system is created on this node.
    Once RestoreBackup(RestoreBackupRequest) -> StartedJob, Write, [], backup repository system
        => POST restoreBackup "/backups/{repository}/{system}/restore";
    /// Returns what a restore would do with each disk. Changes nothing.
    Once PlanRestore(RestoreBackupRequest) -> RestorePlan, Read, [], backup repository system
        => POST planRestore "/backups/{repository}/{system}/plan";
    /// Deletes a backup.
    Once DeleteBackup(DeleteBackupRequest) -> crate::Empty, Write, [], backup repository system
        => POST deleteBackup "/backups/{repository}/{system}/delete" "--yes backup delete";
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
}

/// See [`ListBackups`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListBackupsReply {
    /// Oldest first.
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
}

/// See [`PlanRestore`].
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
    /// Name of the system at that time. It is also its directory in the repository.
    pub system_name: Name,
    /// Restore point: identifies the content of the disks on every node and repository.
    pub restore_point: Uid,
    /// Time of the state in milliseconds since 1970.
    pub taken_ms: u64,
    /// Time at which the backup is deleted automatically, in milliseconds since 1970; absent: its schedule decides, or
    /// it is kept until somebody deletes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The schedule that created it; absent: a person did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Uid>,
}
