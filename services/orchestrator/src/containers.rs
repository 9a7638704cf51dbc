//! Stops and starts containers, and waits until they work.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_core_system::dependency::{self, Readiness};
use acp_io_rpc::Backoff;
use acp_wire_api::hypervisor::{
    ReadOutput, ReadOutputRequest, ShutdownSystem, ShutdownSystemRequest, StartSystem, StopSystem,
};
use acp_wire_model::{
    container::DependencyCondition,
    system::{SystemState, SystemStatus},
};
use tokio::time::Instant;

use crate::calls::{HYPERVISOR, StepCalls, System};

/// First and longest interval at which the status of a starting container is read.
const LOOK_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// Number of log lines that a job keeps of a container that has failed, and their maximum length.
const LAST_LINES: u32 = 10;
const LINE_CHARS_MAX: usize = 300;

/// Time for ending a container, in addition to the stop time of its program.
const END_MAX: Duration = Duration::from_secs(30);

/// Rejects a virtual machine.
pub(crate) fn check_container(system: &System) -> Result<(), Failure> {
    match system.spec.is_container() {
        true => Ok(()),
        false => Err(Failure::precondition(format!(
            "system {} is a virtual machine; this is only for containers",
            system.name
        ))),
    }
}

pub(crate) fn pause() -> Backoff {
    Backoff::new(LOOK_PAUSES.0, LOOK_PAUSES.1)
}

impl StepCalls<'_> {
    /// Shuts a container down if it runs.
    pub(crate) async fn stop(&self, uid: Uid) -> Result<(), Failure> {
        let system = self.system(uid).await?;
        let within_ms = u64::try_from((system.spec.stop_time() + END_MAX).as_millis()).ok();
        let request = ShutdownSystemRequest { name: system.name.clone(), within_ms, force: true };
        let failure = match self.act::<ShutdownSystem>(&system, request).await {
            Err(failure) if failure.code == Code::FailedPrecondition => failure,
            other => return other,
        };
        // A guest that has not begun to run cannot shut down. Its start may wait for ever, for example for a lost disk.
        let system = self.system(uid).await?;
        if system
            .status
            .as_ref()
            .is_some_and(|status| matches!(status.state, SystemState::Running | SystemState::Paused))
        {
            return Err(failure);
        }
        match self.act::<StopSystem>(&system, system.name.clone().into()).await {
            // A node of format 2 lets no job call this.
            Err(refusal) if refusal.code == Code::PermissionDenied => Err(failure),
            other => other,
        }
    }

    /// Starts a system. Afterwards the status of a container is that of this run.
    pub(crate) async fn start(&self, uid: Uid) -> Result<(), Failure> {
        let system = self.system(uid).await?;
        let off_since_ms = system.status.as_ref().filter(|_| !system.is_on()).map(|status| status.since_ms);
        self.act::<StartSystem>(&system, system.name.clone().into()).await?;
        if !system.spec.is_container() {
            return Ok(());
        }
        let is_new = |status: &SystemStatus| {
            if Some(status.since_ms) == off_since_ms { Readiness::Pending } else { Readiness::Met }
        };
        self.wait(uid, DependencyCondition::Started, None, is_new).await.map(drop)
    }

    /// Waits until a container is healthy or has done its work. Returns its state as the end of a sentence.
    pub(crate) async fn wait_until_ready(&self, uid: Uid, timeout_ms: Option<u64>) -> Result<&'static str, Failure> {
        let system = self.wait(uid, DependencyCondition::Healthy, timeout_ms, dependency::start_result).await?;
        Ok(match system.status {
            Some(status) if dependency::is_completed(&status) => "has finished",
            _ if system.spec.container.health_check.probe.is_some() => "is running and healthy",
            _ => "is running",
        })
    }

    /// Waits until a container has reached the state that another one depends on.
    pub(crate) async fn wait_for(
        &self,
        uid: Uid,
        condition: DependencyCondition,
        timeout_ms: Option<u64>,
    ) -> Result<(), Failure> {
        self.wait(uid, condition, timeout_ms, |status| dependency::readiness(condition, Some(status))).await.map(drop)
    }

    /// Reads a container until `judge` has a result. Never stops the container.
    async fn wait(
        &self,
        uid: Uid,
        condition: DependencyCondition,
        timeout_ms: Option<u64>,
        judge: impl Fn(&SystemStatus) -> Readiness + Sync,
    ) -> Result<System, Failure> {
        let (began, goal, mut pause) = (Instant::now(), dependency::goal(condition), pause());
        self.run
            .wait(async {
                loop {
                    let system = self.system(uid).await?;
                    let limit = timeout_ms
                        .map_or_else(|| dependency::time_limit(&system.spec, condition), Duration::from_millis);
                    let reason = match system.status.as_ref().map(&judge) {
                        Some(Readiness::Met) => return Ok(system),
                        Some(Readiness::Failed(reason)) => reason,
                        _ if began.elapsed() >= limit => {
                            format!("it has needed more than {} s {goal}", limit.as_secs())
                        }
                        _ => {
                            self.run.job.step(&format!("waiting for {} {goal}", system.name), None);
                            pause.wait().await;
                            continue;
                        }
                    };
                    // The failure of the container matters more than one of reading its log.
                    drop(self.keep_last_lines(&system).await);
                    let phase = system.status.and_then(|status| status.phase);
                    return Err(Failure::precondition(dependency::does_not_work(&system.name, phase, &reason)));
                }
            })
            .await
    }

    /// Adds the end of a container's log to the output `log` of the job, before a rollback writes more.
    async fn keep_last_lines(&self, System { name, home, .. }: &System) -> Result<(), Failure> {
        let request = ReadOutputRequest {
            name: name.clone(),
            since_us: None,
            until_us: None,
            tail: Some(LAST_LINES),
            follow: false,
        };
        let (mut replies, mut lines) =
            (home.service(HYPERVISOR)?.stream::<ReadOutput>(request).await?.bounded(), Vec::new());
        while let Some(reply) = replies.next().await {
            lines.extend(
                reply?.records.iter().map(|record| record.text.chars().take(LINE_CHARS_MAX).collect::<String>()),
            );
        }
        let mut log = self.run.output("log");
        log[name.as_str()] = lines.into();
        self.run.set_output("log", log);
        Ok(())
    }
}
