//! Methods of `acp.orchestrator` and `acp.jobs`.

use std::future::ready;

use acp_base::{Failure, Uid};
use acp_client::Connection;
use acp_io_daemon::{Call, PreparedCall, Router, new_uid};
use acp_io_jobs::steps::Command;
use acp_wire_api::{
    Access, Method, Scope,
    cluster::{ConfirmNodeOff, ConfirmNodeOffRequest},
    hub::Delegate,
    jobs::{Cancel, JobReply, StartedJob},
    orchestrator::{
        AbandonJob, BackUpStack, Balance, CheckStack, CloneSystem, DiscardUpload, DownStack, ImportConverted,
        LaunchSystem, PublishSystem, RebuildSystem, RestartStack, RestoreStack, ResumeJob, RevertStack, SnapshotStack,
        StartImport, StartStack, StopStack, TestBackup, UpStack, UpdateStack, UpdateSystem, UploadImportPart,
    },
};
use acp_wire_model::job::JobState;

use crate::{
    procedures::{
        Procedure, backup_test, balance, batch, copy, import, launch, rebuild, recover, recover_pool, stack, update,
    },
    service::Service,
    templates, uploads,
};

pub(crate) fn router(service: &Service) -> Router {
    let mut router = Router::new();
    acp_io_jobs::queries(&mut router, service.jobs.clone());
    procedure::<LaunchSystem, _>(&mut router, service, launch::prepare);
    router.with(service).planned::<UpdateSystem, _>(|service, call| {
        let client = service.uploads.context.client.clone();
        prepare_job(service, call, move |acp, request| update::prepare(acp, client, request))
    });
    procedure::<CloneSystem, _>(&mut router, service, copy::prepare_clone);
    procedure::<PublishSystem, _>(&mut router, service, copy::prepare_publish);
    procedure::<RebuildSystem, _>(&mut router, service, rebuild::prepare);
    procedure::<acp_wire_api::orchestrator::PruneImages, _>(&mut router, service, crate::procedures::prune::prepare);
    procedure::<acp_wire_api::orchestrator::UndoChanges, _>(&mut router, service, batch::prepare_undo);
    procedure::<acp_wire_api::orchestrator::ApproveProposal, _>(&mut router, service, batch::prepare_approval);
    procedure::<acp_wire_api::orchestrator::CreateVlan, _>(&mut router, service, crate::procedures::vlan::prepare);
    router.with(service).planned::<acp_wire_api::orchestrator::UndoAndRestart, _>(|service, call| {
        let uploads = service.uploads.clone();
        prepare_job(service, call, move |acp, request| crate::procedures::undo_restart::prepare(acp, uploads, request))
    });
    stacks(&mut router, service);
    procedure::<TestBackup, _>(&mut router, service, backup_test::prepare);
    procedure::<acp_wire_api::orchestrator::RecoverPool, _>(&mut router, service, recover_pool::prepare);
    procedure::<Balance, _>(&mut router, service, balance::prepare);
    procedure::<acp_wire_api::orchestrator::RecoverSite, _>(
        &mut router,
        service,
        crate::procedures::recover_site::prepare,
    );
    procedure::<acp_wire_api::orchestrator::RunSchedule, _>(
        &mut router,
        service,
        crate::procedures::schedule_run::prepare,
    );
    let mut routes = router.with(service);
    routes.planned::<StartImport, _>(|service, mut call| {
        uploads::confine(&call.caller, &mut call.request.upload);
        let (own, is_plan) = (service.clone(), call.context.is_plan);
        prepare_job(service, call, move |acp, request| import::prepare_upload(acp, own, request, is_plan))
    });
    routes.planned::<acp_wire_api::orchestrator::BuildImage, _>(|service, mut call| {
        uploads::confine(&call.caller, &mut call.request.upload);
        let uploads = service.uploads.clone();
        prepare_job(service, call, move |acp, request| crate::procedures::build::prepare(acp, uploads, request))
    });
    routes.planned::<ImportConverted, _>(|service, call| {
        let (own, is_plan) = (service.clone(), call.context.is_plan);
        prepare_job(service, call, move |acp, request| import::prepare_converted(acp, own, request, is_plan))
    });
    routes.planned::<acp_wire_api::orchestrator::ImportArchive, _>(|service, call| {
        let node = service.uploads.context.node();
        prepare_job(service, call, move |acp, request| import::archive::prepare(acp, node, request))
    });
    routes.planned::<acp_wire_api::orchestrator::Selftest, _>(|service, call| {
        let programs = service.uploads.context.paths.bin.clone();
        prepare_job(service, call, move |acp, request| crate::procedures::selftest::prepare(acp, programs, request))
    });
    routes.planned::<acp_wire_api::orchestrator::RecoverNode, _>(prepare_recovery);
    routes.upgrade::<UploadImportPart, _, _, _>(|service, mut call| {
        uploads::confine(&call.caller, &mut call.request.upload);
        ready(uploads::receive(service.uploads, call.request))
    });
    routes.once::<DiscardUpload, _>(|service, mut call| {
        uploads::confine(&call.caller, &mut call.request.upload);
        ready(uploads::remove(&service.uploads, &call.request.upload))
    });
    routes.once::<Cancel, _>(cancel);
    routes.once::<ResumeJob, _>(resume);
    routes.once::<AbandonJob, _>(abandon);
    router
}

