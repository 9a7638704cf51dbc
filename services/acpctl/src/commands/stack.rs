//! `acpctl stack`. The orchestrator does the work; `up` also sends it the files of this machine.

mod docker;
mod project;

use std::path::Path;

use acp_base::{Change, Failure, Name};
use acp_core_compose::SERVICE_TAG;
use acp_wire_api::{
    Method,
    backup::CreateBackup,
    hypervisor::{ShutdownSystem, ShutdownSystemRequest, StartSystem, StartSystemRequest},
    jobs::StartedJob,
    orchestrator::{
        BackUpStack, DownStack, ORCHESTRATOR, RestartStack, RestoreStack, StartStack, StopStack, UpStack, UpdateStack,
        stack::{
            BackUpStackRequest, DownStackRequest, KeyVerdict, RestoreStackRequest, StackReport, StackRequest,
            UpStackRequest, UpdateStackRequest,
        },
    },
};
use acp_wire_model::{
    Kind, Object,
    notes::NOTES,
    program::{FileCopy, Program},
    resource::CONCEALED,
    share::HIDDEN_DISKS,
    stack::STACK_TAG,
    system::{SystemState, SystemStatus},
};
use serde_json::{Map, Value, json};

use self::project::LocalProject;
pub(super) use self::project::is_compose;
use super::{container, guest, logs, procedure};
use crate::{
    args::{ListFilter, RestoreArgs, StackArgs, StackVerb, UpArgs, Wait},
    error::say,
    session::Session,
    wait,
};

pub(super) async fn run(session: &mut Session, verb: StackVerb) -> Result<u8, Failure> {
    let timeout_ms = session.timeout_ms();
    match verb {
        StackVerb::Up(args) => up(session, args).await,
        StackVerb::Down { name, volumes } => {
            let request = DownStackRequest { name, volumes };
            confirm::<DownStack>(session, request.clone(), volumes).await?;
            perform::<DownStack>(session, request, Wait::default(), "").await
        }
        StackVerb::Start(StackArgs { name, wait }) => {
            perform::<StartStack>(session, StackRequest { name, timeout_ms }, wait, "").await
        }
        StackVerb::Restart(StackArgs { name, wait }) => {
            perform::<RestartStack>(session, StackRequest { name, timeout_ms }, wait, "").await
        }
        StackVerb::Stop(StackArgs { name, wait }) => {
            let done = format!("stack {name} is stopped");
            perform::<StopStack>(session, StackRequest { name, timeout_ms }, wait, &done).await
        }
        StackVerb::Update { stack: StackArgs { name, wait }, rollback } => {
            let request = UpdateStackRequest { name, rollback, timeout_ms };
            confirm::<UpdateStack>(session, request.clone(), rollback).await?;
            perform::<UpdateStack>(session, request, wait, "").await
        }
        StackVerb::Run { name, service, command } => run_in(session, &name, service, command).await,
        StackVerb::Logs { name, services, options } => {
            let label = |system: &Object| {
                Some((
                    system.name.parse().ok()?,
                    system.name.strip_prefix(&format!("{name}-")).unwrap_or(&system.name).to_owned(),
                ))
            };
            let systems: Vec<(Name, String)> =
                members(session, &name, &services).await?.iter().filter_map(label).collect();
            logs::print(session, &systems, &options).await
        }
        StackVerb::Config { name } => match session.get(Kind::Stack, name.as_str()).await?.spec["config"].as_str() {
            Some(CONCEALED) | None => {
                Err(Failure::precondition("the file contains secrets, so reading it needs the scope admin"))
            }
            Some(text) => {
                crate::private_file::restrict_stdout();
                session.out.value(&serde_json::from_str(text).unwrap_or_default()).map(|()| crate::DONE)
            }
        },
    }
}

