//! Progress of each pipeline, stored on disk: the position at which it continues after a crash, and its counters.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::{Mutex, Uid};
use acp_io_daemon::Context;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// Version of the file format.
const VERSION: u64 = 1;

/// Minimum time between two writes. After a crash, messages of this period are delivered again.
const PAUSE: Duration = Duration::from_millis(200);

/// Progress of a pipeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// Number of the next message that the pipeline has not received yet.
    pub(crate) next: u64,
    pub(crate) accepted: u64,
    pub(crate) given: u64,
    pub(crate) lost: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    pipelines: BTreeMap<Uid, Progress>,
    /// Cursor of the last log entry that each pipeline has got as an event.
    #[serde(default)]
    cursors: BTreeMap<Uid, String>,
}

/// Progress of all pipelines. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Progresses {
    path: PathBuf,
    record: Arc<Mutex<Record>>,
    changed: Arc<Notify>,
    /// Held while the file is written, because both the writer task and the creation of a pipeline do this.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Progresses {
    /// Reads the stored progress and starts the writer task.
    pub(crate) fn start(state: &Path, context: &Context) -> io::Result<Self> {
        let path = state.join("progress.json");
        let record = acp_io_state_file::read(&path, VERSION)?.unwrap_or_default();
        let all = Self { path, record: Arc::new(Mutex::new(record)), changed: Arc::default(), writing: Arc::default() };
        let (writer, drain) = (all.clone(), context.drain.clone());
        context.tasks.spawn("progress", async move {
            while !drain.is_cancelled() {
                tokio::select! {
                    () = drain.cancelled() => {}
                    () = writer.changed.notified() => {}
                }
                writer.write().await;
                tokio::select! {
                    () = drain.cancelled() => {}
                    () = tokio::time::sleep(PAUSE) => {}
                }
            }
            writer.write().await;
        });
        Ok(all)
    }

    /// Returns the progress of a pipeline. A new pipeline starts at the end of the queue, and this is on disk when the
    /// function returns. `kept` contains the numbers of the oldest message in the queue and of the next one.
    pub(crate) async fn begin(&self, uid: Uid, kept: (u64, u64)) -> Progress {
        let (oldest, end) = kept;
        if let Some(found) = self.record.lock().pipelines.get_mut(&uid) {
            if found.next > end {
                // The queue was deleted and counts from one again, so the pipeline has received none of its messages.
                found.next = oldest;
            }
            return *found;
        }
        let new = Progress { next: end, ..Progress::default() };
        self.record.lock().pipelines.insert(uid, new);
        self.write().await;
        new
    }

    /// Changes the progress of a pipeline.
    pub(crate) fn update(&self, uid: Uid, change: impl FnOnce(&mut Progress)) -> Progress {
        let mut record = self.record.lock();
        let progress = record.pipelines.entry(uid).or_default();
        change(progress);
        self.changed.notify_one();
        *progress
    }

    /// Returns the position of a pipeline in the cluster log.
    pub(crate) fn cursor(&self, uid: Uid) -> Option<String> {
        self.record.lock().cursors.get(&uid).cloned()
    }

    /// Sets or removes the position of a pipeline in the cluster log.
    pub(crate) fn set_cursor(&self, uid: Uid, cursor: Option<&str>) {
        let cursors = &mut self.record.lock().cursors;
        let old = match cursor {
            Some(cursor) => cursors.insert(uid, cursor.to_owned()),
            None => cursors.remove(&uid),
        };
        if old.as_deref() != cursor {
            self.changed.notify_one();
        }
    }

    /// Removes the progress of a deleted pipeline.
    pub(crate) fn forget(&self, uid: Uid) {
        self.set_cursor(uid, None);
        self.record.lock().pipelines.remove(&uid);
        self.changed.notify_one();
    }

    async fn write(&self) {
        let _alone = self.writing.lock().await;
        let bytes = acp_io_state_file::to_bytes(VERSION, &*self.record.lock());
        let path = self.path.clone();
        let written = tokio::task::spawn_blocking(move || acp_io_state_file::replace(&path, &bytes?, 0o600));
        match written.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot store the progress of the pipelines: after a crash, messages are delivered again")
            }
            Err(error) => tracing::error!(%error, "cannot store the progress of the pipelines"),
        }
    }
}
