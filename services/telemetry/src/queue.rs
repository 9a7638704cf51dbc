//! Queue of messages on disk: a ring of text files with one JSON message per line.
//!
//! Each reader has its own [`Cursor`] in the queue, so a slow reader does not delay the others. Permissions and the
//! choice of messages are not handled here.
//!
//! **Invariant**: messages for which [`Queue::append`] has succeeded survive a crash. After an error, none of its
//! messages is stored.

mod reader;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::BootInstant;
use acp_wire_model::message::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::config::Config;

pub(crate) use reader::{Cursor, read};

/// Number of files in the ring. The oldest one is deleted as a whole.
const SEGMENTS: u64 = 32;

/// Message as stored on disk. The type parameter allows writing a reference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredMessage<M = Message> {
    /// Time when the message was received, in milliseconds since 1970.
    pub(crate) taken_ms: u64,
    pub(crate) message: M,
}

/// File of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) path: PathBuf,
    /// Number of its first message.
    pub(crate) first: u64,
    /// Number after its last message.
    pub(crate) end: u64,
    /// Number of bytes that are known to be on disk.
    pub(crate) bytes: u64,
    pub(crate) newest_ms: u64,
    /// Time of its newest message, by a clock that never jumps. For files from before a restart, the time when the
    /// service started.
    touched: BootInstant,
}

/// Files that can be read, oldest first. There is always at least one.
pub(crate) type Segments = Arc<Vec<Segment>>;

/// Returns the number of the oldest stored message, and the number of the next one.
pub(crate) fn bounds(segments: &[Segment]) -> (u64, u64) {
    (segments.first().map_or(1, |first| first.first), segments.last().map_or(1, |last| last.end))
}

/// Writer of the queue.
#[derive(Debug)]
pub(crate) struct Queue {
    directory: PathBuf,
    config: Config,
    segments: Vec<Segment>,
    file: File,
    told: watch::Sender<Segments>,
}

impl Queue {
    /// Opens the queue in a directory, which is created if necessary. Removes a message that was incomplete after a
    /// crash.
    pub(crate) fn open(
        directory: &Path,
        config: Config,
        now: BootInstant,
    ) -> io::Result<(Self, watch::Receiver<Segments>)> {
        fs::create_dir_all(directory)?;
        let mut segments = list(directory, now)?;
        if segments.is_empty() {
            segments.push(segment(directory, 1, now));
        }
        let last = segments.last_mut().expect("there is one");
        let file = OpenOptions::new().create(true).append(true).read(true).open(&last.path)?;
        (last.bytes, last.end) = recover_segment(&file, last.first)?;
        sync_directory(directory)?;
        let (told, seen) = watch::channel(Arc::new(segments.clone()));
        Ok((Self { directory: directory.to_owned(), config, segments, file, told }, seen))
    }

    /// Writes messages to disk. After an error, none of them is stored.
    pub(crate) fn append(&mut self, taken_ms: u64, now: BootInstant, messages: &[Message]) -> io::Result<()> {
        let mut lines = Vec::new();
        for message in messages {
            serde_json::to_writer(&mut lines, &StoredMessage { taken_ms, message })?;
            lines.push(b'\n');
        }
        self.make_room(now)?;
        let written = self.file.write_all(&lines).and_then(|()| self.file.sync_data());
        let last = self.segments.last_mut().expect("there is one");
        if let Err(error) = written {
            self.file.set_len(last.bytes)?;
            return Err(error);
        }
        last.bytes += lines.len() as u64;
        last.end += messages.len() as u64;
        (last.newest_ms, last.touched) = (taken_ms, now);
        self.told.send_replace(Arc::new(self.segments.clone()));
        Ok(())
    }

    /// Deletes files that exceed the size or age limit, and starts a new file when the last one is full. The age does
    /// not depend on the host's wall clock: if that was a week ahead for a moment, all waiting messages would be lost.
    fn make_room(&mut self, now: BootInstant) -> io::Result<()> {
        let segment_bytes_max = self.config.queue_bytes_max / SEGMENTS;
        let last = self.segments.last().expect("there is one");
        // An operator may have deleted or emptied files to free disk space.
        let is_whole = fs::metadata(&last.path).is_ok_and(|about| about.len() >= last.bytes);
        if last.bytes >= segment_bytes_max || !is_whole {
            let next = segment(&self.directory, last.end, now);
            self.file = OpenOptions::new().create(true).append(true).read(true).open(&next.path)?;
            sync_directory(&self.directory)?;
            self.segments.push(next);
            self.segments.dedup_by_key(|segment| segment.first);
        }
        self.segments.retain(|segment| segment.path.exists());
        while let [first, _, ..] = self.segments.as_slice() {
            let bytes: u64 = self.segments.iter().map(|segment| segment.bytes).sum();
            let is_old = now.since(first.touched) > self.config.age_max();
            if bytes + segment_bytes_max <= self.config.queue_bytes_max && !is_old {
                break;
            }
            fs::remove_file(&first.path)?;
            self.segments.remove(0);
        }
        Ok(())
    }
}

fn segment(directory: &Path, first: u64, touched: BootInstant) -> Segment {
    Segment { path: directory.join(format!("{first:020}.jsonl")), first, end: first, bytes: 0, newest_ms: 0, touched }
}

/// Lists the existing files, oldest first. Each file ends where the next one begins.
fn list(directory: &Path, now: BootInstant) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let first = name.to_str().and_then(|name| name.strip_suffix(".jsonl")?.parse().ok());
        if let Some(first) = first {
            let about = entry.metadata()?;
            let changed = about.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            let newest_ms = u64::try_from(changed.as_millis()).unwrap_or(u64::MAX);
            segments.push(Segment { bytes: about.len(), newest_ms, ..segment(directory, first, now) });
        }
    }
    segments.sort_by_key(|segment| segment.first);
    let ends: Vec<u64> = segments.iter().skip(1).map(|next| next.first).collect();
    segments.iter_mut().zip(ends).for_each(|(segment, end)| segment.end = end);
    Ok(segments)
}

/// Counts the messages in the last file and truncates it after the last valid one. Returns its size and the next
/// number. A damaged message before valid ones stays in the file, and readers count it as lost.
fn recover_segment(file: &File, first: u64) -> io::Result<(u64, u64)> {
    let (mut bytes, mut number, mut line) = (0, first, Vec::new());
    let mut whole = (bytes, number);
    let mut lines = BufReader::new(file);
    while lines.read_until(b'\n', &mut line)? > 0 {
        bytes += line.len() as u64;
        number += 1;
        if line.last() == Some(&b'\n') && serde_json::from_slice::<StoredMessage<Message>>(&line).is_ok() {
            whole = (bytes, number);
        }
        line.clear();
    }
    if whole.0 < bytes {
        tracing::warn!(bytes = bytes - whole.0, "removing an incomplete message from the queue");
        file.set_len(whole.0)?;
    }
    Ok(whole)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests;
