//! Records that a shim writes for the framework: the running process, and how it has ended.
//!
//! Two files with `key=value` lines in the unit's directory. Each is written under a temporary name, synced and
//! renamed, so that readers always find a complete record or none. The key `version` contains the version of the
//! format. If it is missing, the version is 1.

use std::{fs, io, io::Write as _, path::Path};

/// Name of the file about the running process.
pub const PID_FILE: &str = "pid";

/// Name of the file about the end of the process.
pub const EXIT_FILE: &str = "exit";

/// Current version of the format. Newer versions are rejected.
const VERSION: u64 = 1;

/// A running process and its shim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartRecord {
    /// Process ID of the unit's main process.
    pub pid: u32,
    /// Start time of the main process, see [`crate::procfs::start_time`].
    pub start: u64,
    /// Process ID of the shim.
    pub shim_pid: u32,
    /// Start time of the shim.
    pub shim_start: u64,
    /// Boot ID for which the start times are valid.
    pub boot: String,
}

/// Result of a main process: an exit status or a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitRecord {
    /// Process ID.
    pub pid: u32,
    /// Start time of the process.
    pub start: u64,
    /// Exit status.
    pub status: Option<i32>,
    /// Signal that has killed the process.
    pub signal: Option<i32>,
}

impl StartRecord {
    /// Writes the record.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let Self { pid, start, shim_pid, shim_start, boot } = self;
        let text = format!(
            "version={VERSION}\npid={pid}\nstart={start}\nshim_pid={shim_pid}\nshim_start={shim_start}\nboot={boot}\n"
        );
        replace(&directory.join(PID_FILE), &text)
    }

    /// Reads the record; `None` if it does not exist or is invalid.
    pub fn read(directory: &Path) -> Option<Self> {
        let record = Record::read(&directory.join(PID_FILE))?;
        Some(Self {
            pid: record.number("pid")?,
            start: record.number("start")?,
            shim_pid: record.number("shim_pid")?,
            shim_start: record.number("shim_start")?,
            boot: record.text("boot")?.to_owned(),
        })
    }
}

impl ExitRecord {
    /// Writes the record.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let mut text = format!("version={VERSION}\npid={}\nstart={}\n", self.pid, self.start);
        for (key, value) in [("status", self.status), ("signal", self.signal)] {
            if let Some(value) = value {
                text.push_str(&format!("{key}={value}\n"));
            }
        }
        replace(&directory.join(EXIT_FILE), &text)
    }

    /// Reads the record; `None` if it does not exist or is invalid.
    pub fn read(directory: &Path) -> Option<Self> {
        let record = Record::read(&directory.join(EXIT_FILE))?;
        let (status, signal) = (record.number("status"), record.number("signal"));
        Some(Self { pid: record.number("pid")?, start: record.number("start")?, status, signal })
    }
}

/// Rejects records of a newer version. Call this before adopting units, because a record that cannot be read does not
/// mean that no process is running.
///
/// # Errors
/// `InvalidData` with a message for the operator.
pub fn check(directory: &Path) -> io::Result<()> {
    for path in [PID_FILE, EXIT_FILE].map(|name| directory.join(name)) {
        let found = Record::read(&path).and_then(|record| record.number::<u64>("version")).unwrap_or(1);
        if found > VERSION {
            let text = format!(
                "{} has layout {found}, but this version of ACP supports up to {VERSION}: install the newer version \
                 again",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
    }
    Ok(())
}

/// Deletes both records before another process is started.
///
/// # Errors
/// A file exists but cannot be deleted.
pub fn clear(directory: &Path) -> io::Result<()> {
    for name in [PID_FILE, EXIT_FILE] {
        match fs::remove_file(directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Writes a file under a temporary name, syncs it and renames it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let aside = path.with_extension("new");
    let mut file = fs::File::create(&aside)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&aside, path)
}

struct Record(String);

impl Record {
    fn read(path: &Path) -> Option<Self> {
        fs::read_to_string(path).ok().map(Self)
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.0.lines().filter_map(|line| line.split_once('=')).find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.text(key)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_can_be_cleared() {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        assert_eq!((StartRecord::read(directory), ExitRecord::read(directory)), (None, None));
        let started = StartRecord { pid: 7, start: 99, shim_pid: 6, shim_start: 98, boot: "b".into() };
        started.write(directory).expect("written");
        assert_eq!(StartRecord::read(directory), Some(started));
        for (status, signal) in [(Some(3), None), (None, Some(9))] {
            let ended = ExitRecord { pid: 7, start: 99, status, signal };
            ended.write(directory).expect("written");
            assert_eq!(ExitRecord::read(directory), Some(ended));
        }
        clear(directory).expect("cleared");
        assert_eq!((StartRecord::read(directory), ExitRecord::read(directory)), (None, None));
        clear(directory).expect("nothing to clear is no error");
    }

    #[test]
    fn a_record_of_a_newer_version_is_refused_by_name() {
        let directory = tempfile::tempdir().expect("a directory");
        check(directory.path()).expect("no record");
        for name in [PID_FILE, EXIT_FILE] {
            let path = directory.path().join(name);
            fs::write(&path, "pid=7\n").expect("written");
            check(directory.path()).expect("the first layout");
            fs::write(&path, "version=2\npid=7\n").expect("written");
            let error = check(directory.path()).expect_err("newer");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains(&format!("{} has layout 2", path.display())), "{error}");
            fs::remove_file(path).expect("removed");
        }
    }

    #[test]
    fn a_damaged_record_reads_as_none() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(PID_FILE), "pid=seven\n").expect("written");
        assert_eq!(StartRecord::read(directory.path()), None);
    }
}
