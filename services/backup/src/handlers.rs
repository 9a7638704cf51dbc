//! Methods of `acp.backup`, and resumed jobs.

use acp_core_system::coverage::omissions;
use acp_wire_api::backup as wire;
use acp_wire_model::repository::BackupKind;
use std::sync::atomic::Ordering;

use acp_base::Failure;
use acp_io_daemon::{Call, PreparedCall, Router, wall_now};
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    Access, Empty, Method as _, Scope,
    backup::{
        BackupsRequest, CreateBackup, DeleteBackup, DeleteBackupRequest, DeleteReplica, FetchBackup, FindDiskSocket,
        ListBackups, ListBackupsReply, ListFiles, ReadFiles, RestoreBackup, SyncReplica,
    },
    jobs::StartedJob,
    plan::Plan,
};
use acp_wire_model::{Kind, system::SystemSpec};
use serde_json::Value;

use crate::{
    api::Api,
    create, data_restore, guest_files, instant, kit, maintenance, new_system,
    plan::{self, notes},
    replication, restore, schedule_run,
    selection::{Selection, backups, find},
    takeover, testing,
};

/// Stands for all backups of a system in `DeleteBackup`. The retention keeps at least one, also of a deleted system.
const ALL: &str = "all";

pub(crate) fn routes(router: &mut Router, api: &Api) {
    let mut routes = router.with(api);
    routes.planned::<CreateBackup, _>(create_backup);
    routes.once::<ListBackups, _>(|api, call| list(api, call.request));
    routes.planned::<RestoreBackup, _>(restore_backup);
    routes.planned::<FetchBackup, _>(fetch_backup);
    routes.planned::<DeleteBackup, _>(|api, call| delete(api, call.request));
    routes.once::<wire::ListSeries, _>(|api, call| crate::selection::list_series(api, call.request));
    routes.planned::<wire::VerifyRepository, _>(|api, call| maintenance::prepare_verify(api, call.request.name));
    routes.planned::<wire::RewindRepository, _>(|api, call| kit::rewind(api, call.request));
    routes.once::<wire::ListCoverage, _>(|api, _call| crate::coverage::list(api));
    routes.planned::<wire::RunScheduleHere, _>(|api, call| schedule_run::prepare(api, call.request));
    routes.once::<wire::Inspect, _>(|api, call| kit::inspect(api, call.request));
    routes.once::<ListFiles, _>(|api, call| guest_files::list(api, call.request));
    routes.upgrade::<ReadFiles, _, _, _>(|api, call| guest_files::read(api, call.request));
    routes.once::<FindDiskSocket, _>(|api, call| instant::find_socket(api, call.request));
    routes.once::<wire::CheckNotTakenOver, _>(|api, call| crate::takeover_records::check(api, call.request.system));
    routes.planned::<SyncReplica, _>(|api, call| replication::sync(api, call.request));
    routes.planned::<DeleteReplica, _>(|api, call| replication::delete(api, call.request));
}

/// Starts a job again that a restart of the daemon has interrupted.
pub(crate) async fn resume(api: Api, job: JobHandle, detail: Value) {
    let verb = job.job().map(|job| job.verb).unwrap_or_default();
    let stored = (api, job, detail);
    match verb.as_str() {
        create::VERB => again(stored, create::run).await,
        restore::VERB => again(stored, restore::run).await,
        data_restore::VERB => again(stored, data_restore::run).await,
        replication::VERB => again(stored, replication::run).await,
        maintenance::VERIFY => again(stored, maintenance::verify).await,
        schedule_run::VERB => again(stored, schedule_run::run).await,
        testing::VERB => again(stored, testing::give_up).await,
        other => stored.1.finish(Err(Failure::internal(format!("unknown job {other}")))),
    }
}

async fn again<D: serde::de::DeserializeOwned, F: Future<Output = ()>>(
    (api, job, detail): (Api, JobHandle, Value),
    run: impl FnOnce(Api, JobHandle, D) -> F,
) {
    match serde_json::from_value(detail) {
        Ok(detail) => run(api, job, detail).await,
        Err(error) => job.finish(Err(Failure::internal(format!("the stored job cannot be read: {error}")))),
    }
}

