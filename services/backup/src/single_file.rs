//! Restores shares whose path is one file.

use std::{path::Path, time::Duration};

use acp_base::{Code, Failure};
use acp_io_daemon::new_uid;
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{
    Empty,
    backup::{
        RestoreFileRequest,
        worker::{IsSingleFile, TreeRequest},
    },
    framework::SpawnUnitRequest,
    storage::{OpenShare, ShareRequest},
};
use acp_wire_model::{
    Object,
    share::{HostPath, ShareSpec},
};
use tokio::{io::AsyncReadExt as _, time::timeout};

use crate::{
    api::Api,
    destination::BACKUP_LIMIT,
    files::in_memory,
    repository::Repository,
    shares::host_path::{Content, Place},
};

/// Time limit for writing a small file to disk.
const WRITE_LIMIT: Duration = Duration::from_secs(60);

/// Returns whether a share has a path that was a file when this backup was made.
pub(crate) async fn is_backup_of_file(repository: &Repository, share: &Object, backup: &str) -> Result<bool, Failure> {
    let Some(path) = share.spec_as::<ShareSpec>().ok().and_then(|spec| spec.path) else { return Ok(false) };
    let request = TreeRequest { backup: backup.to_owned(), path };
    Ok(repository.worker().deadline(BACKUP_LIMIT).call::<IsSingleFile>(request).await?.is_file)
}

/// Writes a text to the file of a share, unless that has content.
pub(crate) async fn restore_text(api: Api, request: RestoreFileRequest) -> Result<Empty, Failure> {
    let share = ShareRequest { share: request.share.clone() };
    let (opened, _fds) = api.service("storage").call_fds::<OpenShare>(share, Vec::new()).await?;
    let path = opened.host_path.filter(|path| !path.read_only);
    let path = path.ok_or_else(|| Failure::invalid(format!("share {} grants no writable path", request.share)))?;
    match Place::look(&path.path).await? {
        Place { is_served: false, .. } => {}
        Place { content: Content::Missing, path, .. } => {
            return Err(Failure::precondition(format!("{path} is missing, and ACP does not write to NFS or SMB")));
        }
        Place { path, .. } => {
            return Err(Failure::new(Code::AlreadyExists, format!("{path} is on NFS or SMB, and stays as it is")));
        }
    }
    write(&api, path, request).await.map(|()| Empty {})
}

async fn write(api: &Api, granted: HostPath, request: RestoreFileRequest) -> Result<(), Failure> {
    let (path, here) = (granted.path.clone(), api.context.node());
    let failed =
        |reason: &dyn std::fmt::Display| Failure::precondition(format!("cannot write {path} on {here}: {reason}"));
    let name = Path::new(&path).file_name().unwrap_or_default().display().to_string();
    let owner = request.owner.unwrap_or_else(|| "0:0".to_owned());
    let spawn = SpawnUnitRequest {
        environment: [("ACP_FILE".to_owned(), name), ("ACP_OWNER".to_owned(), owner)].into(),
        fds: ["text", "answer"].map(str::to_owned).into(),
        host_paths: vec![granted],
        ..SpawnUnitRequest::default()
    };
    let text = in_memory("text", request.text.reveal().as_bytes()).map_err(|error| failed(&error))?;
    let (unit, (near, far)) = (Unit::new(api.client(), "backup-text", new_uid().simple()), socket_pair()?);
    let ask = async {
        unit.spawn_fds(spawn, vec![text, far]).await?;
        let mut answer = String::new();
        near.take(16).read_to_string(&mut answer).await.map_err(|error| failed(&error))?;
        Ok::<_, Failure>(answer)
    };
    let answer = timeout(WRITE_LIMIT, ask).await;
    unit.erase().await?;
    match answer.map_err(|late| failed(&late))??.trim() {
        "done" => Ok(()),
        "differs" => Err(Failure::new(Code::AlreadyExists, format!("{here} has another {path}, which stays as it is"))),
        _ => Err(failed(&"its file system is full or read-only")),
    }
}
