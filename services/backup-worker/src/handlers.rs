//! Methods of the worker.

use crate::{
    backup::Input,
    bucket::Bucket,
    check::{check, explain, reading},
    files::{Helper, single},
    report::extend_locks,
    tree,
};
use acp_wire_api::backup::{ReadFilesReply, RewindReply};
use acp_wire_model::repository::{BackupKind, Location};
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
    source::{Disk, read_files},
    takeovers,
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
            let request = call.request;
            answer(own.run(move |access| {
                reading(access, &request.backup, || read_file(access, &request)).map(|file| (Empty {}, vec![file]))
            }))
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
        routes.once::<api::Check, _>(|own, call| answer(own.run(move |access| check(access, call.request))));
        routes.once::<api::RestoreTree, _>(|own, mut call| {
            answer(
                own.run(move |access| Helper::new(call.fds.pop())?.restore(access, &call.request).map(|()| Empty {})),
            )
        });
        routes.once::<api::ListTree, _>(|own, call| {
            answer(
                own.run(move |access| {
                    reading(access, &call.request.backup, || open_entry(access, &call.request)?.list())
                }),
            )
        });
        routes.once::<api::IsSingleFile, _>(|own, call| {
            answer(
                own.run(move |access| reading(access, &call.request.backup, || single::check(access, &call.request))),
            )
        });
        routes.upgrade::<api::ReadTree, _, _, _>(|own, call| answer(own.read_tree(call.request)));
        routes.once::<api::ReadSample, _>(|own, call| {
            let backup = call.request.backup;
            answer(
                own.run(move |access| {
                    reading(access, &backup, || tree::read_sample(access, &backup)).map(|()| Empty {})
                }),
            )
        });
        routes.once::<api::RecordTest, _>(|own, call| {
            let api::RecordTestRequest { backup, result } = call.request;
            answer(own.run(move |access| {
                let _lock = Lock::take(access, Purpose::Use)?;
                access.amend(|report| drop(report.tests.insert(backup, result))).map(|()| Empty {})
            }))
        });
        routes.once::<api::RecordTakeover, _>(|own, call| {
            answer(own.run(move |access| takeovers::record(access, &call.request.takeover).map(|()| Empty {})))
        });
        routes.once::<api::SetRate, _>(|own, call| {
            answer(std::future::ready(
                own.access().map(|access| access.store.set_rate(call.request.rate_bytes.0)).map(|()| Empty {}),
            ))
        });
        routes.once::<api::ExtendLocks, _>(|own, _call| {
            answer(own.run(|access| extend_locks(access).map(|()| Empty {})))
        });
        routes.once::<api::Rewind, _>(|_own, call| answer(in_thread(move || rewind(&call.request))));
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
            let (access, is_new) = match open.filter(|access| access.is_open_for(&request)) {
                Some(access) => access.check_present().map(|()| (access, false))?,
                None => {
                    let (access, is_new) = Access::open(&request, owner, &state)?;
                    if !is_busy && !request.read_only {
                        lock::remove_left(&access).map_err(WorkerError::io("remove old locks of the repository"))?;
                    }
                    access.snapshots()?;
                    (Arc::new(access), is_new)
                }
            };
            let space = access.store.space().map_err(WorkerError::io("read the free space"))?;
            let reply = api::OpenReply {
                id: access.id.clone(),
                is_new,
                free_bytes: space.map(|space| ByteSize(space.free_bytes)),
                is_append_only: access.is_append_only()?,
                is_local: access.store.directory().is_some_and(|directory| directory.is_local()),
            };
            Ok((access, reply))
        });
        let (access, reply) = opened.await?;
        *self.access.lock() = Some(access);
        Ok(reply)
    }

    async fn list(self, request: api::ListRequest, sink: Sink<api::List>) -> Result<api::ListReply, Failure> {
        let mut last = answer(self.run(|access| access.list())).await?;
        last.backups.retain(|backup| request.system.is_none_or(|system| system == backup.state.system));
        while last.backups.len() > api::LISTED_MAX {
            let backups = last.backups.drain(..api::LISTED_MAX).collect();
            sink.send(api::ListReply { backups, ..api::ListReply::default() }).await?;
        }
        Ok(last)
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
        let input = answer(self.connect(&call.request, call.fds)).await?;
        let own = Arc::clone(&access);
        let lock = answer(in_thread(move || Lock::take(&own, Purpose::Use))).await?;
        let mut attempt = Attempt::new(lock, self.incomplete.clone());
        let (abort, mut has_failed) = Abort::new();
        let run = Run::new(access, call.request, abort);
        let (work, mut ticks) = (run.perform(input), tokio::time::interval(PROGRESS_PERIOD));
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
    async fn connect(&self, request: &api::BackupRequest, mut fds: Vec<OwnedFd>) -> Result<Input, WorkerError> {
        if request.state.kind == BackupKind::Share {
            return Helper::new(fds.pop()).map(Input::Share);
        }
        if fds.len() != 2 * request.disks.len() + request.files.len() {
            let text = "disks: each one needs two file descriptors, and each other file one";
            return Err(WorkerError::Invalid(text.to_owned()));
        }
        let (mut fds, silence, files) = (fds.into_iter(), self.config.disk_silence(), request.files.clone());
        let names: Vec<_> = request.disks.iter().map(|disk| disk.name.clone()).collect();
        in_thread(move || {
            let disks = names.iter().filter_map(|name| Some((name, (fds.next()?, fds.next()?))));
            let disks: Result<_, _> = disks.map(|(name, fds)| Disk::connect(name, fds, silence)).collect();
            Ok(Input::Disks(disks?, read_files(&files, fds)?))
        })
        .await
    }

    async fn read(
        self,
        request: api::ReadRequest,
    ) -> Result<(api::ReadReply, impl FnOnce(UpgradedStream) -> Pin<Box<dyn Future<Output = ()> + Send>>), WorkerError>
    {
        let (access, backup) = (self.access()?, request.backup.clone());
        let differences =
            self.run(move |access| reading(access, &request.backup, || Differences::find(access, &request))).await?;
        Ok((differences.reply(), sender(access, backup, move |to| differences.send(to))))
    }

    async fn read_tree(
        self,
        request: api::TreeRequest,
    ) -> Result<(ReadFilesReply, impl FnOnce(UpgradedStream) -> SendTask), WorkerError> {
        let (access, backup) = (self.access()?, request.backup.clone());
        let entry = self.run(move |access| reading(access, &request.backup, || open_entry(access, &request))).await?;
        let notes =
            entry.node.is_dir().then(|| "the archive has no ACLs, extended attributes and special files".to_owned());
        let reply = ReadFilesReply { is_archive: entry.node.is_dir(), notes: notes.into_iter().collect() };
        Ok((reply, sender(access, backup, move |to| entry.send(to))))
    }
}

