//! Requests and replies for stacks.

use std::collections::BTreeMap;

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// A compose project as its client sees it. All paths are absolute paths of the client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StackSource {
    /// The directory in which Docker Compose runs.
    pub directory: String,
    /// The compose files, in order; empty: those that Docker Compose finds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compose_files: Vec<String>,
    /// Files with variables, in place of `.env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env_files: Vec<String>,
    /// Files and directories by path. The report of [`CheckStack`](super::CheckStack) names those that are still needed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, LocalFile>,
    /// Variables of the shell.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// Profiles to enable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<String>,
    /// Services to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<String>,
    /// Whether to grant the paths, devices and capabilities that the file needs. This needs the scope `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grant: bool,
    /// Whether to accept the keys whose meaning differs from Docker's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept: bool,
    /// Whether the sources of bind mounts are copied to volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy: bool,
    /// Sizes of Docker's volumes that the client can copy: by name, or as `SERVICE:PATH` if they have none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub docker_volumes: BTreeMap<String, ByteSize>,
    /// Whether the client has copied everything that the last call has listed in `copies`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_copied: bool,
    /// Whether the stack stores this source, so that it can be edited without the client's files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep: bool,
    /// Contexts of builds, by the keys in the report.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contexts: BTreeMap<String, BuildContext>,
}

/// A file or a directory of the client. Without any field, it does not exist.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LocalFile {
    /// Content of a text file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Permissions of a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// Owner of a file, as `UID:GID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// For a directory: a text that changes with its content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Size of its content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
}

/// The context of a build.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BuildContext {
    /// A text that changes with its content.
    pub digest: String,
    /// Size of its tar archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// The upload with its tar archive. It is only needed if the report lists the context in `uploads`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<Name>,
    /// Path of the Dockerfile in the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dockerfile: Option<String>,
}

/// See [`CheckStack`](super::CheckStack).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CheckStackRequest {
    /// The stack; absent: the name that Docker Compose chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// The project.
    pub source: StackSource,
}

/// See [`UpStack`](super::UpStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpStackRequest {
    /// The stack.
    pub name: Name,
    /// The project.
    pub source: StackSource,
    /// Whether the name was not given by the user. A stack from another directory is then not replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default_name: bool,
    /// Whether an existing stack with this name is refused instead of changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// Version of the stack that `source` is based on. If the stack has another one, the call fails with `Conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// Time that each container gets to become ready, in milliseconds; absent: it follows from its health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// How a key of a compose file works in ACP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum KeyVerdict {
    /// As under Docker.
    #[default]
    Same,
    /// Differently, if the user accepts it.
    Changed,
    /// Not at all.
    Refused,
}

/// A key of a compose file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CheckedKey {
    /// Its path, like `services.web.ports.0`.
    pub path: String,
    /// How it works.
    pub verdict: KeyVerdict,
    /// The difference from Docker, or the alternative; empty if it works as under Docker.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Whether its difference was accepted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_accepted: bool,
}

/// Things that a stack lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StackNeeds {
    /// Paths that `source.files` must describe. Until then, the rest of the report is incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
    /// Contexts that `source.contexts` must describe, by key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contexts: BTreeMap<String, ContextPlace>,
    /// Keys of the contexts that must be uploaded, because their images do not exist yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uploads: Vec<String>,
    /// Paths, devices and capabilities that an admin must grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<String>,
    /// Other objects that must exist and ports that must be free, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
}

/// The place of a build's context on the client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ContextPlace {
    /// Its directory, or the URL of a Git repository.
    pub directory: String,
    /// Path of the Dockerfile, relative to it; absent: the compose file contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dockerfile: Option<String>,
}

/// Files that the client copies to a container before its program starts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StackCopy {
    /// A directory in `source.files`, or a key of `source.docker_volumes`.
    pub from: String,
    /// The container.
    pub system: Name,
    /// The directory in it.
    pub to: String,
    /// Whether the content of that directory is deleted first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces: bool,
}

/// The result of checking a compose project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StackReport {
    /// The stack; absent: files are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Name of the project under Docker.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub project: String,
    /// Directory of the project.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// Number of its services.
    pub services: u32,
    /// The worst verdict of a key.
    pub verdict: KeyVerdict,
    /// All keys.
    pub keys: Vec<CheckedKey>,
    /// Things that it lacks.
    pub needs: StackNeeds,
    /// Files to copy. If there are any, `UpStack` only starts their containers, without their programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<StackCopy>,
    /// The changes of objects, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    /// Facts to know, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A stack whose containers are started or stopped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StackRequest {
    /// The stack.
    pub name: Name,
    /// Time that each container gets to become ready, in milliseconds; absent: it follows from its health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// See [`DownStack`](super::DownStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DownStackRequest {
    /// The stack.
    pub name: Name,
    /// Whether its data is deleted too. Directories of the host stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub volumes: bool,
}

/// See [`UpdateStack`](super::UpdateStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpdateStackRequest {
    /// The stack.
    pub name: Name,
    /// Whether to return to the images and the disks from before the last update, within 7 days. It is refused after a
    /// later change of a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// Time that each container gets to become ready, in milliseconds; absent: it follows from its health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// See [`SnapshotStack`](super::SnapshotStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SnapshotStackRequest {
    /// The stack.
    pub name: Name,
    /// The snapshot.
    pub snapshot: Name,
    /// One of its containers, with the volumes that it writes to; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Name>,
    /// How long to keep it, in milliseconds; absent: until you delete it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

/// See [`RevertStack`](super::RevertStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevertStackRequest {
    /// The stack.
    pub name: Name,
    /// The snapshot.
    pub snapshot: Name,
    /// One of its containers, with the volumes that it writes to; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Name>,
}

/// See [`BackUpStack`](super::BackUpStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackUpStackRequest {
    /// The stack.
    pub name: Name,
    /// The repository.
    pub repository: Name,
    /// One of its containers, with the shares that it writes to; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Name>,
    /// How long to keep the backups, in milliseconds; absent: until you delete them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

/// See [`RestoreStack`](super::RestoreStack).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreStackRequest {
    /// The stack.
    pub name: Name,
    /// The repository.
    pub repository: Name,
    /// One of its containers, with the shares that it writes to; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Name>,
    /// Beginning of the backups' time, like `2026-12-20`; absent: the newest backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Whether to stop the stack first if it runs, and start it again afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
}
