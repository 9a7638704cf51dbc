#![doc = include_str!("../README.md")]

mod announce;
mod audit;
mod clocks;
mod commit_progress;
mod config;
mod degraded;
mod error;
mod founding;
mod handlers;
mod housekeeping;
mod joining_node;
mod keys;
mod local_voter;
mod log;
mod metrics;
mod node_watch;
mod orders;
mod peer_request;
mod peers;
mod persist;
mod presence;
mod snapshot;
mod verdicts;
mod voters;

use std::{path::Path, sync::Arc};

use acp_core_membership::State;
use acp_io_daemon::{Context, Daemon, Fatal, Pace, Refusals};
use acp_io_pki::{Authority, CheckpointKey};
use acp_wire_api::Interface;
pub use config::Config;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{
    clocks::Clocks,
    commit_progress::CommitProgress,
    degraded::DegradationMonitor,
    error::StartError,
    founding::LogLifecycle,
    handlers::{App, Keyring, Leases, VerdictTracker},
    local_voter::LocalVoter,
    log::Replica,
    node_watch::NodeView,
    orders::{Orders, Proposer},
    peers::Peers,
    persist::Records,
    presence::Presence,
    voters::Reconciler,
};

/// File name of the key with which this hub signs checkpoints.
const CHECKPOINT_KEY_FILE: &str = "checkpoint.key";

/// The daemon `acp-hub`.
#[derive(Clone, Copy, Debug)]
pub struct Hub;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Hub>()
}

impl Daemon for Hub {
    const NOUN: &'static str = "hub";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::hub::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let conversations = CancellationToken::new();
        let hang_up = conversations.clone().drop_guard();
        let app = Arc::new(build(config, &context, conversations)?);
        begin(&app).await?;
        start(&app, &context);
        let _server = context.serve(handlers::router(&app))?;
        context.ready();
        context.drain.cancelled().await;
        housekeeping::hand_over_leadership(&app).await;
        drop(hang_up);
        housekeeping::end(&app).await;
        Ok(())
    }
}

/// Creates all parts of the hub. None of them runs yet except the proposer. The connections to other voters remain open
/// until their token is cancelled, which happens after the drain has started, because a leader that ends transfers the
/// leadership.
fn build(config: Config, context: &Context, conversations: CancellationToken) -> Result<App, StartError> {
    let directory = &context.paths.state;
    let (records, record) = Records::open(directory)?;
    let key = CheckpointKey::ensure(&directory.join(CHECKPOINT_KEY_FILE)).map_err(StartError::Key)?;
    let (key, replica, presence, clocks) = (Arc::new(key), Replica::new(), Presence::default(), Clocks::default());
    let (client, tasks, drain) = (context.client.clone(), context.tasks.clone(), context.drain.clone());
    let peers = Peers::new(client.clone(), replica.clone(), tasks.clone(), conversations);
    let local_voter = Arc::new(LocalVoter::new(records, record, replica.clone(), peers, tasks.clone()));
    let (queue, taken) = mpsc::channel(orders::QUEUE_MAX);
    let degraded = DegradationMonitor::new();
    let orders = Orders::new(queue, Arc::clone(&local_voter), degraded.clone());
    let proposer = Proposer::new(taken, replica.clone(), Arc::clone(&local_voter), clocks.clone());
    tasks.spawn("proposer", proposer.run(drain.clone()));
    let commit_progress = CommitProgress::new(
        replica.clone(),
        Arc::clone(&local_voter),
        presence.clone(),
        clocks.clone(),
        Arc::clone(&key),
    );
    let prepared = acp_base::Mutex::default();
    let founding = LogLifecycle {
        local_voter: Arc::clone(&local_voter),
        orders: orders.clone(),
        replica: replica.clone(),
        client,
        key,
        prepared,
    };
    let (leases, refusals) = (Leases::default(), Refusals::default());
    Ok(App {
        context: context.clone(),
        config,
        local_voter,
        orders,
        replica,
        presence,
        clocks,
        node_view: NodeView::default(),
        commit_progress,
        degraded,
        founding,
        leases,
        keys: Keyring::default(),
        verdicts: VerdictTracker::default(),
        refusals,
        tasks,
        drain,
    })
}

/// Opens the log, and completes operations that a crash interrupted.
async fn begin(app: &App) -> Result<(), StartError> {
    app.local_voter.open().await?;
    app.founding.resume().await.map_err(StartError::Interrupted)?;
    let snapshot = app.replica.snapshot();
    if app.replica.here().is_some_and(|here| snapshot.is_controller(here)) {
        app.replica.set_authority(authority(&app.local_voter.directory(), &snapshot.state)?);
    }
    Ok(())
}

/// Starts the background tasks.
fn start(app: &Arc<App>, context: &Context) {
    let (local_voter, replica, tasks, drain) = (&app.local_voter, &app.replica, &context.tasks, &context.drain);
    tasks.spawn("commit_progress", app.commit_progress.clone().run(drain.clone()));
    let (degraded, health) = (app.degraded.clone(), context.health.clone());
    let watching =
        degraded.run(Arc::clone(local_voter), replica.clone(), app.commit_progress.clone(), health, drain.clone());
    tasks.spawn("degraded", watching);
    let client = context.client.clone();
    let presence = app.presence.clone();
    let reconciler = Reconciler::new(Arc::clone(local_voter), app.orders.clone(), replica.clone(), presence, client);
    let schedule = context.reconciler("voters of the cluster log", Pace::every(voters::PERIOD));
    tasks.spawn("voters", reconciler.run(schedule, drain.clone()));
    tasks.spawn("keys", handlers::keep_keys(Arc::clone(app)));
    tasks.spawn("leases", handlers::expire(Arc::clone(app)));
    tasks.spawn("verdicts", handlers::judge(Arc::clone(app)));
    tasks.spawn("housekeeping", housekeeping::run(Arc::clone(app)));
}

/// Opens the authority of this cluster, if there is one. Fails if it does not match the membership.
fn authority(directory: &Path, state: &State) -> Result<Option<Arc<Authority>>, StartError> {
    let Some(founded) = state.founded() else { return Ok(None) };
    let authority = Authority::open(directory, founded.uid).map_err(StartError::Authority)?;
    let authority = authority.filter(|authority| acp_base::to_hex(authority.certificate()) == founded.authority);
    let other = || StartError::OtherAuthority { directory: directory.to_owned() };
    authority.map(Arc::new).map(Some).ok_or_else(other)
}