async fn create_backup(api: Api, call: Call<CreateBackup>) -> Result<PreparedCall<StartedJob>, Failure> {
    let request = call.request;
    if request.snapshot.is_some() && !call.caller.is_delegated() {
        return Err(Failure::invalid("snapshot: a backup stores the present state; leave this out"));
    }
    let (repository, kind) = (api.repository(&request.repository).await?, request.kind.unwrap_or_default());
    repository.check_writable()?;
    let (system, mut notes) = match kind {
        BackupKind::System => {
            let system = api.system(request.system.as_str()).await?;
            let unreadable = |error| Failure::internal(format!("system {}: {error}", system.name));
            (system.uid, omissions(&system.spec_as::<SystemSpec>().map_err(unreadable)?))
        }
        BackupKind::Image if request.keep_ms.is_some() => {
            return Err(Failure::invalid("keep_ms: the backup of an image is kept while anything needs it"));
        }
        BackupKind::Volume => (crate::volumes::named(&api, &request.system).await?, Vec::new()),
        BackupKind::Cluster | BackupKind::Image | BackupKind::Share => {
            if kind == BackupKind::Share {
                crate::shares::check_own_backups(&api, &request.system).await?;
            }
            let found = api.identities(kind).await?.into_values().find(|(_uid, name)| *name == request.system);
            (
                found.ok_or_else(|| Failure::not_found(format!("there is no {}", kind.path(&request.system))))?.0,
                Vec::new(),
            )
        }
    };
    let until_ms = request.keep_ms.map(|keep| wall_now().0.saturating_add(keep));
    let order = create::JobDetail {
        repository: repository.uid,
        kind,
        system,
        schedule: None,
        until_ms,
        snapshot: request.snapshot.clone(),
    };
    let name = format!("{}/{}", repository.name, kind.path(&request.system));
    api.jobs.admit(Kind::Backup, &name)?;
    let mut further = Vec::new();
    // The job of a stack stores the shares itself, once and after all volumes.
    if kind == BackupKind::System && !call.caller.is_delegated() {
        let (backups, left_out) = crate::shares::further_backups(&api, &order).await?;
        further = backups;
        notes.extend(left_out);
    }
    let names = [name].into_iter().chain(further.iter().map(|(path, _order)| format!("{}/{path}", repository.name)));
    let effects = names.map(|name| format!("backup {name} is created")).collect();
    let plan = Plan { effects, warnings: notes.clone(), ..Plan::default() };
    Ok(PreparedCall::new(plan.without_checking("whether the repository can store it"), async move {
        let started = create::start_all(&api, &repository, &request.system, create::Orders { first: order, further });
        started.map(|started| StartedJob { notes, ..started })
    }))
}

async fn list(api: Api, request: BackupsRequest) -> Result<ListBackupsReply, Failure> {
    let (repository, kind) = (api.repository(&request.repository).await?, request.kind.unwrap_or_default());
    let (_system, backups) = backups(&api, &repository, kind, &request.system, request.from.as_deref()).await?;
    Ok(ListBackupsReply { backups })
}

