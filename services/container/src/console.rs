//! The container's output, served like a serial port of QEMU: its output goes to the log and to the connected client,
//! whose input goes to the terminal, if there is one.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    os::{
        fd::OwnedFd,
        unix::net::{UnixListener, UnixStream},
    },
    sync::{Mutex, MutexGuard, PoisonError},
};

use rustix::net::{SendFlags, send};

use crate::{error::or_not, log::Log};

/// Number of bytes that are forwarded at once.
const CHUNK_BYTES: usize = 4096;

/// Maximum size of the log in bytes. The system's monitor (`vmm`) normally empties it long before. Output that is
/// faster, or that is written while there is no monitor, must not fill the disk with the node's own state.
const LOG_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug)]
pub(crate) struct Console {
    log: File,
    log_bytes_max: u64,
    line_end: &'static str,
    ends: Mutex<Connections>,
    /// The same output with times.
    records: Mutex<Log>,
}

#[derive(Debug, Default)]
struct Connections {
    reader: Option<UnixStream>,
    terminal: Option<OwnedFd>,
    /// Whether the program's last line has no end yet.
    is_within_line: bool,
}

impl Console {
    pub(crate) fn new(log: File, records: Log, has_terminal: bool) -> Self {
        Self {
            log,
            line_end: if has_terminal { "\r\n" } else { "\n" },
            log_bytes_max: LOG_BYTES_MAX,
            ends: Mutex::default(),
            records: Mutex::new(records),
        }
    }

    /// Serves one client after the other.
    pub(crate) fn serve(&self, listener: &UnixListener) {
        for reader in listener.incoming().flatten() {
            self.ends().reader = reader.try_clone().ok();
            self.take_typed(reader);
            self.ends().reader = None;
        }
    }

    fn take_typed(&self, mut reader: UnixStream) {
        let mut chunk = [0; CHUNK_BYTES];
        while let Ok(count @ 1..) = reader.read(&mut chunk) {
            let terminal = self.ends().terminal.as_ref().and_then(|terminal| terminal.try_clone().ok());
            if let Some(terminal) = terminal {
                // The program may have ended, so that nobody reads the input any more.
                drop(File::from(terminal).write_all(&chunk[..count]));
            }
        }
    }

    /// Sends the input to this connection of `conmon`.
    pub(crate) fn attach(&self, mut terminal: File) {
        self.ends().terminal = terminal.try_clone().ok().map(OwnedFd::from);
        // It repeats the output, and would stop the program if nobody read it.
        or_not(std::thread::Builder::new().spawn(move || io::copy(&mut terminal, &mut io::sink())));
    }

    /// Forwards the records of `conmon` until their end. Each is `TIME STREAM F TEXT`, with `P` if the line goes on.
    pub(crate) fn follow(&self, records: File) {
        let (mut records, mut record, mut text) = (BufReader::new(records), Vec::new(), Vec::new());
        while records.read_until(b'\n', &mut record).is_ok_and(|count| count > 0) {
            if let [_time, stream, tag, line] = record.splitn(4, |byte| *byte == b' ').collect::<Vec<_>>()[..] {
                let (part, is_end) = (line.strip_suffix(b"\n").unwrap_or(line), tag != b"P");
                text.extend(if is_end { line } else { part });
                self.records().add(stream == b"stderr", part, is_end);
            }
            record.clear();
            let is_idle = !records.buffer().contains(&b'\n');
            if !text.is_empty() && (text.len() >= CHUNK_BYTES || is_idle) {
                self.put(&std::mem::take(&mut text));
            }
            if is_idle {
                self.records().flush();
            }
        }
        self.records().end_lines();
        self.ends().terminal = None;
    }

    /// Returns the first line that the program has printed since the last call.
    pub(crate) fn take_first_line(&self) -> String {
        self.records().first_line.take().unwrap_or_default()
    }

    /// Writes a line from ACP itself.
    pub(crate) fn say(&self, text: &str) {
        self.records().say(text);
        let begin = if self.ends().is_within_line { self.line_end } else { "" };
        self.put(format!("{begin}[acp: {text}]{}", self.line_end).as_bytes());
    }

    /// Sends output to the client first, as QEMU does. If the client is too slow, it finds everything in the log.
    fn put(&self, bytes: &[u8]) {
        let mut ends = self.ends();
        ends.is_within_line = bytes.last().is_some_and(|last| *last != b'\n');
        if let Some(reader) = &ends.reader {
            or_not(send(reader, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL));
        }
        if self.log.metadata().is_ok_and(|log| log.len() < self.log_bytes_max) {
            // A full disk must not end the container.
            drop((&self.log).write_all(bytes));
        }
    }

    fn records(&self) -> MutexGuard<'_, Log> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ends(&self) -> MutexGuard<'_, Connections> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use rustix::fs::{MemfdFlags, OFlags, fcntl_setfl, memfd_create};

    use super::*;

    #[test]
    fn console_log_stops_at_its_limit_and_resumes_after_truncation() {
        let log = File::from(memfd_create("log", MemfdFlags::CLOEXEC).expect("a file in memory"));
        fcntl_setfl(&log, OFlags::APPEND).expect("it is appended to");
        let directory = tempfile::tempdir().expect("a directory");
        let records = Log::new(directory.path(), 1 << 20);
        let console = Console { log_bytes_max: 8, ..Console::new(log.try_clone().expect("one more"), records, true) };
        let said = || {
            let mut said = [0; 32];
            let count = log.read_at(&mut said, 0).expect("readable");
            String::from_utf8_lossy(&said[..count]).into_owned()
        };
        for _time in 0..4 {
            console.put(b"12345");
        }
        assert_eq!(said(), "1234512345");
        log.set_len(0).expect("emptied");
        console.put(b"more");
        console.say("x");
        assert_eq!(said(), "more\r\n[acp: x]\r\n", "what a program says last may have no end");
    }
}