/// Prints a stack for people, with the states of its containers.
pub(super) async fn show(session: &mut Session, object: &Object) -> Result<u8, Failure> {
    let (name, spec) = (&object.name, acp_core_compose::stack_of(object).unwrap_or_default());
    let mut lines = vec![format!("Stack {name}, from {}", spec.directory)];
    let volumes: Vec<String> = spec.volumes.iter().map(|(volume, pool)| format!("{pool}/{volume}")).collect();
    lines.extend((!volumes.is_empty()).then(|| format!("Volumes: {}", volumes.join(", "))));
    lines.extend(spec.accepted.iter().map(|key| format!("Accepted: {key}")));
    session.out.writer().text(&format!("{}\n\n", lines.join("\n")))?;
    let which = ListFilter { conditions: vec![format!("{STACK_TAG}={name}")], ..ListFilter::default() };
    super::list(session, Kind::System, &which).await
}

/// Shows the effects of a call that loses data, and asks for confirmation.
pub(super) async fn confirm<M: Method>(
    session: &Session,
    request: M::Request,
    loses_data: bool,
) -> Result<(), Failure> {
    if !loses_data || session.is_plan() || session.is_agreed() {
        return Ok(());
    }
    let plan = session.patient().service(ORCHESTRATOR)?.plan::<M>(request).await?;
    plan.effects.iter().chain(&plan.warnings).for_each(|sentence| say(sentence));
    session.confirm("make the changes above")
}

/// Runs a job, and prints the states of the services, also after a failure. `done` is for a job without a summary.
pub(super) async fn perform<M: Method<Reply = StartedJob>>(
    session: &mut Session,
    request: M::Request,
    wait: Wait,
    done: &str,
) -> Result<u8, Failure> {
    let Some(job) = procedure::until_halted::<M>(session, &session.acp().clone(), request, wait).await? else {
        return Ok(crate::DONE);
    };
    let summary = Some(procedure::summary(&job)).filter(|text| !text.is_empty()).unwrap_or(done).to_owned();
    match procedure::succeeded(job.clone()) {
        Ok(job) => session.out.done(&summary, &job).map(|()| crate::DONE),
        Err(failure) => {
            let is_started = job
                .steps
                .iter()
                .any(|step| step.name == "start" && step.state != acp_wire_model::job::StepState::Pending);
            if is_started && session.out.is_for_people() && !procedure::summary(&job).is_empty() {
                session.out.writer().text(&format!("{summary}\n"))?;
            }
            Err(if is_started { failure.changed(Change::Partial) } else { failure })
        }
    }
}

/// Returns the containers of some services, or of all.
pub(super) async fn members(session: &Session, stack: &Name, services: &[String]) -> Result<Vec<Object>, Failure> {
    session.get(Kind::Stack, stack.as_str()).await?;
    let mut all = session.list(Kind::System, Vec::new()).await?;
    all.retain(|system| system.spec[NOTES]["tags"][STACK_TAG] == stack.as_str());
    let service_of = |system: &Object| system.spec[NOTES]["tags"][SERVICE_TAG].as_str().unwrap_or_default().to_owned();
    let known: Vec<String> = all.iter().map(service_of).collect();
    if let Some(unknown) = services.iter().find(|service| !known.contains(service)) {
        return Err(Failure::not_found(format!(
            "stack {stack} has no service {unknown}; it has: {}",
            known.join(", ")
        )));
    }
    all.retain(|system| services.is_empty() || services.contains(&service_of(system)));
    Ok(all)
}

async fn run_in(session: &mut Session, stack: &Name, service: String, command: Vec<String>) -> Result<u8, Failure> {
    let first = members(session, stack, &[service]).await?.into_iter().next();
    let name: Name = first
        .and_then(|system| system.name.parse().ok())
        .ok_or_else(|| Failure::internal("the service has no system"))?;
    let home = session.patiently(&session.home_of(&name).await);
    let status = home.systems().get(&name).await?.status_as::<SystemStatus>();
    let is_off = status.is_none_or(|status| matches!(status.state, SystemState::Stopped | SystemState::Failed));
    if is_off
        && let Some(job) =
            home.call::<StartSystem>("hypervisor", StartSystemRequest { name: name.clone(), hold: true }).await?.job
    {
        wait::follow_there(session, &home, "hypervisor", job).await?;
    }
    let status = guest::execute(session, &name, Program { command, ..Program::default() }, None).await;
    let request = ShutdownSystemRequest { name, within_ms: None, force: true };
    if is_off && let Some(job) = home.call::<ShutdownSystem>("hypervisor", request).await?.job {
        wait::follow_there(session, &home, "hypervisor", job).await?;
    }
    status
}