type SendTask = Pin<Box<dyn Future<Output = ()> + Send>>;

fn open_entry(access: &Access, request: &api::TreeRequest) -> Result<tree::Entry, WorkerError> {
    tree::Entry::open(access.repository(None)?.to_indexed()?, request)
}

fn rewind(api::RewindBucketRequest { request, plan }: &api::RewindBucketRequest) -> Result<RewindReply, WorkerError> {
    let (kit, invalid) = (&request.kit, |text: &str| WorkerError::Invalid(text.to_owned()));
    let to = request.to.parse().map_err(|_other| invalid("to: give a time with its zone, like 2026-12-20T03:00Z"))?;
    let Ok(Location::S3(location)) = kit.location.parse() else {
        return Err(invalid("only an s3 bucket keeps earlier versions"));
    };
    let bucket = Bucket::new(
        &location,
        kit.login.as_ref().map_or("", |login| login.reveal()),
        kit.immutable_s.unwrap_or_default(),
    );
    bucket.rewind(to, *plan).map_err(WorkerError::io(format!("rewind {}", kit.location)))
}

/// Returns the function that sends data of a backup. Damage is recorded before the receiver notices the end.
fn sender(
    access: Arc<Access>,
    backup: String,
    read: impl FnOnce(&mpsc::Sender<Vec<u8>>) -> Result<(), WorkerError> + Send + 'static,
) -> impl FnOnce(UpgradedStream) -> SendTask {
    let read = move |to: &mpsc::Sender<Vec<u8>>| {
        read(to).map_err(|error| if to.is_closed() { error } else { explain(&access, &backup, error) })
    };
    move |stream| -> SendTask { Box::pin(send(read, stream)) }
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

/// Sends changes to a receiver.
async fn send(
    read: impl FnOnce(&mpsc::Sender<Vec<u8>>) -> Result<(), WorkerError> + Send + 'static,
    mut stream: UpgradedStream,
) {
    let (changes, mut incoming) = mpsc::channel::<Vec<u8>>(CHANGES_AHEAD_MAX);
    let reading = in_thread(move || read(&changes));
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
