#![doc = include_str!("../README.md")]

mod adopt;
mod authority;
mod cluster;
mod config;
mod context;
mod controllers;
mod database;
mod delegation;
mod dial;
mod duplicate_node;
mod guest_access;
mod handlers;
mod housekeeping;
mod hub_session;
mod identity;
mod inbound;
mod keep_alive;
mod key_use;
mod limits;
mod listener;
mod local_call;
mod measure;
mod member;
mod node;
mod node_assignment;
mod offline;
mod open;
mod peers;
mod persist;
mod pool;
mod proxy;
mod readdress;
mod rejection_log;
mod renewal;
mod report;
mod reverse;
mod route;
mod socket;
mod standalone_keys;

use std::sync::Arc;

use acp_base::sentence;
use acp_io_daemon::{Context, Daemon, Fatal};
use acp_io_rpc::until;
use acp_wire_api::Interface;

pub use config::Config;

use crate::{
    identity::Identity,
    limits::{PAUSE_MIN, START_LIMIT},
    member::MemberError,
    node::Node,
    report::millis,
};

/// The daemon `acp-agent`.
#[derive(Clone, Copy, Debug)]
pub struct Agent;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_pki::install_provider();
    acp_io_daemon::main::<Agent>()
}

impl Daemon for Agent {
    const NOUN: &'static str = "agent";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::agent::interface()];
    type Config = Config;

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        run(config, context).await.map_err(|error| {
            let message = sentence(&error);
            if error.is_for_the_operator() { Fatal::config(message) } else { Fatal::temporary(message) }
        })
    }
}

/// Error that prevents the agent from starting. Nothing was changed.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("the agent's directory cannot be used")]
    Directory(#[source] std::io::Error),
    #[error("the node's key cannot be used")]
    Key(#[from] acp_io_pki::PkiError),
    #[error("the node's membership cannot be read")]
    Record(#[from] acp_io_state_file::RecordError),
    #[error("the node's membership cannot be used")]
    Member(#[from] MemberError),
    #[error("cannot get the identity of this node from the cluster service: {0}")]
    Nobody(acp_base::Failure),
    #[error(transparent)]
    Serve(#[from] Fatal),
}

impl RunError {
    /// Returns whether an operator has to check a file first.
    const fn is_for_the_operator(&self) -> bool {
        match self {
            Self::Directory(_) | Self::Nobody(_) => false,
            Self::Record(error) => error.is_for_the_operator(),
            Self::Key(_) | Self::Member(_) => true,
            Self::Serve(fatal) => matches!(fatal, Fatal::Config(_)),
        }
    }
}

async fn run(config: Config, context: Context) -> Result<(), RunError> {
    let state = &context.paths.state;
    std::fs::create_dir_all(state).map_err(RunError::Directory)?;
    let identity = Identity::ensure(state)?;
    let node = Arc::new(Node::new(context.clone(), config, identity));
    // A member knows its id from its certificate, and can be reached before its cluster service is ready.
    match node.store.read()? {
        Some(record) => match duplicate_node::look(&node, &record).await? {
            Some(failure) => node.mark_duplicate(failure),
            None => drop(node.begin(record, None)?),
        },
        None => tokio::select! {
            () = context.drain.cancelled() => return Ok(()),
            identified = identify(&node) => identified?,
        },
    }
    if node.member().is_none() && node.store.left()?.is_some() {
        context.spawn("parting", database::retry_leave_log(Arc::clone(&node)));
    }
    context.spawn("name", database::follow_name(Arc::clone(&node)));
    let _server = context.serve(handlers::router(&node))?;
    context.ready();
    context.drain.cancelled().await;
    Ok(())
}

/// Asks the cluster service for the id of this node, and waits while that is starting.
async fn identify(node: &Node) -> Result<(), RunError> {
    let deadline = tokio::time::Instant::now() + START_LIMIT;
    let status = until(deadline, PAUSE_MIN, "the id of this node", || database::status(node)).await;
    node.identify(status.map_err(RunError::Nobody)?.node_uid);
    Ok(())
}