/// Returns the stack of a container whose data is not only on disks of its own, or not only its own.
pub(super) async fn of_sharing(session: &Session, system: &str) -> Option<Name> {
    let system = session.get(Kind::System, system).await.ok()?;
    let (stack, spec) = (system.spec[NOTES]["tags"][STACK_TAG].as_str()?, container::spec_of(&system).ok()?);
    let writes = spec.shares.0.values().flat_map(|share| share.mounts()).any(|mount| !mount.read_only);
    let lends = spec.disks.0.values().flat_map(|disk| &disk.mount).any(|mount| mount.starts_with(HIDDEN_DISKS));
    stack.parse().ok().filter(|_| writes || lends)
}

/// Runs `backup create` for a stack, or for a container of one with its shares. Returns `None` for other calls.
pub(super) async fn back_up(
    session: &mut Session,
    method: &str,
    requests: &[(String, Map<String, Value>)],
    wait: Wait,
) -> Result<Option<u8>, Failure> {
    let is_stack = |fields: &Map<String, Value>| fields.get("kind").is_some_and(|kind| kind == "stack");
    let ([(_name, fields)], CreateBackup::NAME) = (requests, method) else {
        return match requests.iter().any(|(name, fields)| is_stack(fields) && name.contains('/')) {
            true => Err(Failure::invalid("only backup create and backup restore take a stack, and only one")),
            false => Ok(None),
        };
    };
    let mut request =
        json!({ "name": fields["system"], "repository": fields["repository"], "keep_ms": fields.get("keep_ms") });
    if !is_stack(fields) {
        let stack = of_sharing(session, fields["system"].as_str().unwrap_or_default()).await;
        let Some(stack) = stack.filter(|_| fields.get("kind").is_none_or(Value::is_null)) else { return Ok(None) };
        (request["system"], request["name"]) = (request["name"].take(), json!(stack));
    }
    let request: BackUpStackRequest =
        serde_json::from_value(request).map_err(|error| Failure::invalid(error.to_string()))?;
    perform::<BackUpStack>(session, request, wait, "").await.map(Some)
}

/// Returns whether a restore has only the options that one of a stack supports.
pub(super) fn is_in_place(args: &RestoreArgs) -> bool {
    let RestoreArgs { names, plan: _, at: _, from, salvage, disk, restart: _, start, new_name, on, pool, wait: _ } =
        args;
    names.len() == 1
        && from.is_none()
        && !salvage
        && !start
        && [disk, new_name, on, pool].iter().all(|option| option.is_none())
}

/// Runs `backup restore` for a stack, or for one of its containers.
pub(super) async fn restore(
    session: &mut Session,
    repository: &Name,
    (name, only): (Name, Option<Name>),
    args: &RestoreArgs,
) -> Result<u8, Failure> {
    if !is_in_place(args) {
        return Err(Failure::invalid(
            "a stack is restored alone and in place, with --at and --restart; for more, restore its containers",
        ));
    }
    let request = RestoreStackRequest {
        name,
        repository: repository.clone(),
        system: only,
        at: args.at.clone(),
        restart: args.restart,
    };
    if args.plan {
        let plan = session.patient().service(ORCHESTRATOR)?.plan::<RestoreStack>(request).await?;
        return session.out.done(&[&plan.effects[..], &plan.warnings].concat().join("\n"), &plan).map(|()| crate::DONE);
    }
    confirm::<RestoreStack>(session, request.clone(), true).await?;
    perform::<RestoreStack>(session, request, args.wait, "").await
}

