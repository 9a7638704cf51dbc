//! Log files of units, written by the shims: `<unit>.log`, and rotated files with the suffixes `.1` to `.N`.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::{
        fd::OwnedFd,
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    time::SystemTime,
};

use acp_wire_model::output;
use rustix::fs::OFlags;

/// Maximum number of bytes that are searched from the end for the last lines.
const TAIL_BYTES_MAX: u64 = 4 << 20;

/// Maximum length of a line in bytes. Longer ones are split.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Number of bytes that are read at once from a followed log.
const CHUNK_BYTES: u64 = 64 << 10;

/// Maximum number of logs of removed units. Beyond that, the oldest are deleted. So a node that starts and stops
/// systems for years keeps the latest logs.
const ORPHANS_MAX: usize = 256;

/// Returns the current file and the rotated ones that are kept, the newest first.
pub(crate) fn kept(path: &Path, count: u32) -> impl Iterator<Item = PathBuf> {
    files(path).take(usize::try_from(count).unwrap_or(usize::MAX).saturating_add(1))
}

/// Returns the same paths without a limit.
fn files(path: &Path) -> impl Iterator<Item = PathBuf> {
    let numbered = (1_u32..).map({
        let path = path.as_os_str().to_owned();
        move |number| {
            let mut path = path.clone();
            path.push(format!(".{number}"));
            PathBuf::from(path)
        }
    });
    std::iter::once(path.to_owned()).chain(numbered)
}

/// Returns the total size of a log in bytes.
pub(crate) fn size(path: &Path, count: u32) -> u64 {
    kept(path, count).filter_map(|file| fs::metadata(file).ok()).map(|file| file.len()).sum()
}

/// Opens a log for reading. The unit may own the directory, so anything else that it may have put there is rejected:
/// symbolic links, pipes, and files with other hard links.
fn open(path: &Path) -> io::Result<File> {
    let flags = i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).map_err(io::Error::other)?;
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let present = file.metadata()?;
    if !present.is_file() || present.nlink() > 1 {
        return Err(io::Error::other("it is not a regular file without other hard links"));
    }
    Ok(file)
}

/// Opens the existing files of a container's log in this directory, the newest first. One that is rotated meanwhile may
/// appear twice.
pub(crate) fn open_output(directory: &Path) -> io::Result<Vec<OwnedFd>> {
    let newest = directory.join(output::FILE);
    let opened = kept(&newest, output::FILES - 1).map(|path| open(&path).map(OwnedFd::from));
    opened.filter(|file| !file.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)).collect()
}

/// Reads a log from a line before its end, and then new lines. It continues in the next file when the log is rotated.
#[derive(Debug)]
pub(crate) struct LogReader {
    path: PathBuf,
    file: Option<File>,
    /// Start of an incomplete line.
    partial: Vec<u8>,
}

