//! Chooses the directory in which `skopeo` unpacks a container image.
//!
//! That tool resolves `/proc/self/fd` to a path, and a pool that only its worker has mounted has none. Such a pool uses the
//! worker's state directory instead.

use std::{
    fs,
    io::{self, Seek as _},
    path::Path,
};

use acp_base::ByteSize;
use acp_core_storage::{Archive, Source};
use acp_wire_model::{pool::PoolDriver, registry::RegistrySpec};

use super::registry::Layout;
use crate::worker::{
    Worker, WorkerError, blocking, directory::Directory, staged::StagedFile, store::Room, tool, volume::stage,
};

const SCRATCH: &str = "scratch";

/// Space of the node's own disk that stays free for its daemons.
const RESERVE: ByteSize = ByteSize::mib(1024);

/// Removes the files of an earlier worker. Blocks.
pub(crate) fn sweep(state: &Path) {
    if let Err(error) = fs::remove_dir_all(state.join(SCRATCH))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove the remains of a container image");
    }
}

/// Opens the directory, and creates it if necessary. Blocks.
pub(crate) fn open(state: &Path) -> Result<Directory, WorkerError> {
    let path = state.join(SCRATCH);
    let opened = fs::create_dir_all(&path).and_then(|()| Directory::scratch(&path, RESERVE));
    opened.map_err(WorkerError::io("prepare a directory for images"))
}

impl Worker {
    /// Moves a file of this length between the node's own disk and block storage. Does nothing if it is there already.
    pub(crate) async fn move_staged(
        &self,
        staged: StagedFile,
        bytes: u64,
        target: &Directory,
    ) -> Result<StagedFile, WorkerError> {
        if staged.directory().block().is_some() == target.block().is_some() {
            return Ok(staged);
        }
        self.check_space(target, Some(ByteSize(bytes))).await?;
        let copy = stage(target, Room::Exact(bytes)).await?;
        tool::copy_part(staged.descriptor()?, bytes, &copy, self.config.copy_limit()).await.map(|()| copy)
    }

    /// Downloads an image from a registry.
    pub(crate) async fn fetch_container(
        &self,
        source: &Source,
        allow_local: bool,
        registry: Option<&RegistrySpec>,
        pool: &Directory,
    ) -> Result<Layout, WorkerError> {
        let scratch = self.scratch().await?;
        let fetched =
            Layout::fetch(source, allow_local, registry, &self.config, scratch.as_ref().unwrap_or(pool)).await;
        fetched.map_err(|error| if scratch.is_some() { self.of_own_disk(error) } else { error })
    }

    /// Unpacks the archive of an image.
    pub(crate) async fn unpack_container(
        &self,
        staged: &StagedFile,
        archive: Archive,
        pool: &Directory,
    ) -> Result<Layout, WorkerError> {
        let Some(scratch) = self.scratch().await? else {
            return Layout::unpack(staged, archive, &self.config, pool).await;
        };
        let (file, target) = (staged.descriptor()?.into(), scratch.clone());
        let unpack = async {
            let copy = blocking(move || copy(file, &target)).await?;
            Layout::unpack(&copy, archive, &self.config, &scratch).await
        };
        unpack.await.map_err(|error| self.of_own_disk(error))
    }

    async fn scratch(&self) -> Result<Option<Directory>, WorkerError> {
        if self.pool.spec().driver == PoolDriver::Directory {
            return Ok(None);
        }
        let state = self.context.paths.state.clone();
        blocking(move || open(&state).map(Some)).await
    }

    /// Keeps a lack of space from being blamed on the pool.
    fn of_own_disk(&self, error: WorkerError) -> WorkerError {
        match error {
            WorkerError::NoSpace { .. } => WorkerError::Mount(format!(
                "the node's own disk is too full to unpack the image: {} needs three times its size, and {RESERVE} more",
                self.context.paths.state.display()
            )),
            other => other,
        }
    }
}

fn copy(mut file: fs::File, target: &Directory) -> Result<StagedFile, WorkerError> {
    let needed = ByteSize(file.metadata().map_err(WorkerError::io("look at the archive"))?.len());
    let free = ByteSize(target.space()?.usable_bytes());
    if free < needed {
        return Err(WorkerError::NoSpace { free, needed: Some(needed) });
    }
    let copy = StagedFile::new(target, Room::Unknown)?;
    file.rewind().and_then(|()| io::copy(&mut file, &mut copy.file())).map_err(WorkerError::io("copy the archive"))?;
    Ok(copy)
}