fn stacks(router: &mut Router, service: &Service) {
    procedure::<StartStack, _>(router, service, stack::prepare_start);
    procedure::<StopStack, _>(router, service, stack::prepare_stop);
    procedure::<RestartStack, _>(router, service, stack::prepare_restart);
    procedure::<DownStack, _>(router, service, stack::down::prepare);
    procedure::<SnapshotStack, _>(router, service, stack::snapshot::prepare);
    procedure::<RevertStack, _>(router, service, stack::snapshot::prepare_revert);
    procedure::<BackUpStack, _>(router, service, stack::backup::prepare_backup);
    procedure::<RestoreStack, _>(router, service, stack::backup::prepare_restore);
    let mut routes = router.with(service);
    routes.planned::<UpdateStack, _>(|service, call| {
        let client = service.uploads.context.client.clone();
        prepare_job(service, call, move |acp, request| stack::update::prepare(acp, client, request))
    });
    routes.planned::<UpStack, _>(|service, mut call| {
        call.request
            .source
            .contexts
            .values_mut()
            .flat_map(|context| &mut context.upload)
            .for_each(|upload| uploads::confine(&call.caller, upload));
        let uploads = service.uploads.clone();
        let is_on_node = call
            .caller
            .principal()
            .is_some_and(|principal| principal.scope == Some(Scope::Admin) && principal.from.is_none());
        prepare_job(service, call, move |acp, request| stack::up::prepare(acp, uploads, request, is_on_node))
    });
    routes.once::<acp_wire_api::orchestrator::ListTemplates, _>(|service, call| {
        templates::list(service.uploads.context, call.request)
    });
    routes.once::<acp_wire_api::orchestrator::GetTemplate, _>(|service, call| {
        templates::get(service.uploads.context, call.request)
    });
    routes.once::<CheckStack, _>(|service, call| async move {
        stack::up::check(service.on_behalf(&call.caller)?, service.uploads, call.request).await
    });
}

/// Adds a procedure. `prepare` gets a connection with the rights of the caller that can only read and plan.
fn procedure<M, F>(router: &mut Router, service: &Service, prepare: fn(Connection, M::Request) -> F)
where
    M: Method<Reply = StartedJob>,
    F: Future<Output = Result<Procedure, Failure>> + Send + 'static,
{
    router.with(service).planned::<M, _>(move |service, call| prepare_job(service, call, prepare));
}

