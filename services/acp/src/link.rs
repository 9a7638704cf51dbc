//! Creates a hard link for each daemon name in the directory of the program.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

/// Links every name to the program. Existing links to it are left unchanged.
pub(crate) fn link(names: &[&str]) -> Result<(), String> {
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program's own file: {error}"))?;
    names.iter().try_for_each(|name| {
        let name = program.with_file_name(name);
        put(&program, &name).map_err(|error| format!("cannot link {}: {error}", name.display()))
    })
}

/// Replaces a link by renaming, so that the name always exists and a running daemon keeps its file.
fn put(program: &Path, name: &Path) -> io::Result<()> {
    let file = |path: &Path| fs::metadata(path).map(|data| (data.dev(), data.ino()));
    if file(name).ok() == Some(file(program)?) {
        return Ok(());
    }
    let aside = PathBuf::from(format!("{}.new", name.display()));
    // Remove the leftover of an interrupted call.
    drop(fs::remove_file(&aside));
    fs::hard_link(program, &aside)?;
    fs::rename(&aside, name)
}
