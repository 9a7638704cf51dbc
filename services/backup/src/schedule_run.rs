//! The job `schedule-run`: does the work of a schedule for the data on this node now, one part after the other.

use acp_base::{Code, Failure, Name};
use acp_io_daemon::PreparedCall;
use acp_io_jobs::JobHandle;
use acp_wire_api::{backup::RunScheduleRequest, jobs::StartedJob, plan::Plan};
use acp_wire_model::{Kind, schedule::ScheduleSpec};

use crate::{
    api::{Api, unless_cancelled},
    replication,
    schedules::{items, own},
    testing,
};

pub(crate) const VERB: &str = "schedule-run";

pub(crate) async fn prepare(api: Api, request: RunScheduleRequest) -> Result<PreparedCall<StartedJob>, Failure> {
    let name = request.name.to_string();
    spec(&api, &request.name).await?;
    api.jobs.admit(Kind::Schedule, &name)?;
    let plan = Plan::effect(format!("schedule {name} runs on {}", api.context.node()));
    Ok(PreparedCall::new(plan, async move { api.start((VERB, Kind::Schedule, &name), request, run) }))
}

async fn spec(api: &Api, name: &Name) -> Result<ScheduleSpec, Failure> {
    let found = api.list(Kind::Schedule).await?.into_iter().find(|schedule| schedule.name == name.as_str());
    found
        .and_then(|found| found.spec_as().ok())
        .ok_or_else(|| Failure::not_found(format!("there is no schedule {name}")))
}

pub(crate) async fn run(api: Api, job: JobHandle, request: RunScheduleRequest) {
    job.finish(unless_cancelled(&job, perform(&api, &job, &request)).await);
}

async fn perform(
    api: &Api,
    job: &JobHandle,
    RunScheduleRequest { name, test }: &RunScheduleRequest,
) -> Result<(), Failure> {
    let (spec, mut failed, mut done) = (spec(api, name).await?, Vec::new(), Vec::new());
    let mut note = |part: String, result: Result<(), Failure>| match result {
        Ok(()) => done.push(part),
        Err(failure) => failed.push(format!("{part}: {}", failure.message)),
    };
    if let Some(repository) = &spec.backup {
        let repository = api.repository(repository).await?;
        // If the server is away, each part is tried anyway, so that its failure is recorded.
        let stored = async {
            repository.open().await?;
            repository.list(None).await
        }
        .await;
        stored.or_else(|failure| repository.listed().ok_or(failure))?;
        let items = items(api, &repository, &spec).await?;
        for item in &items {
            let path = item.kind.path(&item.name);
            job.step(&format!("storing {path}"), None);
            let object = format!("{}/{path}", repository.name);
            note(path, after_others(api, &object, || item.start(api, &repository, name)).await);
        }
        let series = if *test { api.series(&repository, repository.list(None).await?).await? } else { Vec::new() };
        for backup in items.iter().filter_map(|item| own(&series, item.identity).last()) {
            let path = backup.state.path();
            job.step(&format!("testing {path}"), None);
            let object = format!("{}/{path} (test)", repository.name);
            note(
                format!("test of {path}"),
                after_others(api, &object, || testing::start(api, &repository, backup)).await,
            );
        }
    }
    for (part, result) in replication::run_schedule(api, job, &spec).await? {
        note(part, result);
    }
    job.set_result(serde_json::json!({ "done": done }));
    if failed.is_empty() { Ok(()) } else { Err(Failure::precondition(failed.join("\n  "))) }
}

/// Starts a job and waits for it. An earlier one for the same object may contain older data, so it does not count.
async fn after_others(api: &Api, object: &str, start: impl Fn() -> Result<StartedJob, Failure>) -> Result<(), Failure> {
    loop {
        match (start(), api.jobs.running_on(Kind::Backup, object)) {
            (Ok(started), _) => return if let Some(job) = started.job { api.wait(job).await } else { Ok(()) },
            (Err(failure), Some(other)) if failure.code == Code::Conflict => drop(api.wait(other.id()).await),
            (Err(failure), _) => return Err(failure),
        }
    }
}
