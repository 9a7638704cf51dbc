//! Preallocates disk space for a write-ahead log.
//!
//! When a file grows, each sync must also update the file system's journal. This costs two more flushes of the disk,
//! which also delay the syncs of all other files. A file with constant size and blocks avoids this.

use std::{
    fs::File,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use crate::free_space;

/// Size of the preallocated file. SQLite starts a checkpoint after the commit that reaches 1,000 pages. Each page has a
/// header of 24 bytes.
const BYTES: u64 = 1_100 * (4_096 + 24);

/// Minimum free space that remains on the file system, as a multiple of the preallocated size.
const ROOM_LEFT: u64 = 16;

/// Block of zeros that is written at once.
static PIECE: [u8; 64 << 10] = [0; 64 << 10];

/// Preallocates the space of an empty write-ahead log. A log that is not empty stays unchanged. SQLite interprets the
/// zeros as a log without commits. If there is not enough free space, the log is used without preallocation.
pub fn reserve(log: &Path) {
    match write(log) {
        Ok(()) => {}
        Err(error) => tracing::warn!(%error, log = %log.display(), "cannot reserve space for the write-ahead log"),
    }
}

fn write(log: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(false).mode(0o600).open(log)?;
    let is_spare = log.parent().is_none_or(|directory| free_space::free_bytes(directory) >= ROOM_LEFT * BYTES);
    if file.metadata()?.len() > 0 || !is_spare {
        return Ok(());
    }
    let mut left = BYTES;
    while left > 0 {
        let piece = usize::try_from(left).map_or(PIECE.len(), |left| left.min(PIECE.len()));
        if let Err(error) = file.write_all(&PIECE[..piece]) {
            file.set_len(0)?;
            return Err(error);
        }
        left -= piece as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::{inspect_write_ahead_log, schema};

    #[test]
    fn the_wal_stays_within_its_preallocated_size_and_is_recoverable() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = directory.path().join(schema::LOG_FILE);
        let connection = schema::open_writer(schema::SYSTEM_VFS, directory.path()).expect("a new database");
        schema::begin_generation(&connection).expect("an empty log");
        let size = || std::fs::metadata(&log).expect("a log").len();
        assert_eq!(size(), BYTES);
        for file in std::fs::read_dir(directory.path()).expect("readable").flatten() {
            let mode = file.metadata().expect("there").permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{:?}", file.file_name());
        }
        let write = "INSERT INTO snapshot VALUES (?1, zeroblob(32), 1, zeroblob(32), zeroblob(9000))";
        for number in 0..1_000 {
            connection.execute(write, [number]).expect("written");
            assert_eq!(size(), BYTES, "after {number}");
        }
        // Copy the files as they would be after a process was killed.
        let copy = tempfile::tempdir().expect("a directory");
        for file in [schema::FILE, schema::LOG_FILE] {
            std::fs::copy(directory.path().join(file), copy.path().join(file)).expect("copied");
        }
        let (database, log) = (copy.path().join(schema::FILE), copy.path().join(schema::LOG_FILE));
        inspect_write_ahead_log(&database, &log).expect("nothing is damaged");
        let found = schema::open_writer(schema::SYSTEM_VFS, copy.path()).expect("the copy");
        let rows: i64 = found.query_row("SELECT count(*) FROM snapshot", [], |row| row.get(0)).expect("readable");
        assert_eq!(rows, 1_000);
    }
}
