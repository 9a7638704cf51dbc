#![doc = include_str!("../README.md")]
//!
//! One task owns every unit:
//! ```text
//!  handlers --Command--> service --Input--> machine (acp-core-supervisor)
//!     ^                   |  ^                |
//!     '--Snapshot---------'  |                v Output
//!                            '---Event--- effects: spawn, watch, clear up (tasks)
//! ```

mod account;
mod adopt;
mod catalog;
mod commands;
pub mod config;
mod data_directory;
mod devices;
mod disk_traffic;
mod effects;
mod error;
mod exit_reasons;
mod grants;
mod handlers;
mod host;
mod host_program;
mod host_report;
mod logs;
mod metrics;
mod migration;
mod node_assignment;
mod packages;
mod persist;
mod placeholders;
mod prepare;
mod replaced;
mod roles;
mod root_key;
mod service;
mod shutdown_grace;
mod socket_repair;
mod start_order;
pub mod template;
mod unit;
mod unit_environment;

use acp_base::Name;
use acp_io_daemon::{Context, Daemon, Fatal, Identities};
use acp_wire_api::Interface;

use crate::{
    catalog::Catalog, config::Config, node_assignment::AssignmentFile, service::Service,
    unit_environment::UnitEnvironment,
};

/// The daemon `acp-framework`, which starts and monitors the units of a node.
#[derive(Clone, Copy, Debug)]
pub struct Framework;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Framework>()
}

impl Daemon for Framework {
    const NOUN: &'static str = "framework";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::framework::interface()];
    type Config = Config;

    fn node_name(config: &Config) -> Option<Name> {
        config.node_name.clone()
    }

    fn socket_gid(config: &Config) -> Option<u32> {
        account::acp_gid(config.uid_base).ok()
    }

    fn check(config: &Config) -> Result<(), String> {
        config.check()?;
        Catalog::new(config).map(drop)
    }

    async fn run(config: Config, mut context: Context) -> Result<(), Fatal> {
        if !rustix::process::geteuid().is_root() {
            return Err(Fatal::config(
                "the framework runs units as other users and in control groups: start it as root",
            ));
        }
        // Before anything is stopped, the owners of units are informed and can stop these themselves.
        let told = std::mem::take(&mut context.drain);
        let site = UnitEnvironment::open(&config, &context)?;
        migration::run(&site).await?;
        let assignment = AssignmentFile::open(&context.paths.state, context.node_file.given());
        site.identify(assignment.identity());
        context.identities = Identities::parse(&site.accounts.identities())?;
        let (service, handle) = Service::open(site, assignment, &context)?;
        context.tasks.spawn("farewell", shutdown_grace::take(told, handle.clone(), context.drain.clone()));
        context.serve(handlers::router(&handle, context.paths.state_root.clone()))?;
        context.ready();
        let ended = service.run().await;
        context.drain.cancel();
        ended
    }
}
