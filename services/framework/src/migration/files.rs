//! Steps that convert the files of the daemons, except for the cluster log.

use std::{fs, io, path::Path};

use acp_base::{Failure, sentence};
use acp_core_formats::one::{
    pool::{PREPARED_DIRECTORY, PREPARED_NOTE},
    records::{self, Conversion, HYPERVISOR_BOOT, Host, UPLINKS},
    state::{self, CONVERTED, HISTORY},
};
use acp_io_supervised_process::procfs;
use acp_io_time_series::Store;

use super::tree::{self, Tree, at};

/// Converts the JSON records.
pub(super) fn convert_records(state: &Path) -> Result<(), Failure> {
    let boot_id = procfs::boot_id().map_err(failure)?;
    let last_boot = serde_json::from_slice::<String>(&read(&state.join(HYPERVISOR_BOOT))?).ok();
    let is_same_boot = last_boot.as_ref() == Some(&boot_id);
    let host = Host { boot_id: &boot_id, is_same_boot, now_ms: acp_io_daemon::wall_now().0 };
    let all = Tree::read(state, CONVERTED, &[]).map_err(failure)?;
    let files = || all.iter().filter(|(_, found)| found.is_file()).map(|(path, _)| path);
    let is_json = |path: &Path| path.extension().is_some_and(|found| found == "json");
    for relative in files().filter(|path| is_json(path)) {
        let path = state.join(relative);
        let done = match records::record(&relative.to_string_lossy(), &read(&path)?, host)? {
            Conversion::Keep => Ok(()),
            Conversion::Replace(content) => fs::write(&path, content.to_string()),
            Conversion::Delete => fs::remove_file(&path),
        };
        done.map_err(at(&path)).map_err(failure)?;
    }
    let [directory, cards, _new] = UPLINKS.map(Path::new);
    let uplinks = files()
        .filter(|path| *path == cards || path.starts_with(directory) && is_json(path))
        .map(|path| Ok((path.to_string_lossy().into_owned(), read(&state.join(path))?)));
    convert_uplinks(state, &uplinks.collect::<Result<Vec<_>, Failure>>()?, host)
}

fn convert_uplinks(state: &Path, old: &[(String, Vec<u8>)], host: Host<'_>) -> Result<(), Failure> {
    let [directory, cards, new] = UPLINKS.map(|path| state.join(path));
    if !old.is_empty() {
        let content = records::uplinks(old, host)?.to_string();
        let written = acp_io_state_file::replace(&new, content.as_bytes(), 0o600);
        written.and_then(|()| acp_io_state_file::remove(&cards)).map_err(failure)?;
    }
    tree::remove(&directory).map_err(failure)
}

/// Renames the fields of the monitor's time series.
pub(super) fn convert_history(state: &Path) -> Result<(), Failure> {
    let path = state.join(HISTORY);
    if !path.exists() {
        return Ok(());
    }
    match Store::open(&path).and_then(|store| store.rename_fields(state::history_field)) {
        // The monitor works without its history, and reports the damage.
        Err(error) if error.is_damage() => {
            tracing::warn!(error = sentence(&error), "cannot convert the history of measurements");
            Ok(())
        }
        renamed => renamed.map_err(|error| failure(io::Error::other(sentence(&error)))),
    }
}

/// Notes that the pools of this node have format 1. Their workers migrate them.
pub(super) fn note_pools(state: &Path) -> Result<(), Failure> {
    let all = Tree::read(state, &[PREPARED_DIRECTORY], &[]).map_err(failure)?;
    let mut records = all.iter().filter(|(_, found)| found.is_file()).map(|(path, _)| state.join(path));
    records.try_for_each(|path| fs::write(&path, PREPARED_NOTE).map_err(at(&path))).map_err(failure)
}

/// Returns the content of a file. A missing one is empty.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read.map_err(at(path)).map_err(failure),
    }
}

fn failure(error: io::Error) -> Failure {
    Failure::unavailable(format!("cannot convert the state from format 1: {error}; the next start tries again"))
}
