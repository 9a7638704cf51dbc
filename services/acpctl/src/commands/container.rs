//! Commands that only containers have, and the steps that they share.

pub(super) mod copy;
pub(super) mod image;
pub(super) mod update;

use std::time::Duration;

use acp_base::{Change, Failure, Name};
use acp_client::Connection;
use acp_core_system::dependency::{self, Readiness};
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Method,
    hypervisor::{ShutdownSystem, ShutdownSystemRequest, StartSystem},
    jobs::StartedJob,
};
use acp_wire_model::{
    Kind, Object,
    container::{DependencyCondition, UNHEALTHY},
    system::{SystemSpec, SystemState, SystemStatus},
};
use tokio::time::Instant;

use crate::{progress::Progress, session::Session, wait};

/// Interval at which the status of a starting container is read.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Time for unpacking the image and filling new disks, in addition to that of the health check.
const PREPARATION_MAX: Duration = Duration::from_secs(600);

/// Time for ending a container, in addition to the stop time of its program.
const END_MAX: Duration = Duration::from_secs(30);

/// Time that a job may take, such as the migration of a large database. `--timeout` changes it.
const JOB_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn spec_of(system: &Object) -> Result<SystemSpec, Failure> {
    let name = &system.name;
    let spec: SystemSpec = system.spec_as().map_err(|error| Failure::internal(format!("system {name}: {error}")))?;
    match spec.is_container() {
        true => Ok(spec),
        false => Err(Failure::precondition(format!("system {name} is a virtual machine; this is only for containers"))),
    }
}

/// Returns a container as its own node sees it. Other nodes receive its status later.
pub(super) async fn look(session: &Session, name: &Name) -> Result<(SystemSpec, Option<SystemStatus>), Failure> {
    let system = session.home_of(name).await.objects().get(Kind::System, name.as_str()).await?;
    Ok((spec_of(&system)?, system.status_as()))
}

pub(super) fn is_on(status: Option<&SystemStatus>) -> bool {
    status.is_some_and(|status| {
        matches!(status.state, SystemState::Starting | SystemState::Running | SystemState::Paused)
    })
}

/// Calls the hypervisor on the node of a system, and waits for the job.
async fn run_job<M>(session: &Session, name: &Name, request: M::Request) -> Result<(), Failure>
where
    M: Method<Reply = StartedJob, Request: Clone>,
{
    let call = async |acp: &Connection| session.patiently(acp).call::<M>("hypervisor", request.clone()).await;
    let (acp, started) = session.at_home(name, call).await?;
    let Some(job) = started.job else { return Ok(()) };
    wait::follow_there(session, &acp, "hypervisor", job).await.map(drop)
}

/// Shuts a container down if it runs.
pub(super) async fn stop(session: &Session, name: &Name) -> Result<(), Failure> {
    let (spec, _status) = look(session, name).await?;
    let within = spec.stop_time() + END_MAX;
    let within_ms = u64::try_from(within.as_millis()).ok();
    run_job::<ShutdownSystem>(session, name, ShutdownSystemRequest { name: name.clone(), within_ms, force: true }).await
}

/// Starts a container and waits until it is healthy or has done its work. Returns its state as the end of a sentence.
pub(super) async fn start(session: &Session, name: &Name) -> Result<&'static str, Failure> {
    launch(session, name).await?;
    wait_until_ready(session, name).await
}

/// Starts a container. Afterwards its status is that of this run.
pub(super) async fn launch(session: &Session, name: &Name) -> Result<(), Failure> {
    let (_spec, before) = look(session, name).await?;
    let off_since_ms = before.filter(|status| !is_on(Some(status))).map(|status| status.since_ms);
    run_job::<StartSystem>(session, name, name.clone().into()).await?;
    let is_new = |_spec: &SystemSpec, status: &SystemStatus| match Some(status.since_ms) == off_since_ms {
        true => Readiness::Pending,
        false => Readiness::Met,
    };
    wait(session, name, DependencyCondition::Started, is_new).await.map(drop)
}

/// Waits until a container is healthy or has done its work. Returns its state as the end of a sentence.
pub(super) async fn wait_until_ready(session: &Session, name: &Name) -> Result<&'static str, Failure> {
    let is_ready = |spec: &SystemSpec, status: &SystemStatus| {
        // A container without its program is ready for commands.
        match dependency::is_completed(status) || status.healthy == Some(true) {
            true => Readiness::Met,
            false => {
                let status = SystemStatus { is_held: false, ..status.clone() };
                dependency::readiness(DependencyCondition::Healthy, spec, Some(&status))
            }
        }
    };
    Ok(match wait(session, name, DependencyCondition::Healthy, is_ready).await? {
        (_spec, status) if dependency::is_completed(&status) => "has finished",
        (spec, _status) if spec.container.health_check.probe.is_some() => "is running and healthy",
        _ => "is running",
    })
}

/// Waits until a container has reached the state that another one depends on.
pub(super) async fn wait_for(session: &Session, name: &Name, condition: DependencyCondition) -> Result<(), Failure> {
    wait(session, name, condition, |spec, status| dependency::readiness(condition, spec, Some(status))).await.map(drop)
}

/// Reads a container until `judge` has a result. Never stops the container.
async fn wait(
    session: &Session,
    name: &Name,
    condition: DependencyCondition,
    judge: impl Fn(&SystemSpec, &SystemStatus) -> Readiness,
) -> Result<(SystemSpec, SystemStatus), Failure> {
    let (began, goal) = (Instant::now(), dependency::goal(condition));
    let (progress, mut pause) = (Progress::new(), Backoff::new(LOOK_EVERY, LOOK_EVERY));
    progress.say(&format!("waiting for {name} {goal}"));
    let reason = loop {
        let (spec, status) = look(session, name).await?;
        let limit = session.timeout().unwrap_or_else(|| time_limit(&spec, condition));
        match status.map(|status| (judge(&spec, &status), status)) {
            Some((Readiness::Met, status)) => return Ok((spec, status)),
            Some((Readiness::Failed(reason), _status)) => break reason,
            _ if began.elapsed() >= limit => break format!("it has needed more than {} s {goal}", limit.as_secs()),
            _ => progress.tick(),
        }
        pause.wait().await;
    };
    let slow = if reason.contains(UNHEALTHY) { "; if it is only slow, raise --check-grace (start_period)" } else { "" };
    let log = if reason.contains("acpctl ") {
        String::new()
    } else {
        format!("; to see its output: acpctl system log {name}")
    };
    Err(Failure::precondition(format!("{name} does not work: {reason}{slow}{log}")).changed(Change::Partial))
}

fn time_limit(spec: &SystemSpec, condition: DependencyCondition) -> Duration {
    let checks = spec.health_check().map(|check| check.grace + (check.every + check.timeout) * (check.failures + 1));
    if condition == DependencyCondition::Completed { JOB_MAX } else { PREPARATION_MAX + checks.unwrap_or_default() }
}
