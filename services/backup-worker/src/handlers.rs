//! Methods of the worker.

use std::{os::fd::OwnedFd, path::PathBuf, pin::Pin, sync::Arc, time::Duration};

use acp_base::{ByteSize, Failure, Mutex};
use acp_io_daemon::{Call, Context, Router, Sink};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{Empty, backup::worker as api};
use acp_wire_model::job::JobError;
use tokio::{io::AsyncWriteExt as _, sync::mpsc};

use crate::{
    Config,
    abort::Abort,
    backup::Run,
    differences::{Differences, read_file},
    error::WorkerError,
    lock::{self, Lock, Owner, Purpose},
    maintenance,
    repository::Access,
    serving,
    source::{Disk, Files, read_files},
    thread::in_thread,
};

/// Interval in which the progress of a backup is reported.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// Number of changes that are read ahead of a slow receiver, 4 MiB each.
const CHANGES_AHEAD_MAX: usize = 4;

/// State that all calls share.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    config: Config,
    /// Name of the unit, for locks.
    unit: String,
    /// Directory for the host keys of servers.
    state: PathBuf,
    access: Arc<Mutex<Option<Arc<Access>>>>,
    /// Held by operations that take long and need much memory.
    busy: Arc<tokio::sync::Mutex<()>>,
    /// Ends the process, with the reason why a backup is incomplete.
    incomplete: mpsc::Sender<String>,
}

async fn answer<T>(work: impl Future<Output = Result<T, WorkerError>>) -> Result<T, Failure> {
    work.await.map_err(Failure::from)
}

impl Worker {
    pub(crate) fn new(config: Config, context: &Context, incomplete: mpsc::Sender<String>) -> Self {
        let unit = format!("{}@{}", context.noun, context.instance.as_deref().unwrap_or_default());
        Self {
            config,
            unit,
            state: context.paths.state.clone(),
            access: Arc::default(),
            busy: Arc::default(),
            incomplete,
        }
    }

    pub(crate) fn routes(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<api::Open, _>(|own, call| answer(own.open(call.request)));
        routes.stream::<api::List, _>(|own, call, sink| own.list(call.request, sink));
        routes.stream::<api::Backup, _>(Self::backup);
        routes.upgrade::<api::Read, _, _, _>(|own, call| answer(own.read(call.request)));
        routes.once_fds::<api::ReadFile, _>(|own, call| {
            answer(own.run(move |access| read_file(access, &call.request).map(|file| (Empty {}, vec![file]))))
        });
        routes.once::<api::ServeDisk, _>(|own, mut call| {
            answer(own.run(move |access| {
                let missing = || WorkerError::Invalid("the call contains no connection".to_owned());
                serving::begin(access, &call.request, call.fds.pop().ok_or_else(missing)?).map(|()| Empty {})
            }))
        });
        routes.once::<api::Forget, _>(|own, call| {
            answer(own.run(move |access| maintenance::forget(access, &call.request.backups).map(|()| Empty {})))
        });
        routes.once::<api::Prune, _>(|own, _call| answer(own.run_alone(maintenance::prune)));
        routes.once::<api::Check, _>(|own, call| {
            answer(own.run_alone(move |access| maintenance::check(access, call.request)))
        });
        router
    }

