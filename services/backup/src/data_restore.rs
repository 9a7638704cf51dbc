//! The job `backup-restore-data`: restores a share, a volume or an image on this node.

use acp_base::{Failure, Name, Uid, WallTime};
use acp_io_daemon::PreparedCall;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{RestoreBackup, RestoreBackupRequest, RestorePlan, worker::StoredBackup},
    cluster::{Create, CreateRequest},
    jobs::StartedJob,
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    notes::NOTES,
    repository::{BackupKind, MUST_EXIST},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    api::{Api, unless_cancelled},
    images,
    repository::Repository,
    selection::{backups, find},
    shares::{
        self,
        host_path::{Outcome, Purpose},
    },
    volumes,
};

pub(crate) const VERB: &str = "backup-restore-data";

/// Stored detail of the job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetail {
    pub(crate) repository: Uid,
    pub(crate) backup: StoredBackup,
    /// The share, the volume or the image to restore. It is created if it does not exist.
    pub(crate) name: Name,
    pub(crate) pool: Option<Name>,
    pub(crate) if_empty: bool,
    /// Whether it is enough that the share was restored from this backup earlier.
    pub(crate) may_have_it: bool,
    pub(crate) by: String,
}

/// Selects the backup that a request means. Of a share with files on several nodes, it is that of the node of its systems, or
/// else of this node.
pub(crate) async fn select(
    api: &Api,
    repository: &Repository,
    request: &RestoreBackupRequest,
) -> Result<StoredBackup, Failure> {
    let backup = select_any_format(api, repository, request).await?;
    crate::format::of(&backup).map(|_format| backup)
}

async fn select_any_format(
    api: &Api,
    repository: &Repository,
    request: &RestoreBackupRequest,
) -> Result<StoredBackup, Failure> {
    let (kind, at) = (request.kind.unwrap_or_default(), request.at.as_deref().unwrap_or_default());
    let (_identity, all) = backups(api, repository, kind, &request.system, request.from.as_deref()).await?;
    let newest = find(&all, at, &request.system)?.clone();
    if kind == BackupKind::Image {
        return Ok(all.into_iter().rfind(crate::maintenance::is_intact).unwrap_or(newest));
    }
    if kind == BackupKind::Volume {
        return Ok(newest);
    }
    // Nodes without files have backups too.
    let has_files =
        |series: Uid| all.iter().any(|one| one.state.identity() == series && one.statistics.data_bytes.0 > 0);
    let matching = all
        .iter()
        .filter(|one| find(std::slice::from_ref(one), at, &request.system).is_ok() && has_files(one.state.identity()));
    let candidates: std::collections::BTreeMap<Uid, &StoredBackup> =
        matching.map(|one| (one.state.identity(), one)).collect();
    let share = api.find(Kind::Share, request.system.as_str()).await?;
    let own = if let Some(share) = &share { Some(shares::current_identity(api, share).await?) } else { None };
    let found = match (own.and_then(|own| candidates.get(&own)), Vec::from_iter(candidates.values()).as_slice()) {
        (Some(own), _) | (None, &[own]) => (*own).clone(),
        (None, []) => newest,
        (None, several) => {
            let choices: Vec<String> =
                several.iter().map(|one| format!("--at {:.8} for those of {}", one.id, one.node)).collect();
            return Err(Failure::invalid(format!(
                "several nodes had files in share {}: add {}",
                request.system,
                choices.join(", or ")
            )));
        }
    };
    Ok(found)
}

/// Returns the kind of the object that a request restores. Refuses the options for systems.
fn restored_kind(request: &RestoreBackupRequest) -> Result<Kind, Failure> {
    let Some(kind) = request.kind.and_then(BackupKind::object_kind) else {
        return Err(Failure::invalid("the configuration is restored on an empty host: acpctl recover site --kit FILE"));
    };
    if request.disk.is_some()
        || request.restart
        || request.start
        || request.isolated
        || request.salvage
        || request.uid.is_some()
    {
        return Err(Failure::invalid(format!(
            "disk, restart, start, salvage: these apply to systems, not to {}",
            kind.one()
        )));
    }
    Ok(kind)
}

fn restored_name(request: &RestoreBackupRequest, backup: &StoredBackup) -> Name {
    let is_id = request.system.as_str().parse::<Uid>().is_ok();
    request.r#as.as_ref().unwrap_or(if is_id { &backup.state.system_name } else { &request.system }).clone()
}

