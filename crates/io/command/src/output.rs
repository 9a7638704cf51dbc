//! Output of a tool, with size limits.

use std::process::ExitStatus;

use crate::ProcessError;

/// Number of bytes that are kept from the end of the standard error, where tools report the reason of a failure. It is
/// enough for a screen of text.
pub const STDERR_BYTES_KEPT: usize = 8 << 10;

/// Maximum length of a line for a line callback. Longer lines are truncated. Progress messages have a few dozen bytes.
pub const LINE_BYTES_MAX: usize = 4 << 10;

/// Result of a tool that has ended.
#[derive(Clone, Debug)]
pub struct Output {
    /// Name of the program.
    pub program: String,
    /// Exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// End of the standard error as text, without trailing white space.
    pub stderr: String,
}

impl Output {
    /// Returns this output if the tool was successful, otherwise [`ProcessError::Failed`].
    pub fn success(self) -> Result<Self, ProcessError> {
        if self.status.success() {
            return Ok(self);
        }
        Err(ProcessError::Failed { program: self.program, status: self.status, stderr: self.stderr })
    }

    /// Returns the standard output as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// The last [`STDERR_BYTES_KEPT`] bytes of a stream.
#[derive(Debug, Default)]
pub(crate) struct Tail(Vec<u8>);

impl Tail {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        let surplus = self.0.len().saturating_sub(STDERR_BYTES_KEPT);
        self.0.drain(..surplus);
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).trim_end().to_owned()
    }
}

/// Splits a stream into lines. They end with a line feed or, for progress messages, with a carriage return.
#[derive(Debug, Default)]
pub(crate) struct Lines(Vec<u8>);

impl Lines {
    pub(crate) fn push(&mut self, bytes: &[u8], on_line: &mut impl FnMut(&str)) {
        for &byte in bytes {
            match byte {
                b'\n' | b'\r' => self.flush(on_line),
                _ if self.0.len() < LINE_BYTES_MAX => self.0.push(byte),
                _ => {}
            }
        }
    }

    pub(crate) fn flush(&mut self, on_line: &mut impl FnMut(&str)) {
        if !self.0.is_empty() {
            on_line(&String::from_utf8_lossy(&self.0));
            self.0.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_keeps_the_last_bytes() {
        let mut tail = Tail::default();
        tail.push(&[b'a'; STDERR_BYTES_KEPT]);
        tail.push(b"why\n");
        assert_eq!(tail.text().len(), STDERR_BYTES_KEPT - 1);
        assert!(tail.text().ends_with("awhy"));
    }

    #[test]
    fn lines_end_at_line_feeds_and_carriage_returns_and_are_bounded() {
        let mut seen = Vec::new();
        let mut lines = Lines::default();
        let mut on_line = |line: &str| seen.push(line.to_owned());
        lines.push(b"one\rtw", &mut on_line);
        lines.push(b"o\r\n", &mut on_line);
        lines.push(&vec![b'x'; LINE_BYTES_MAX + 5], &mut on_line);
        lines.flush(&mut on_line);
        assert_eq!(seen[..2], ["one", "two"]);
        assert_eq!(seen[2].len(), LINE_BYTES_MAX);
    }
}
