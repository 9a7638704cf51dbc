//! Process of one pipeline: runs its program or calls its address, as a separate user.
//!
//! The telemetry service configures it. The process buffers the program's output until the telemetry service has
//! written it to disk, and keeps running while that service restarts.
//!
//! **Invariant**: no argument, log or message contains a secret. `curl` receives addresses in an anonymous file, and
//! the program receives values in its environment.

mod address;
mod markup;
mod output;
mod program;
mod text;

use std::{path::PathBuf, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{Call, Context, Daemon, Fatal, Router};
use acp_wire_api::{
    Empty, Interface,
    pipeline::{Configure, ConfigureRequest, Fetch, FetchReply, Take, TakeReply},
};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::{Mutex, watch};

use output::Output;

/// Maximum time for which an answer to [`Fetch`] can be delayed.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Daemon that runs one pipeline.
#[derive(Clone, Copy, Debug)]
pub struct Pipeline;

/// Configuration file `pipeline.toml`. It has no settings: the spec of the pipeline contains everything.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PipelineConfig {}

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Pipeline>()
}

impl Daemon for Pipeline {
    const NOUN: &'static str = "pipeline";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::pipeline::interface()];
    type Config = PipelineConfig;

    async fn run(_config: PipelineConfig, context: Context) -> Result<(), Fatal> {
        start(&context)?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Starts the tasks and the socket, and returns immediately. Everything stops when the context is drained.
///
/// # Errors
/// If the socket cannot be opened.
pub fn start(context: &Context) -> Result<(), Fatal> {
    context.serve(Worker::start(context).router()).map(drop)
}

/// Configuration of the process, and the directories in which it works.
#[derive(Clone, Debug, PartialEq)]
struct Work {
    asked: Arc<ConfigureRequest>,
    node: Name,
    run_dir: PathBuf,
    directory: PathBuf,
}

/// State that all calls share.
#[derive(Clone, Debug)]
struct Worker {
    context: Context,
    work: watch::Sender<Option<Work>>,
    output: Output,
    /// Held while messages are delivered, because a program receives one batch at a time.
    turn: Arc<Mutex<()>>,
}

impl Worker {
    fn start(context: &Context) -> Self {
        let (work, seen) = watch::channel(None);
        let output = Output::default();
        context.spawn("program", program::keep(seen, output.clone()));
        Self { context: context.clone(), work, output, turn: Arc::default() }
    }

    fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<Configure, _>(|own, call| std::future::ready(Ok(own.configure(call.request))));
        routes.once::<Fetch, _>(|own, call| own.fetch(call));
        routes.once::<Take, _>(|own, call| own.take(call));
        router
    }

    fn configure(&self, asked: ConfigureRequest) -> Empty {
        let work = Work {
            asked: Arc::new(asked),
            node: self.context.node(),
            run_dir: self.context.paths.run.clone(),
            directory: self.context.paths.state.clone(),
        };
        self.work.send_if_modified(|present| {
            // The program keeps the name that its node had when it was started.
            let is_new = present.as_ref().is_none_or(|present| present.asked != work.asked);
            *present = Some(work);
            is_new
        });
        Empty {}
    }

    /// Returns the configuration. After a restart, the process has none until the caller sends it again.
    fn work(&self) -> Result<Work, Failure> {
        let unknown = || Failure::new(Code::Conflict, "this process does not know yet what its pipeline is");
        self.work.borrow().clone().ok_or_else(unknown)
    }

    async fn fetch(self, call: Call<Fetch>) -> Result<FetchReply, Failure> {
        self.work()?;
        let (kept, wait) = (call.request.stored, Duration::from_millis(call.request.wait_ms).min(WAIT_MAX));
        tokio::select! {
            reply = self.output.fetch(kept, wait) => Ok(reply),
            // A drain does not wait for further output of the program.
            () = self.context.drain.cancelled() => Ok(self.output.fetch(kept, Duration::ZERO).await),
        }
    }

    async fn take(self, call: Call<Take>) -> Result<TakeReply, Failure> {
        let work = self.work()?;
        let _turn = self.turn.lock().await;
        let (messages, spec) = (call.request.messages, &work.asked.spec);
        match &spec.to {
            Some(to) => address::send(to.reveal(), spec, &self.context.node(), &messages).await,
            None => {
                program::take(&work, &messages, &self.output).await?;
                // The messages count as accepted only when the resulting output is on disk.
                self.output.kept().await;
                Ok(TakeReply::default())
            }
        }
    }
}
