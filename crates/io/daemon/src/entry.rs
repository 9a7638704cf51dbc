//! Entry point of all daemons.

use std::{collections::BTreeMap, future::Future, io, path::Path, process::ExitCode, sync::Arc, time::Duration};

use acp_base::Name;
use acp_io_rpc::Client;
use acp_wire_api::Interface;
use clap::{CommandFactory, FromArgMatches};
use rustix::{
    fs::Mode,
    process::{Resource, Rlimit, getrlimit, setrlimit, umask},
};
use serde::de::DeserializeOwned;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    Context, Fatal, Health, Identities, NodeFile, Paths, Tasks, arguments::Arguments, config, listener, notify,
    telemetry,
};

/// Time limit for tasks to end after the shutdown has begun.
const DRAIN_LIMIT: Duration = Duration::from_secs(5);

/// The same limit if the daemon stops because of an error. It is short because callers wait until the daemon has been
/// restarted.
const GIVING_UP_LIMIT: Duration = Duration::from_millis(500);

/// A daemon: its noun, interfaces, configuration and work.
pub trait Daemon {
    /// Noun of the daemon. It determines the names of the process, socket, interface, configuration and user.
    const NOUN: &'static str;
    /// Interfaces of the daemon, in addition to the common ones.
    const INTERFACES: fn() -> Vec<Interface>;
    /// Type of the configuration file.
    type Config: DeserializeOwned + Default + schemars::JsonSchema + std::fmt::Debug + Send + 'static;

    /// Returns the name of the node, if it is part of the configuration.
    fn node_name(_config: &Self::Config) -> Option<Name> {
        None
    }

    /// Returns the group that may open the socket, if the daemon creates the socket itself.
    fn socket_gid(_config: &Self::Config) -> Option<u32> {
        None
    }

    /// Validates a configuration whose keys and types are correct.
    ///
    /// # Errors
    /// A sentence that names the invalid key.
    fn check(_config: &Self::Config) -> Result<(), String> {
        Ok(())
    }

    /// Runs the daemon until the context's `drain` token is cancelled.
    fn run(config: Self::Config, context: Context) -> impl Future<Output = Result<(), Fatal>> + Send;
}

/// Implements the `main` function of a daemon.
pub fn main<D: Daemon>() -> ExitCode {
    let arguments = match parse::<D>() {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };
    if arguments.config_schema {
        return print(&schemars::schema_for!(D::Config).to_value().to_string());
    }
    match start::<D>(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(fatal) => {
            // Before logging has started, the error can only be written to standard error.
            tracing::error!(reason = %fatal, "the daemon stops because of an error");
            notify::giving_up(&fatal.to_string());
            if !tracing::dispatcher::has_been_set() {
                drop(io::Write::write_all(&mut io::stderr(), format!("acp-{}: {fatal}\n", D::NOUN).as_bytes()));
            }
            fatal.exit_code()
        }
    }
}

fn parse<D: Daemon>() -> Result<Arguments, ExitCode> {
    let command = Arguments::command().name(format!("acp-{}", D::NOUN)).version(env!("CARGO_PKG_VERSION"));
    let parsed = command.try_get_matches().and_then(|matches| Arguments::from_arg_matches(&matches));
    parsed.map_err(|error| {
        // A closed standard output cannot be reported anywhere.
        drop(error.print());
        if error.use_stderr() { ExitCode::from(64) } else { ExitCode::SUCCESS }
    })
}

fn print(text: &str) -> ExitCode {
    match io::Write::write_all(&mut io::stdout(), format!("{text}\n").as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_closed) => ExitCode::from(74),
    }
}

