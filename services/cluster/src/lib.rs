#![doc = include_str!("../README.md")]

mod archive;
mod cluster_switch;
mod compaction;
mod config;
mod departure;
mod domain;
mod entry_verifier;
mod epoch;
mod error;
mod failover;
mod follower;
mod follower_status;
mod founding;
mod handlers;
mod history;
mod identity;
mod keys;
mod maintenance;
mod metrics;
mod packages;
mod peers;
mod persist;
mod placing;
mod project_mounts;
mod proposer;
mod purger;
mod replica;
mod service;
mod source;
mod tenancy;
mod upgrade;
mod usage;
mod windows;

use std::{path::PathBuf, sync::Arc, time::Duration};

use acp_base::Failure;
use acp_core_cdb::State;
use acp_io_daemon::{Context, Daemon, Fatal, Pace, Reconciler, new_uid};
use acp_io_log_store::{RecoveredState, Store};
use acp_wire_api::Interface;
use acp_wire_model::unit::DISK_OF;
pub use config::Config;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};

use crate::{
    archive::Archive,
    cluster_switch::ClusterSwitch,
    compaction::Compaction,
    domain::Domain,
    error::{RunError, sentence},
    failover::FailoverTask,
    follower::{Dependencies, Follower},
    follower_status::FollowerHandle,
    handlers::App,
    history::History,
    identity::Record,
    maintenance::{Maintainer, NodeSpecs},
    packages::Packages,
    placing::Placer,
    proposer::{Hubs, Proposer},
    replica::Replica,
    service::{Announcer, Handle, Service, Snapshots},
    upgrade::Upgrader,
    windows::WindowRunner,
};

/// Maximum number of waiting `JoinLog` and `LeaveLog` calls. A node makes one at a time.
const SWITCHES_MAX: usize = 4;

/// Time for which the replica of a controller waits at its start for entries that only the node's own hub has: writes
/// that were confirmed just before the daemon ended. A running hub sends them immediately.
const LEVEL_LIMIT: Duration = Duration::from_secs(1);

/// Interval at which the free disk space is checked.
const ROOM_PERIOD: Duration = Duration::from_secs(10);

/// The daemon `acp-cluster`.
#[derive(Clone, Copy, Debug)]
pub struct Cluster;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Cluster>()
}

impl Daemon for Cluster {
    const NOUN: &'static str = "cluster";
    const INTERFACES: fn() -> Vec<Interface> = || vec![acp_wire_api::cluster::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        run(config, context).await.map_err(|error| {
            let message = sentence(&error);
            if error.is_for_the_operator() { Fatal::config(message) } else { Fatal::temporary(message) }
        })
    }
}

/// Opens the store, applies the stored log, follows the log from there, and answers calls until the daemon is drained
/// or the store fails.
async fn run(config: Config, context: Context) -> Result<(), RunError> {
    let (store, recovered) = persist::open(&context.paths.state)?;
    let store = Arc::new(store);
    let state = persist::bring_up(&store, &recovered).await?;
    let record = Record::new(&context.paths.state);
    let identity = persist::identify(&record, &store, &state, &context.node()).await?;
    let (failed, mut failure) = mpsc::channel(1);
    let switch = ClusterSwitch::new(record, identity);
    let (app, database) = start(&config, &context, (store, recovered, state), switch, failed);
    tokio::select! {
        () = context.drain.cancelled() => return Ok(()),
        Some(error) = failure.recv() => return Err(RunError::Store(error)),
        () = can_answer(&app, &database) => {}
    }
    let app = Arc::new(app);
    let _server = context.serve(handlers::router(&app))?;
    context.spawn("mirrors", handlers::mirror_care::run(app));
    context.ready();
    tokio::select! {
        () = context.drain.cancelled() => Ok(()),
        Some(error) = failure.recv() => Err(RunError::Store(error)),
    }
}

/// Waits until the daemon can answer calls. A new node has no data until its hub has created a cluster. A stalled
/// replica answers with the data that it has.
async fn can_answer(app: &App, database: &Handle) {
    drop(database.reach(1).await);
    if app.peers.borrow().is_controller {
        drop(timeout(LEVEL_LIMIT, app.following.is_level()).await);
    }
}

