//! Stops and starts containers, and waits until they work.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_core_system::dependency::{self, Readiness};
use acp_io_rpc::Backoff;
use acp_wire_api::hypervisor::{ShutdownSystem, ShutdownSystemRequest, StartSystem};
use acp_wire_model::{
    container::{DependencyCondition, UNHEALTHY},
    system::{SystemSpec, SystemStatus},
};
use tokio::time::Instant;

use crate::calls::{StepCalls, System};

/// First and longest interval at which the status of a starting container is read.
const LOOK_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// Time for unpacking the image and filling new disks, in addition to that of the health check.
const PREPARATION_MAX: Duration = Duration::from_secs(600);

/// Time for ending a container, in addition to the stop time of its program.
const END_MAX: Duration = Duration::from_secs(30);

/// Default time that a container may take to complete, such as the migration of a large database.
const COMPLETION_MAX: Duration = Duration::from_secs(24 * 3600);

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
        self.act::<ShutdownSystem>(&system, ShutdownSystemRequest { name: system.name.clone(), within_ms, force: true })
            .await
    }

    /// Starts a system. Afterwards the status of a container is that of this run.
    pub(crate) async fn start(&self, uid: Uid) -> Result<(), Failure> {
        let system = self.system(uid).await?;
        let off_since_ms = system.status.as_ref().filter(|_| !system.is_on()).map(|status| status.since_ms);
        self.act::<StartSystem>(&system, system.name.clone().into()).await?;
        if !system.spec.is_container() {
            return Ok(());
        }
        let is_new = |_spec: &SystemSpec, status: &SystemStatus| {
            if Some(status.since_ms) == off_since_ms { Readiness::Pending } else { Readiness::Met }
        };
        self.wait(uid, DependencyCondition::Started, None, is_new).await.map(drop)
    }

    /// Waits until a container is healthy or has done its work. Returns its state as the end of a sentence.
    pub(crate) async fn wait_until_ready(&self, uid: Uid, timeout_ms: Option<u64>) -> Result<&'static str, Failure> {
        let is_ready = |spec: &SystemSpec, status: &SystemStatus| {
            // A container without its program is ready for commands.
            if dependency::is_completed(status) || status.healthy == Some(true) {
                return Readiness::Met;
            }
            dependency::readiness(
                DependencyCondition::Healthy,
                spec,
                Some(&SystemStatus { is_held: false, ..status.clone() }),
            )
        };
        let system = self.wait(uid, DependencyCondition::Healthy, timeout_ms, is_ready).await?;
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
        self.wait(uid, condition, timeout_ms, |spec, status| dependency::readiness(condition, spec, Some(status)))
            .await
            .map(drop)
    }

    /// Reads a container until `judge` has a result. Never stops the container.
    async fn wait(
        &self,
        uid: Uid,
        condition: DependencyCondition,
        timeout_ms: Option<u64>,
        judge: impl Fn(&SystemSpec, &SystemStatus) -> Readiness + Sync,
    ) -> Result<System, Failure> {
        let (began, goal, mut pause) = (Instant::now(), dependency::goal(condition), pause());
        self.run
            .wait(async {
                loop {
                    let system = self.system(uid).await?;
                    let limit = timeout_ms.map_or_else(|| time_limit(&system.spec, condition), Duration::from_millis);
                    let reason = match system.status.as_ref().map(|status| judge(&system.spec, status)) {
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
                    return Err(does_not_work(&system, &reason));
                }
            })
            .await
    }
}

fn does_not_work(System { name, .. }: &System, reason: &str) -> Failure {
    let slow = if reason.contains(UNHEALTHY) { "; if it is only slow, raise --check-grace (start_period)" } else { "" };
    let log =
        if reason.contains("acpctl ") { String::new() } else { format!("; to see its output: acpctl logs {name}") };
    Failure::precondition(format!("{name} does not work: {reason}{slow}{log}"))
}

fn time_limit(spec: &SystemSpec, condition: DependencyCondition) -> Duration {
    let checks = spec.health_check().map(|check| check.grace + (check.every + check.timeout) * (check.failures + 1));
    if condition == DependencyCondition::Completed {
        COMPLETION_MAX
    } else {
        PREPARATION_MAX + checks.unwrap_or_default()
    }
}
