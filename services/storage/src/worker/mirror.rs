//! The files of a mirror's copy in a local pool: `mirrors/UID.data` and `mirrors/UID.meta`. Both are sparse.

use std::{fs::File, os::fd::OwnedFd};

use acp_base::ByteSize;
use acp_core_storage::mirror::SIZE_MAX;
use acp_wire_api::{
    Empty,
    worker::{OpenMirrorReply, OpenMirrorRequest, RemoveMirrorRequest},
};
use rustix::{
    fs::{AtFlags, Mode, OFlags},
    io::Errno,
};

use super::{
    Worker, WorkerError, blocking,
    directory::{CONFINED, MIRRORS, names},
};

/// Size of the metadata: a bit for each 4 KiB, and the activity log.
const META_SIZE: ByteSize = ByteSize(SIZE_MAX.0 / (4_096 * 8) + (1 << 20));

impl Worker {
    pub(super) async fn open_mirror(
        self,
        request: OpenMirrorRequest,
    ) -> Result<(OpenMirrorReply, Vec<OwnedFd>), WorkerError> {
        let (directory, mirror) = (self.directory().await?, request.mirror);
        blocking(move || {
            let mirrors = directory.mirrors()?;
            let open = |ending: &str, size: ByteSize| -> std::io::Result<(File, ByteSize)> {
                let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
                let file = rustix::fs::openat2(
                    &mirrors,
                    format!("{mirror}.{ending}"),
                    flags,
                    Mode::RUSR | Mode::WUSR,
                    CONFINED,
                )?;
                let file = File::from(file);
                let has = ByteSize(file.metadata()?.len());
                if has < size {
                    file.set_len(size.0).and_then(|()| file.sync_all())?;
                    rustix::fs::fsync(&mirrors)?;
                }
                Ok((file, has.max(size)))
            };
            let present = names(&mirrors).map_err(WorkerError::errno("list the mirrors"))?;
            // Old metadata would vouch for an empty copy.
            if !present.contains(&format!("{mirror}.data")) {
                remove(&mirrors, &format!("{mirror}.meta"))?;
            }
            let failed = || WorkerError::io(format!("create a file of {} for a mirror", request.size_bytes));
            let (data, size_bytes) = open("data", request.size_bytes).map_err(failed())?;
            let (meta, _size) = open("meta", META_SIZE).map_err(failed())?;
            let superseded = present.iter().filter(|name| name.starts_with(&format!("{mirror}.superseded-")));
            let superseded = superseded.map(|name| format!("{MIRRORS}/{name}")).collect();
            Ok((OpenMirrorReply { size_bytes, superseded }, vec![data.into(), meta.into()]))
        })
        .await
    }

    pub(super) async fn remove_mirror(
        self,
        RemoveMirrorRequest { mirror, sets_aside }: RemoveMirrorRequest,
    ) -> Result<Empty, WorkerError> {
        let directory = self.directory().await?;
        blocking(move || {
            let (mirrors, data) = (directory.mirrors()?, format!("{mirror}.data"));
            if sets_aside {
                match rustix::fs::renameat(
                    &mirrors,
                    &data,
                    &mirrors,
                    format!("{mirror}.superseded-{}", acp_io_daemon::wall_now()),
                ) {
                    Ok(()) | Err(Errno::NOENT) => {}
                    Err(errno) => return Err(WorkerError::errno("set the copy of a mirror aside")(errno)),
                }
            }
            remove(&mirrors, &data)?;
            remove(&mirrors, &format!("{mirror}.meta")).map(|()| Empty {})
        })
        .await
    }
}

fn remove(mirrors: &OwnedFd, name: &str) -> Result<(), WorkerError> {
    match rustix::fs::unlinkat(mirrors, name, AtFlags::empty()) {
        Err(Errno::NOENT) => Ok(()),
        removed => {
            removed.and_then(|()| rustix::fs::fsync(mirrors)).map_err(WorkerError::errno("delete the copy of a mirror"))
        }
    }
}
