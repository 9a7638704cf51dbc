//! Reads and writes files with keys and certificates.

use std::{
    fs,
    io::{self, Read as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use acp_io_state_file::replace;

use crate::PkiError;

/// Mode of secret files: access only for the owner.
const SECRET: u32 = 0o600;
/// Mode of public files: only the owner may write.
const PUBLIC: u32 = 0o644;
/// Maximum number of bytes that are read. A key has 240 bytes, a certificate 800.
const BYTES_MAX: u64 = 64 * 1024;

fn failed<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> PkiError + 'a {
    move |source| PkiError::File { doing, path: path.to_owned(), source }
}

/// Reads a secret file; `None` if it does not exist. Fails if other users can read it.
pub(crate) fn read_secret(path: &Path) -> Result<Option<String>, PkiError> {
    let Some(file) = open(path)? else { return Ok(None) };
    let mode = file.metadata().map_err(failed("read", path))?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(PkiError::Exposed { path: path.to_owned(), mode });
    }
    text(file, path).map(Some)
}

/// Reads a public file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<String>, PkiError> {
    open(path)?.map(|file| text(file, path)).transpose()
}

fn open(path: &Path) -> Result<Option<fs::File>, PkiError> {
    match fs::File::open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}

fn text(file: fs::File, path: &Path) -> Result<String, PkiError> {
    let mut text = String::new();
    file.take(BYTES_MAX).read_to_string(&mut text).map_err(failed("read", path))?;
    Ok(text)
}

/// Writes a secret file. Other users cannot read it at any time.
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), PkiError> {
    replace(path, text.as_bytes(), SECRET).map_err(failed("write", path))
}

/// Writes a public file.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    replace(path, text.as_bytes(), PUBLIC).map_err(failed("write", path))
}

/// Syncs a directory, so that deleted files stay deleted after a power failure.
pub(crate) fn synchronise(dir: &Path) -> Result<(), PkiError> {
    fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed("synchronise", dir))
}