impl LogReader {
    /// Returns the last `count` lines, and a reader for the following ones.
    pub(crate) fn open(path: &Path, count: usize) -> io::Result<(Vec<String>, Self)> {
        let file = match open(path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let mut reader = Self { path: path.to_owned(), file, partial: Vec::new() };
        let bytes = reader.tail(count)?;
        let mut lines = reader.take_lines(&bytes);
        if !reader.partial.is_empty() && count > 0 {
            // An incomplete line is returned as it is. Its rest becomes a separate line.
            lines.push(text(&std::mem::take(&mut reader.partial)));
        }
        let surplus = lines.len().saturating_sub(count);
        lines.drain(..surplus);
        Ok((lines, reader))
    }

    /// Returns the bytes of at least `count` last lines, if there are as many. Leaves the file position at the end.
    fn tail(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes: Vec<u8> = Vec::new();
        let mut left = TAIL_BYTES_MAX;
        for (index, path) in files(&self.path.clone()).enumerate() {
            let mut older;
            let file = match (index, &mut self.file) {
                (0, Some(file)) => file,
                (0, None) => continue,
                _ => match open(&path) {
                    Ok(file) => {
                        older = file;
                        &mut older
                    }
                    Err(_absent) => break,
                },
            };
            let end = file.seek(SeekFrom::End(0))?;
            let from = end.saturating_sub(left);
            file.seek(SeekFrom::Start(from))?;
            let mut part = Vec::new();
            file.take(end - from).read_to_end(&mut part)?;
            left -= end - from;
            part.append(&mut bytes);
            bytes = part;
            let lines = bytes.iter().filter(|byte| **byte == b'\n').count();
            if left == 0 || lines > count {
                break;
            }
        }
        Ok(bytes)
    }

    /// Returns the new lines, which may be none. A rotated file is first read to its end.
    pub(crate) fn next(&mut self) -> io::Result<Vec<String>> {
        let mut bytes = Vec::new();
        if let Some(file) = &mut self.file {
            file.take(CHUNK_BYTES).read_to_end(&mut bytes)?;
        }
        if bytes.is_empty() && self.was_set_aside()? {
            self.file = match open(&self.path) {
                Ok(file) => Some(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => return Err(error),
            };
            if let Some(file) = &mut self.file {
                file.take(CHUNK_BYTES).read_to_end(&mut bytes)?;
            }
        }
        Ok(self.take_lines(&bytes))
    }

    /// Returns whether the path leads to a different file than the open one.
    fn was_set_aside(&self) -> io::Result<bool> {
        let Some(file) = &self.file else { return Ok(true) };
        let open = file.metadata()?;
        Ok(fs::metadata(&self.path).is_ok_and(|present| (present.dev(), present.ino()) != (open.dev(), open.ino())))
    }

    fn take_lines(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for byte in bytes {
            if *byte == b'\n' || self.partial.len() == LINE_BYTES_MAX {
                lines.push(text(&std::mem::take(&mut self.partial)));
            }
            if *byte != b'\n' {
                self.partial.push(*byte);
            }
        }
        lines
    }
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).trim_end_matches('\r').to_owned()
}

/// Deletes the oldest logs of removed units if there are too many.
pub(crate) fn prune(directory: &Path, units: &BTreeSet<String>) {
    let mut orphans: Vec<(SystemTime, PathBuf)> = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let unit = name.split_once(".log").map(|(unit, _rest)| unit);
        let is_orphan = unit.is_some_and(|unit| unit.contains('@') && !units.contains(unit));
        if let (true, Ok(modified)) = (is_orphan, entry.metadata().and_then(|file| file.modified())) {
            orphans.push((modified, entry.path()));
        }
    }
    orphans.sort_unstable();
    let surplus = orphans.len().saturating_sub(ORPHANS_MAX);
    for (_modified, path) in orphans.into_iter().take(surplus) {
        if let Err(error) = fs::remove_file(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot delete an old log");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn add(path: &Path, text: &str) {
        File::options()
            .append(true)
            .create(true)
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .expect("written");
    }

    #[test]
    fn tail_includes_lines_from_rotated_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("unit.log");
        let (lines, mut reader) = LogReader::open(&path, 10).expect("an absent log is empty");
        assert!(lines.is_empty());
        assert!(reader.next().expect("still absent").is_empty());
        add(&directory.path().join("unit.log.2"), "a\nb\n");
        add(&directory.path().join("unit.log.1"), "c\nd\n");
        add(&path, "e\nf");
        let tail = |count| LogReader::open(&path, count).expect("readable").0;
        assert_eq!(tail(10), ["a", "b", "c", "d", "e", "f"]);
        assert_eq!(tail(4), ["c", "d", "e", "f"]);
        assert_eq!(tail(1), ["f"]);
        assert!(tail(0).is_empty());
        assert_eq!(size(&path, 2), 11);
        assert_eq!(reader.next().expect("it is there now"), ["e"]);
    }

    #[test]
    fn symlinks_and_hard_links_in_place_of_a_log_are_not_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = |name: &str| directory.path().join(name);
        add(&at("secret"), "of others\n");
        std::os::unix::fs::symlink(at("secret"), at("soft.log")).expect("linked");
        fs::hard_link(at("secret"), at("hard.log")).expect("linked");
        add(&at("own.log"), "mine\n");
        std::os::unix::fs::symlink(at("secret"), at("own.log.1")).expect("linked");
        for log in ["soft.log", "hard.log"] {
            assert!(LogReader::open(&at(log), 9).is_err(), "{log}");
        }
        assert_eq!(LogReader::open(&at("own.log"), 9).expect("readable").0, ["mine"]);
    }

    #[test]
    fn log_follow_continues_after_rotation() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("unit.log");
        add(&path, "a\n");
        let (lines, mut reader) = LogReader::open(&path, 5).expect("readable");
        assert_eq!(lines, ["a"]);
        add(&path, "b\npar");
        assert_eq!(reader.next().expect("readable"), ["b"]);
        add(&path, "tial\nlast\n");
        fs::rename(&path, directory.path().join("unit.log.1")).expect("renamed");
        add(&path, "new\n");
        assert_eq!(reader.next().expect("readable"), ["partial", "last"]);
        assert_eq!(reader.next().expect("readable"), ["new"]);
        assert!(reader.next().expect("readable").is_empty());
    }

    #[test]
    fn only_logs_of_units_that_are_gone_are_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        for number in 0..ORPHANS_MAX + 3 {
            add(&directory.path().join(format!("vmm@{number}.log")), "x");
        }
        add(&directory.path().join("network.log"), "x");
        add(&directory.path().join("vmm@live.log"), "x");
        prune(directory.path(), &BTreeSet::from(["vmm@live".to_owned()]));
        let left = fs::read_dir(directory.path()).expect("readable").count();
        assert_eq!(left, ORPHANS_MAX + 2);
        assert!(directory.path().join("vmm@live.log").exists());
    }
}
