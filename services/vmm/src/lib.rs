#![doc = include_str!("../README.md")]
//!
//! The machine's state, as `service` reports it:
//! ```text
//! connecting ──greeting──▶ prelaunch ⇄ running ⇄ paused ──SHUTDOWN──▶ shutdown ──▶ gone
//!     ▲                        └──────────┴─────────┴── connection lost ────────────▲
//!     └── bad connection, for a while ──┘                                           │
//! gone ──greeting──▶ (any of the above: QEMU was there after all)
//! ```

mod agent;
pub mod config;
mod console;
mod degradations;
mod display;
mod error;
mod files;
mod handlers;
mod hardware;
mod lease;
mod live_snapshot;
mod metrics;
mod migration;
mod run_state;
mod service;

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_wire_api::Interface;

use crate::{
    agent::Agent, config::Config, console::Console, degradations::Degradations, display::Display, handlers::Handlers,
    lease::LeaseEnforcer, live_snapshot::DiskSwitcher, service::Monitor,
};

/// Daemon that monitors one system.
#[derive(Clone, Copy, Debug)]
pub struct Vmm;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Vmm>()
}

impl Daemon for Vmm {
    const NOUN: &'static str = "vmm";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::vmm::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let Some(instance) = context.instance.clone() else {
            return Err(Fatal::config("a vmm belongs to one system: ACP_INSTANCE must be set to its uid"));
        };
        let sockets = context.paths.run.join(Self::NOUN).join(&instance);
        let console = Console::open(&context.paths.state, &config).map_err(|error| {
            Fatal::temporary(format!("the console's log in {} cannot be read: {error}", context.paths.state.display()))
        })?;
        let degradations = Degradations::new(context.health.clone());
        let (monitor, machine) = Monitor::new(sockets.join("qmp.sock"), config.qmp_timeout(), degradations.clone());
        let feed = console.feed(sockets.join("console.sock"), &machine, degradations.clone());
        let (keeper, lease) = LeaseEnforcer::open(&context.paths.run, &instance, &machine, degradations)
            .map_err(|error| Fatal::temporary(format!("the kernel gives no timer: {error}")))?;
        context.spawn("lease", keeper.run());
        context.spawn("qmp", monitor.run());
        context.spawn("console", feed.run());
        let agent = Agent::new(machine.clone(), sockets.join("agent.sock"));
        let switching = DiskSwitcher::new(&context, &instance, &machine, &lease, &agent);
        context.spawn("left standing", switching.clone().recover());
        let display = Display::new(machine.clone());
        let migration_socket = context.paths.run.join("streams").join(&instance).join("memory");
        context.serve(handlers::router(&Handlers {
            machine,
            console,
            lease,
            agent,
            switching,
            display,
            migration_socket,
        }))?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}
