//! Implements the interface `acp.jobs`.

use acp_base::{Failure, Uid};
use acp_io_daemon::{Caller, Router, Sink};
use acp_wire_api::jobs::{Cancel, Get, JobReply, List, ListReply, Watch};
use acp_wire_model::job::Job;

use crate::{Jobs, registry::no_job, visibility::shown_to};

/// Adds the methods of `acp.jobs` for these jobs.
pub fn routes(router: &mut Router, jobs: Jobs) {
    let mut routes = router.with(&jobs);
    routes.once::<Cancel, _>(|own, call| {
        std::future::ready(own.cancel(call.request.id).map(|job| reply(&call.caller, job)))
    });
    queries(router, jobs);
}

/// Adds the methods of `acp.jobs` except `Cancel`.
pub fn queries(router: &mut Router, jobs: Jobs) {
    let mut routes = router.with(&jobs);
    routes.once::<List, _>(|own, _call| std::future::ready(Ok(ListReply { jobs: own.list() })));
    routes.once::<Get, _>(|own, call| std::future::ready(get(&own, &call.caller, call.request.id)));
    router.stream::<Watch, _, _>(move |call, sink| watch(jobs.clone(), call.caller, call.request.id, sink));
}

fn reply(caller: &Caller, job: Job) -> JobReply {
    JobReply { job: shown_to(caller, job) }
}

fn get(jobs: &Jobs, caller: &Caller, id: Uid) -> Result<JobReply, Failure> {
    jobs.get(id).map(|job| reply(caller, job)).ok_or_else(|| no_job(id))
}

async fn watch(jobs: Jobs, caller: Caller, id: Uid, sink: Sink<Watch>) -> Result<JobReply, Failure> {
    let mut changes = jobs.watch(id).ok_or_else(|| no_job(id))?;
    loop {
        let job = changes.borrow_and_update().clone();
        if job.state.is_final() {
            return Ok(reply(&caller, job));
        }
        sink.send(reply(&caller, job)).await?;
        changes.changed().await.map_err(|_forgotten| no_job(id))?;
    }
}
