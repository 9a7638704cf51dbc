//! Requests that concern a whole repository or schedule.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{repository::BackupKind, resource::Secret};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::Kit;

/// See [`ListSeries`](super::ListSeries).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ListSeriesRequest {
    /// The repository.
    pub name: Name,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

/// See [`ListSeries`](super::ListSeries).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListSeriesReply {
    /// Images, then shares, then systems.
    pub series: Vec<SeriesSummary>,
}

/// The backups of one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SeriesSummary {
    /// Type of the object.
    pub kind: BackupKind,
    /// Name under which requests find them.
    pub name: Name,
    /// Whether this cluster has the object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exists: bool,
    /// Sequence number of the first backup.
    pub first_sequence: u64,
}

/// See [`VerifyRepository`](super::VerifyRepository).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VerifyRepositoryRequest {
    /// The repository.
    pub name: Name,
}

/// See [`SetUpBackups`](crate::cluster::SetUpBackups).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetUpBackupsRequest {
    /// Where the backups are stored, as in a repository.
    pub location: String,
    /// Login at its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Secret>,
    /// Name of the repository. Default: `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<Name>,
    /// Name of the schedule. Default: `nightly`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Name>,
    /// Time of the day. Default: `02:30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Time zone of that time, like `Europe/Oslo`. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Backups to keep of each system. Default: `daily=7,weekly=4`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

/// See [`SetUpBackups`](crate::cluster::SetUpBackups).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SetUpBackupsReply {
    /// The repository.
    pub repository: Name,
    /// Its ID.
    pub uid: Uid,
    /// Its version. Each node reports this as `observed` when it has tried to open the repository.
    pub version: u64,
}

/// See [`RunScheduleHere`](super::RunScheduleHere).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RunScheduleRequest {
    /// The schedule.
    pub name: Name,
    /// Whether to test the new backups too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub test: bool,
}

/// See [`RewindRepository`](super::RewindRepository).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RewindRequest {
    /// The kit of the repository.
    pub kit: Kit,
    /// The time, like `2026-12-20T03:00Z`.
    pub to: String,
}

/// See [`RewindRepository`](super::RewindRepository).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct RewindReply {
    /// Number of files that get their earlier content again.
    pub restored: u64,
    /// Number of later files that are hidden.
    pub hidden: u64,
}

/// See [`Inspect`](super::Inspect).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct InspectRequest {
    /// Location of the repository.
    pub location: String,
    /// Login at its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Secret>,
    /// Its key.
    pub key: Secret,
    /// The cluster whose configuration is wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Uid>,
    /// Beginning of the latest time that the configuration may have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

/// See [`Inspect`](super::Inspect).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct InspectReply {
    /// ID that restic shows for the repository.
    pub id: String,
    /// The newest intact configuration, if one was wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<KitConfiguration>,
}

/// A backup of the configuration of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct KitConfiguration {
    /// The content, encrypted with the site key, in base64.
    pub sealed: Secret,
    /// Its sequence number.
    pub sequence: u64,
    /// Highest generation of all backups of the cluster.
    pub generation: u64,
    /// Space that the newest backups of the cluster need, at most.
    pub data_bytes: ByteSize,
}

/// See [`ListCoverage`](super::ListCoverage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CoverageReply {
    /// A row for each object and repository.
    pub rows: Vec<CoverageRow>,
}

/// The protection of some data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CoverageRow {
    /// The data, like `web`, `share/media` or `cluster/config`.
    pub name: String,
    /// The repository; empty if no schedule stores the data.
    pub repository: String,
    /// Time of the last backup in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
    /// Time of the last verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_ms: Option<u64>,
    /// Time of the last test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tested_ms: Option<u64>,
    /// The problem, or why it needs no backup; empty if it is protected.
    pub reason: String,
}