    fn access(&self) -> Result<Arc<Access>, WorkerError> {
        self.access.lock().clone().ok_or(WorkerError::NotOpen)
    }

    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Arc<Access>) -> Result<T, WorkerError> + Send + 'static,
    ) -> Result<T, WorkerError> {
        let access = self.access()?;
        in_thread(move || work(&access)).await
    }

    /// Runs an operation that takes long, unless there is another one.
    async fn run_alone<T: Send + 'static>(
        self,
        work: impl FnOnce(&Arc<Access>) -> Result<T, WorkerError> + Send + 'static,
    ) -> Result<T, WorkerError> {
        let busy = Arc::clone(&self.busy);
        let _alone = busy.try_lock().map_err(|_taken| WorkerError::Busy)?;
        self.run(work).await
    }

    async fn open(self, request: api::OpenRequest) -> Result<api::OpenReply, WorkerError> {
        let unit = format!("{} of cluster {}", self.unit, request.cluster);
        let owner = Owner { node: request.node.to_string(), unit };
        let (is_busy, open) = (self.busy.try_lock().is_err(), self.access().ok());
        let state = self.state.clone();
        let opened = in_thread(move || {
            if let Some(access) = open.filter(|access| access.is_open_for(&request)) {
                access.check_present()?;
                let space = access.store.space().map_err(WorkerError::io("read the free space"))?;
                return Ok((access, false, space));
            }
            let (access, is_new) = Access::open(&request, owner, &state)?;
            if !is_busy {
                lock::remove_left(&access).map_err(WorkerError::io("remove old locks of the repository"))?;
            }
            let space = access.store.space().map_err(WorkerError::io("read the free space"))?;
            Ok((Arc::new(access), is_new, space))
        });
        let (access, is_new, space) = opened.await?;
        let free_bytes = space.map(|space| ByteSize(space.free_bytes));
        let reply = api::OpenReply { id: access.id.clone(), is_new, free_bytes };
        *self.access.lock() = Some(access);
        Ok(reply)
    }

    async fn list(self, request: api::ListRequest, sink: Sink<api::List>) -> Result<api::ListReply, Failure> {
        let mut backups = answer(self.run(|access| maintenance::list(access))).await?;
        backups.retain(|backup| request.system.is_none_or(|system| system == backup.state.system));
        while backups.len() > api::LISTED_MAX {
            let rest = backups.split_off(api::LISTED_MAX);
            sink.send(api::ListReply { backups: std::mem::replace(&mut backups, rest) }).await?;
        }
        Ok(api::ListReply { backups })
    }

    async fn backup(self, call: Call<api::Backup>, sink: Sink<api::Backup>) -> Result<api::BackupReply, Failure> {
        let (access, limit) = (self.access()?, self.config.repository_silence());
        tokio::select! {
            done = self.store(Arc::clone(&access), call, sink) => done,
            () = access.store.silence(limit) => {
                Err(WorkerError::Silent(access.store.name.clone(), limit).into())
            }
        }
    }

    async fn store(
        &self,
        access: Arc<Access>,
        call: Call<api::Backup>,
        sink: Sink<api::Backup>,
    ) -> Result<api::BackupReply, Failure> {
        let _alone = self.busy.try_lock().map_err(|_taken| Failure::from(WorkerError::Busy))?;
        let (disks, files) = answer(self.connect(&call.request, call.fds)).await?;
        let own = Arc::clone(&access);
        let lock = answer(in_thread(move || Lock::take(&own, Purpose::Use))).await?;
        let mut attempt = Attempt::new(lock, self.incomplete.clone());
        let (abort, mut has_failed) = Abort::new();
        let run = Run::new(access, call.request, abort);
        let (work, mut ticks) = (run.perform(disks, files), tokio::time::interval(PROGRESS_PERIOD));
        tokio::pin!(work);
        let failure = loop {
            tokio::select! {
                done = &mut work => {
                    attempt.reason = None;
                    let done = Some(done.map_err(Failure::from)?);
                    return Ok(api::BackupReply { percent: 100, done, error: None });
                }
                Ok(error) = &mut has_failed => break Failure::from(error),
                _tick = ticks.tick() => {
                    let progress = api::BackupReply { percent: run.percent(), ..api::BackupReply::default() };
                    sink.send(progress).await?;
                }
            }
        };
        attempt.reason = Some(failure.message.clone());
        let error = Some(JobError::from(&failure));
        sink.send(api::BackupReply { error, ..api::BackupReply::default() }).await?;
        Err(failure)
    }

    /// Connects to the disks, which have two file descriptors each, and reads the other files.
    async fn connect(
        &self,
        request: &api::BackupRequest,
        fds: Vec<OwnedFd>,
    ) -> Result<(Vec<Disk>, Files), WorkerError> {
        if fds.len() != 2 * request.disks.len() + request.files.len() {
            let text = "disks: each one needs two file descriptors, and each other file one";
            return Err(WorkerError::Invalid(text.to_owned()));
        }
        let (mut fds, silence, files) = (fds.into_iter(), self.config.disk_silence(), request.files.clone());
        let names: Vec<_> = request.disks.iter().map(|disk| disk.name.clone()).collect();
        in_thread(move || {
            let disks = names.iter().filter_map(|name| Some((name, (fds.next()?, fds.next()?))));
            let disks: Result<_, _> = disks.map(|(name, fds)| Disk::connect(name, fds, silence)).collect();
            Ok((disks?, read_files(&files, fds)?))
        })
        .await
    }

    async fn read(
        self,
        request: api::ReadRequest,
    ) -> Result<(api::ReadReply, impl FnOnce(UpgradedStream) -> Pin<Box<dyn Future<Output = ()> + Send>>), WorkerError>
    {
        let differences = self.run(move |access| Differences::find(access, &request)).await?;
        let reply = differences.reply();
        let rest = move |stream| -> Pin<Box<dyn Future<Output = ()> + Send>> { Box::pin(send(differences, stream)) };
        Ok((reply, rest))
    }
}

/// Attempt to create a backup. If it is dropped before the end, for example because the caller has disconnected, the process
/// ends, because the threads of the backup cannot be stopped.
#[derive(Debug)]
struct Attempt {
    lock: Option<Lock>,
    incomplete: mpsc::Sender<String>,
    /// Why the process has to end.
    reason: Option<String>,
}

impl Attempt {
    fn new(lock: Lock, incomplete: mpsc::Sender<String>) -> Self {
        Self { lock: Some(lock), incomplete, reason: Some("the caller of a backup has disconnected".to_owned()) }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let (lock, incomplete, reason) = (self.lock.take(), self.incomplete.clone(), self.reason.take());
        let end = move || {
            drop(lock);
            if reason.is_some_and(|reason| incomplete.try_send(reason).is_err()) {
                tracing::debug!("the process is already ending");
            }
        };
        // Removing the lock can take a while.
        if let Err(error) = std::thread::Builder::new().name("end".to_owned()).spawn(end) {
            tracing::error!(%error, "cannot end a backup");
        }
    }
}

/// Sends differences to a receiver.
async fn send(differences: Differences, mut stream: UpgradedStream) {
    let (changes, mut incoming) = mpsc::channel::<Vec<u8>>(CHANGES_AHEAD_MAX);
    let reading = in_thread(move || differences.send(&changes));
    // Dropping the receiver of the channel stops the thread.
    let writing = async move {
        while let Some(change) = incoming.recv().await {
            stream.write_all(&change).await?;
        }
        stream.flush().await
    };
    let (sent, written): (_, std::io::Result<()>) = tokio::join!(reading, writing);
    // A caller that only wants to know the size disconnects at once.
    if let (Err(error), Ok(())) = (sent, &written) {
        tracing::warn!(%error, "a disk was not sent completely");
    }
    if let Err(error) = written {
        tracing::info!(%error, "the receiver of a disk has disconnected");
    }
}
