//! The mark of a state directory: a file with the number of its format. Formats 1 and 2 ignore it.

use std::{fs, io, path::Path};

use acp_base::Failure;
use acp_core_formats::one::state;
use acp_wire_model::format::Format;

/// Name of the file. `deploy/debian/preinst` knows it, too.
pub(super) const FILE: &str = "format";

/// Returns the format that a directory is marked with.
pub(super) fn read(directory: &Path) -> Result<Option<Format>, Failure> {
    let path = directory.join(FILE);
    let Some(bytes) = content(&path)? else { return Ok(None) };
    let number = str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok()).ok_or_else(|| {
        Failure::precondition(format!(
            "{} is damaged: write the format of the version that ran last into it, which is {} for this version",
            path.display(),
            Format::NEWEST
        ))
    })?;
    Format::read(number, &format_args!("the state directory {}", directory.display())).map(Some)
}

/// Marks a directory with the newest format, durably.
pub(super) fn write(directory: &Path) -> io::Result<()> {
    acp_io_state_file::replace(&directory.join(FILE), format!("{}\n", Format::NEWEST).as_bytes(), 0o600)
}

/// Deletes the mark, if there is one.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    if directory.exists() { acp_io_state_file::remove(&directory.join(FILE)) } else { Ok(()) }
}

/// Returns the format of a state directory without a mark. An empty one counts as format 2, which needs no conversion.
pub(super) fn detect(directory: &Path) -> Result<Format, Failure> {
    let assignment = content(&directory.join(state::ASSIGNMENT))?;
    Ok(state::format(assignment.as_deref(), |path| directory.join(path).exists()))
}

fn content(path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::unavailable(format!("cannot read {}: {error}", path.display()))),
    }
}
