//! The number that tells the runs of a daemon apart.

use std::{fs, path::Path};

/// Returns the wall clock time in milliseconds, or the previous incarnation plus one if that is greater. The number is
/// stored in the state directory.
pub(crate) fn next(state: &Path) -> u64 {
    let path = state.join("incarnation");
    let before = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0);
    let now = crate::wall_now().0.max(before + 1);
    if let Err(error) = acp_io_state_file::publish(&path, now.to_string().as_bytes()) {
        tracing::debug!(%error, "cannot store the incarnation: there is no state directory");
    }
    now
}
