#![doc = include_str!("../README.md")]

mod accelerator;
mod audit;
mod config;
mod container;
mod cpu_models;
mod disk_move;
mod disk_server;
mod disks;
mod effects;
mod entry;
mod fetching;
mod firmware;
mod handlers;
mod host;
mod hotplug;
mod images;
mod lease;
mod memory;
mod merging;
mod metrics;
mod migration_source;
mod migration_stream;
mod migration_target;
mod names;
mod observe;
mod opening;
mod passthrough;
mod persist;
mod replicas;
mod schedules;
mod seed;
mod service;
mod shares;
mod snapshots;
mod start;
mod task;

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_wire_api::Interface;

pub use config::{AcceleratorChoice, Config};
pub use passthrough::{bind_device, serve_usb};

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
