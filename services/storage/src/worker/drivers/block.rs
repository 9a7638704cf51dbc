//! Calls to the server of a pool on shared block storage. In other pools, these functions change nothing.

use std::{
    fs::File,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    sync::Arc,
    time::Duration,
};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    block_pool::{Claim, ClaimRequest, Mount, OpenDevice, OpenDeviceRequest},
};
use acp_wire_model::image::DiskFormat;
use rustix::fs::{FallocateFlags, OFlags};

use crate::{
    block_pool::TEMPLATE,
    worker::{Worker, WorkerError, blocking, volume::open_file},
};

/// Time limit of a call, which may include the eviction of a node.
const LIMIT: Duration = Duration::from_secs(120);

impl Worker {
    fn block_server(&self) -> Option<ServiceClient> {
        let pool = self.pool.spec();
        pool.driver.is_block().then(|| self.context.client.instance(TEMPLATE, &pool.uid.simple()).deadline(LIMIT))
    }

    /// Gets the pool's directory from its server, also after that has restarted.
    pub(crate) async fn mount_block(&self) -> Result<(), WorkerError> {
        let (Some(server), pool) = (self.block_server(), Arc::clone(&self.pool)) else { return Ok(()) };
        if blocking(move || Ok(pool.is_mounted())).await? {
            return Ok(());
        }
        let (root, pool) = (only_fd(server.call_fds::<Mount>(Empty {}, Vec::new()).await)?, Arc::clone(&self.pool));
        blocking(move || {
            pool.set_mounted(root);
            Ok(())
        })
        .await
    }

    /// Takes a file from a lost node, which also releases all other locks of that node.
    pub(crate) async fn claim(&self, volume: &PoolFile) -> Result<(), WorkerError> {
        let Some(server) = self.block_server() else { return Ok(()) };
        let directory = self.directory().await?;
        for format in [DiskFormat::Qcow2, DiskFormat::Raw] {
            let Ok(file) = open_file(&directory, volume, format, OFlags::RDONLY).await else { continue };
            let (_file, inode) = inode(file).await?;
            server
                .call::<Claim>(ClaimRequest { inode })
                .await
                .map_err(|failure| WorkerError::Mount(failure.message))?;
        }
        Ok(())
    }

    /// Replaces a qcow2 file by its block device, for QEMU. The locks of the file end, but a writable device counts as in use.
    pub(crate) async fn device(&self, file: File, format: DiskFormat) -> Result<File, WorkerError> {
        let Some(server) = self.block_server().filter(|_server| format == DiskFormat::Qcow2) else { return Ok(file) };
        let (file, inode) = inode(file).await?;
        let flags = rustix::fs::fcntl_getfl(&file).map_err(WorkerError::errno("read the flags of a layer"))?;
        let request = OpenDeviceRequest { inode, is_writable: flags.contains(OFlags::RDWR) };
        only_fd(server.call_fds::<OpenDevice>(request, Vec::new()).await).map(File::from)
    }

    /// Enlarges the volume of a file before a job of QEMU copies this much to it. A job fails where a guest would pause.
    pub(crate) async fn make_room(&self, file: &File, more: ByteSize) -> Result<(), WorkerError> {
        if self.block_server().is_none() {
            return Ok(());
        }
        let file = file.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
        let allocate =
            move || Ok(rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, 0, file.metadata()?.len() + more.0)?);
        blocking(move || allocate().map_err(WorkerError::io("enlarge the volume of a layer"))).await
    }
}

async fn inode(file: File) -> Result<(File, u64), WorkerError> {
    blocking(move || file.metadata().map(|found| (file, found.ino())).map_err(WorkerError::io("look at a layer"))).await
}

fn only_fd(reply: Result<(Empty, Vec<OwnedFd>), acp_base::Failure>) -> Result<OwnedFd, WorkerError> {
    let (_empty, mut fds) = reply.map_err(|failure| WorkerError::Mount(failure.message))?;
    fds.pop().ok_or_else(|| WorkerError::Defect("the pool's server has sent no descriptor".to_owned()))
}
