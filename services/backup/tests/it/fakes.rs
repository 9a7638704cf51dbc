//! Fake storage, hypervisor and worker. The layers and backups exist only as entries in lists.

pub(crate) mod members;
pub(crate) mod restores;

use std::{fs, os::unix::net::UnixStream, path::Path, sync::Arc};

use acp_base::{ByteSize, Failure, Mutex, Uid};
use acp_io_daemon::{Context, Router};
use acp_wire_api::{
    Empty, Interface, Method,
    backup::worker::{self, BackupReply, BackupRequest, ListReply, OpenReply, StoredBackup},
    hypervisor::{self, RecordReplica, RevertSystem, TakeRestorePoint},
    storage::{
        self, FrozenLayer, ListLayers, ListLayersReply, NameSnapshot, NameSnapshotReply, OpenLayer, OpenLayerReply,
        ReadFirmware, ReadFirmwareReply, SetBase,
    },
};
use acp_wire_model::{job::JobError, repository::BackupKind, resource::Named, share::OpenedShare, snapshot::Label};

#[derive(Debug, Default)]
struct State {
    restores: restores::Restores,
    layers: Vec<FrozenLayer>,
    backups: Vec<StoredBackup>,
    takeovers: Vec<worker::Takeover>,
    /// Parent of the disk in each call.
    parents: Vec<Option<String>>,
    base: Option<Uid>,
    /// IDs of the backups from which shares were restored.
    restored: Vec<String>,
    /// Error of the next backup.
    error: Option<Failure>,
    /// Whether the next backup does not end.
    is_endless: bool,
    /// Number of times that unused data was deleted.
    prunes: usize,
    /// Whether the hypervisor keeps the layers unchanged at the moment.
    is_held: bool,
    /// Storage's ends of the connections to disks.
    servers: Vec<UnixStream>,
}

/// The services that the daemon calls.
#[derive(Clone, Debug)]
pub(crate) struct Fakes {
    state: Arc<Mutex<State>>,
    _contexts: Arc<Vec<Context>>,
}

/// Sets the flag while it exists.
struct Hold(Arc<Mutex<State>>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.lock().is_held = false;
    }
}

fn played(mut interface: Interface, methods: &[&str]) -> Vec<Interface> {
    interface.methods.retain(|method| methods.contains(&method.name));
    vec![interface]
}

impl Fakes {
    pub(crate) fn start(run: &Path) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let contexts = vec![start_storage(run, &state), start_hypervisor(run, &state), start_worker(run, &state)];
        Self { state, _contexts: Arc::new(contexts) }
    }

    pub(crate) fn stored(&self) -> Vec<StoredBackup> {
        self.state.lock().backups.clone()
    }

    /// Changes the content of the repository, as another cluster or a wrong clock would. It is listed by time.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Vec<StoredBackup>)) {
        let mut state = self.state.lock();
        change(&mut state.backups);
        state.backups.sort_by_key(|backup| backup.state.taken_ms);
    }

    /// Records a takeover, as another node would.
    pub(crate) fn add_takeover(&self, takeover: worker::Takeover) {
        self.state.lock().takeovers.push(takeover);
    }

    pub(crate) fn take_parents(&self) -> Vec<Option<String>> {
        std::mem::take(&mut self.state.lock().parents)
    }

    pub(crate) fn restored(&self) -> Vec<String> {
        self.state.lock().restored.clone()
    }

    pub(crate) fn base(&self) -> Option<Uid> {
        self.state.lock().base
    }

    pub(crate) fn fail(&self, error: Failure) {
        self.state.lock().error = Some(error);
    }

    pub(crate) fn do_not_end(&self) {
        self.state.lock().is_endless = true;
    }

    pub(crate) fn prunes(&self) -> usize {
        self.state.lock().prunes
    }

    /// Returns whether a backup is reading the disks.
    pub(crate) fn is_reading(&self) -> bool {
        let state = self.state.lock();
        state.is_held && !state.is_endless
    }
}

fn start_storage(run: &Path, state: &Arc<Mutex<State>>) -> Context {
    let methods = [
        ListLayers::NAME,
        OpenLayer::NAME,
        SetBase::NAME,
        NameSnapshot::NAME,
        ReadFirmware::NAME,
        storage::OpenUnusedVolume::NAME,
        storage::OpenShare::NAME,
    ];
    let context =
        Context::for_test("storage", run, played(storage::interface(), &[&methods[..], restores::STORAGE].concat()));
    let mut router = Router::new();
    restores::play_storage(&mut router, state);
    router.once::<ReadFirmware, _, _>(|_call| std::future::ready(Ok(ReadFirmwareReply::default())));
    let own = Arc::clone(state);
    router.once::<ListLayers, _, _>(move |_call| {
        std::future::ready(Ok(ListLayersReply { layers: own.lock().layers.clone() }))
    });
    let own = Arc::clone(state);
    router.once_fds::<OpenLayer, _, _>(move |call| {
        let request = call.request;
        let label = Label { restore_point: request.restore_point, snapshot: None, ..Label::for_test("base") };
        let pool = request.pool.as_str().parse().expect("specs refer to pools by their ids");
        let layer = FrozenLayer { depth: Some(1), pool, volume: request.volume, size_bytes: ByteSize(1 << 20), label };
        let mut state = own.lock();
        state.layers.push(layer);
        let is_known = |since| state.layers.iter().any(|layer| layer.label.restore_point == since);
        assert!(state.is_held && request.since.is_none_or(is_known), "{:?}", request.since);
        let (socket, server) = UnixStream::pair().expect("sockets");
        state.servers.push(server);
        let socket = socket.into();
        std::future::ready(Ok((OpenLayerReply { size_bytes: ByteSize(1 << 20), extents: Vec::new() }, vec![socket])))
    });
    let own = Arc::clone(state);
    router.once_fds::<storage::OpenUnusedVolume, _, _>(move |_call| {
        let (socket, server) = UnixStream::pair().expect("sockets");
        own.lock().servers.push(server);
        std::future::ready(Ok((
            OpenLayerReply { size_bytes: ByteSize(1 << 20), extents: Vec::new() },
            vec![socket.into()],
        )))
    });
    let own = Arc::clone(state);
    router.once::<SetBase, _, _>(move |call| {
        let mut state = own.lock();
        state.base = call.request.restore_point;
        state.layers.retain(|layer| Some(layer.label.restore_point) == call.request.restore_point);
        state.layers.iter_mut().for_each(|layer| layer.label.base_for = [call.request.base_for].into());
        std::future::ready(Ok(Empty {}))
    });
    router.once_fds::<storage::OpenShare, _, _>(|_call| std::future::ready(Ok((OpenedShare::default(), Vec::new()))));
    let own = Arc::clone(state);
    router.once::<NameSnapshot, _, _>(move |call| {
        own.lock().restores.named = Some(call.request.restore_point);
        std::future::ready(Ok(NameSnapshotReply { snapshot: call.request.snapshot }))
    });
    context.serve(router).expect("a free socket");
    context
}

