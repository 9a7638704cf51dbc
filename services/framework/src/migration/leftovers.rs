//! Work after the mark, on files that the working copy lacks. No daemon needs it in order to start, and it can be repeated.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};

use acp_core_formats::one::{catalogue, state};
use acp_io_failpoint::point;

use super::tree::{self, at};

/// Directory in the copy of the old state for the configuration files that were changed.
const CONFIGURATION: &str = "etc";

/// Converts the operator's catalogue of images, after it has saved the original in `kept`.
pub(super) fn convert_catalogue(config: &Path, kept: &Path) -> io::Result<()> {
    let path = match config.join(catalogue::FILE).canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        path => path?,
    };
    let (text, found) = (fs::read_to_string(&path)?, fs::metadata(&path)?);
    let Some(new) = catalogue::convert(&text) else { return Ok(()) };
    fs::create_dir_all(kept.join(CONFIGURATION))?;
    acp_io_state_file::replace(&kept.join(CONFIGURATION).join(catalogue::FILE), text.as_bytes(), 0o600)?;
    let draft = acp_io_state_file::Draft::write(&path, new.as_bytes(), found.mode() & 0o777)?;
    // Its URLs may contain passwords, so the operator may have given it to the storage service alone.
    std::os::unix::fs::lchown(path.with_added_extension("new"), Some(found.uid()), Some(found.gid()))?;
    draft.place()?;
    Ok(point("framework.migration.catalogue-converted")?)
}

/// Clears away the large files that no daemon would delete any more. Uploads move to `kept`. Unpacked images are a cache.
pub(super) fn clear_away(state: &Path, kept: &Path) -> io::Result<()> {
    let uploads = state.join(state::UPLOADS);
    if uploads.exists() {
        fs::rename(&uploads, kept.join(state::UPLOADS)).map_err(at(&uploads))?;
    }
    for entry in fs::read_dir(state.join(state::UNPACKED_IMAGES)).into_iter().flatten() {
        let entry = entry?;
        if state::is_unpacked_image(&entry.file_name().to_string_lossy()) {
            tree::remove(&entry.path())?;
        }
    }
    Ok(())
}
