#![doc = include_str!("../README.md")]

mod api;
pub mod block_store;
mod catalogue;
mod config;
mod devices;
mod firmware;
mod handlers;
mod identity;
mod images;
mod jobs;
mod lost_pools;
mod metrics;
pub mod mirrors;
mod persist;
pub mod polling;
mod pool_monitor;
mod replicas;
mod restore_points;
mod sending;
mod service;
mod shares;
mod slots;
mod snapshots;
mod superseded;
pub mod thin_pool;
mod trash;
mod uploads;
mod users;
mod view;
mod volumes;
pub mod worker;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_io_jobs::Jobs;
use acp_wire_api::Interface;
use api::Api;
pub use config::Config;
pub use identity::volume_uid;
use persist::Records;
use tokio::sync::watch;
use view::View;

/// The storage service as a daemon.
#[derive(Clone, Copy, Debug)]
pub struct Storage;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Storage>()
}

impl Daemon for Storage {
    const NOUN: &'static str = "storage";
    const INTERFACES: fn() -> Vec<Interface> =
        || vec![acp_wire_api::storage::interface(), acp_wire_api::jobs::interface()];
    type Config = Config;

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        start(config, &context)?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Starts the tasks and the server of the daemon. Returns immediately. Everything stops when the context is drained.
pub fn start(config: Config, context: &Context) -> Result<(), Fatal> {
    let state = &context.paths.state;
    let records = Records::open(state)
        .map_err(|error| Fatal::of_state(format!("the state directory {}: {error}", state.display()), error))?;
    let reporter = context.reporter();
    let (jobs, interrupted) = Jobs::open(&state.join("jobs"), Storage::NOUN, reporter.clone())?;
    let (view, seen) = watch::channel(View::default());
    let api = Api::new(config.clone(), context.clone(), jobs.clone(), records.clone(), seen);
    let (copies, reports) = watch::channel(std::collections::BTreeMap::new());
    let service = service::Service::new(config, context.clone(), reporter.clone(), records, view, reports);
    context.spawn("mirrors", mirrors::run(api.clone(), copies));
    context.tasks.spawn("service", service.run());
    context.spawn("devices", devices::run(api.clone(), reporter.clone()));
    context.spawn("shares", shares::run(api.clone(), reporter));
    jobs::start(&api, interrupted);
    let mut router = Router::new();
    acp_io_jobs::routes(&mut router, jobs);
    handlers::routes(&mut router, &api);
    context.serve(router).map(drop)
}
