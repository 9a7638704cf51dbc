//! Private files, such as keys and backups, which only their owner can read.
//!
//! **Invariant**: A file is either complete and synced to disk, or does not exist. A leftover temporary file of an
//! earlier attempt is replaced, and a symbolic link in its place is never followed.

use std::{
    ffi::OsString,
    fs::{self, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use acp_io_platform::{OpenOptionsExt as _, rename_new, sync_directory};

/// Behaviour if the file already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfExists {
    /// Replace it.
    Replace,
    /// Keep it, and fail with `AlreadyExists`.
    Keep,
}

/// Writes a file with mode 0600: first to a temporary file, which is synced and then renamed.
pub(crate) fn write(path: &Path, content: &[u8], existing: IfExists) -> io::Result<()> {
    let aside = temporary_path(path);
    remove(&aside)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&aside)?;
    let placed = file.write_all(content).and_then(|()| file.sync_all()).and_then(|()| place(&aside, path, existing));
    if placed.is_err() {
        remove(&aside)?;
    }
    placed?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    sync_directory(directory)
}

/// Takes the access of other users away if standard output is a new file. Call it before a secret is printed: the shell has
/// created the file with the user's umask. A file that has content is a log, whose mode is not ours to change.
pub(crate) fn restrict_stdout() {
    #[cfg(unix)]
    {
        use std::os::fd::AsFd as _;
        let Ok(file) = io::stdout().as_fd().try_clone_to_owned().map(fs::File::from) else { return };
        if file.metadata().is_ok_and(|found| found.is_file() && found.len() == 0)
            && let Err(error) = acp_io_platform::set_mode(&file, 0o600)
        {
            crate::error::say(&format!("note: other users may be able to read the output: {error}"));
        }
    }
}

/// Returns the path of the temporary file.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".new");
    name.into()
}

fn place(aside: &Path, path: &Path, existing: IfExists) -> io::Result<()> {
    match existing {
        IfExists::Replace => fs::rename(aside, path),
        IfExists::Keep => rename_new(aside, path),
    }
}

/// Removes a file. It is no error if it does not exist.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn file_is_private_and_overwritten_only_on_request() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("lab.backup");
        fs::write(temporary_path(&path), "half").expect("written");
        write(&path, b"one", IfExists::Keep).expect("written");
        assert_eq!(
            (fs::read(&path).expect("there"), fs::metadata(&path).expect("there").mode() & 0o777),
            (b"one".to_vec(), 0o600)
        );
        let refused = write(&path, b"two", IfExists::Keep).expect_err("there is one");
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).expect("kept"), b"one");
        write(&path, b"two", IfExists::Replace).expect("replaced");
        assert_eq!(fs::read(&path).expect("there"), b"two");
        let names: Vec<_> =
            fs::read_dir(folder.path()).expect("listed").map(|entry| entry.expect("one").file_name()).collect();
        assert_eq!(names, ["lab.backup"], "nothing is left beside it");
    }
}
