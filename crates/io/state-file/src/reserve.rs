//! Reserves disk space for a full disk: operations that free space, like stopping and deleting, must still be able to
//! write their records.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

/// Reserved space per service. It is enough for more than a dozen records.
const BYTES: usize = 64 << 10;

/// Returns the path of the reserve, next to the directory. All directories of a service share it.
fn path(directory: &Path) -> PathBuf {
    directory.with_file_name("reserve")
}

/// Writes into a directory of records. If the disk is full, releases the reserved space and tries again.
///
/// # Errors
/// Errors of `write`.
pub fn with_reserve(directory: &Path, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    match write() {
        Ok(()) => {
            keep(directory);
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::StorageFull && fs::remove_file(path(directory)).is_ok() => {
            tracing::warn!(
                directory = %directory.display(),
                "the disk is full: using the reserved space to store a record"
            );
            write()
        }
        Err(error) => Err(error),
    }
}

/// Creates the reserve if it does not exist and there is enough space.
fn keep(directory: &Path) {
    let path = path(directory);
    let made = File::options()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(&path)
        .and_then(|mut file| file.write_all(&vec![0; BYTES]));
    if made.is_err_and(|error| error.kind() != io::ErrorKind::AlreadyExists) {
        drop(fs::remove_file(&path));
    }
}
