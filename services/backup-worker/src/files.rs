//! Files of a share. Only the unit `backup-files@` can read and write them with their owners, and only this worker can reach the
//! repository. So the helper in that unit does the work, and asks this process for the files of the repository.
//!
//! Each message is a line of JSON, followed by the bytes that it announces.

pub(crate) mod helper;
pub(crate) mod single;

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::Arc,
};

use acp_base::Mutex;
use acp_wire_api::backup::worker::RestoreTreeRequest;
use bytes::Bytes;
use rustic_core::{
    FileType, Id, ReadBackend as _, RusticResult, WriteBackend as _,
    repofile::{MasterKey, SnapshotFile},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    abort::Abort,
    backend::Backend,
    backup::NewSnapshot,
    completeness::Contents,
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
};

/// Maximum size of a line, and of the bytes after it.
const MESSAGE_BYTES_MAX: u64 = 1 << 30;

/// Work for the helper.
#[derive(Debug, Serialize, Deserialize)]
enum Task {
    Store { new: Box<SnapshotFile>, parents: Vec<String> },
    Restore(RestoreTreeRequest),
}

/// A message of the helper. The worker answers all but the results.
#[derive(Debug, Serialize, Deserialize)]
enum Message {
    List(FileType),
    /// With the offset and the length of a part.
    Read(FileType, Id, Option<(u32, u32)>),
    Write(FileType, Id),
    Stored(Box<NewSnapshot>),
    Restored,
    NotEmpty,
    Failed(String),
}

/// Either end of the connection.
#[derive(Debug)]
struct Channel(BufReader<UnixStream>);

impl Channel {
    fn new(connection: OwnedFd) -> io::Result<Self> {
        let stream = UnixStream::from(connection);
        stream.set_nonblocking(false).map(|()| Self(BufReader::new(stream)))
    }

    fn send(&mut self, value: &impl Serialize, data: &[Bytes]) -> io::Result<()> {
        let line = serde_json::to_string(&(value, data.iter().map(Bytes::len).sum::<usize>()))? + "\n";
        self.0.get_mut().write_all(line.as_bytes())?;
        data.iter().try_for_each(|part| self.0.get_mut().write_all(part))
    }

    fn receive<T: DeserializeOwned>(&mut self) -> io::Result<(T, Bytes)> {
        let mut line = Vec::new();
        if self.0.by_ref().take(MESSAGE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (value, bytes): (T, u64) = serde_json::from_slice(&line)?;
        let mut data = vec![0; usize::try_from(bytes.min(MESSAGE_BYTES_MAX)).map_err(io::Error::other)?];
        self.0.read_exact(&mut data).map(|()| (value, data.into()))
    }
}

/// The connection to a helper.
#[derive(Debug)]
pub(crate) struct Helper(Mutex<Channel>);

impl Helper {
    pub(crate) fn new(connection: Option<OwnedFd>) -> Result<Self, WorkerError> {
        let connection =
            connection.ok_or_else(|| WorkerError::Invalid("the call contains no connection".to_owned()))?;
        Channel::new(connection)
            .map(|channel| Self(Mutex::new(channel)))
            .map_err(WorkerError::io("take over a connection"))
    }

    /// Stores the files, and writes a snapshot file that does not count yet.
    pub(crate) fn store(
        &self,
        access: &Access,
        abort: &Abort,
        new: SnapshotFile,
        parents: Vec<String>,
    ) -> Result<NewSnapshot, WorkerError> {
        match self.run(
            &access.key,
            &access.backend(Some(abort.clone())),
            &Task::Store { new: Box::new(new), parents },
        )? {
            Message::Stored(stored) => Ok(*stored),
            other => Err(unexpected(other)),
        }
    }

    /// Replaces the files by those of a backup.
    pub(crate) fn restore(&self, access: &Arc<Access>, request: &RestoreTreeRequest) -> Result<(), WorkerError> {
        let (_lock, backup) = (Lock::take(access, Purpose::Use)?, &request.backup);
        crate::check::reading(access, backup, || {
            let repository = access.repository(None)?.to_indexed()?;
            let file = repository.get_snapshot_from_str(backup, |_any| true)?;
            crate::snapshot::check_format(&file)?;
            Contents::find(&repository, file.tree, false).map(drop).map_err(|_missing| WorkerError::MissingData)
        })?;
        match self.run(&access.key, &access.backend(None), &Task::Restore(request.clone())) {
            Ok(Message::Restored) => Ok(()),
            Ok(Message::NotEmpty) => Err(WorkerError::NotEmpty),
            other => Err(crate::check::explain(access, backup, other.map_or_else(|error| error, unexpected))),
        }
    }

    /// Serves the repository to the helper until it has a result.
    fn run(&self, key: &MasterKey, backend: &Backend, task: &Task) -> Result<Message, WorkerError> {
        let lost = |error| WorkerError::Files(format!("the unit backup-files@ has ended ({error}); see its log"));
        let mut channel = self.0.lock();
        channel.send(&(key, task), &[]).map_err(lost)?;
        loop {
            let (message, data) = channel.receive().map_err(lost)?;
            let answer: RusticResult<Bytes> = match message {
                Message::List(kind) => {
                    backend.list_with_size(kind).map(|all| serde_json::to_vec(&all).unwrap_or_default().into())
                }
                Message::Read(kind, id, None) => backend.read_full(kind, &id),
                Message::Read(kind, id, Some((offset, length))) => {
                    backend.read_partial(kind, &id, false, offset, length)
                }
                Message::Write(kind @ (FileType::Pack | FileType::Index | FileType::Snapshot), id)
                    if matches!(task, Task::Store { .. }) =>
                {
                    backend.write_bytes(kind, &id, false, data.into()).map(|()| Bytes::new())
                }
                result => return Ok(result),
            };
            // `rustic_core` would leave out what it cannot read, or panic.
            channel.send(&(), &[answer?]).map_err(lost)?;
        }
    }
}

fn unexpected(message: Message) -> WorkerError {
    match message {
        Message::Failed(reason) => WorkerError::Files(reason.replace(char::is_control, "?")),
        _other => WorkerError::Defect("the unit backup-files@ has sent an unexpected message".to_owned()),
    }
}
