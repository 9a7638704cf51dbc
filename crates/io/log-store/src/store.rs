//! Public handle of the store and its threads.

use std::{
    cmp::Ordering,
    ffi::CStr,
    fs::File,
    io,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
};

use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot};

use crate::{
    error::StoreError,
    reader::{self, Query},
    recover::{agrees_if_kept, follow, recover},
    rows::{Anchor, Chain, Page, RecoveredState, Retention, Row, Snapshot, VerifyReport},
    schema, wal,
    witness::{self, Witness},
    writer::{Command, ResultSender, Writer},
};

/// Maximum number of queued requests per thread. There are only a few callers, and a longer queue would only hide a
/// slow disk.
const QUEUE_MAX: usize = 16;

/// Maximum number of times that a verification starts again because entries were deleted in the meantime.
const VERIFY_ATTEMPTS_MAX: usize = 3;

/// An open store. Dropping it waits until all requests are done and the database is closed.
#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
    chain: Chain,
    commands: Option<mpsc::Sender<Command>>,
    queries: Option<mpsc::Sender<Query>>,
    reader: Option<JoinHandle<()>>,
    writer: Option<JoinHandle<()>>,
    witness: Witness,
    witnessing: Option<JoinHandle<()>>,
}

impl Store {
    /// Opens the store in this directory, creates missing files, and verifies all data since the newest snapshot.
    /// Blocks the thread.
    ///
    /// # Errors
    /// [`StoreError::Newer`] and [`StoreError::Foreign`] if the database was written by another version or program, the
    /// data-loss variants if it is corrupted, and errors of the operating system. The files of a rejected database are
    /// not changed.
    pub fn open(directory: &Path, chain: Chain) -> Result<(Self, RecoveredState), StoreError> {
        Self::open_through(schema::SYSTEM_VFS, directory, chain)
    }

    /// Opens the store with a virtual file system that is registered in SQLite under this name. Tests use it to
    /// simulate disk errors.
    ///
    /// # Errors
    /// Same as [`Store::open`].
    pub fn open_through(vfs: &CStr, directory: &Path, chain: Chain) -> Result<(Self, RecoveredState), StoreError> {
        std::fs::create_dir_all(directory).map_err(StoreError::io("create the database's directory"))?;
        wal::inspect(&directory.join(schema::FILE), &directory.join(schema::LOG_FILE))?;
        let witnessed = witness::read(directory, chain)?;
        writable(&directory.join(schema::FILE))?;
        let writer = schema::open_writer(vfs, directory)?;
        let recovered = recover(&writer, chain)?;
        if let Some(entry) = witnessed {
            reaches(&writer, directory, &recovered, entry)?;
        }
        schema::trust(&writer)?;
        settle(&writer, directory)?;
        let reader = schema::open_reader(vfs, directory)?;
        Self::start(directory, chain, (writer, reader), &recovered).map(|store| (store, recovered))
    }

    fn start(
        directory: &Path,
        chain: Chain,
        (writer, reader): (Connection, Connection),
        recovered: &RecoveredState,
    ) -> Result<Self, StoreError> {
        let (commands, command_queue) = mpsc::channel(QUEUE_MAX);
        let (queries, query_queue) = mpsc::channel(QUEUE_MAX);
        let starting = || StoreError::io("start a thread for the database");
        let (witness, witnessing) = Witness::start(directory, chain, recovered.last).map_err(starting())?;
        let writer = Writer::new(writer, chain, recovered.last, witness.clone());
        let write = thread::Builder::new().name("cdb-write".into()).spawn(move || writer.run(command_queue));
        let read =
            thread::Builder::new().name("cdb-read".into()).spawn(move || reader::run(&reader, chain, query_queue));
        Ok(Self {
            directory: directory.to_owned(),
            chain,
            commands: Some(commands),
            queries: Some(queries),
            reader: Some(read.map_err(starting())?),
            writer: Some(write.map_err(starting())?),
            witness,
            witnessing: Some(witnessing),
        })
    }

    /// Appends entries. When this method returns, either all of them are on stable storage or none.
    ///
    /// # Errors
    /// [`StoreError::Full`] changes nothing. After [`StoreError::Sqlite`], the batch has no effect, and the next batch
    /// replaces it. If the store is closed before that, the next open may find the complete batch.
    pub async fn append(&self, rows: Vec<Row>) -> Result<(), StoreError> {
        self.begin_append(rows).await?.stored().await
    }

