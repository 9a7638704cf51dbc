//! Finds the backup and the system that a request means.

use acp_core_system::series::{find_cluster, join_nodes};
use acp_wire_api::backup::{ListSeriesReply, ListSeriesRequest, SeriesSummary};
use acp_wire_model::repository::BackupKind;
use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_core_system::series::{SeriesName, mark_wrong_times, select};
use acp_io_daemon::{new_uid, wall_now};
use acp_wire_api::backup::{RestoreBackupRequest, worker::StoredBackup};
use serde::{Deserialize, Serialize};

use crate::{api::Api, format, repository::Repository, takeover};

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
        let (identity, backups) =
            backups(api, &repository, BackupKind::System, &request.system, request.from.as_deref()).await?;
        let backup = find(&backups, request.at.as_deref().unwrap_or_default(), &request.system)?.clone();
        format::of(&backup)?;
        let holder = api.identities(BackupKind::System).await?.remove(&identity).map(|(id, _name)| id);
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
            identity: (request.r#as.is_none() && holder.is_none()).then_some(identity),
            is_isolated: request.isolated,
        });
        if request.if_empty && new.is_some() {
            return Err(Failure::invalid(
                "if_empty: this applies to shares, and to the lost disks of a system that exists",
            ));
        }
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
    kind: BackupKind,
    system: &Name,
    from: Option<&str>,
) -> Result<(Uid, Vec<StoredBackup>), Failure> {
    repository.open().await?;
    let series = api.series(repository, repository.list(None).await?).await?;
    let (series, objects) =
        (join_nodes(series.into_iter().filter(|series| series.kind == kind)), api.identities(kind).await?);
    // The id of a restored system differs from its identity.
    let by_id = objects.values().find(|(id, _name)| id.to_string() == system.as_str());
    let system = by_id.filter(|_| from.is_none()).map_or(system, |(_id, name)| name);
    let names = objects.iter().map(|(identity, (_id, name))| (*identity, name.clone())).collect();
    let (uid, mut backups) = select(&series, &names, SeriesName { repository: &repository.name, kind, system, from })?;
    mark_wrong_times(&mut backups, wall_now());
    for backup in &mut backups {
        if let Err(refusal) = format::of(backup) {
            backup.warning = refusal.message;
        } else if let Some(damage) = &backup.damage {
            backup.warning = format!("damaged: {}", damage.cause);
        } else if !backup.unreadable.is_empty() {
            backup.warning = format!("partial: it lacks {}", backup.unreadable.join("; "));
        } else if backup.state.is_before_restore {
            backup.warning = format!("the files that a restore has replaced; to select them: --at {:.8}", backup.id);
        }
    }
    Ok((uid, backups))
}

/// Finds the last backup whose id or time begins with this text. The files from before a restore need their id.
pub(crate) fn find<'a>(backups: &'a [StoredBackup], at: &str, system: &Name) -> Result<&'a StoredBackup, Failure> {
    let is_it = |backup: &&StoredBackup| {
        let has_time = WallTime(backup.state.taken_ms).to_string().starts_with(at);
        (!at.is_empty() && backup.id.starts_with(at)) || (has_time && !backup.state.is_before_restore)
    };
    backups.iter().rfind(is_it).ok_or_else(|| match at {
        "" => Failure::not_found(format!("there is no backup of {system}")),
        _ => Failure::not_found(format!("no backup of {system} has an id or a time that begins with {at}")),
    })
}

/// Lists what can be restored from a repository.
pub(crate) async fn list_series(
    api: Api,
    ListSeriesRequest { name, from }: ListSeriesRequest,
) -> Result<ListSeriesReply, Failure> {
    let repository = api.repository(&name).await?;
    repository.open().await?;
    let all = join_nodes(api.series(&repository, repository.list(None).await?).await?);
    let others: std::collections::BTreeSet<Uid> = all.iter().filter_map(|series| series.from).collect();
    let (from, mut found) = (from.map(|text| find_cluster(&others, &text)).transpose()?, Vec::<SeriesSummary>::new());
    for kind in [BackupKind::Image, BackupKind::Share, BackupKind::System, BackupKind::Volume] {
        let objects = api.identities(kind).await?;
        for series in all.iter().rev().filter(|series| series.kind == kind && series.from == from) {
            let present = objects.get(&series.system).filter(|_| from.is_none());
            let name = present.map_or(&series.name, |(_id, name)| name).clone();
            // Of objects that had the same name one after the other, the last one counts.
            let is_replaced =
                from.is_none() && present.is_none() && objects.values().any(|(_id, other)| *other == name);
            let first_sequence = series.backups.first().map_or(0, |first| first.state.sequence);
            if !is_replaced && !found.iter().any(|other| (other.kind, &other.name) == (kind, &name)) {
                found.push(SeriesSummary { kind, name, exists: present.is_some(), first_sequence });
            } else if kind == BackupKind::Volume {
                // Each pool of each node can have a volume of that name. This one is listed by its ID, and its name exists.
                let name = crate::api::to_name(&series.system.to_string())?;
                found.push(SeriesSummary { kind, name, exists: true, first_sequence });
            }
        }
    }
    if found.is_empty() && !others.is_empty() && from.is_none() {
        let others: Vec<String> = others.iter().map(|cluster| format!("--from {cluster}")).collect();
        let text = format!(
            "repository {name} has no backups of this cluster; for those of another cluster, add {}",
            others.join(" or ")
        );
        return Err(Failure::not_found(text));
    }
    found.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
    Ok(ListSeriesReply { series: found })
}
