//! Migrates systems one after the other, because a migration may need the room that an earlier one has made.

use acp_base::{Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::{
    Empty,
    cluster::{FindMigrations, FindMigrationsRequest},
    hypervisor::{MoveSystem, MoveSystemRequest},
    jobs,
    orchestrator::{Balance, BalanceRequest},
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    job::{Job, SYSTEM_MOVE},
};
use serde::{Deserialize, Serialize};

use super::Procedure;
use crate::{
    calls::{HYPERVISOR, StepCalls, System, optional, result_of},
    steps::Step,
};

pub(crate) async fn prepare(acp: Connection, BalanceRequest { disks }: BalanceRequest) -> Result<Procedure, Failure> {
    let found = acp.call::<FindMigrations>("cluster", FindMigrationsRequest { disks, skip: Vec::new() }).await?;
    let (mut objects, mut steps) = (Vec::new(), Vec::new());
    for one in &found.moves {
        let system = acp.systems().get(&one.system).await?.uid;
        objects.push(system);
        steps.push(Step::Migrate(Migration {
            system,
            name: one.system.clone(),
            to: one.to.clone(),
            reason: one.reason.clone(),
        }));
    }
    let effects =
        found.moves.iter().map(|one| format!("system {} is migrated from {} to {}", one.system, one.from, one.to));
    let plan = Plan { effects: effects.collect(), ..Plan::default() }.with_details::<Balance>(&found);
    Ok(Procedure { verb: "node-balance", object: (Kind::Node, "all".to_owned()), objects, steps, undone: None, plan })
}

/// The migration of one system. It stays after a later failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Migration {
    system: Uid,
    pub(crate) name: Name,
    pub(crate) to: Name,
    reason: String,
}

/// Returns the job that is migrating a system.
async fn running(system: &System) -> Result<Option<Job>, Failure> {
    let jobs = system.home.call::<jobs::List>(HYPERVISOR, Empty {}).await?.jobs;
    Ok(jobs
        .into_iter()
        .find(|job| job.verb == SYSTEM_MOVE && job.object_name == system.name.as_str() && !job.state.is_final()))
}

impl Migration {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let read = async || {
            System::find(&calls.acp, &self.system).await?.ok_or_else(|| Failure::not_found("the system was deleted"))
        };
        let mut system = read().await?;
        // An earlier attempt may have started the migration.
        if let Some(job) = running(&system).await? {
            result_of(&calls.follow(&system.home, HYPERVISOR, job.id).await?)?;
            system = read().await?;
        }
        if system.spec.node != self.to {
            let request = MoveSystemRequest {
                name: system.name.clone(),
                to: self.to.clone(),
                reason: Some(self.reason.clone()),
                pause_max_ms: None,
            };
            calls.act::<MoveSystem>(&system, request).await?;
        }
        let (earlier, line) = (calls.run.output("summary"), format!("system {} is moved to {}", system.name, self.to));
        let earlier = earlier.as_str().unwrap_or_default().lines().filter(|earlier| *earlier != line);
        calls.summarize(earlier.chain([line.as_str()]).collect::<Vec<_>>().join("\n"));
        Ok(())
    }

    /// Cancels the migration if it is still in progress.
    pub(crate) async fn cancel(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = optional(calls.system(self.system).await)? else { return Ok(()) };
        let Some(job) = running(&system).await?.filter(|_| system.spec.node != self.to) else { return Ok(()) };
        calls.cancel(&system.home, &job).await?;
        calls.follow(&system.home, HYPERVISOR, job.id).await.map(drop)
    }
}