fn start_hypervisor(run: &Path, state: &Arc<Mutex<State>>) -> Context {
    let methods = [TakeRestorePoint::NAME, RevertSystem::NAME, RecordReplica::NAME];
    let context = Context::for_test("hypervisor", run, played(hypervisor::interface(), &methods));
    let mut router = Router::new();
    router.once::<RecordReplica, _, _>(|_call| std::future::ready(Ok(Empty {})));
    restores::play_hypervisor(&mut router, state);
    let own = Arc::clone(state);
    router.stream::<TakeRestorePoint, _, _>(move |_call, sink| {
        let hold = Hold(Arc::clone(&own));
        async move {
            hold.0.lock().is_held = true;
            sink.send(hypervisor::TakeRestorePointReply { unchanged: None }).await?;
            std::future::pending::<Result<_, Failure>>().await
        }
    });
    context.serve(router).expect("a free socket");
    context
}

fn start_worker(run: &Path, state: &Arc<Mutex<State>>) -> Context {
    let methods = [
        worker::Open::NAME,
        worker::List::NAME,
        worker::Backup::NAME,
        worker::Prune::NAME,
        worker::Forget::NAME,
        worker::RestoreTree::NAME,
        worker::RecordTakeover::NAME,
    ];
    let mut context = Context::for_test(
        "backup-worker",
        run,
        played(worker::interface(), &[&methods[..], restores::WORKER].concat()),
    );
    context.instance = Some("nas".to_owned());
    fs::create_dir_all(run.join("backup-worker")).expect("a directory for sockets");
    let mut router = Router::new();
    restores::play_worker(&mut router, state);
    router.once::<worker::RecordTakeover, _, _>(|_call| std::future::ready(Ok(Empty {})));
    router.once::<worker::Open, _, _>(|_call| {
        std::future::ready(Ok(OpenReply { id: "1".to_owned(), free_bytes: Some(ByteSize(7)), ..OpenReply::default() }))
    });
    let own = Arc::clone(state);
    router.once::<worker::Forget, _, _>(move |call| {
        own.lock().backups.retain(|backup| !call.request.backups.contains(&backup.id));
        std::future::ready(Ok(Empty {}))
    });
    let own = Arc::clone(state);
    router.once::<worker::RestoreTree, _, _>(move |call| {
        own.lock().restored.push(call.request.backup);
        std::future::ready(Ok(Empty {}))
    });
    let own = Arc::clone(state);
    router.once::<worker::Prune, _, _>(move |_call| {
        own.lock().prunes += 1;
        std::future::ready(Ok(worker::PruneReply { freed_bytes: ByteSize(0), marked_bytes: ByteSize(0) }))
    });
    let own = Arc::clone(state);
    router.stream::<worker::List, _, _>(move |_call, _sink| {
        let state = own.lock();
        let (backups, takeovers) = (state.backups.clone(), state.takeovers.clone());
        std::future::ready(Ok(ListReply { backups, takeovers, ..ListReply::default() }))
    });
    let own = Arc::clone(state);
    router.stream::<worker::Backup, _, _>(move |call, _sink| {
        let own = Arc::clone(&own);
        async move {
            let helpers = usize::from(call.request.state.kind == BackupKind::Share);
            assert_eq!(call.fds.len(), 2 * call.request.disks.len() + call.request.files.len() + helpers);
            if std::mem::take(&mut own.lock().is_endless) {
                return std::future::pending().await;
            }
            own.lock().restores.keep_files(&call.request, &call.fds);
            Ok(back_up(&mut own.lock(), call.request))
        }
    });
    context.serve(router).expect("a free socket");
    context
}

fn back_up(state: &mut State, request: BackupRequest) -> BackupReply {
    assert!(state.is_held || request.state.kind != BackupKind::System, "the layers can change");
    state.parents.extend(request.disks.iter().map(|disk| disk.parent.clone()));
    if let Some(error) = state.error.take() {
        let error = Some(JobError::from(&error));
        return BackupReply { error, ..BackupReply::default() };
    }
    let disks: Named<ByteSize> = request.disks.iter().map(|disk| (disk.name.clone(), ByteSize(1 << 20))).collect();
    let id = request.state.restore_point.to_string();
    let (node, statistics) = ("test".to_owned(), worker::BackupEffort::default());
    let done = StoredBackup { disks, node, statistics, ..StoredBackup::new(id, request.state) };
    state.backups.push(done.clone());
    BackupReply { percent: 100, done: Some(done), error: None }
}
