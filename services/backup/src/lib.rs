#![doc = include_str!("../README.md")]

mod api;
mod bandwidth;
mod config;
mod coverage;
mod create;
mod data_restore;
mod deleted_disks;
mod destination;
mod disk_socket;
mod files;
mod firmware;
mod format;
mod freezing;
mod guest_files;
mod handlers;
mod images;
mod kit;
mod schedule_run;
mod shares;
mod testing;

mod instant;
mod maintenance;
mod monitor;
mod new_system;
mod parents;
mod plan;
mod references;
mod replication;
mod repository;
mod restore;
mod schedule_status;
mod schedules;
mod selection;
mod service;
mod single_file;
mod takeover;
mod takeover_records;
mod volumes;

use std::os::unix::fs::DirBuilderExt as _;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_io_jobs::Jobs;
use acp_wire_api::Interface;
use api::Api;
pub use config::Config;
use tokio::sync::watch;

/// The backup service as a daemon.
#[derive(Clone, Copy, Debug)]
pub struct Backup;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Backup>()
}

impl Daemon for Backup {
    const NOUN: &'static str = "backup";
    const INTERFACES: fn() -> Vec<Interface> =
        || vec![acp_wire_api::backup::interface(), acp_wire_api::jobs::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        start(config, &context)?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Starts the tasks and the server of the daemon. Returns immediately. Everything stops when the context is drained.
///
/// # Errors
/// If the state directory cannot be used.
pub fn start(config: Config, context: &Context) -> Result<(), Fatal> {
    let state = &context.paths.state;
    // Other users can enter the state directory, for the sockets of disks.
    let private = |name| std::fs::DirBuilder::new().recursive(true).mode(0o700).create(state.join(name));
    ["repositories", "jobs"]
        .into_iter()
        .try_for_each(private)
        .map_err(|error| Fatal::of_state(format!("the state directory {}: {error}", state.display()), error))?;
    let reporter = context.reporter();
    let (jobs, interrupted) = Jobs::open(&state.join("jobs"), Backup::NOUN, reporter.clone())?;
    let (repositories, known) = watch::channel(None);
    let api = Api {
        config,
        context: context.clone(),
        jobs: jobs.clone(),
        reporter,
        repositories: known,
        shared: std::sync::Arc::default(),
    };
    context.spawn("service", service::run(api.clone(), repositories));
    context.spawn("schedules", schedules::run(api.clone()));
    context.spawn("replication", replication::schedules::run(api.clone()));
    for (job, detail) in interrupted {
        context.spawn("resumed job", handlers::resume(api.clone(), job, detail));
    }
    let mut router = Router::new();
    acp_io_jobs::routes(&mut router, jobs);
    handlers::routes(&mut router, &api);
    router
        .with(&api)
        .once::<acp_wire_api::backup::RestoreFile, _>(|api, call| single_file::restore_text(api, call.request));
    context.serve(router).map(drop)
}