    /// Starts an append like [`Store::append`], but returns before it is done. Later requests are processed after it.
    /// Cancel-safe.
    ///
    /// # Errors
    /// [`StoreError::Closed`].
    pub async fn begin_append(&self, rows: Vec<Row>) -> Result<PendingAppend, StoreError> {
        self.begin(|done| Command::Append { rows, done }).await.map(PendingAppend)
    }

    /// Stores the reasons for which entries were rejected.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn refuse(&self, refusals: Vec<(u64, String)>) -> Result<(), StoreError> {
        self.command(|done| Command::Refuse { refusals, done }).await
    }

    /// Replaces the newest snapshot.
    ///
    /// # Errors
    /// Errors of the disk. The previous snapshot is then kept.
    pub async fn snapshot(&self, snapshot: Snapshot) -> Result<(), StoreError> {
        self.command(|done| Command::Snapshot { snapshot, done }).await
    }

    /// Replaces the whole content of the store with this snapshot. The log continues from it.
    ///
    /// # Errors
    /// Errors of the disk. The previous content is then kept.
    pub async fn reset(&self, snapshot: Snapshot) -> Result<(), StoreError> {
        self.command(|done| Command::Reset { snapshot, done }).await
    }

    /// Returns the newest entry that exceeds the retention limits at `now_ms` and is contained in the newest snapshot,
    /// if there is one.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn cut(&self, retention: Retention, now_ms: u64) -> Result<Option<Anchor>, StoreError> {
        self.query(|done| Query::Cut { retention, now_ms, done }).await
    }

    /// Makes this snapshot the oldest available state, and deletes all earlier snapshots.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn set_anchor(&self, snapshot: Snapshot) -> Result<(), StoreError> {
        self.command(|done| Command::Anchor { snapshot, done }).await
    }

    /// Deletes entries up to and including this one, as far as the newest snapshot contains them. Returns the number of
    /// deleted entries.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn trim(&self, up_to: u64) -> Result<u64, StoreError> {
        let mut removed = 0;
        loop {
            match self.command(|done| Command::Trim { up_to, done }).await? {
                0 => return Ok(removed),
                step => removed += step,
            }
        }
    }

    /// Reads one page of the entries from `from` up to and including `to`.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if `from` was already deleted.
    pub async fn read(&self, from: u64, to: u64) -> Result<Page, StoreError> {
        self.query(|done| Query::Entries { from, to, done }).await
    }

    /// Returns the newest snapshot up to this index. The state at the index follows from it and the log. Returns `None`
    /// if the log begins at its first entry.
    ///
    /// # Errors
    /// [`StoreError::BeforeAnchor`] if the state at this index is no longer available.
    pub async fn snapshot_before(&self, index: u64) -> Result<Option<Snapshot>, StoreError> {
        self.query(|done| Query::Before { index, done }).await
    }

    /// Returns the oldest position for which the state is available.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn anchor(&self) -> Result<Anchor, StoreError> {
        self.query(|done| Query::Anchor { done }).await
    }

    /// Verifies the hash chain of all stored entries.
    ///
    /// # Errors
    /// Errors of the disk. An invalid chain is not an error but part of the result.
    pub async fn verify(&self) -> Result<VerifyReport, StoreError> {
        let mut attempts = 0;
        loop {
            match self.verify_once().await {
                Err(StoreError::Compacted { .. }) if attempts < VERIFY_ATTEMPTS_MAX => attempts += 1,
                other => return other,
            }
        }
    }

    /// Checks whether there is enough free space for the next append.
    ///
    /// # Errors
    /// [`StoreError::Full`] if there is not.
    pub fn has_room(&self) -> Result<(), StoreError> {
        if crate::has_room(&self.directory) { Ok(()) } else { Err(StoreError::Full) }
    }

    /// Returns the size of the store's files in bytes.
    pub fn bytes(&self) -> u64 {
        let files = ["", "-wal", "-shm"].map(|suffix| self.directory.join(format!("{}{suffix}", schema::FILE)));
        files.iter().filter_map(|file| std::fs::metadata(file).ok()).map(|metadata| metadata.len()).sum()
    }

    async fn verify_once(&self) -> Result<VerifyReport, StoreError> {
        let base = self.base().await?;
        let first = base.index + 1;
        let mut last = base;
        loop {
            let page = self.read(last.index + 1, u64::MAX).await?;
            if page.rows.is_empty() {
                return Ok(VerifyReport { first, last, broken_at: None });
            }
            for row in page.rows {
                match follow(self.chain, last, &row) {
                    Ok(next) => last = next,
                    Err(_broken) => return Ok(VerifyReport { first, last, broken_at: Some(last.index + 1) }),
                }
            }
        }
    }

    async fn base(&self) -> Result<Anchor, StoreError> {
        self.read(u64::MAX, u64::MAX).await.map(|page| page.base)
    }

    async fn query<T>(&self, query: impl FnOnce(ResultSender<T>) -> Query) -> Result<T, StoreError> {
        let (done, answer) = oneshot::channel();
        let queries = self.queries.as_ref().ok_or(StoreError::Closed)?;
        queries.send(query(done)).await.map_err(|_unsent| StoreError::Closed)?;
        answer.await.map_err(|_ended| StoreError::Closed)?
    }

    async fn command<T>(&self, command: impl FnOnce(ResultSender<T>) -> Command) -> Result<T, StoreError> {
        self.begin(command).await?.await.map_err(|_ended| StoreError::Closed)?
    }

    async fn begin<T>(
        &self,
        command: impl FnOnce(ResultSender<T>) -> Command,
    ) -> Result<ResultReceiver<T>, StoreError> {
        let (done, answer) = oneshot::channel();
        let commands = self.commands.as_ref().ok_or(StoreError::Closed)?;
        commands.send(command(done)).await.map_err(|_unsent| StoreError::Closed)?;
        Ok(answer)
    }
}

