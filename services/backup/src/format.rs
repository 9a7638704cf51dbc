//! The format of a backup: converts what is older, and refuses what is newer.
//!
//! **Invariant**: a backup of a newer format is only listed. Nothing reads it, builds on it or counts it, and only an operator deletes it.

use acp_base::{Failure, Uid};
use acp_core_cdb::check_spec_keys;
use acp_core_formats::one;
use acp_core_system::schedule::ScheduleNames;
use acp_wire_api::backup::worker::StoredBackup;
use acp_wire_model::{Object, format::Format};

use crate::{
    create::{OBJECTS_FILE, SYSTEM_FILE},
    files::from_file,
    new_system::read,
    repository::Repository,
};

/// Returns the format of a backup, or fails if this version cannot read it. The worker has told format 1 by its tags.
pub(crate) fn of(backup: &StoredBackup) -> Result<Format, Failure> {
    let Some(number) = backup.format else { return Ok(Format::Two) };
    Format::read(number, &format_args!("backup {:.8} of {}", backup.id, backup.state.path()))
}

pub(crate) fn is_readable(backup: &StoredBackup) -> bool {
    of(backup).is_ok()
}

pub(crate) fn is_format_1(backup: &StoredBackup) -> bool {
    matches!(of(backup), Ok(Format::One))
}

/// Returns the schedule for which a backup counts, and whose retention applies to it.
pub(crate) fn schedule_of(backup: &StoredBackup, names: &ScheduleNames) -> Option<Uid> {
    match of(backup).ok()? {
        Format::One => one::backup::schedule(backup.state.schedule.as_ref()?.as_str()),
        Format::Two | Format::Three => names.owner(&backup.state),
    }
}

/// Reads the system in a backup.
pub(crate) async fn system(repository: &Repository, backup: &StoredBackup) -> Result<Object, Failure> {
    let format = of(backup)?;
    let stored = from_file(SYSTEM_FILE, read(repository, &backup.id, SYSTEM_FILE).await?)?;
    Ok(if format == Format::One { one::backup::stored_object(stored)? } else { stored })
}

/// Reads the objects to which the system in a backup refers.
pub(crate) async fn references(repository: &Repository, backup: &StoredBackup) -> Result<Vec<Object>, Failure> {
    let format = of(backup)?;
    let stored = from_file(OBJECTS_FILE, read(repository, &backup.id, OBJECTS_FILE).await?)?;
    Ok(if format == Format::One { one::backup::references(stored)? } else { stored })
}

/// Fails if an object in a backup has a field that this version would leave out.
pub(crate) fn check_fields(Object { kind, name, spec, .. }: &Object) -> Result<(), Failure> {
    check_spec_keys(*kind, spec).map_err(|refusal| {
        Failure::precondition(format!(
            "the backup has settings of {kind} {name} that only a newer version of ACP can restore: {}",
            refusal.message
        ))
    })
}
