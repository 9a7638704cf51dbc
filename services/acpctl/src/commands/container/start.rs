//! Waits for the program of a container after `start` or `restart`.

use std::time::Duration;

use acp_base::{Failure, Name};
use acp_client::Connection;
use acp_core_system::dependency::{self, Readiness};
use acp_io_rpc::Backoff;
use acp_wire_api::hypervisor::{ReadOutput, ReadOutputRequest};
use acp_wire_model::{
    container::DependencyCondition,
    job::Job,
    system::{Phase, SystemState, SystemStatus},
};
use tokio::time::Instant;

use crate::{commands::logs, progress::Progress, session::Session};

/// First and longest interval at which the status is read.
const LOOK_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// Number of log lines that are printed of a container that has failed.
const LAST_LINES: u32 = 10;

/// Waits until the container that a job has started is ready or completed, and returns its phase. Other systems have none.
pub(crate) async fn wait(
    session: &Session,
    home: &Connection,
    name: &Name,
    job: &Job,
) -> Result<Option<Phase>, Failure> {
    let (began, mut pause, progress) = (Instant::now(), Backoff::new(LOOK_PAUSES.0, LOOK_PAUSES.1), Progress::new());
    loop {
        let system = home.systems().get(name).await;
        // The hypervisor starts its systems even if the cluster service does not answer.
        let Some((system, spec)) =
            system.ok().and_then(|system| super::spec_of(&system).ok().map(|spec| (system, spec)))
        else {
            return Ok(None);
        };
        // The status may still be that of the previous run. A container that was running already keeps its time.
        let is_current = |status: &SystemStatus| {
            status.since_ms >= job.started_ms
                || (job.verb == "system-start" && matches!(status.state, SystemState::Running | SystemState::Paused))
        };
        let status = system.status_as::<SystemStatus>().filter(is_current);
        let (phase, limit) = (
            status.as_ref().and_then(|status| status.phase),
            dependency::time_limit(&spec, DependencyCondition::Healthy),
        );
        let reason = match status.as_ref().map(dependency::start_result) {
            Some(Readiness::Met) => return Ok(phase),
            Some(Readiness::Failed(reason)) => reason,
            _ if began.elapsed() >= session.timeout().unwrap_or(limit) => {
                format!("it is not ready after {} s", began.elapsed().as_secs())
            }
            _ => {
                progress.say(&format!("waiting for {name} to become ready"));
                pause.wait().await;
                continue;
            }
        };
        drop(progress);
        // The failure of the container matters more than one of reading its log.
        drop(say_last_lines(home, name).await);
        return Err(Failure::precondition(dependency::does_not_work(name, phase, &reason)));
    }
}

async fn say_last_lines(home: &Connection, name: &Name) -> Result<(), Failure> {
    let request =
        ReadOutputRequest { name: name.clone(), since_us: None, until_us: None, tail: Some(LAST_LINES), follow: false };
    let mut replies = home.service("hypervisor")?.stream::<ReadOutput>(request).await?.bounded();
    while let Some(reply) = replies.next().await {
        logs::say_last_lines(name.as_str(), reply?.records.iter().map(|record| record.text.as_str()));
    }
    Ok(())
}
