//! Replaces files as a whole: a temporary file, sync, rename, sync of the directory.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

/// Mode of published files: only the owner may write.
const PUBLIC: u32 = 0o644;

/// Complete new version of a file, next to the old one. It is deleted when it is dropped before [`Self::place`].
#[derive(Debug)]
pub struct Draft<'a> {
    path: &'a Path,
    aside: PathBuf,
}

impl<'a> Draft<'a> {
    /// Writes `<path>.new` with this mode, and syncs it. The remains of an interrupted attempt are deleted, never
    /// followed.
    ///
    /// # Errors
    /// Errors of the operating system. In this case, the file is unchanged.
    pub fn write(path: &'a Path, bytes: &[u8], mode: u32) -> io::Result<Self> {
        let (draft, file) = Self::create(path, bytes, mode)?;
        file.sync_all()?;
        Ok(draft)
    }

    fn create(path: &'a Path, bytes: &[u8], mode: u32) -> io::Result<(Self, File)> {
        let draft = Self { path, aside: path.with_added_extension("new") };
        delete(&draft.aside)?;
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&draft.aside)?;
        file.write_all(bytes)?;
        Ok((draft, file))
    }

    /// Replaces the file with this version. It survives a power failure once this function returns.
    ///
    /// # Errors
    /// Errors of the operating system. In this case, the file has either the old or the new content.
    pub fn place(mut self) -> io::Result<()> {
        self.rename()?;
        sync_directory(self.path)
    }

    fn rename(&mut self) -> io::Result<()> {
        fs::rename(&self.aside, self.path)?;
        self.aside.clear();
        Ok(())
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if !self.aside.as_os_str().is_empty() {
            // The next attempt deletes it otherwise.
            drop(fs::remove_file(&self.aside));
        }
    }
}

/// Replaces the content of a file durably. After an error or a power failure, it is either the old or the new one.
///
/// # Errors
/// Errors of the operating system.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    Draft::write(path, bytes, mode)?.place()
}

/// Replaces the content of a file that all users may read. Returns whether it has changed. This does not wait for the
/// disk, so it is only for files that are written again after a reboot.
///
/// # Errors
/// Errors of the operating system. In this case, the file is unchanged.
pub fn publish(path: &Path, bytes: &[u8]) -> io::Result<bool> {
    let is_new = fs::read(path).map_or(true, |found| found != bytes);
    if is_new {
        Draft::create(path, bytes, PUBLIC)?.0.rename()?;
    }
    Ok(is_new)
}

/// Deletes a file durably. A missing file is not an error.
///
/// # Errors
/// Errors of the operating system.
pub fn remove(path: &Path) -> io::Result<()> {
    delete(path)?;
    sync_directory(path)
}

/// Syncs the directory of a file, so that a power failure cannot undo that the file was renamed or deleted.
///
/// # Errors
/// Errors of the operating system.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

fn delete(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn replace_is_atomic_and_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, other) = (directory.path().join("a.key"), directory.path().join("other"));
        symlink(&other, directory.path().join("a.key.new")).expect("left by somebody else");
        replace(&path, b"one", 0o600).expect("written");
        assert!(!other.exists(), "the link was followed");
        drop(Draft::write(&path, b"two", 0o600).expect("written"));
        assert_eq!(fs::read(&path).expect("readable"), b"one", "it was not put in place");
        Draft::write(&path, b"two", 0o640).expect("written").place().expect("renamed");
        let mode = fs::metadata(&path).expect("it exists").permissions().mode();
        assert_eq!((fs::read(&path).expect("readable"), mode & 0o777), (b"two".to_vec(), 0o640));
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 1);
        remove(&path).and_then(|()| remove(&path)).expect("a missing file is not an error");
    }

    #[test]
    fn publish_reports_a_change_only_for_different_content() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("resolv.conf");
        let put = |text: &str| publish(&path, text.as_bytes()).expect("written");
        assert_eq!([put("a"), put("a"), put("b")], [true, false, true]);
        let mode = fs::metadata(&path).expect("it exists").permissions().mode();
        assert_eq!((mode & 0o777, fs::read_to_string(&path).expect("readable")), (0o644, "b".to_owned()));
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 1);
    }
}