async fn prepare_job<M: Method, F: Future<Output = Result<Procedure, Failure>>>(
    service: Service,
    call: Call<M>,
    prepare: impl FnOnce(Connection, M::Request) -> F,
) -> Result<PreparedCall<StartedJob>, Failure> {
    let (acp, id) = (service.on_behalf(&call.caller)?.with_request_id(&call.context.id), new_uid());
    let procedure = prepare(acp.planning(), call.request).await?;
    if procedure.steps.is_empty() {
        return Ok(PreparedCall::unchanged(StartedJob::default()).map_plan(|_empty| procedure.plan));
    }
    service.jobs.admit(procedure.object.0, &procedure.object.1)?;
    if call.context.is_plan {
        acp.service("hub")?
            .plan::<Delegate>(service.delegation(id, procedure.verb, procedure.objects.clone())?)
            .await?;
    }
    Ok(PreparedCall::new(procedure.plan.clone(), service.start(acp, id, procedure, call.caller.actor())))
}

/// Unlike other procedures, a recovery may begin without a quorum. It gets its delegation after it has restored the quorum.
async fn prepare_recovery(
    service: Service,
    call: Call<acp_wire_api::orchestrator::RecoverNode>,
) -> Result<PreparedCall<StartedJob>, Failure> {
    let acp = service.on_behalf(&call.caller)?.with_request_id(&call.context.id);
    let (node, actor) = (call.request.name.clone(), call.caller.actor());
    let procedure = recover::prepare(acp.planning(), call.request).await?;
    if procedure.steps.is_empty() {
        return Ok(PreparedCall::unchanged(StartedJob::default()).map_plan(|_empty| procedure.plan));
    }
    service.jobs.admit(procedure.object.0, &procedure.object.1)?;
    Ok(PreparedCall::new(procedure.plan.clone(), async move {
        acp.call::<ConfirmNodeOff>("cluster", ConfirmNodeOffRequest { node }).await?;
        // The caller has seen the warnings in the plan, before the confirmation.
        service.start(acp, new_uid(), procedure, actor).await.map(|started| StartedJob { notes: Vec::new(), ..started })
    }))
}

async fn cancel(service: Service, call: Call<Cancel>) -> Result<JobReply, Failure> {
    call.caller.check("Cancel for a procedure", Access { scope: Scope::Write, callers: &[] })?;
    let job = service.unfinished(call.request.id)?;
    let revision = match job.state {
        JobState::Paused => Some(service.delegate_again(&job, &call.caller).await?),
        _ => None,
    };
    service.command(job.id, Command::Cancel(revision)).await?;
    current(&service, job.id)
}

async fn resume(service: Service, call: Call<ResumeJob>) -> Result<JobReply, Failure> {
    let job = service.unfinished(call.request.id)?;
    if job.state == JobState::Paused {
        service.command(job.id, Command::Resume(service.delegate_again(&job, &call.caller).await?)).await?;
    }
    current(&service, job.id)
}

async fn abandon(service: Service, call: Call<AbandonJob>) -> Result<JobReply, Failure> {
    let id = service.unfinished(call.request.id)?.id;
    service.command(id, Command::Abandon).await?;
    if let Some(mut changes) = service.jobs.watch(id) {
        drop(changes.wait_for(|job| job.state.is_final()).await);
    }
    // A job can be given up without a quorum. `health` reports a container that stays closed.
    if let Err(failure) = open_containers(&service, &call.caller, id).await {
        tracing::warn!(job = %id, %failure, "cannot open the containers of a job that was given up");
    }
    current(&service, id)
}

/// Opens the containers that an update has closed to their clients.
async fn open_containers(service: &Service, caller: &acp_io_daemon::Caller, job: Uid) -> Result<(), Failure> {
    let acp = service.on_behalf(caller)?;
    for system in acp.systems().list().await? {
        if system.runtime.trial.as_ref().is_some_and(|trial| trial.job == job) {
            update::trial::open(&acp, &system).await?;
        }
    }
    Ok(())
}

fn current(service: &Service, id: Uid) -> Result<JobReply, Failure> {
    service.jobs.get(id).map(|job| JobReply { job }).ok_or_else(|| Failure::not_found(format!("there is no job {id}")))
}