async fn restore_backup(api: Api, call: Call<RestoreBackup>) -> Result<PreparedCall<StartedJob>, Failure> {
    let is_admin = call.caller.check(RestoreBackup::NAME, Access { scope: Scope::Admin, callers: &[] }).is_ok();
    let (by, request) = (call.caller.actor(), call.request);
    if request.kind.unwrap_or_default() != BackupKind::System {
        return data_restore::prepare(api, request, (by, is_admin)).await;
    }
    // A restore that fails deletes the system with this ID.
    if request.uid.is_some() && !call.caller.is_delegated() {
        return Err(Failure::invalid("uid: the cluster chooses the ID of a new system"));
    }
    let selection = Selection::find(&api, &request).await?;
    let (mut notes, mut order) = (notes(&selection).await, restore::JobDetail::new(&selection, &request, by));
    let mut placed = Vec::new();
    let mut plan = Plan::default();
    if let Some(new) = &selection.new {
        let (repository, backup) = (&selection.repository, &selection.backup);
        if !is_admin {
            new_system::check_writer(repository, backup, new).await?;
            for share in new_system::backed_up(repository, backup).await?.1.shares.0.keys().filter(|_| !new.is_isolated)
            {
                crate::shares::check_writer(&api, share).await?;
            }
        }
        let draft = new_system::draft(&api, repository, new, backup).await?;
        draft.check(&api, new, is_admin).await?;
        plan.effects.extend(draft.describe_snapshot(&order, new, backup));
        notes.extend(draft.references.notes().chain(draft.left_out));
        placed = draft.disks;
        order.missing = draft.references.missing;
        order.data = draft.references.data;
    }
    notes.extend(crate::shares::check_restore(&api, &selection).await?);
    plan.warnings.clone_from(&notes);
    if call.context.is_plan {
        plan = plan::describe(&api, (&request, &order), (&selection, &placed), plan).await?;
    }
    let Selection { repository, failed_node, .. } = selection;
    if let Some(node) = failed_node {
        let (name, here) = (&request.system, api.context.node());
        plan.obstacles.push(format!(
"system {name} is on node {node}, which is offline; fetch the backup and take the system over instead: acpctl \
             backup restore {}/{name} --on {here}",
repository.name
).into());
    }
    let (kind, name) = order.object(&repository, &request.system);
    api.jobs.admit(kind, &name)?;
    Ok(PreparedCall::new(plan, async move {
        restore::start(&api, &repository, &request.system, order).map(|started| StartedJob { notes, ..started })
    }))
}

async fn fetch_backup(api: Api, call: Call<FetchBackup>) -> Result<PreparedCall<StartedJob>, Failure> {
    let (by, request) = (call.caller.actor(), call.request);
    let repository = api.repository(&request.repository).await?;
    let (_identity, backups) = backups(&api, &repository, BackupKind::System, &request.system, None).await?;
    let system = api.system(request.system.as_str()).await?.uid;
    let backup = find(&backups, &request.backup, &request.system)?;
    crate::format::of(backup)?;
    if takeover::failed_node(&api, &repository, system).await?.is_none() {
        return Err(Failure::precondition(format!(
            "system {} is on this node already: restore it instead",
            request.system
        )));
    }
    takeover::check(&api, system, backup).await?;
    let order = restore::JobDetail {
        repository: repository.uid,
        system,
        missing: Vec::new(),
        data: Vec::new(),
        salvage: false,
        backup: backup.id.clone(),
        disk: None,
        lost_only: false,
        restart: false,
        start: false,
        new: None,
        is_takeover: true,
        by,
    };
    let (kind, name) = order.object(&repository, &request.system);
    api.jobs.admit(kind, &name)?;
    let plan = Plan::effect(format!("the disks of system {} are fetched to {}", request.system, api.context.node()));
    let plan = plan.without_checking("the content of the backup");
    Ok(PreparedCall::new(plan, async move { restore::start(&api, &repository, &request.system, order) }))
}

async fn delete(api: Api, request: DeleteBackupRequest) -> Result<PreparedCall<Empty>, Failure> {
    let repository = api.repository(&request.repository).await?;
    let kind = request.kind.unwrap_or_default();
    let (_system, backups) = backups(&api, &repository, kind, &request.system, request.from.as_deref()).await?;
    api.check_may_delete(&repository).await?;
    let backups: Vec<String> = match request.at.as_str() {
        "" => return Err(Failure::invalid("at: give the beginning of a backup's id or time, or `all`")),
        ALL if backups.is_empty() => {
            return Err(Failure::not_found(format!("there is no backup of system {}", request.system)));
        }
        ALL => backups.into_iter().map(|backup| backup.id).collect(),
        at => vec![find(&backups, at, &request.system)?.id.clone()],
    };
    if backups.iter().any(|backup| api.is_running_from(backup)) {
        return Err(Failure::precondition(
            "a system is still being restored from this backup: wait until that is done",
        ));
    }
    let effects =
        backups.iter().map(|backup| format!("backup {backup} of system {} is deleted", request.system)).collect();
    Ok(PreparedCall::new(Plan { effects, ..Plan::default() }, async move {
        api.forget(&repository, backups).await?;
        repository.shared.has_unused.store(true, Ordering::Relaxed);
        repository.shared.changed.notify_one();
        Ok(Empty {})
    }))
}