fn start<D: Daemon>(arguments: Arguments) -> Result<(), Fatal> {
    let config: D::Config = config::read(&arguments.config_dir, D::NOUN)?;
    D::check(&config).map_err(Fatal::config)?;
    if arguments.check_config {
        return Ok(());
    }
    // Other users must be able to read the files that this daemon creates, whatever umask it has inherited.
    umask(Mode::from_raw_mode(0o022));
    let health = Health::default();
    let log = telemetry::start(arguments.log_format, &arguments.log_level, health.repeated.clone())?;
    telemetry::metrics();
    end_with_a_panic();
    raise_descriptor_limit();
    let instance = std::env::var("ACP_INSTANCE").ok().filter(|instance| !instance.is_empty());
    let paths = paths::<D>(&arguments, instance.as_deref())?;
    acp_io_failpoint::watch(paths.run.join("failpoints"));
    let node_file = NodeFile::new(&paths.run, node_name::<D>(&config, arguments.node)?);
    let context = Context {
        noun: D::NOUN,
        node_file,
        instance,
        client: Client::new(&paths.run),
        incarnation: Arc::default(),
        paths,
        tasks: Tasks::default(),
        drain: CancellationToken::new(),
        health,
        identities: Identities::parse(&std::env::var("ACP_IDENTITIES").unwrap_or_default())?,
        log,
        interfaces: Arc::new(with_common(D::INTERFACES())),
        listeners: Arc::new(acp_base::Mutex::new(inherited()?)),
        socket_gid: D::socket_gid(&config),
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).build();
    let runtime = runtime.map_err(|error| Fatal::temporary(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(supervised::<D>(config, context))
}

/// Maximum number of threads for blocking calls, such as file system calls. It is low to limit the memory use.
const BLOCKING_THREADS_MAX: usize = 8;

fn inherited() -> Result<BTreeMap<String, std::os::unix::net::UnixListener>, Fatal> {
    listener::inherited()
}

async fn supervised<D: Daemon>(config: D::Config, context: Context) -> Result<(), Fatal> {
    let watch = |kind| signal(kind).map_err(|error| Fatal::internal(format!("cannot watch for signals: {error}")));
    let (mut terminate, mut interrupt) = (watch(SignalKind::terminate())?, watch(SignalKind::interrupt())?);
    let (tasks, drain) = (context.tasks.clone(), context.drain.clone());
    // Keep feeding the watchdog during a shutdown, however long it takes.
    let ended = CancellationToken::new();
    tasks.spawn("watchdog", notify::feed_watchdog(context.health.clone(), drain.clone(), ended.clone()));
    let signalled = drain.clone();
    tasks.spawn("signals", async move {
        tokio::select! {
            _term = terminate.recv() => {}
            _int = interrupt.recv() => {}
            () = signalled.cancelled() => {}
        }
        notify::stopping();
        signalled.cancel();
    });
    let result = D::run(config, context).await;
    drain.cancel();
    ended.cancel();
    let limit = if result.is_ok() { DRAIN_LIMIT } else { GIVING_UP_LIMIT };
    if !tasks.join(limit).await {
        tracing::warn!(tasks = tasks.count(), "tasks did not end with the drain");
    }
    result
}

/// Returns the interfaces of a daemon, including the common ones.
pub(crate) fn with_common(mut interfaces: Vec<Interface>) -> Vec<Interface> {
    interfaces.push(acp_wire_api::daemon::interface());
    interfaces.push(acp_wire_api::error::interface());
    interfaces
}

fn paths<D: Daemon>(arguments: &Arguments, instance: Option<&str>) -> Result<Paths, Fatal> {
    let absolute =
        |path: &Path| std::path::absolute(path).map_err(|error| Fatal::config(format!("{}: {error}", path.display())));
    let bin = match &arguments.bin_dir {
        Some(bin) => absolute(bin)?,
        None => std::env::current_exe()
            .ok()
            .and_then(|program| program.parent().map(Path::to_owned))
            .ok_or_else(|| Fatal::config("the program's own directory is unknown: give --bin-dir"))?,
    };
    let state_root = absolute(&arguments.state_dir)?;
    let mut state = state_root.join(D::NOUN);
    if let Some(instance) = instance {
        state.push(instance);
    }
    Ok(Paths {
        run: absolute(&arguments.run_dir)?,
        state,
        state_root,
        log: absolute(&arguments.log_dir)?,
        config: absolute(&arguments.config_dir)?,
        bin,
    })
}

fn node_name<D: Daemon>(config: &D::Config, given: Option<Name>) -> Result<Name, Fatal> {
    if let Some(name) = given.or_else(|| D::node_name(config)) {
        return Ok(name);
    }
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy().into_owned();
    let short = host.split('.').next().unwrap_or_default();
    short.parse().map_err(|error| {
        Fatal::config(format!(
            "the host name {short:?} cannot be the node's name ({error}): give --node or set it in the configuration"
        ))
    })
}

/// Aborts the process if a thread panics. Release builds always do this. Other builds must do the same, so that tests
/// do not run against a daemon that has lost a task.
fn end_with_a_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// Raises the limit of open files. A daemon needs one file descriptor per connection, and the usual soft limit of 1,024
/// is lower than the maximum number of connections.
fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}
