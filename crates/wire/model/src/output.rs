//! The log of a container. Its monitor writes the files, and the hypervisor reads them.
//!
//! Each line of a file is `TIME STREAM F TEXT`, with `P` in place of `F` if the line goes on. The time is in microseconds.

use std::ops::RangeInclusive;

use acp_base::ByteSize;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Name of the newest file. Older ones have the suffixes `.1`, `.2` and so on.
pub const FILE: &str = "output.log";

/// Number of files. A full log loses one of them at a time.
pub const FILES: u32 = 8;

/// Default size limit of a log.
pub const SIZE_DEFAULT: ByteSize = ByteSize::mib(64);

/// Valid size limits of a log.
pub const SIZES: RangeInclusive<ByteSize> = ByteSize(64 << 10)..=ByteSize(4 << 30);

/// Maximum length of a record's text in bytes, as under Docker. A longer line has several records.
pub const TEXT_BYTES_MAX: usize = 16 << 10;

/// Source of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum OutputStream {
    /// Standard output of the program, or its terminal.
    Stdout,
    /// Standard error of the program.
    Stderr,
    /// A message of ACP about the program.
    Acp,
}

impl OutputStream {
    /// Returns its name, as in JSON and in the files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
            Self::Acp => "acp",
        }
    }
}

/// A line of a container's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OutputRecord {
    /// Time in microseconds since the Unix epoch.
    pub time_us: u64,
    /// Its source.
    pub stream: OutputStream,
    /// The line without its end. Invalid UTF-8 is replaced.
    pub text: String,
    /// Whether the line goes on in the next record of this stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// Returns the line for a record in a file. `text` has no line feed.
pub fn encode(time_us: u64, stream: OutputStream, is_partial: bool, text: &[u8]) -> Vec<u8> {
    let start = format!("{time_us} {} {} ", stream.as_str(), if is_partial { 'P' } else { 'F' });
    [start.as_bytes(), text, b"\n"].concat()
}

/// Parses a line of a file, without its end. Returns `None` if it is damaged.
pub fn decode(line: &[u8]) -> Option<OutputRecord> {
    let mut parts = line.splitn(4, |byte| *byte == b' ');
    let time_us = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    let (name, streams) = (parts.next()?, [OutputStream::Stdout, OutputStream::Stderr, OutputStream::Acp]);
    let stream = streams.into_iter().find(|stream| stream.as_str().as_bytes() == name)?;
    let is_partial = parts.next()? == b"P";
    Some(OutputRecord { time_us, stream, text: String::from_utf8_lossy(parts.next()?).into_owned(), is_partial })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_written_and_a_damaged_one_is_skipped() {
        let line = encode(7, OutputStream::Stderr, true, b" a b ");
        let expected =
            OutputRecord { time_us: 7, stream: OutputStream::Stderr, text: " a b ".to_owned(), is_partial: true };
        assert_eq!(line.strip_suffix(b"\n").and_then(decode), Some(expected));
        for damaged in ["", "7 stdout", "x stdout F a", "7 other F a", "\0\0\0"] {
            assert_eq!(decode(damaged.as_bytes()), None, "{damaged}");
        }
    }
}
