#![doc = include_str!("../README.md")]

mod audit;
mod config;
mod guest;
mod handlers;
mod host;
mod metrics;
mod names;
mod operations;
mod persist;
mod port;
mod schedules;
mod service;
mod start;
mod task;

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_wire_api::Interface;

pub use config::{AcceleratorChoice, Config};
pub use guest::tpm::main as run_tpm;
pub use host::passthrough::bind_device;
pub use operations::hotplug::usb_server::main as serve_usb;

/// The hypervisor daemon.
#[derive(Clone, Copy, Debug)]
pub struct Hypervisor;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Hypervisor>()
}

impl Daemon for Hypervisor {
    const NOUN: &'static str = "hypervisor";
    const INTERFACES: fn() -> Vec<Interface> =
        || vec![acp_wire_api::hypervisor::interface(), acp_wire_api::jobs::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        start::run(config, context).await
    }
}
