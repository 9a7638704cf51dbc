#![doc = include_str!("../README.md")]

mod config;
mod dashboard;
mod deduplicator;
mod events;
mod handlers;
mod intake;
mod link;
mod measurements;
mod pipelines;
mod process;
mod producer;
mod progress;
mod queue;
mod receiver;
mod refusal;
mod report;
mod service;
mod target;
pub mod worker;

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_wire_api::Interface;
use tokio::sync::{mpsc, watch};

pub use config::Config;

/// Length of the queue of replay requests.
const REPLAYS_MAX: usize = 16;

/// Telemetry daemon.
#[derive(Clone, Copy, Debug)]
pub struct Telemetry;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Telemetry>()
}

impl Daemon for Telemetry {
    const NOUN: &'static str = "telemetry";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::telemetry::interface()];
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

/// Starts the tasks and the socket of the daemon, and returns immediately. Everything stops when the context is
/// drained.
///
/// # Errors
/// If the configuration is invalid, or the state directory cannot be used.
pub fn start(config: Config, context: &Context) -> Result<(), Fatal> {
    let state = &context.paths.state;
    let intake = intake::Intake::start(&state.join("queue"), config, context)?;
    let progress = progress::Progresses::start(state, context)
        .map_err(|error| Fatal::temporary(format!("how far pipelines are cannot be read: {error}")))?;
    let reporter = context.reporter();
    let (known, known_seen) = watch::channel(None);
    let (replays, replays_taken) = mpsc::channel(REPLAYS_MAX);
    let service = service::Service::new(context.clone(), intake.clone(), progress, reporter, known);
    context.spawn(
        "own measurements",
        measurements::send_measurements(context.client.clone(), intake.clone(), known_seen.clone()),
    );
    let handlers = handlers::Handlers {
        known: known_seen,
        intake,
        targets: service.targets.clone(),
        replays,
        context: context.clone(),
        unsaved_test: Default::default(),
    };
    context.tasks.spawn("service", service.run(replays_taken));
    context.serve(handlers::router(&handlers)).map(drop)
}