/// Warns when the disk is almost full, before writes fail.
async fn watch_room(state: PathBuf, following: FollowerHandle, mut reconciler: Reconciler) {
    while reconciler.due().await {
        let text = |percent: u64| format!("{DISK_OF}{} is {percent} % full: free some space there", state.display());
        following.filling(acp_io_log_store::full_percent(&state).map(text).unwrap_or_default());
        reconciler.done(Ok::<_, Failure>(()));
    }
}

/// Starts all tasks from the stored data. Returns the shared state of the handlers.
fn start(
    config: &Config,
    context: &Context,
    (store, recovered, state): (Arc<Store>, RecoveredState, State),
    switch: ClusterSwitch,
    failed: mpsc::Sender<acp_io_log_store::StoreError>,
) -> (App, Handle) {
    let stalled = state.stalled().map(ToString::to_string);
    let due = Arc::new(Notify::new());
    let snapshot = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.at.index);
    let mut snapshots = Snapshots::new(snapshot, u64::from(config.snapshot_entries), Arc::clone(&due));
    snapshots.reached(state.index());
    let (noted, noted_index) = watch::channel(state.index());
    let node = switch.identity().node;
    let announcer = Announcer::new(&state, node, &switch.identity().name);
    let peers = announcer.subscribe();
    let (service, database) = Service::new(state, new_uid(), snapshots, announcer);

    let following = FollowerHandle::new(context.health.clone());
    let (switches, switches_taken) = mpsc::channel(SWITCHES_MAX);
    let (checkpoint, checkpoint_held) = watch::channel(None);
    let replica = Replica::new(Arc::clone(&store), database.clone(), noted, recovered.last);
    let archive = Archive::open(&context.paths.state, Arc::clone(&store), database.clone());
    let around = Dependencies {
        client: context.client.clone(),
        peers: peers.clone(),
        following: following.clone(),
        checkpoint,
        switches: switches_taken,
        failed,
        converted_at: archive.last_hash(),
    };
    let follower = Follower::new(around, replica, switch, stalled);
    let history = History::new(Arc::clone(&store));
    let logs = (Arc::clone(&store), archive.clone());
    let keeper = Compaction::new(logs, history.clone(), database.clone(), config.retention(), noted_index.clone(), due);
    let hubs = Hubs::new(context.client.clone(), peers.clone(), following.clone());
    let (proposals, proposal_queue) = mpsc::channel(proposer::PROPOSALS_MAX);

    let (tasks, drain) = (&context.tasks, &context.drain);
    tasks.spawn("database", service.run(drain.clone()));
    tasks.spawn("follower", follower.run(drain.clone()));
    tasks.spawn("keeper", keeper.run(context.reconciler("retention of the log", Pace::every(compaction::PERIOD))));
    let room = context.reconciler("warning about a full disk", Pace::every(ROOM_PERIOD));
    tasks.spawn("room", watch_room(context.paths.state.clone(), following.clone(), room));
    Proposer::start(hubs.clone(), proposal_queue, tasks, drain);
    let around = domain::Dependencies {
        node,
        incarnation: context.incarnation(),
        client: context.client.clone(),
        database: database.clone(),
        hubs: hubs.clone(),
        peers: peers.clone(),
    };
    let domain = Domain::start(around, tasks, drain);
    let placer = Placer::new(database.clone());
    let guardian = FailoverTask {
        client: context.client.clone(),
        database: database.clone(),
        proposals: proposals.clone(),
        peers: peers.clone(),
        placer: placer.clone(),
    };
    tasks.spawn("failover", guardian.run(drain.clone()));
    let specs = NodeSpecs { database: database.clone(), proposals: proposals.clone() };
    let packages = Packages::new(&context.paths.state);
    let maintainer = Maintainer::new(context.client.clone(), specs, placer.clone(), packages, peers.clone());
    let upgrader = Upgrader { node: maintainer.clone() };
    tasks.spawn("windows", WindowRunner::new(upgrader.clone()).run(drain.clone()));
    tasks.spawn("recycle bin", purger::run(upgrader.clone(), drain.clone()));
    tasks.spawn("upgrades", upgrader.run(drain.clone()));
    tasks.spawn("maintenance", maintainer.clone().run(drain.clone()));
    let app = App {
        database: database.clone(),
        proposals,
        hubs,
        store,
        archive,
        history,
        noted: noted_index,
        peers,
        following,
        checkpoint: checkpoint_held,
        switches,
        shares: Arc::default(),
        domain,
        placer,
        maintainer,
        writer_limits: config.writer_limits(),
    };
    (app, database)
}
