//! The files of a backup. Format 1 has only backups of systems.

use acp_base::Uid;
use acp_wire_model::{Kind, Object};

use super::{ConvertedObject, object};
use crate::MigrationError;

/// Converts the system in a backup, or an object that it refers to.
///
/// # Errors
/// See [`object`].
pub fn stored_object(old: Object) -> Result<Object, MigrationError> {
    let ConvertedObject { kind, spec, runtime } = object(old.kind.name(), &old.name, old.spec)?;
    Ok(Object { kind, spec, runtime, ..old })
}

/// Converts the objects that the system refers to.
///
/// Pools and repositories are left out, because no restore creates them. So the backup of a system on a SAN can be restored.
///
/// # Errors
/// See [`object`].
pub fn references(old: Vec<Object>) -> Result<Vec<Object>, MigrationError> {
    old.into_iter().filter(|one| !matches!(one.kind, Kind::Pool | Kind::Repository)).map(stored_object).collect()
}

/// Returns the ID of the schedule that has made a backup. Later formats have the name of the schedule in this tag.
pub fn schedule(tag: &str) -> Option<Uid> {
    tag.parse().ok()
}
