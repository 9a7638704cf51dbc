#![doc = include_str!("../README.md")]

mod access;
mod app;
mod call;
mod config;
mod derived;
mod document;
mod events;
mod host;
mod idempotency;
mod json;
mod limits;
mod metrics;
mod operation;
mod page;
mod parameter;
mod picture;
mod problem;
mod request;
mod resources;
mod response;
mod routes;
mod serve;
mod watches;

use std::{net::SocketAddr, sync::Arc};

use acp_base::Failure;
use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::{Empty, Interface, daemon::GetHealth};

pub use config::Config;

use crate::{app::App, idempotency::IdempotencyStore};

/// Internal items that `tests/it/parts.rs` tests. No other code may use them.
#[doc(hidden)]
pub mod parts {
    pub use crate::{
        access::{Reason, secret},
        call::read_body,
        host::{is_our_origin, is_ours},
        idempotency::{BeginOutcome, Fingerprint, IdempotencyStore, Stage, StoredResponse, Ticket, full},
        json::Strict,
        limits::{ANSWER_KEPT_MS, ANSWERS_PER_KEY_MAX},
        picture::scaled,
        problem::Refusal,
        resources::{
            health::moment,
            messages::read as read_messages,
            scrape::{
                rows::{AGE_MAX_MS, copies, system_state, system_usage},
                table::{Lines, METRICS, Metric},
            },
        },
        serve::{
            Connection, OpenConnections,
            stream::{LINGER, WriteTimeoutStream},
        },
    };
}

/// The HTTP API daemon.
#[derive(Debug)]
pub struct Api;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Api>()
}

impl Daemon for Api {
    const NOUN: &'static str = "api";
    const INTERFACES: fn() -> Vec<Interface> = Vec::new;
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        start(&config, &context).await?;
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Starts the HTTP server and returns its address. The server stops when the context is drained.
///
/// # Errors
/// If the configuration is wrong, the address is in use, or the stored responses cannot be read.
pub async fn start(config: &Config, context: &Context) -> Result<SocketAddr, Fatal> {
    let answers = IdempotencyStore::open(context.paths.state.join("answers"))
        .map_err(|error| Fatal::of_state(format!("the stored responses cannot be read: {error}"), error))?;
    let operations = resources::all();
    let app = Arc::new(App::new(context, answers));
    let _server = context.serve(Router::new())?;
    let local = context.take_listener("http");
    let bound =
        serve::start(config.listen, local, routes::router(&app, operations), &context.tasks, &context.drain).await?;
    context.health.degrade("the agent has not answered yet");
    context.tasks.spawn("agent check", check_agent(context.clone()));
    context.ready();
    tracing::info!(listen = %bound, "listening for HTTP requests");
    Ok(bound)
}

/// Checks regularly whether the agent answers. Without it, no request can be authenticated.
async fn check_agent(context: Context) {
    let agent = context.client.service("agent").deadline(limits::AGENT_CHECK_TIMEOUT);
    let mut ticks = tokio::time::interval(limits::AGENT_CHECK_INTERVAL);
    let mut check = async || {
        ticks.tick().await;
        agent.call::<GetHealth>(Empty {}).await
    };
    while let Some(answer) = context.drain.run_until_cancelled(check()).await {
        match answer {
            Ok(_health) => context.health.ok(),
            Err(Failure { message, .. }) => context.health.degrade(format!("the agent does not answer: {message}")),
        }
    }
}