pub(crate) async fn prepare(
    api: Api,
    request: RestoreBackupRequest,
    (by, is_admin): (String, bool),
) -> Result<PreparedCall<StartedJob>, Failure> {
    let kind = restored_kind(&request)?;
    let repository = api.repository(&request.repository).await?;
    let (backup, here) = (select(&api, &repository, &request).await?, api.context.node());
    let name = restored_name(&request, &backup);
    if kind == Kind::Share {
        shares::check_no_volume(&api, &name).await?;
    }
    // A recovery has chosen the node of the share, and only fills an empty one.
    if kind == Kind::Share && !request.if_empty {
        shares::check_home(&api, &name, &api.offline().await).await?;
    }
    if kind == Kind::Share && !is_admin {
        shares::check_writer(&api, &name).await?;
    }
    let present = if kind == Kind::Volume { None } else { api.find(kind, name.as_str()).await? };
    let if_empty = request.if_empty || present.is_none() || request.r#as.is_some();
    if present.is_some() && request.pool.is_some() && kind == Kind::Share {
        return Err(Failure::invalid("pool: only a new share can be in another pool; add --as NAME"));
    } else if let Some(share) = present.as_ref().filter(|_| kind == Kind::Share)
        && check_share(&api, &repository, (share, &backup), &request).await? == Outcome::Keep
    {
        return Ok(PreparedCall::unchanged(StartedJob::default()));
    }
    let is_new = match kind {
        Kind::Volume if request.if_empty => volumes::is_missing(&repository, &backup, request.pool.as_ref()).await?,
        _ => if_empty || kind == Kind::Image,
    };
    let effect = match kind {
        Kind::Share if !if_empty => {
            let taken = WallTime(backup.state.taken_ms);
            format!(
                "the files of share {name} on {here} are kept as a backup for a week, and replaced by those of {taken}"
            )
        }
        Kind::Volume => {
            volumes::plan_restore(&api, (&repository, &backup), (&name, request.pool.clone()), is_admin).await?
        }
        Kind::Image if images::is_here(&api, &name).await? => format!("{here} already has image {name}"),
        _ => format!("{kind} {name} is restored on {here}"),
    };
    let notes: Vec<String> = Some(backup.warning.clone()).filter(|warning| !warning.is_empty()).into_iter().collect();
    let (id, taken_ms) = (backup.id.clone(), backup.state.taken_ms);
    let details = RestorePlan {
        backup: id,
        taken_ms,
        system: name.clone(),
        is_new,
        disks: Vec::new(),
        failed_node: None,
        notes: notes.clone(),
    };
    let plan = Plan { warnings: notes, ..Plan::effect(effect) }.with_details::<RestoreBackup>(&details);
    let object = format!("{}/{}", repository.name, backup.state.kind.path(&name));
    let order = JobDetail {
        repository: repository.uid,
        backup,
        name,
        pool: request.pool,
        if_empty,
        may_have_it: request.if_empty,
        by,
    };
    Ok(PreparedCall::new(plan.without_checking("the data in the repository"), async move {
        // Its backup may be running.
        api.start((VERB, Kind::Backup, &format!("{object} (restore)")), order, run)
    }))
}

/// Checks the restore into a share that exists.
async fn check_share(
    api: &Api,
    repository: &Repository,
    (share, backup): (&Object, &StoredBackup),
    request: &RestoreBackupRequest,
) -> Result<Outcome, Failure> {
    let purpose = match (request.if_empty, &request.r#as) {
        (true, _) => Purpose::Recover,
        (false, Some(_name)) => Purpose::Fill,
        (false, None) => Purpose::Replace,
    };
    let outcome = shares::check_path(repository, (share, &backup.id), purpose).await?;
    if purpose == Purpose::Replace {
        check_replaceable(api, repository, share).await?;
    }
    Ok(outcome)
}

/// Refuses to replace the files of a share if the repository cannot keep them, or while systems use them.
async fn check_replaceable(api: &Api, repository: &Repository, share: &Object) -> Result<(), Failure> {
    if repository.spec.read_only {
        return Err(Failure::invalid(format!(
            "repository {} is read-only, so it cannot keep the present files of share {}; to restore into a new or empty \
             share, add --as NAME",
            repository.name, share.name
        )));
    }
    shares::check_unused(api, share).await
}

pub(crate) async fn run(api: Api, job: JobHandle, order: JobDetail) {
    let work = async {
        let repository = api.repository_by_id(order.repository).await?;
        if order.backup.state.kind == BackupKind::Share && !order.if_empty {
            shares::keep_present_files(&api, &job, &repository, &order.name).await?;
        }
        job.step("waiting for another restore", None);
        let _turn = repository.shared.restoring.lock().await;
        job.step("fetching the files", None);
        repository.open().await?;
        perform(&api, &repository, &order).await.inspect_err(|_failure| repository.shared.changed.notify_one())
    };
    job.finish(unless_cancelled(&job, work).await);
}

pub(crate) async fn perform(api: &Api, repository: &Repository, order: &JobDetail) -> Result<(), Failure> {
    let JobDetail { backup, name, pool, .. } = order;
    if backup.state.kind == BackupKind::Image {
        return images::restore(api, repository, backup, name, pool.clone()).await;
    }
    if backup.state.kind == BackupKind::Volume {
        return volumes::restore(api, repository, backup, name, pool.clone()).await;
    }
    if api.find(Kind::Share, name.as_str()).await?.is_none() {
        // A copy has the pool and the size of the original.
        let original = api.find(Kind::Share, backup.state.system_name.as_str()).await?;
        let mut spec = original.and_then(|share| share.spec.as_object().cloned()).unwrap_or_default();
        spec.retain(|field, _value| !["nodes", "path", "volume", "read_only"].contains(&field.as_str()));
        if let Some(tags) = spec.get_mut(NOTES).and_then(|notes| notes.get_mut("tags")?.as_object_mut()) {
            tags.remove(MUST_EXIST);
        }
        spec.extend(pool.as_ref().map(|pool| ("pool".to_owned(), json!(pool))));
        let spec = spec.into();
        api.service("cluster")
            .by(&order.by)
            .call::<Create>(CreateRequest::new(Kind::Share, name.clone(), None, spec))
            .await?;
    }
    shares::restore(api, repository, name, &backup.id, (order.if_empty, order.may_have_it)).await
}
