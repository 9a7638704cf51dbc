//! The files of a mirror's copy in a local pool: `mirrors/UID.data` and `mirrors/UID.meta`. Both belong to root.

use std::os::fd::OwnedFd;

use acp_wire_api::{
    Empty,
    worker::{OpenMirrorReply, OpenMirrorRequest, RemoveMirrorRequest},
};
use rustix::{fs::AtFlags, io::Errno};

use super::{
    Worker, WorkerError, blocking,
    directory::{Directory, MIRRORS, names},
};

impl Directory {
    /// Describes a superseded copy of a mirror that this node no longer has; empty if there is none.
    pub(super) fn left_copy(&self) -> String {
        let present = self.existing_mirrors().and_then(|mirrors| names(&mirrors)).unwrap_or_default();
        let is_left = |name: &&String| {
            name.split_once(".superseded-").is_some_and(|(uid, _time)| !present.contains(&format!("{uid}.data")))
        };
        present.iter().find(is_left).map_or_else(String::new, |name| {
            format!("its file {MIRRORS}/{name} is a superseded copy of a system; mount it with `-o loop,nouuid` to save data, then delete it")
        })
    }

    /// Returns the size to which the copies of mirrors can grow, in bytes.
    pub(super) fn mirror_bytes(&self) -> u64 {
        let Ok(mirrors) = self.existing_mirrors() else { return 0 };
        let copies = names(&mirrors).unwrap_or_default().into_iter().filter(|name| name.ends_with(".data"));
        let size = |name: String| {
            u64::try_from(rustix::fs::statat(&mirrors, name, AtFlags::SYMLINK_NOFOLLOW).ok()?.st_size).ok()
        };
        copies.filter_map(size).fold(0, u64::saturating_add)
    }
}

impl Worker {
    pub(super) async fn open_mirror(
        self,
        request: OpenMirrorRequest,
    ) -> Result<(OpenMirrorReply, Vec<OwnedFd>), WorkerError> {
        let (directory, mirror) = (self.directory().await?, request.mirror);
        blocking(move || {
            let mirrors = directory.mirrors()?;
            let present = names(&mirrors).map_err(WorkerError::errno("list the mirrors"))?;
            // Old metadata would vouch for an empty copy.
            if !present.contains(&format!("{mirror}.data")) {
                remove(&mirrors, &format!("{mirror}.meta"))?;
            }
            let superseded = present.iter().filter(|name| name.starts_with(&format!("{mirror}.superseded-")));
            let superseded = superseded.map(|name| format!("{MIRRORS}/{name}")).collect();
            Ok((OpenMirrorReply { superseded }, vec![mirrors]))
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
