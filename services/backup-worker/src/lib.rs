#![doc = include_str!("../README.md")]

mod abort;
mod backend;
mod backup;
mod bucket;
mod check;
mod chunks;
mod completeness;
mod config;
mod differences;
mod error;
mod files;
mod handlers;
mod lock;
mod maintenance;
mod report;
mod repository;
mod salvage;
mod serving;
mod snapshot;
mod source;
mod store;
mod takeovers;
mod thread;
mod tree;

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_wire_api::{Interface, backup::worker};
use tokio::sync::mpsc;

pub use config::Config;
pub use files::helper::main as files_main;

use handlers::Worker;

/// The worker as a daemon.
#[derive(Clone, Copy, Debug)]
pub struct BackupWorker;

impl Daemon for BackupWorker {
    const NOUN: &'static str = "backup-worker";
    const INTERFACES: fn() -> Vec<Interface> = || vec![worker::interface()];
    type Config = Config;

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        // The first incomplete backup ends the process, so one place is enough.
        let (incomplete, mut has_incomplete) = mpsc::channel(1);
        context.serve(Worker::new(config, &context, incomplete).routes()).map(drop)?;
        context.ready();
        tokio::select! {
            () = context.drain.cancelled() => Ok(()),
            Some(reason) = has_incomplete.recv() => Err(Fatal::temporary(reason)),
        }
    }
}
