//! Log file to which QEMU appends the console's output.
//!
//! **Invariant**: apart from QEMU, only [`Log::trim`] changes the file. Between copying and emptying it, QEMU may
//! append a few bytes, which are then in neither file. This gap is accepted, since the two processes share no lock.
//! Connected readers have received these bytes over the connection.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// File name of the log in the state directory of its system.
pub(crate) const LOG_NAME: &str = "console.log";

/// Number of bytes that are read at once.
const CHUNK_BYTES: usize = 32 << 10;

/// Log file of one console.
#[derive(Clone, Debug)]
pub(super) struct Log {
    path: PathBuf,
}

/// Result of [`Log::trim`].
#[derive(Debug)]
pub(super) struct TrimResult {
    /// Number of bytes that the log contained.
    pub bytes: u64,
    /// Bytes that had not been read yet.
    pub unread: Vec<u8>,
}

impl Log {
    /// Refers to the log in this state directory. The file may not exist yet.
    pub(super) fn new(state: &Path) -> Self {
        Self { path: state.join(LOG_NAME) }
    }

    /// Returns the size in bytes; zero if the file does not exist.
    pub(super) fn size(&self) -> io::Result<u64> {
        match fs::metadata(&self.path) {
            Ok(metadata) => Ok(metadata.len()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Reads bytes from `offset` on, at most one chunk. Returns none at the end.
    pub(super) fn read(&self, offset: u64) -> io::Result<Vec<u8>> {
        let file = File::open(&self.path)?;
        let mut chunk = vec![0; CHUNK_BYTES];
        let count = file.read_at(&mut chunk, offset)?;
        chunk.truncate(count);
        Ok(chunk)
    }

    /// Returns the stored position of the log's first byte. After a power failure, the file may be empty. Then the
    /// position is 0, and readers lose their place, but the system can start.
    pub(super) fn base(&self) -> io::Result<u64> {
        match fs::read_to_string(self.beside("base")) {
            Ok(text) => Ok(text.trim().parse().unwrap_or(0)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Stores the position of the log's first byte.
    pub(super) fn set_base(&self, base: u64) -> io::Result<()> {
        let fresh = self.beside("base.new");
        fs::write(&fresh, base.to_string())?;
        fs::rename(fresh, self.beside("base"))
    }

    /// Moves the content of the log to `console.log.1`, replacing that file, and stores the new base. Blocks the
    /// thread.
    pub(super) fn trim(&self, base: u64, read_up_to: u64) -> io::Result<TrimResult> {
        let mut log = OpenOptions::new().read(true).write(true).open(&self.path)?;
        let mut copy =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(self.beside("1.new"))?;
        let mut bytes = io::copy(&mut log, &mut copy)?;
        fs::rename(self.beside("1.new"), self.beside("1"))?;
        self.set_base(base + bytes)?;
        let appended = io::copy(&mut log, &mut copy)?;
        if appended > 0 {
            bytes += appended;
            self.set_base(base + bytes)?;
        }
        log.set_len(0)?;
        let mut unread = Vec::new();
        copy.seek(SeekFrom::Start(read_up_to))?;
        copy.read_to_end(&mut unread)?;
        copy.flush()?;
        Ok(TrimResult { bytes, unread })
    }

    fn beside(&self, extension: &str) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(".");
        name.push(extension);
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_log_is_empty() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = Log::new(folder.path());
        assert_eq!(log.size().expect("no error"), 0);
        assert_eq!(log.base().expect("no error"), 0);
    }

    #[test]
    fn trim_keeps_one_old_file_and_returns_the_unread_bytes() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = Log::new(folder.path());
        let mut writer =
            OpenOptions::new().append(true).create(true).open(folder.path().join(LOG_NAME)).expect("created");
        writer.write_all(b"0123456789").expect("written");
        let trimmed = log.trim(100, 7).expect("trimmed");
        assert_eq!((trimmed.bytes, trimmed.unread.as_slice()), (10, b"789".as_slice()));
        assert_eq!(log.base().expect("stored"), 110);
        assert_eq!(log.size().expect("it is there"), 0);
        assert_eq!(fs::read(folder.path().join("console.log.1")).expect("kept"), b"0123456789");
        writer.write_all(b"next").expect("the writer goes on at the new beginning");
        assert_eq!(log.read(0).expect("read"), b"next");
        assert_eq!(log.read(4).expect("read"), b"");
    }

    #[test]
    fn empty_base_file_after_a_power_loss_is_read_as_zero() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = Log::new(folder.path());
        fs::write(folder.path().join("console.log.base"), "").expect("written");
        assert_eq!(log.base().expect("no error"), 0);
    }
}
