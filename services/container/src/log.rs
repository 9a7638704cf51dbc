//! Writes the log of the container, in the format of [`acp_wire_model::output`].

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use acp_wire_model::output::{self, FILE, FILES, OutputStream, TEXT_BYTES_MAX};
use rustix::fs::OFlags;

use crate::error::or_not;

/// The files of a log.
#[derive(Debug)]
pub(crate) struct Log {
    directory: PathBuf,
    file_bytes_max: u64,
    /// The newest file and its size. It is opened again after an error.
    file: Option<(File, u64)>,
    /// Starts of the lines that have no end yet, of standard output and standard error.
    open_lines: [Vec<u8>; 2],
    /// Records that are not written yet.
    pending: Vec<u8>,
    /// First line since it was last taken.
    pub(crate) first_line: Option<String>,
}

impl Log {
    pub(crate) fn new(directory: &Path, bytes_max: u64) -> Self {
        let (directory, file_bytes_max) = (directory.to_owned(), bytes_max / u64::from(FILES));
        Self {
            directory,
            file_bytes_max,
            file: None,
            open_lines: Default::default(),
            pending: Vec::new(),
            first_line: None,
        }
    }

    /// Adds a part of a line of the program, without a line feed.
    pub(crate) fn add(&mut self, is_error: bool, part: &[u8], is_end: bool) {
        let stream = if is_error { OutputStream::Stderr } else { OutputStream::Stdout };
        let mut line = std::mem::take(&mut self.open_lines[usize::from(is_error)]);
        line.extend(part);
        while line.len() > TEXT_BYTES_MAX {
            // A character must not be split, and has at most four bytes.
            let is_start = |at: &usize| line[*at] & 0xc0 != 0x80;
            let rest = line.split_off((TEXT_BYTES_MAX - 3..=TEXT_BYTES_MAX).rfind(is_start).unwrap_or(TEXT_BYTES_MAX));
            self.record(stream, true, &std::mem::replace(&mut line, rest));
        }
        if is_end {
            self.first_line.get_or_insert_with(|| String::from_utf8_lossy(&line).into_owned());
            self.record(stream, false, &line);
        } else {
            self.open_lines[usize::from(is_error)] = line;
        }
    }

    /// Ends the lines that the program has left open.
    pub(crate) fn end_lines(&mut self) {
        for is_error in [false, true] {
            if !self.open_lines[usize::from(is_error)].is_empty() {
                self.add(is_error, b"", true);
            }
        }
        self.flush();
    }

    /// Writes a message of ACP.
    pub(crate) fn say(&mut self, text: &str) {
        let text = text.replace('\n', " ");
        self.record(OutputStream::Acp, false, &text.as_bytes()[..text.len().min(TEXT_BYTES_MAX)]);
        self.flush();
    }

    fn record(&mut self, stream: OutputStream, is_partial: bool, text: &[u8]) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.pending.extend(output::encode(
            u64::try_from(now.as_micros()).unwrap_or(u64::MAX),
            stream,
            is_partial,
            text,
        ));
        if self.pending.len() as u64 >= (self.file_bytes_max / 8).min(TEXT_BYTES_MAX as u64) {
            self.flush();
        }
    }

    /// Writes the pending records. They are lost if that fails, because a full disk must not stop the program.
    pub(crate) fn flush(&mut self) {
        let records = std::mem::take(&mut self.pending);
        if !records.is_empty() {
            self.file = self.write(&records).ok();
        }
    }

    fn write(&mut self, records: &[u8]) -> io::Result<(File, u64)> {
        let (mut file, mut size) = self.file.take().map_or_else(|| self.open(), Ok)?;
        if size > 0 && size + records.len() as u64 > self.file_bytes_max {
            // The older files need not exist.
            (2..FILES).rev().for_each(|number| or_not(fs::rename(self.path(number - 1), self.path(number))));
            fs::rename(self.path(0), self.path(1))?;
            (file, size) = self.open()?;
        }
        file.write_all(records).map(|()| (file, size + records.len() as u64))
    }

    fn open(&self) -> io::Result<(File, u64)> {
        let (mut options, flags) = (File::options(), OFlags::NOFOLLOW.bits().cast_signed());
        let mut file =
            options.read(true).append(true).create(true).mode(0o600).custom_flags(flags).open(self.path(0))?;
        let (size, mut last) = (file.metadata()?.len(), *b"\n");
        file.read_at(&mut last, size.saturating_sub(1))?;
        // A crash or a full disk may have cut off the last record.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok((file, size))
    }

    fn path(&self, number: u32) -> PathBuf {
        self.directory.join(if number == 0 { FILE.to_owned() } else { format!("{FILE}.{number}") })
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::output::OutputRecord;

    use super::*;

    fn records(log: &Log) -> Vec<OutputRecord> {
        let bytes: Vec<u8> =
            (0..FILES).rev().flat_map(|number| fs::read(log.path(number)).unwrap_or_default()).collect();
        bytes.split(|byte| *byte == b'\n').filter_map(output::decode).collect()
    }

    #[test]
    fn parts_are_joined_per_stream_and_long_lines_are_split_between_characters() {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut log, long) = (Log::new(directory.path(), 8 << 20), format!("x{}", "ä".repeat(TEXT_BYTES_MAX / 2)));
        log.add(false, b"a", false);
        log.add(true, b"b", true);
        log.add(false, b"c", true);
        log.add(false, long.as_bytes(), false);
        log.end_lines();
        let found: Vec<_> =
            records(&log).into_iter().map(|record| (record.stream.as_str(), record.text, record.is_partial)).collect();
        let (start, end) = long.split_at(TEXT_BYTES_MAX - 1);
        let expected =
            [("stderr", "b", false), ("stdout", "ac", false), ("stdout", start, true), ("stdout", end, false)];
        assert_eq!(found, expected.map(|(stream, text, is_partial)| (stream, text.to_owned(), is_partial)));
    }

    #[test]
    fn a_full_log_keeps_its_newest_lines_within_the_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut log = Log::new(directory.path(), 64 << 10);
        (0..10_000).for_each(|number| log.add(false, number.to_string().as_bytes(), true));
        log.flush();
        let size: u64 = fs::read_dir(directory.path())
            .expect("listed")
            .flatten()
            .flat_map(|file| file.metadata())
            .map(|file| file.len())
            .sum();
        assert!((48 << 10..=64 << 10).contains(&size), "{size}");
        let kept: Vec<usize> = records(&log).iter().flat_map(|record| record.text.parse()).collect();
        assert_eq!(kept, Vec::from_iter(10_000 - kept.len()..10_000));
    }
}
