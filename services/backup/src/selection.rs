//! Finds the backup and the system that a request means.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_core_system::series::{SeriesName, mark_wrong_times, select};
use acp_io_daemon::{new_uid, wall_now};
use acp_wire_api::backup::{RestoreBackupRequest, worker::StoredBackup};
use serde::{Deserialize, Serialize};

use crate::{api::Api, repository::Repository, takeover};

/// A system that a restore creates. It has a new id, because parts of the deleted system with the old one may still exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewSystem {
    pub(crate) name: Name,
    pub(crate) uid: Uid,
    /// Pool for its disks; absent: the same as before.
    pub(crate) pool: Option<Name>,
    /// Whether the original may still exist, so that the new system needs other MAC and IP addresses.
    pub(crate) is_copy: bool,
    /// Identity of the original; absent: it gets a new one.
    #[serde(default)]
    pub(crate) identity: Option<Uid>,
    /// Whether it gets no network interfaces and shares.
    pub(crate) is_isolated: bool,
}

/// A backup to restore.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) repository: Arc<Repository>,
    pub(crate) backup: StoredBackup,
    /// Id of the existing system, or else of the one that was backed up.
    pub(crate) system: Uid,
    /// The system to create; absent: the existing one is restored in place.
    pub(crate) new: Option<NewSystem>,
    /// The node of the existing system, if it has failed and this node can take the system over.
    pub(crate) failed_node: Option<Name>,
}

impl Selection {
    pub(crate) async fn find(api: &Api, request: &RestoreBackupRequest) -> Result<Self, Failure> {
        let repository = api.repository(&request.repository).await?;
        let (identity, backups) = backups(api, &repository, &request.system, request.from.as_deref()).await?;
        let backup = find(&backups, request.at.as_deref().unwrap_or_default(), &request.system)?.clone();
        let holder = api.identities().await?.remove(&identity).map(|(id, _name)| id);
        let (exists, system) = (request.from.is_none() && holder.is_some(), holder.unwrap_or(backup.state.system));
        let name = match &request.r#as {
            None if exists => None,
            None => backups.last().map(|last| last.state.system_name.clone()),
            Some(name) => Some(name.clone()),
        };
        let new = name.map(|name| NewSystem {
            name,
            uid: request.uid.unwrap_or_else(new_uid),
            pool: request.pool.clone(),
            is_copy: request.r#as.is_some(),
            identity: Some(identity).filter(|_| request.r#as.is_none() && holder.is_none()),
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
        let failed_node = if new.is_none() { takeover::failed_node(api, &repository, system).await? } else { None };
        if failed_node.is_some() && request.disk.is_some() {
            return Err(Failure::invalid("disk: a system whose node has failed needs all its disks; omit --disk"));
        }
        Ok(Self { repository, backup, system, new, failed_node })
    }
}

/// Returns the identity of a system and its backups, in the order in which they were made. The system may have been deleted. With
/// `from`, it belongs to that other cluster.
pub(crate) async fn backups(
    api: &Api,
    repository: &Repository,
    system: &Name,
    from: Option<&str>,
) -> Result<(Uid, Vec<StoredBackup>), Failure> {
    repository.open().await?;
    let (series, systems) = api.series(repository.list(None).await?).await?;
    // The id of a restored system differs from its identity.
    let by_id = api.identities().await?.into_values().find(|(id, _name)| id.to_string() == system.as_str());
    let system = by_id.as_ref().filter(|_| from.is_none()).map_or(system, |(_id, name)| name);
    let (uid, mut backups) = select(&series, &systems, SeriesName { repository: &repository.name, system, from })?;
    mark_wrong_times(&mut backups, wall_now());
    Ok((uid, backups))
}

/// Finds the last backup whose id or time begins with this text.
pub(crate) fn find<'a>(backups: &'a [StoredBackup], at: &str, system: &Name) -> Result<&'a StoredBackup, Failure> {
    let is_it = |backup: &&StoredBackup| {
        backup.id.starts_with(at) || WallTime(backup.state.taken_ms).to_string().starts_with(at)
    };
    backups.iter().rfind(is_it).ok_or_else(|| match at {
        "" => Failure::not_found(format!("there is no backup of system {system}")),
        _ => Failure::not_found(format!("no backup of system {system} has an id or a time that begins with {at}")),
    })
}
