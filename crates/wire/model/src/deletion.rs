//! Protection against deletion, and the recycle bin.
//!
//! A deleted system remains the same record under a reserved name. Volumes are not declared, so the runtime state of
//! their pool has a small record for each one that is protected or deleted.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Default time for which the recycle bin keeps an entry, in milliseconds: seven days.
pub const KEEP_DEFAULT_MS: u64 = 7 * 24 * 3_600_000;

/// Longest time for which it can keep an entry, in milliseconds: a year.
pub const KEEP_MAX_MS: u64 = 365 * 24 * 3_600_000;

/// Beginning of the names of deleted systems. The rest is the ID.
const PREFIX: &str = "deleted-";

/// Returns the name that a system has while it is in the recycle bin.
pub fn reserved_name(system: Uid) -> Name {
    format!("{PREFIX}{}", system.simple()).parse().expect("a word and a uid are a name")
}

/// Returns whether only a system in the recycle bin can have this name.
pub fn is_reserved_name(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| rest.parse::<Uid>().is_ok())
}

/// Formats the time for which an entry is kept in its largest whole unit, like `7 days`.
pub fn keep_in_words(keep_ms: u64) -> String {
    let units = [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000)];
    let (unit, unit_ms) =
        units.into_iter().find(|(_unit, ms)| keep_ms.is_multiple_of(*ms)).unwrap_or(("second", 1_000));
    let count = keep_ms.div_ceil(unit_ms);
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// The deletion of a system or a volume that is in the recycle bin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    /// Name before the deletion.
    pub name: Name,
    /// Time of the deletion, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The user who has deleted it.
    pub by: String,
    /// Time at which it is purged, or at which its purge has begun. A later change of the settings does not affect it.
    pub until_ms: u64,
    /// Whether its data is being deleted. It cannot be undeleted then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_purging: bool,
}

/// A volume that is protected, or in the recycle bin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VolumeRecord {
    /// ID of this record.
    pub uid: Uid,
    /// The volume.
    pub volume: VolumeKey,
    /// Its deletion; absent: it is protected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Deletion>,
}

/// A volume within its pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VolumeKey {
    /// ID of its node; absent: the pool is shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Uid>,
    /// Its name.
    pub name: Name,
}

/// A change of the protection of an object, or of its place in the recycle bin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum DeletionChange {
    /// Refuses deletions from now on.
    Protect,
    /// Allows them again.
    Unprotect,
    /// Moves it to the recycle bin. If that is turned off, begins its purge.
    Trash,
    /// Begins its purge. Its node then deletes the data, and at last the record.
    Purge {
        /// The pool whose lack of space is the reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        full_pool: Option<Uid>,
        /// Whether it must be in the recycle bin already. Such a purge cannot hit an object that was undeleted meanwhile.
        is_from_bin: bool,
    },
    /// Takes it out of the recycle bin.
    Untrash {
        /// New name of a system; absent: its previous one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<Name>,
        /// Whether to give up the addresses, ports and other things that are no longer available.
        reassign: bool,
    },
    /// Removes the record of a volume whose file is gone.
    Forget,
}