type ResultReceiver<T> = oneshot::Receiver<Result<T, StoreError>>;

/// An append in progress. It continues even if this value is dropped.
#[derive(Debug)]
pub struct PendingAppend(ResultReceiver<()>);

impl PendingAppend {
    /// Waits until the batch is on stable storage or has failed. Call it only once. Cancel-safe.
    ///
    /// # Errors
    /// Same as [`Store::append`].
    pub async fn stored(&mut self) -> Result<(), StoreError> {
        (&mut self.0).await.map_err(|_ended| StoreError::Closed)?
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // Without senders, a thread ends when its queue is empty. Close the writer's connection last, because SQLite
        // moves the write-ahead log into the database file only when the last connection is closed.
        drop(self.queries.take());
        join(self.reader.take());
        drop(self.commands.take());
        join(self.writer.take());
        self.witness.close();
        join(self.witnessing.take());
    }
}

/// Checks that the database is writable. For a read-only file system, SQLite would only report that it cannot open the
/// file.
fn writable(database: &Path) -> Result<(), StoreError> {
    match File::options().append(true).open(database) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StoreError::io("write the database")(error)),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Checks that the log contains the entry from the witness file, unless the entry was already deleted.
fn reaches(
    connection: &Connection,
    directory: &Path,
    recovered: &RecoveredState,
    (index, hash): (u64, [u8; 32]),
) -> Result<(), StoreError> {
    let last = recovered.last;
    let is_there = match index.cmp(&last.index) {
        Ordering::Less => agrees_if_kept(connection, index, hash)?,
        Ordering::Equal => hash == last.hash,
        Ordering::Greater => false,
    };
    if is_there {
        return Ok(());
    }
    Err(StoreError::Shorter { last: last.index, index, witness: witness::path(directory) })
}

/// Brings the found data to stable storage before it is used, because a process may have died between writing and
/// syncing it. If the disk is full, the data cannot be moved into the database, and the write-ahead log itself is
/// synced.
fn settle(connection: &Connection, directory: &Path) -> Result<(), StoreError> {
    match schema::begin_generation(connection) {
        Err(StoreError::Full) => {
            tracing::warn!("not enough free space to empty the write-ahead log: it stays as it is");
            match File::open(directory.join(schema::LOG_FILE)).and_then(|log| log.sync_all()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(StoreError::io("synchronise the write-ahead log")(error))
                }
                Ok(()) | Err(_) => Ok(()),
            }
        }
        settled => settled,
    }
}

fn join(thread: Option<JoinHandle<()>>) {
    if thread.is_some_and(|thread| thread.join().is_err()) {
        tracing::error!("a thread of the database panicked");
    }
}
