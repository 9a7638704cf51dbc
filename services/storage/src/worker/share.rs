//! Shares: a directory of the pool, or a file with a file system if the share has a size.
//!
//! **Invariant**: the space for such a file is allocated when it is created. Guests may fill the share, but their writes never fail because
//! the pool is full.

use std::{fs::File, os::fd::OwnedFd};

use acp_base::{ByteSize, Uid};
use acp_core_storage::Chain;
use acp_wire_api::{Empty, worker::OpenShareRequest};
use acp_wire_model::image::DiskFormat;
use rustix::{
    fs::{FallocateFlags, Mode, OFlags},
    io::Errno,
};

use super::{
    Worker, WorkerError, blocking,
    directory::{CONFINED, Directory},
    lock,
    store::Room,
    tool, trust,
    volume::{open_file, stage},
};

impl Worker {
    /// Opens a share. Creates it if necessary, and enlarges it if it is too small.
    pub(super) async fn open_share(self, request: OpenShareRequest) -> Result<(Empty, Vec<OwnedFd>), WorkerError> {
        let OpenShareRequest { share, size_bytes } = request;
        let opened = match size_bytes {
            None => {
                let directory = self.directory().await?;
                blocking(move || directory.share(share)).await?
            }
            Some(size) => self.open_limited(share, size).await?.into(),
        };
        Ok((Empty {}, vec![opened]))
    }

    /// Opens a volume that other containers of this node may have mounted.
    pub(super) async fn open_shared(&self, directory: &Directory, chain: &Chain) -> Result<File, WorkerError> {
        let (place, format) = &chain.0[0];
        if *format != DiskFormat::Raw || self.pool.spec().shared {
            return Err(WorkerError::Invalid(format!(
                "{place} has layers or is in a shared pool, so only one container can mount it"
            )));
        }
        trust::check(directory, place).await?;
        let file = open_file(directory, place, *format, OFlags::RDWR).await?;
        if lock::join_writers(&file).await? { Ok(file) } else { Err(WorkerError::InUse(place.clone())) }
    }

    async fn open_limited(&self, share: Uid, size: ByteSize) -> Result<File, WorkerError> {
        let _changing = self.change().await?;
        let directory = self.directory().await?;
        let looked = directory.clone();
        let Some((file, has)) = blocking(move || find(&looked, share)).await? else {
            self.check_space(&directory, Some(size)).await?;
            let staged = stage(&directory, Room::Unknown).await?;
            staged.file().set_len(size.bytes()).map_err(WorkerError::io("set the share's size"))?;
            tool::make_files(&staged).await?;
            return blocking(move || {
                take_room(staged.file(), size)?;
                let file = staged.file().try_clone().map_err(WorkerError::io("open the share"))?;
                staged.put_into(&directory.shares()?, &file_name(share))?;
                Ok(file)
            })
            .await;
        };
        if has < size {
            self.check_space(&directory, Some(ByteSize(size.bytes() - has.bytes()))).await?;
        }
        blocking(move || take_room(&file, size).map(|()| file)).await
    }
}

fn find(directory: &Directory, share: Uid) -> Result<Option<(File, ByteSize)>, WorkerError> {
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let file = match rustix::fs::openat2(directory.shares()?, file_name(share), flags, Mode::empty(), CONFINED) {
        Ok(file) => File::from(file),
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(WorkerError::errno("open the share")(errno)),
    };
    let size = file.metadata().map_err(WorkerError::io("look at the share"))?.len();
    Ok(Some((file, ByteSize(size))))
}

/// Allocates the space of the whole file. File systems that do not support this allocate it when the file is written.
fn take_room(file: &File, size: ByteSize) -> Result<(), WorkerError> {
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, size.bytes()) {
        Ok(()) | Err(Errno::OPNOTSUPP) => {}
        Err(Errno::NOSPC) => return Err(WorkerError::NoSpace { free: ByteSize(0), needed: Some(size) }),
        Err(errno) => return Err(WorkerError::errno("reserve the space of the share")(errno)),
    }
    let has = file.metadata().map_err(WorkerError::io("look at the share"))?.len();
    if has < size.bytes() {
        file.set_len(size.bytes()).and_then(|()| file.sync_all()).map_err(WorkerError::io("enlarge the share"))?;
    }
    Ok(())
}

/// Returns the file name of a share with a size.
fn file_name(share: Uid) -> String {
    format!("{share}.ext4")
}
