#![doc = include_str!("../README.md")]

mod acme;
mod certificates;
mod config;
mod configuration;
mod nginx;
mod peers;
mod renewal;
mod service;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::Interface;

pub use config::Config;

/// The daemon `acp-ingress`.
#[derive(Debug)]
pub struct Ingress;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Ingress>()
}

impl Daemon for Ingress {
    const NOUN: &'static str = "ingress";
    const INTERFACES: fn() -> Vec<Interface> = Vec::new;
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let reporter = context.reporter();
        let _server = context.serve(Router::new())?;
        context.ready();
        let reconciler = context.reconciler("ingresses", service::pace(config));
        service::Service::new(&context, reporter).run(reconciler).await;
        Ok(())
    }
}
