//! Sends the log of a container. It only reads files, so a slow caller never blocks the program.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _},
    ops::RangeInclusive,
    os::unix::fs::MetadataExt as _,
    time::Duration,
};

use acp_base::{Failure, Uid};
use acp_io_daemon::{Context, Sink, wall_now};
use acp_io_rpc::Backoff;
use acp_wire_api::{
    cluster::{Get, GetRequest},
    framework::{OpenOutput, UnitRequest},
    hypervisor::{ReadOutput, ReadOutputReply, ReadOutputRequest},
};
use acp_wire_model::{
    Kind, Object,
    output::{self, OutputRecord},
    system::{PowerIntent, SystemState, SystemStatus},
};

use crate::names::{CONTAINER, unit_name};

/// Bytes of the files from which one reply is made. Its JSON then fits into a message.
const BATCH_BYTES: usize = 64 << 10;

/// Maximum length of a line in the files: the text and the fields before it.
const LINE_BYTES_MAX: u64 = output::TEXT_BYTES_MAX as u64 + 64;

/// First and longest pause before a followed log is read again.
const FOLLOW_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// Sends the requested records. Following ends when the container is off.
pub(crate) async fn send(
    context: Context,
    request: ReadOutputRequest,
    sink: Sink<ReadOutput>,
) -> Result<ReadOutputReply, Failure> {
    let ReadOutputRequest { name, since_us, until_us, tail, follow } = request;
    let find = || GetRequest { local: Some(true), ..GetRequest::named(Kind::System, &name) };
    let system = context.client.service("cluster").call::<Get>(find()).await?.object;
    if system.spec["type"] != "container" {
        return Err(Failure::precondition(format!(
            "system {name} is a virtual machine; to read its console: acpctl logs {name}"
        )));
    }
    let (files, times) = (open(&context, system.uid).await?, since_us.unwrap_or(0)..=until_us.unwrap_or(u64::MAX));
    let mut cursor = blocking(move || Cursor::new(files, times, tail)).await?;
    let (mut pause, mut is_last, mut is_marked) = (Backoff::new(FOLLOW_PAUSES.0, FOLLOW_PAUSES.1), !follow, false);
    loop {
        let (back, batch) = blocking(move || cursor.next_batch().map(|batch| (cursor, batch))).await?;
        cursor = back;
        match batch {
            Some(records) if records.is_empty() => {}
            Some(records) => {
                sink.send(ReadOutputReply { records }).await?;
                pause.reset();
            }
            None if is_last => return Ok(ReadOutputReply::default()),
            None => {
                if !std::mem::replace(&mut is_marked, true) {
                    sink.send(ReadOutputReply::default()).await?;
                }
                pause.wait().await;
                let now = context.client.service("cluster").call::<Get>(find()).await;
                is_last = until_us.is_some_and(|until| until / 1000 < wall_now().0)
                    || has_ended(&system, now.map(|reply| reply.object));
                cursor.add_newer(open(&context, system.uid).await?).map_err(|error| unreadable(&error))?;
            }
        }
    }
}

/// Returns whether a container will write no more on this node.
fn has_ended(before: &Object, now: Result<Object, Failure>) -> bool {
    let is_off = |status: SystemStatus| {
        status.state == SystemState::Failed
            || (status.state == SystemState::Stopped && status.intent == PowerIntent::Off)
    };
    match now {
        Ok(now) => {
            now.uid != before.uid || now.spec["node"] != before.spec["node"] || now.status_as().is_some_and(is_off)
        }
        Err(failure) => failure.code == acp_base::Code::NotFound,
    }
}

async fn open(context: &Context, system: Uid) -> Result<Vec<File>, Failure> {
    let request = UnitRequest { name: unit_name(CONTAINER, system) };
    let (_empty, files) = context.client.service("framework").call_fds::<OpenOutput>(request, Vec::new()).await?;
    Ok(files.into_iter().map(File::from).collect())
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
        .and_then(|result| result)
        .map_err(|error| unreadable(&error))
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::internal(format!("cannot read the container's log: {error}"))
}

/// Position in a log.
#[derive(Debug)]
struct Cursor {
    /// The files that are not finished, the oldest first. The newest one always stays, because it may grow.
    files: VecDeque<BufReader<File>>,
    /// Start of a line whose end is not written yet.
    line: Vec<u8>,
    times: RangeInclusive<u64>,
    /// Number of matching records before the requested tail.
    skipped: usize,
}

