#![doc = include_str!("../README.md")]

mod config;
mod ingress_nodes;
mod names;
mod networks;
mod public;
mod resolvers;
mod service;
mod upstream;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::Interface;

pub use config::Config;

/// The daemon `acp-dns`.
#[derive(Debug)]
pub struct Dns;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Dns>()
}

impl Daemon for Dns {
    const NOUN: &'static str = "dns";
    const INTERFACES: fn() -> Vec<Interface> = Vec::new;
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let reporter = context.reporter();
        let _server = context.serve(Router::new())?;
        context.ready();
        context.spawn(
            "names of networks",
            networks::keep(context.client.clone(), context.paths.state.join(networks::DIRECTORY)),
        );
        let reconciler = context.reconciler("DNS names", service::pace(&config));
        service::Service::new(config, &context, reporter).run(reconciler).await;
        Ok(())
    }
}
