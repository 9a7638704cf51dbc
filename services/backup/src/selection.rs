//! Finds the backup and the system that a request means.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_io_daemon::new_uid;
use acp_wire_api::backup::{RestoreBackupRequest, worker::StoredBackup};
use serde::{Deserialize, Serialize};

use crate::{api::Api, repository::Repository};

/// A system that a restore creates. It has a new id, because parts of the deleted system with the old one may still exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewSystem {
    pub(crate) name: Name,
    pub(crate) uid: Uid,
    /// Pool for its disks; absent: the same as before.
    pub(crate) pool: Option<Name>,
    /// Whether the original may still exist, so that the new system needs other MAC and IP addresses.
    pub(crate) is_copy: bool,
    /// Whether it gets no network interfaces and shares.
    pub(crate) is_isolated: bool,
}

/// A backup to restore.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) repository: Arc<Repository>,
    pub(crate) backup: StoredBackup,
    /// The system to create; absent: the existing one is restored in place.
    pub(crate) new: Option<NewSystem>,
}

impl Selection {
    pub(crate) async fn find(api: &Api, request: &RestoreBackupRequest) -> Result<Self, Failure> {
        let repository = api.repository(&request.repository).await?;
        let (system, backups) = backups(api, &repository, &request.system).await?;
        let backup = find(&backups, request.at.as_deref().unwrap_or_default(), &request.system)?.clone();
        let exists = api.exists(&system.to_string()).await?;
        let name = match &request.r#as {
            None if exists => None,
            None => Some(backup.state.system_name.clone()),
            Some(name) => Some(name.clone()),
        };
        let new = name.map(|name| NewSystem {
            name,
            uid: new_uid(),
            pool: request.pool.clone(),
            is_copy: request.r#as.is_some(),
            is_isolated: request.isolated,
        });
        if request.isolated && request.r#as.is_none() {
            return Err(Failure::invalid("isolated: only a copy can be isolated; add a name for it with `as`"));
        }
        if new.is_none() && request.pool.is_some() {
            return Err(Failure::invalid("pool: only a new system can have its disks in another pool; add --as NAME"));
        }
        if new.is_some() && (request.disk.is_some() || request.restart) {
            return Err(Failure::invalid("disk, restart: a new system gets all disks; to start it, use --start"));
        }
        if let Some(new) = &new
            && api.exists(new.name.as_str()).await?
        {
            let text = format!("there is already a system {}: choose another name with --as", new.name);
            return Err(Failure::new(Code::AlreadyExists, text));
        }
        Ok(Self { repository, backup, new })
    }
}

/// Returns the id of a system and its backups, oldest first. The system may have been deleted, or belong to another cluster.
/// Then it can also be named by its id.
pub(crate) async fn backups(
    api: &Api,
    repository: &Repository,
    system: &Name,
) -> Result<(Uid, Vec<StoredBackup>), Failure> {
    repository.open().await?;
    let found = api.system(system.as_str()).await;
    let mut backups = repository.list(None).await?;
    let uid = match found {
        Ok(system) => system.uid,
        Err(failure) if failure.code == Code::NotFound => {
            let is_it = |backup: &&StoredBackup| {
                backup.state.system_name == *system || backup.state.system.to_string() == system.as_str()
            };
            let missing =
                || Failure::not_found(format!("repository {} has no backup of a system {system}", repository.name));
            backups.iter().rfind(is_it).map(|backup| backup.state.system).ok_or_else(missing)?
        }
        Err(failure) => return Err(failure),
    };
    let earlier = backups.iter().rfind(|backup| backup.state.system_name == *system && backup.state.system != uid);
    let earlier = earlier.map(|backup| backup.state.system);
    backups.retain(|backup| backup.state.system == uid);
    match earlier.filter(|_earlier| backups.is_empty()) {
        None => Ok((uid, backups)),
        Some(earlier) => Err(Failure::not_found(format!(
            "the present system {system} has no backups yet; those of an earlier system with this name are in {0}/{earlier}: acpctl backup restore {0}/{earlier} --as NAME",
            repository.name
        ))),
    }
}

/// Finds the newest backup whose id or time begins with this text.
pub(crate) fn find<'a>(backups: &'a [StoredBackup], at: &str, system: &Name) -> Result<&'a StoredBackup, Failure> {
    let is_it = |backup: &&StoredBackup| {
        backup.id.starts_with(at) || WallTime(backup.state.taken_ms).to_string().starts_with(at)
    };
    backups.iter().rfind(is_it).ok_or_else(|| match at {
        "" => Failure::not_found(format!("there is no backup of system {system}")),
        _ => Failure::not_found(format!("no backup of system {system} has an id or a time that begins with {at}")),
    })
}
