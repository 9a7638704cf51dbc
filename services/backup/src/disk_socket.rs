//! Sockets at which the processes of one unit read a disk over NBD. A client can connect again after any failure.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
};

use acp_base::{Failure, Name, Uid};
use acp_io_rpc::Unit;
use acp_wire_api::{
    backup::worker::{ServeDisk, ServeDiskRequest},
    storage::{OPEN_LAYER_MAX, OpenLayer, OpenLayerRequest},
};
use tokio::{
    net::{UnixListener, UnixStream},
    task::JoinSet,
};

use crate::api::Api;

/// Maximum number of connections that are served at the same time. QEMU uses one.
const CONNECTIONS_MAX: usize = 8;

/// Number of digits of an id in the name of a socket. The path of a socket must be short.
const DIGITS: usize = 12;

/// Content of a disk.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// A disk in the backup with this id.
    Backup { repository: Uid, backup: String, disk: Name },
    /// A frozen layer.
    Layer { pool: Name, volume: Name, restore_point: Uid },
}

/// A socket that is served until this value is dropped.
#[derive(Debug)]
pub(crate) struct DiskSocket {
    pub(crate) path: PathBuf,
    _task: JoinSet<()>,
}

/// Returns the path of the socket for a disk of a system or a job.
pub(crate) fn path(api: &Api, owner: Uid, disk: &Name) -> PathBuf {
    let mixed = disk.as_str().bytes().fold(owner.as_u128(), |id, byte| id.wrapping_mul(257).wrapping_add(byte.into()));
    api.context.paths.state.join(format!("{}.sock", Uid::from_u128(mixed).tail(DIGITS)))
}

impl DiskSocket {
    /// Listens at the path. Only the user of `reader` is served.
    pub(crate) fn open(api: &Api, path: PathBuf, reader: Unit, source: Source) -> Result<Self, Failure> {
        let bind = || {
            acp_io_state_file::remove(&path)?;
            let listener = UnixListener::bind(&path)?;
            fs::set_permissions(&path, Permissions::from_mode(0o666)).map(|()| listener)
        };
        let failed = |error: io::Error| Failure::unavailable(format!("cannot listen at {}: {error}", path.display()));
        let mut task = JoinSet::new();
        task.spawn(accept(api.clone(), bind().map_err(failed)?, reader, source));
        Ok(Self { path, _task: task })
    }
}

impl Drop for DiskSocket {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::debug!(path = %self.path.display(), %error, "cannot remove a socket");
        }
    }
}

async fn accept(api: Api, listener: UnixListener, reader: Unit, source: Source) {
    let mut connections = JoinSet::new();
    while let Ok((connection, _address)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let user = reader.status().await.ok().filter(|status| status.pid.is_some()).map(|status| status.uid);
        let is_reader = connection.peer_cred().is_ok_and(|peer| Some(peer.uid()) == user);
        if is_reader && connections.len() < CONNECTIONS_MAX {
            let (api, source) = (api.clone(), source.clone());
            connections.spawn(async move {
                if let Err(failure) = serve(&api, source, connection).await {
                    tracing::warn!(%failure, "cannot serve a disk");
                }
            });
        }
    }
}

async fn serve(api: &Api, source: Source, mut connection: UnixStream) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::unavailable(format!("the connection to a disk: {error}"));
    match source {
        Source::Backup { repository, backup, disk } => {
            let repository = api.repository_by_id(repository).await?;
            repository.open().await?;
            let connection = connection.into_std().map_err(failed)?.into();
            repository
                .worker()
                .call_fds::<ServeDisk>(ServeDiskRequest { backup, disk }, vec![connection])
                .await
                .map(drop)
        }
        Source::Layer { pool, volume, restore_point } => {
            // The list of changes is not needed, and is empty in this way.
            let request = OpenLayerRequest { pool, volume, restore_point, since: Some(restore_point) };
            let storage = api.service("storage").deadline(OPEN_LAYER_MAX);
            let layer = storage.call_fds::<OpenLayer>(request, Vec::new()).await?.1.pop();
            let layer = layer.ok_or_else(|| Failure::internal("storage has sent no connection to the disk"))?;
            let layer = std::os::unix::net::UnixStream::from(layer);
            let mut layer = layer.set_nonblocking(true).and_then(|()| UnixStream::from_std(layer)).map_err(failed)?;
            // A reader often disconnects without notice.
            drop(tokio::io::copy_bidirectional(&mut connection, &mut layer).await);
            Ok(())
        }
    }
}
