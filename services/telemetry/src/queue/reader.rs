//! Reader of the queue. Each consumer has its own position.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Seek as _, SeekFrom},
};

use super::{Segment, StoredMessage, bounds};

/// Position of a reader in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// Number of the next message.
    pub(crate) next: u64,
    /// First number of the file that contains the next message, and the offset in that file. If the file has changed,
    /// the offset is found again by counting lines.
    segment: u64,
    offset: u64,
}

impl Cursor {
    /// Creates the position before the message with this number.
    pub(crate) const fn at(next: u64) -> Self {
        Self { next, segment: 0, offset: 0 }
    }
}

/// Result of a read.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// Messages with their numbers.
    pub(crate) messages: Vec<(u64, StoredMessage)>,
    /// Number of messages that were deleted from the queue before they were read.
    pub(crate) missed: u64,
}

/// Reads messages from a position on and advances it. Returns at most `count` messages and about `bytes_max` bytes,
/// from one file. Returns no messages at the end of the queue.
pub(crate) fn read(segments: &[Segment], place: &mut Cursor, count: usize, bytes_max: u64) -> io::Result<Page> {
    let mut page = Page::default();
    // After the queue was deleted, the numbers start again.
    place.next = place.next.min(bounds(segments).1);
    let Some(segment) = segments.iter().find(|segment| place.next < segment.end) else { return Ok(page) };
    if place.next < segment.first {
        page.missed = segment.first - place.next;
        *place = Cursor::at(segment.first);
    }
    let mut skipped = 0;
    if place.segment != segment.first || place.offset == 0 {
        skipped = place.next - segment.first;
        (place.segment, place.offset) = (segment.first, 0);
    }
    // The file has just been deleted by the writer, or an operator has deleted or emptied it.
    let lose_rest = |mut page: Page, place: &mut Cursor| {
        page.missed += segment.end - place.next;
        *place = Cursor::at(segment.end);
        Ok(page)
    };
    let mut file = match File::open(&segment.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return lose_rest(page, place),
        file => file?,
    };
    file.seek(SeekFrom::Start(place.offset))?;
    let (mut lines, mut line, mut bytes) = (BufReader::new(file), Vec::new(), 0);
    while place.offset < segment.bytes && page.messages.len() < count && bytes < bytes_max {
        line.clear();
        let length = lines.read_until(b'\n', &mut line)? as u64;
        if length == 0 {
            return lose_rest(page, place);
        }
        place.offset += length;
        if skipped > 0 {
            skipped -= 1;
            continue;
        }
        bytes += length;
        match serde_json::from_slice(&line) {
            Ok(stored) => page.messages.push((place.next, stored)),
            Err(error) => {
                tracing::error!(number = place.next, %error, "skipping a damaged message in the queue");
                page.missed += 1;
            }
        }
        place.next += 1;
    }
    if place.offset >= segment.bytes {
        place.next = segment.end;
    }
    Ok(page)
}
