#![doc = include_str!("../README.md")]

mod calls;
pub mod compose;
mod config;
mod containers;
mod handlers;
mod left_off;
mod procedures;
mod service;
mod steps;
mod templates;
mod uploads;
mod versions;

use acp_base::Failure;
use acp_io_daemon::{Context, Daemon, Fatal};
use acp_io_jobs::{InterruptedJob, Jobs, steps::Executor};
use acp_wire_api::{Interface, orchestrator::ORCHESTRATOR};
pub use config::Config;
use service::Service;

/// The orchestrator as a daemon.
#[derive(Clone, Copy, Debug)]
pub struct Orchestrator;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Orchestrator>()
}

/// Returns the executor with which the daemon performs the steps of a job. Tests wrap it to inject faults.
///
/// # Errors
/// If the directory of the uploads cannot be created.
pub fn executor(context: &Context, jobs: &Jobs, job: &InterruptedJob) -> Result<impl Executor + use<>, Failure> {
    Ok(Service::new(context.clone(), jobs.clone(), uploads::Uploads::open(context)?).executor(job))
}

impl Daemon for Orchestrator {
    const NOUN: &'static str = ORCHESTRATOR;
    const INTERFACES: fn() -> Vec<Interface> =
        || vec![acp_wire_api::orchestrator::interface(), acp_wire_api::jobs::interface()];
    type Config = Config;

    async fn run(_config: Config, context: Context) -> Result<(), Fatal> {
        let (jobs, interrupted) = Jobs::open(&context.paths.state.join("jobs"), ORCHESTRATOR, context.reporter())?;
        let uploads = uploads::Uploads::open(&context)?;
        context.spawn("idle uploads", uploads::expire(uploads.clone()));
        if interrupted.iter().any(|(job, _progress)| jobs.get(job.id()).is_some_and(|job| job.verb == "system-import"))
        {
            procedures::import::reader::stop_conversion(uploads.clone()).await;
        }
        let service = Service::new(context.clone(), jobs, uploads);
        interrupted.into_iter().for_each(|job| service.spawn(job));
        context.spawn("unused delegations", service.clone().end_unused_delegations());
        context.serve(handlers::router(&service))?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}