impl Cursor {
    /// `files` has the newest one first.
    fn new(files: Vec<File>, times: RangeInclusive<u64>, tail: Option<u32>) -> io::Result<Self> {
        let mut cursor = Self { files: VecDeque::new(), line: Vec::new(), times, skipped: 0 };
        cursor.add_newer(files)?;
        let Some(tail) = tail.and_then(|tail| usize::try_from(tail).ok()) else { return Ok(cursor) };
        let (mut older, mut count) = (std::mem::take(&mut cursor.files), 0);
        while let Some(mut file) = older.pop_back() {
            let mut counter = Self::new(vec![file.get_ref().try_clone()?], cursor.times.clone(), None)?;
            while let Some(records) = counter.next_batch()? {
                count += records.len();
            }
            file.rewind()?;
            cursor.files.push_front(file);
            if count >= tail {
                break;
            }
        }
        cursor.skipped = count.saturating_sub(tail);
        Ok(cursor)
    }

    /// Appends those of the files that have been created since the last call. `files` has the newest one first.
    fn add_newer(&mut self, files: Vec<File>) -> io::Result<()> {
        let inode = |file: &File| file.metadata().map(|found| found.ino());
        let known = self.files.back().map(|file| inode(file.get_ref())).transpose()?;
        let mut all = files.into_iter().map(|file| Ok((inode(&file)?, file))).collect::<io::Result<Vec<_>>>()?;
        all.dedup_by_key(|(inode, _file)| *inode);
        all.truncate(all.iter().position(|(inode, _file)| Some(*inode) == known).unwrap_or(all.len()));
        self.files.extend(all.into_iter().rev().map(|(_inode, file)| BufReader::new(file)));
        Ok(())
    }

    /// Returns the matching records of the next part, or `None` at the end.
    fn next_batch(&mut self) -> io::Result<Option<Vec<OutputRecord>>> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(file) = self.files.front_mut().filter(|_| bytes < BATCH_BYTES) {
            let count = file.take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line)?;
            bytes += count;
            if let Some(line) = self.line.strip_suffix(b"\n") {
                match output::decode(line).filter(|record| self.times.contains(&record.time_us)) {
                    Some(_before_tail) if self.skipped > 0 => self.skipped -= 1,
                    record => records.extend(record),
                }
            } else if count == 0 && self.files.len() == 1 {
                break;
            } else if count == 0 {
                self.files.pop_front();
            } else if (self.line.len() as u64) < LINE_BYTES_MAX {
                continue;
            }
            self.line.clear();
        }
        Ok((bytes > 0).then_some(records))
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write as _, path::Path};

    use acp_wire_model::output::OutputStream;

    use super::*;

    fn append(path: &Path, bytes: &[u8]) {
        File::options()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(bytes))
            .expect("written");
    }

    fn lines(times: RangeInclusive<u64>) -> Vec<u8> {
        times.flat_map(|time| output::encode(time, OutputStream::Stdout, false, b"text")).collect()
    }

    fn rest(cursor: &mut Cursor) -> Vec<u64> {
        std::iter::from_fn(|| cursor.next_batch().expect("readable")).flatten().map(|record| record.time_us).collect()
    }

    #[test]
    fn times_and_tail_select_records_across_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let paths = ["new", "old"].map(|name| directory.path().join(name));
        append(&paths[1], &[lines(1..=3), vec![b'x'; 1 << 20], b"\n4 stdout F cut off".to_vec()].concat());
        append(&paths[0], &lines(5..=6));
        let read = |times, tail| {
            let files = [0, 0, 1].map(|index| File::open(&paths[index]).expect("it exists"));
            rest(&mut Cursor::new(files.into(), times, tail).expect("readable"))
        };
        assert_eq!(read(0..=9, None), [1, 2, 3, 5, 6]);
        assert_eq!(read(0..=9, Some(3)), [3, 5, 6]);
        assert_eq!(read(2..=5, Some(9)), [2, 3, 5]);
        assert_eq!(read(0..=2, Some(1)), [2]);
        assert_eq!(read(0..=9, Some(0)), [0; 0]);
    }

    #[test]
    fn following_loses_nothing_at_a_rotation_or_within_a_line() {
        let directory = tempfile::tempdir().expect("a directory");
        let [new, old] = ["new", "old"].map(|name| directory.path().join(name));
        append(&new, b"1 stdout F a\n2 std");
        let mut cursor = Cursor::new(vec![File::open(&new).expect("it exists")], 0..=9, None).expect("readable");
        assert_eq!(rest(&mut cursor), [1]);
        append(&new, b"out F b\n");
        fs::rename(&new, &old).expect("renamed");
        append(&new, &lines(3..=3));
        cursor.add_newer([new, old].map(|path| File::open(path).expect("it exists")).into()).expect("readable");
        assert_eq!(rest(&mut cursor), [2, 3]);
    }
}