/// Returns the report for people.
fn in_words(report: &StackReport, name: &Name) -> String {
    let count = |verdict| report.keys.iter().filter(|key| key.verdict == verdict).count();
    let [same, changed, refused] = [KeyVerdict::Same, KeyVerdict::Changed, KeyVerdict::Refused].map(count);
    let services = if report.services == 1 { "1 service".to_owned() } else { format!("{} services", report.services) };
    let mut lines =
        vec![format!("Stack {name}: {services}, {same} keys as under Docker, {changed} changed, {refused} refused")];
    lines.extend(report.keys.iter().filter(|key| key.verdict != KeyVerdict::Same).map(|key| {
        let state = match key.verdict {
            KeyVerdict::Refused => "Refused",
            _ if key.is_accepted => "Accepted",
            _ => "Needs --accept",
        };
        format!("{state}: {}: {}", key.path, key.reason)
    }));
    lines.extend(
        (!report.needs.grants.is_empty()).then(|| format!("Needs --grant: {}", report.needs.grants.join(", "))),
    );
    lines.extend(report.needs.others.iter().map(|need| format!("Needs {need}")));
    lines.extend(report.changes.iter().map(|change| format!("  {change}")));
    lines.extend(report.copies.iter().map(|copy| format!("  copy {} to {}", copy.from, copy.system)));
    lines.extend(
        (report.changes.is_empty() && refused == 0 && report.needs.others.is_empty()).then(|| "no changes".to_owned()),
    );
    lines.join("\n")
}

pub(super) async fn up(session: &mut Session, args: UpArgs) -> Result<u8, Failure> {
    let mut project = LocalProject::find(&args)?;
    let mut report = project.complete(session).await?;
    let mut docker = docker::Volumes::new();
    if args.data {
        docker = docker::volumes(&report.project, args.plan).await?;
        project.source.docker_volumes =
            docker.iter().map(|(key, path)| (key.clone(), project::measure(path).1)).collect();
        report = project.complete(session).await?;
    }
    let name = report.name.clone().ok_or_else(|| Failure::internal("the report names no stack"))?;
    project.announce(session);
    report.notes.iter().for_each(|note| say(&format!("note: {note}")));
    if args.plan {
        session.out.done(&in_words(&report, &name), &report)?;
        return if report.verdict == KeyVerdict::Refused {
            Err(Failure::precondition("the compose file has refused keys"))
        } else {
            Ok(crate::DONE)
        };
    }
    let is_remote = session.server().is_some() || session.is_elsewhere();
    if let Some(path) = report
        .needs
        .grants
        .iter()
        .find(|path| is_remote && args.grant && Path::new(path).starts_with(&report.directory))
    {
        return Err(Failure::precondition(format!(
            "{path} is on this machine, not on the node; run this command there, or add --copy"
        )));
    }
    project.upload_contexts(session, &report).await?;
    let mut request = UpStackRequest {
        name,
        source: project.source,
        is_default_name: args.name.is_none(),
        is_new: false,
        if_version: None,
        timeout_ms: session.timeout_ms(),
    };
    if !report.copies.is_empty() {
        procedure::perform::<UpStack>(session, &session.acp().clone(), request.clone(), Wait::default()).await?;
        for copy in &report.copies {
            say(&format!("copying {} to {}", copy.from, copy.system));
            let (place, from) =
                (session.place(), docker.get(&copy.from).map_or(Path::new(&copy.from), |path| path).join("."));
            let to = FileCopy { path: copy.to.clone(), is_upload: true, keeps_owners: true, replaces: copy.replaces };
            let copied = container::copy::upload(session, &copy.system, &from, to).await;
            session.return_to(&place);
            copied.map_err(|failure| failure.context(format!("cannot copy {}; repeat the command", copy.from)))?;
        }
        request.source.has_copied = true;
    }
    let uploads: Vec<Name> = request.source.contexts.values().filter_map(|context| context.upload.clone()).collect();
    let result = perform::<UpStack>(session, request, Wait::default(), "").await;
    for upload in uploads.into_iter().filter(|_| result.is_ok()) {
        // The node deletes it after a day anyway.
        drop(
            session
                .call::<acp_wire_api::orchestrator::DiscardUpload>(
                    ORCHESTRATOR,
                    acp_wire_api::orchestrator::import::UploadRequest { upload },
                )
                .await,
        );
    }
    result
}
