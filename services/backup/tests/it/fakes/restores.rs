//! The parts of the fakes that a restore needs.

use std::{
    collections::BTreeMap,
    fs::File,
    future::ready,
    io::{Seek as _, Write as _},
    os::{fd::OwnedFd, unix::fs::FileExt as _},
    sync::Arc,
};

use acp_base::{ByteSize, Failure, Mutex, Name, Uid};
use acp_io_daemon::Router;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::ChangeHeader;
use acp_wire_api::{
    Empty, Method as _,
    backup::worker::{BackupRequest, Read, ReadFile, ReadReply},
    hypervisor::RevertSystem,
    jobs::StartedJob,
    storage::{CreateVolume, FrozenLayer, ListVolumes, ListVolumesReply, VolumeReply, WriteLayer},
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Fakes, State};

pub(super) const STORAGE: &[&str] = &[CreateVolume::NAME, ListVolumes::NAME, WriteLayer::NAME];
pub(super) const WORKER: &[&str] = &[Read::NAME, ReadFile::NAME];

/// Data that each disk has in a backup.
const DATA_BYTES: ByteSize = ByteSize::mib(60);

#[derive(Debug, Default)]
pub(crate) struct Restores {
    /// Content of the files, by their backups and names.
    files: BTreeMap<(String, Name), Vec<u8>>,
    /// Volumes that the pool has lost.
    pub(crate) lost: Vec<&'static str>,
    /// The volume whose layers cannot be written.
    pub(crate) unwritable: &'static str,
    /// Labels of all layers that were written.
    pub(crate) written: Vec<acp_wire_model::snapshot::Label>,
    /// The restore point that has become a snapshot last.
    pub(super) named: Option<Uid>,
    /// The layers to which the system was reverted.
    pub(crate) reverted: Vec<FrozenLayer>,
}

impl Restores {
    pub(super) fn keep_files(&mut self, request: &BackupRequest, fds: &[OwnedFd]) {
        if request.disks.is_empty() {
            return;
        }
        for (name, fd) in request.files.iter().zip(&fds[2 * request.disks.len()..]) {
            let file = File::from(fd.try_clone().expect("a descriptor"));
            let mut content = vec![0; usize::try_from(file.metadata().expect("a file").len()).expect("small")];
            file.read_exact_at(&mut content, 0).expect("readable");
            self.files.insert((request.state.restore_point.to_string(), name.clone()), content);
        }
    }
}

impl Fakes {
    pub(crate) fn with_restores<T>(&self, change: impl FnOnce(&mut Restores) -> T) -> T {
        change(&mut self.state.lock().restores)
    }

    /// Changes the JSON in the files with this name, in all backups.
    pub(crate) fn change_file(&self, name: &str, change: impl Fn(&mut serde_json::Value)) {
        let mut state = self.state.lock();
        for (_key, content) in state.restores.files.iter_mut().filter(|((_backup, file), _)| file.as_str() == name) {
            let mut value = serde_json::from_slice(content).expect("JSON");
            change(&mut value);
            *content = value.to_string().into_bytes();
        }
    }

    pub(crate) fn layers(&self) -> Vec<FrozenLayer> {
        self.state.lock().layers.clone()
    }
}

pub(super) fn play_hypervisor(router: &mut Router, state: &Arc<Mutex<State>>) {
    router.with(state).once::<RevertSystem, _>(|state, _call| {
        let mut state = state.lock();
        let named = state.layers.iter().filter(|layer| Some(layer.label.restore_point) == state.restores.named);
        state.restores.reverted = named.cloned().collect();
        ready(Ok(StartedJob::default()))
    });
}

pub(super) fn play_storage(router: &mut Router, state: &Arc<Mutex<State>>) {
    let mut routes = router.with(state);
    routes.once::<ListVolumes, _>(|state, _call| {
        let (all, lost) = (["web-root", "web-data", "web-own"], state.lock().restores.lost.clone());
        let volumes = all.into_iter().filter(|volume| !lost.contains(volume)).map(crate::name).collect();
        ready(Ok(ListVolumesReply { volumes }))
    });
    routes.once::<CreateVolume, _>(|state, call| {
        state.lock().restores.lost.retain(|lost| *lost != call.request.volume.as_str());
        ready(Ok(VolumeReply { format: acp_wire_model::image::DiskFormat::Qcow2, size_bytes: ByteSize(1 << 20) }))
    });
    routes.upgrade::<WriteLayer, _, _, _>(|state, call| {
        let (request, mut state) = (call.request, state.lock());
        if request.volume.as_str() == state.restores.unwritable {
            return ready(Err(Failure::precondition("the disk has failed")));
        }
        let (pool, volume) = (request.pool.as_str().parse().expect("an id"), request.volume);
        state.restores.written.push(request.label.clone());
        state.layers.push(FrozenLayer {
            depth: None,
            pool,
            volume,
            size_bytes: request.size_bytes,
            label: request.label,
        });
        ready(Ok((Empty {}, |mut stream: UpgradedStream| async move {
            stream.read_exact(&mut [0; ChangeHeader::BYTES]).await.expect("the end of the changes");
            stream.write_all(b"{}\n").await.expect("sent");
        })))
    });
}

pub(super) fn play_worker(router: &mut Router, state: &Arc<Mutex<State>>) {
    let mut routes = router.with(state);
    routes.once_fds::<ReadFile, _>(|state, call| {
        let content = state.lock().restores.files.get(&(call.request.backup, call.request.file)).cloned();
        ready(content.ok_or_else(|| Failure::not_found("there is no such file")).map(|content| {
            let mut file = tempfile::tempfile().expect("a file");
            file.write_all(&content).and_then(|()| file.rewind()).expect("written");
            (Empty {}, vec![file.into()])
        }))
    });
    routes.upgrade::<Read, _, _, _>(|_state, _call| {
        let reply = ReadReply { size_bytes: ByteSize(1 << 20), changed_bytes: DATA_BYTES, lost: Vec::new() };
        // A plan reads only the reply.
        ready(Ok((reply, |mut stream: UpgradedStream| async move {
            drop(stream.write_all(&ChangeHeader::END.to_bytes()).await)
        })))
    });
}
