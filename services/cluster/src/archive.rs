//! Reads the descriptions of the entries that a migration has taken out of the store, and deletes them in time.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{Code, Failure, Mutex, WallTime};
use acp_core_cdb::Hash;
use acp_core_formats::event_archive::{ArchiveHeader, FILE, VERSION};
use acp_io_daemon::Caller;
use acp_io_log_store::{Retention, Store};
use acp_wire_api::cluster::LogEntry;

use crate::{error::read_failure, handlers::secrets::Viewer, history::aside, service::Handle};

/// The search for an entry reads on from this distance.
const NEAR_BYTES: u64 = 8_192;

/// The archive of a node, which may have none. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    path: PathBuf,
    header: Arc<Mutex<Option<ArchiveHeader>>>,
    store: Arc<Store>,
    database: Handle,
}

impl Archive {
    /// Opens the archive in the daemon's directory. One that cannot be read is reported, and stays as it is.
    pub(crate) fn open(directory: &Path, store: Arc<Store>, database: Handle) -> Self {
        let path = directory.join(FILE);
        let header = read_header(&path).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::error!(%error, path = %path.display(), "cannot read the events from before the upgrade");
            }
        });
        Self { header: Arc::new(Mutex::new(header.ok())), path, store, database }
    }

    /// Returns the range of the archive, if this caller gets its entries.
    pub(crate) async fn visible(&self, caller: &Caller) -> Result<Option<ArchiveHeader>, Failure> {
        // Pipelines have sent these events, and the events belong to no project.
        let is_hidden = caller.daemon() == Some("telemetry") || Viewer::new(caller).is_confined();
        let Some(header) = self.header().filter(|_| !is_hidden) else { return Ok(None) };
        Ok((self.precedes_store(&header).await? == Some(true)).then_some(header))
    }

    /// Reads `count` entries, which the archive must have, from this index on.
    pub(crate) async fn read(&self, from: u64, count: u64) -> Result<Vec<LogEntry>, Failure> {
        let archive = self.clone();
        aside(move || {
            read_entries(&archive.path, from, count).map_err(|error| {
                let text = format!("cannot read entry {from} in {}: {error}", archive.path.display());
                match error.kind() {
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                        Failure::new(Code::DataLoss, format!("{text}; move the file away"))
                    }
                    io::ErrorKind::NotFound => {
                        *archive.header.lock() = None;
                        Failure::precondition(text)
                    }
                    _ => Failure::unavailable(text),
                }
            })
        })
        .await
    }

    /// Deletes the archive if its last entry is beyond the retention, or if another log has replaced its own. `is_cut` says
    /// that the retention has reached entries of the store, which are later.
    pub(crate) async fn expire(&self, retention: Retention, now: WallTime, is_cut: bool) -> Result<(), Failure> {
        let Some(header) = self.header() else { return Ok(()) };
        let is_old = u128::from(now.0.saturating_sub(header.time.0)) > retention.age.as_millis();
        if is_cut || is_old || self.precedes_store(&header).await? == Some(false) {
            let path = self.path.clone();
            let failed = |error| Failure::unavailable(format!("cannot delete {FILE}: {error}"));
            aside(move || acp_io_state_file::remove(&path).map_err(failed)).await?;
            *self.header.lock() = None;
            tracing::info!(last = header.last, "deleted the events from before the upgrade");
        }
        Ok(())
    }

    /// Returns the hash of the chain at which the migration has ended the earlier log.
    pub(crate) fn last_hash(&self) -> Option<Hash> {
        self.header().map(|header| header.hash)
    }

    fn header(&self) -> Option<ArchiveHeader> {
        *self.header.lock()
    }

    /// Whether the archive is an earlier part of the stored log. Returns `None` while the replica has no log.
    async fn precedes_store(&self, header: &ArchiveHeader) -> Result<Option<bool>, Failure> {
        let cluster = self.database.standing().await?.cluster;
        let anchor = self.store.anchor().await.map_err(|error| read_failure(&error))?;
        Ok(cluster.map(|cluster| header.precedes(cluster, anchor.index, Hash::from_bytes(anchor.hash))))
    }
}

fn read_header(path: &Path) -> io::Result<ArchiveHeader> {
    let line = BufReader::new(File::open(path)?).lines().next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let header: ArchiveHeader = serde_json::from_str(&line)?;
    if header.version > VERSION {
        return Err(io::Error::other("a newer version of ACP has written the file"));
    }
    Ok(header)
}

/// Finds the first entry by bisection, so that neither time nor memory grows with the entries before it.
fn read_entries(path: &Path, from: u64, count: u64) -> io::Result<Vec<LogEntry>> {
    let mut file = BufReader::new(File::open(path)?);
    let (mut low, mut high) = (0, file.get_ref().metadata()?.len());
    while high - low > NEAR_BYTES {
        let middle = low.midpoint(high);
        let is_reached = entries_after(&mut file, middle)?.next().transpose()?.is_none_or(|next| index(&next) > from);
        if is_reached { high = middle } else { low = middle }
    }
    let mut found =
        entries_after(&mut file, low)?.skip_while(|entry| entry.as_ref().is_ok_and(|entry| index(entry) < from));
    let expected = (from..from + count).map(|wanted| {
        let entry = found.next().transpose()?.filter(|entry| index(entry) == wanted);
        entry.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("entry {wanted} is missing")))
    });
    expected.collect()
}

/// Lists the entries in the lines that begin after this offset.
fn entries_after(file: &mut BufReader<File>, offset: u64) -> io::Result<impl Iterator<Item = io::Result<LogEntry>>> {
    file.seek(SeekFrom::Start(offset))?;
    file.skip_until(b'\n')?;
    Ok(file.lines().map(|line| Ok(serde_json::from_str(&line?)?)))
}

fn index(entry: &LogEntry) -> u64 {
    entry.entry["index"].as_u64().unwrap_or_default()
}
