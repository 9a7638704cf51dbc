//! Commands that only containers have, and the steps that they share.

pub(super) mod copy;
pub(super) mod image;
pub(super) mod update;

use std::time::Duration;

use acp_base::{Change, Failure, Name};
use acp_client::Connection;
use acp_io_client::Backoff;
use acp_wire_api::{
    Method,
    hypervisor::{ShutdownSystem, ShutdownSystemRequest, StartSystem, SystemRequest},
    jobs::StartedJob,
};
use acp_wire_model::{
    Kind, Object,
    container::FINISHED,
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

/// Number of restarts after which a program is not expected to become healthy. They take 7 s.
const RESTARTS_MAX: u32 = 3;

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
    let (spec, before) = look(session, name).await?;
    let off_since_ms = before.filter(|status| !is_on(Some(status))).map(|status| status.since_ms);
    run_job::<StartSystem>(session, name, SystemRequest { name: name.clone() }).await?;
    let checks = spec.health_check().map(|check| check.grace + (check.every + check.timeout) * check.failures);
    let until = Instant::now() + session.timeout().unwrap_or(PREPARATION_MAX + checks.unwrap_or_default());
    let (progress, mut pause) = (Progress::new(), Backoff::new(LOOK_EVERY, LOOK_EVERY));
    progress.say(&format!("waiting for {name} to become healthy"));
    loop {
        let status = look(session, name).await?.1.filter(|status| Some(status.since_ms) != off_since_ms);
        let why = match status {
            Some(status) if status.healthy == Some(true) && spec.check.is_some() => {
                return Ok("is running and healthy");
            }
            Some(status) if status.healthy == Some(true) => return Ok("is running"),
            Some(status) if status.state == SystemState::Stopped && status.reason == FINISHED => {
                return Ok("has finished");
            }
            Some(status) if has_failed(&status) => status.reason,
            _ if Instant::now() >= until => "it has not become healthy in time".to_owned(),
            _ => {
                progress.tick();
                pause.wait().await;
                continue;
            }
        };
        let log = if why.contains("acpctl ") {
            String::new()
        } else {
            format!("; to see its output: acpctl system log {name}")
        };
        return Err(Failure::precondition(format!("{name} does not work: {why}{log}")).changed(Change::Partial));
    }
}

fn has_failed(status: &SystemStatus) -> bool {
    let is_off = matches!(status.state, SystemState::Stopped | SystemState::Failed);
    is_off
        || (status.restarts >= RESTARTS_MAX && !status.reason.is_empty())
        || status.reason.contains("health check fails")
}
