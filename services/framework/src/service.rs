//! The task that owns all units.
//!
//! The task receives calls and events as messages, passes them to the state machines, and executes their actions. It
//! publishes changes: as a snapshot to readers, as slots to the cluster, and as records to the next framework process.

mod records;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use acp_base::{BootInstant, Uid, sentence};
use acp_core_supervisor::{Input, Output};
use acp_io_daemon::{Context, Fatal, Health, Tasks, boot_now, every};
use acp_io_rpc::Reporter;
use acp_io_supervised_process::{Notification, NotifySocket};
use acp_wire_api::framework;
use acp_wire_model::{Kind, object::Facet, unit::UnitState};
use rustix::process::Signal;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    catalog::UnitName,
    commands::Command,
    devices::Devices,
    disk_traffic::DiskTraffic,
    effects::{Event, EventKind, Job, listen},
    exit_reasons::ExitReasons,
    logs, metrics,
    node_assignment::{self, AssignmentFile, NodeAssignment},
    persist, prepare,
    unit::{Goal, Unit},
    unit_environment::UnitEnvironment,
};

/// Maximum number of waiting commands.
pub(crate) const COMMANDS_MAX: usize = 256;
/// Maximum number of waiting events: a few for each of some hundred units that end at the same time.
const EVENTS_MAX: usize = 1024;
/// Maximum number of notifications from processes whose start has not been noticed yet: one for each.
const EARLY_MAX: usize = 64;
/// Interval at which units are measured and their sockets are checked.
const STATS_INTERVAL: Duration = Duration::from_secs(10);

/// A unit that has used less processor time since its last measurement is measured only in each sixth round.
const IDLE_CPU_MS: u128 = 10;
const IDLE_ROUNDS: u64 = 6;
/// Time limit for stopping all units. After that, the framework ignores processes that cannot be ended. It allows for
/// several stages, each with 10 s to stop and 10 s after the kill.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// All units in start order, for readers.
pub(crate) type Snapshot = Arc<Vec<framework::Unit>>;

/// The owner task.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) site: Arc<UnitEnvironment>,
    pub(crate) devices: Devices,
    pub(crate) users: persist::SystemUsers,
    pub(crate) records: persist::Records,
    pub(crate) units: BTreeMap<UnitName, Unit>,
    pub(crate) reporter: Reporter,
    pub(crate) tasks: Tasks,
    pub(crate) is_stopping: bool,
    /// Number of rounds in which units were measured.
    measurements: u64,
    /// Increases with every started process, so that each has a unique number.
    pub(crate) generations: u64,
    pub(crate) events: mpsc::Sender<Event>,
    happened: mpsc::Receiver<Event>,
    commands: mpsc::Receiver<Command>,
    said: mpsc::Receiver<Notification>,
    early: VecDeque<Notification>,
    last_words: ExitReasons,
    /// Units whose latest record could not be written.
    unsaved: BTreeSet<UnitName>,
    /// Removed units of which some files could not be deleted.
    pub(crate) unerased: Vec<Unit>,
    /// Settings of this node in its cluster, as they are in effect.
    pub(crate) assignment: AssignmentFile,
    /// The latest settings from the agent.
    told: watch::Receiver<Option<NodeAssignment>>,
    /// Reasons why excluded units continue.
    pub(crate) kept: Vec<String>,
    pub(crate) health: Health,
    /// Time at which failed writes and deletions are retried.
    retry_at: Option<Instant>,
    snapshot: watch::Sender<Snapshot>,
    drain: CancellationToken,
}

/// Handle with which handlers reach the owner task.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(crate) site: Arc<UnitEnvironment>,
    pub(crate) client: acp_io_rpc::Client,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) snapshot: watch::Receiver<Snapshot>,
    /// Cancelled when all units are about to be stopped.
    pub(crate) ending: CancellationToken,
    /// Last time that an owner has delayed the shutdown.
    pub(crate) delayed: watch::Sender<Option<Instant>>,
}

impl Service {
    /// Finds the running units, and binds the sockets of those that should run.
    pub(crate) fn open(
        site: Arc<UnitEnvironment>,
        assignment: AssignmentFile,
        context: &Context,
    ) -> Result<(Self, Handle), Fatal> {
        let broken =
            |what: &'static str| move |error: std::io::Error| Fatal::of_state(format!("cannot {what}: {error}"), error);
        let gid = site.accounts.device_gid().map_err(broken("read the system's groups"))?;
        let devices = Devices::open(&site.paths.run, gid).map_err(broken("read the record of changed devices"))?;
        let users =
            persist::SystemUsers::open(&site.paths.state).map_err(broken("read the table of systems' users"))?;
        let records = persist::Records::open(&site.paths.state).map_err(broken("read the records of units"))?;
        let socket = NotifySocket::bind(&site.notify_socket()).map_err(broken("listen to units"))?;
        let (sender, said) = mpsc::channel(EVENTS_MAX);
        context.tasks.spawn("notifications", listen(socket, site.notify_socket(), sender));
        let (tell, told) = watch::channel(None);
        context.spawn("node", node_assignment::follow(context.client.clone(), Arc::clone(&site), tell));
        let reporter = context.reporter();
        context.spawn("host", crate::host::report(reporter.clone(), told.clone()));
        let (events, happened) = mpsc::channel(EVENTS_MAX);
        let (ask, commands) = mpsc::channel(COMMANDS_MAX);
        let (snapshot, seen) = watch::channel(Snapshot::default());
        let mut service = Self {
            site: Arc::clone(&site),
            devices,
            users,
            records,
            units: BTreeMap::new(),
            reporter,
            tasks: context.tasks.clone(),
            is_stopping: false,
            measurements: 0,
            generations: 0,
            events,
            happened,
            commands,
            said,
            early: VecDeque::new(),
            last_words: ExitReasons::default(),
            unsaved: BTreeSet::new(),
            unerased: Vec::new(),
            assignment,
            told,
            kept: Vec::new(),
            health: context.health.clone(),
            retry_at: None,
            snapshot,
            drain: context.drain.clone(),
        };
        service.report_health();
        service.keep_part();
        service.adopt().map_err(broken("read the records of units"))?;
        service.settle();
        let (ending, delayed) = (CancellationToken::new(), watch::Sender::new(None));
        Ok((service, Handle { site, client: context.client.clone(), commands: ask, snapshot: seen, ending, delayed }))
    }

    /// Runs until all units have stopped. Also ends if the framework's own socket was deleted, so that the next process
    /// adopts the units.
    pub(crate) async fn run(mut self) -> Result<(), Fatal> {
        let mut measure = every(STATS_INTERVAL);
        let drain = self.drain.clone();
        let mut give_up = None;
        while !(self.is_stopping && self.units.values().all(Unit::is_gone)) {
            let due = self.next_deadline();
            tokio::select! {
                () = drain.cancelled(), if !self.is_stopping => {
                    tracing::info!("stopping all units");
                    self.is_stopping = true;
                    give_up = Some(Instant::now() + STOP_LIMIT);
                }
                Some(event) = self.happened.recv() => self.event(event),
                Some(command) = self.commands.recv() => self.command(command),
                Some(notification) = self.said.recv() => self.notified(notification),
                Ok(()) = self.told.changed() => self.learn(),
                _instant = measure.tick() => {
                    self.measure();
                    if !self.is_stopping && !self.is_reachable() {
                        return Err(Fatal::temporary("the framework's socket was deleted"));
                    }
                    if !self.is_stopping {
                        self.keep_reachable();
                    }
                }
                () = until(due) => self.tick(),
                () = until(self.retry_at) => self.retry(),
                () = until(give_up) => {
                    tracing::error!("some units cannot be stopped in time");
                    break;
                }
            }
            self.settle();
        }
        self.forget_all();
        Ok(())
    }

    fn next_deadline(&self) -> Option<Instant> {
        let next = self.units.values().filter_map(|unit| unit.machine.next_deadline()).min()?;
        Some(Instant::now() + next.since(boot_now()))
    }

    fn tick(&mut self) {
        let now = boot_now();
        let is_due = |unit: &&Unit| unit.machine.next_deadline().is_some_and(|deadline| deadline <= now);
        let due: Vec<UnitName> = self.units.values().filter(is_due).map(|unit| unit.name.clone()).collect();
        for name in due {
            self.feed_at(&name, now, Input::Tick);
        }
    }

    /// Passes an event to the state machine of a unit, and executes the resulting actions.
    pub(crate) fn feed(&mut self, name: &UnitName, input: Input) {
        self.feed_at(name, boot_now(), input);
    }

    fn feed_at(&mut self, name: &UnitName, now: BootInstant, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(unit) = self.units.get_mut(name) else { return };
            let mut outputs = Vec::new();
            unit.machine.step(now, input, &mut outputs);
            for output in outputs {
                inputs.extend(self.perform(name, output));
            }
        }
    }

    /// Executes one action. Returns the event if it has failed.
    fn perform(&mut self, name: &UnitName, output: Output) -> Option<Input> {
        let unit = self.units.get_mut(name)?;
        match output {
            Output::Spawn => return self.spawn(name).err().map(Input::SpawnFailed),
            Output::Terminate => signal(unit, Signal::TERM),
            Output::Kill => {
                unit.group.kill();
                signal(unit, Signal::KILL);
            }
            Output::Changed => unit.changed(),
        }
        None
    }

    fn spawn(&mut self, name: &UnitName) -> Result<(), String> {
        let Some(unit) = self.units.get_mut(name) else { return Ok(()) };
        self.generations += 1;
        unit.generation = self.generations;
        unit.main = None;
        let prepared = prepare::prepare(&self.site, &mut self.devices, unit).map_err(|error| sentence(&error))?;
        if !unit.keeps_descriptors() {
            unit.given.clear();
        }
        let limits = self.limits(name);
        // If the framework ends now, the next process finds the unit by this record and that of the shim.
        self.save(name);
        let Some(job) = self.job(name) else { return Ok(()) };
        let shim = self.site.paths.bin.join("acp-shim");
        let environment = vec![("ACP_RUN_DIR".to_owned(), self.site.paths.run.display().to_string())];
        self.tasks.spawn("unit", job.start(shim, environment, limits, prepared));
        metrics::spawned(&name.template);
        Ok(())
    }

    /// Returns the data that a task needs for the current process of a unit.
    pub(crate) fn job(&self, name: &UnitName) -> Option<Job> {
        let unit = self.units.get(name)?;
        Some(Job {
            unit: name.clone(),
            generation: unit.generation,
            group: unit.group.clone(),
            records: self.site.records(&name.to_string()),
            events: self.events.clone(),
        })
    }

    fn event(&mut self, event: Event) {
        let Event { unit: name, generation, what } = event;
        let Some(unit) = self.units.get_mut(&name).filter(|unit| unit.generation == generation) else { return };
        match what {
            EventKind::Spawned(main) => {
                let pid = main.as_ref().map(|main| main.pid());
                unit.main = main;
                self.feed(&name, Input::SpawnDone);
                if let Some(unit) = self.units.get_mut(&name) {
                    unit.answer_spawned();
                }
                self.replay_early_notifications(pid);
            }
            EventKind::SpawnFailed(reason) => self.feed(&name, Input::SpawnFailed(reason)),
            EventKind::ShimLost => self.feed(&name, Input::ShimLost),
            EventKind::Ended { exit, pid } => {
                metrics::ended(&name.template);
                // The last notifications of the process may not have been read yet.
                while let Ok(said) = self.said.try_recv() {
                    self.notified(said);
                }
                if let Some(unit) = self.units.get_mut(&name) {
                    unit.last_words = pid.and_then(|pid| self.last_words.of(pid));
                }
                self.feed(&name, Input::Exited(exit));
            }
        }
    }

    /// Processes notifications that arrived before the start of their process was noticed.
    fn replay_early_notifications(&mut self, pid: Option<u32>) {
        let now: VecDeque<_>;
        (now, self.early) = std::mem::take(&mut self.early).into_iter().partition(|said| Some(said.pid) == pid);
        now.into_iter().for_each(|said| self.notified(said));
    }

    fn notified(&mut self, mut said: Notification) {
        // The status in a watchdog message describes a problem. In other messages, it is the reason why the process
        // ends.
        let lacks = said.status.take_if(|_| said.watchdog);
        said.status.take().into_iter().for_each(|words| self.last_words.record(said.pid, words));
        let sender = self.units.values().find(|unit| unit.main.as_ref().is_some_and(|main| main.pid() == said.pid));
        let Some(name) = sender.map(|unit| unit.name.clone()) else {
            if self.early.len() == EARLY_MAX {
                self.early.pop_front();
            }
            return self.early.push_back(said);
        };
        if said.ready {
            // Otherwise a running unit would have no memory usage until the next interval. Each ping repeats READY=1.
            if self.units.get(&name).is_some_and(|unit| unit.machine.state() != UnitState::Ready) {
                self.measure_unit(&name);
            }
            self.feed(&name, Input::Ready);
        }
        self.units.get_mut(&name).zip(lacks).into_iter().for_each(|(unit, lacks)| unit.take_lacks(lacks));
        if said.watchdog {
            self.feed(&name, Input::WatchdogPing);
        }
    }

    /// Runs after every message: starts units that no longer wait, stops the next ones, answers callers, and publishes
    /// changes.
    pub(crate) fn settle(&mut self) {
        if self.is_stopping {
            self.stop_next();
        } else {
            self.follow_roles();
            self.start_ready();
        }
        let names: Vec<UnitName> = self.units.keys().cloned().collect();
        for name in &names {
            self.answer(name);
        }
        self.publish();
    }

    /// Answers the calls that wait for a unit. Removes the unit if a call has requested this.
    fn answer(&mut self, name: &UnitName) {
        let Some(unit) = self.units.get_mut(name) else { return };
        let is_removed = unit.is_gone() && unit.waiters.iter().any(|waiter| waiter.goal == Goal::Removed);
        unit.answer_waiters();
        if is_removed {
            self.forget(name);
        }
    }

    /// Publishes the changed units to readers, the cluster and the next framework process.
    fn publish(&mut self) {
        let changed: Vec<UnitName> =
            self.units.values().filter(|unit| unit.is_changed).map(|unit| unit.name.clone()).collect();
        for name in &changed {
            self.save(name);
            if let Some(unit) = self.units.get_mut(name) {
                unit.is_changed = false;
                self.reporter.put(Kind::Service, unit.uid, Some(name.to_string()), Facet::Status, &unit.status());
            }
        }
        if !changed.is_empty() || self.snapshot.borrow().len() != self.units.len() {
            metrics::units(self.units.values().map(|unit| unit.machine.state()));
            self.snapshot.send_replace(Arc::new(self.list()));
        }
    }

    fn list(&self) -> Vec<framework::Unit> {
        let mut units: Vec<&Unit> = self.units.values().collect();
        units.sort_by_key(|unit| (self.site.catalog.position(&unit.name.template), &unit.name));
        units.into_iter().map(Unit::to_wire).collect()
    }

    /// Applies and stores the latest settings from the agent.
    fn learn(&mut self) {
        let told = self.told.borrow_and_update().clone();
        let Some(told) = told.filter(|told| self.assignment.take(told)) else { return };
        tracing::info!(name = %told.name, withheld = ?told.disabled_units, "the cluster settings of this node have changed");
        self.site.identify(self.assignment.identity());
        self.keep_part();
        // The node may now have the same name as its host.
        self.report_health();
    }

    fn measure(&mut self) {
        self.measurements += 1;
        let is_idle = |unit: &Unit| {
            unit.group.cpu().is_some_and(|cpu| cpu.as_millis().abs_diff(unit.stats.cpu_ms.into()) < IDLE_CPU_MS)
        };
        let is_due =
            |unit: &&Unit| self.measurements % IDLE_ROUNDS == 1 || unit.stats.memory_bytes == 0 || !is_idle(unit);
        let names: Vec<UnitName> = self.units.values().filter(is_due).map(|unit| unit.name.clone()).collect();
        names.iter().for_each(|name| self.measure_unit(name));
        self.snapshot.send_replace(Arc::new(self.list()));
    }

    fn measure_unit(&mut self, name: &UnitName) {
        let Some(unit) = self.units.get_mut(name) else { return };
        let usage = unit.group.usage();
        unit.stats.cpu_ms = u64::try_from(usage.cpu.as_millis()).unwrap_or(u64::MAX);
        unit.stats.memory_bytes = usage.memory_bytes;
        unit.disk_traffic.advance(DiskTraffic::of(&unit.group.processes()), &mut unit.stats);
        unit.stats.oom_kills = unit.group.oom_kills();
        unit.stats.exhausted_task_limit = unit.group.exhausted_task_limit();
        unit.stats.log_bytes = logs::size(&self.site.log(&unit.name.to_string()), self.site.log_files);
        self.reporter.put(Kind::Service, unit.uid, Some(unit.name.to_string()), Facet::Stats, &unit.stats);
    }

    /// Returns the id for a new unit.
    pub(crate) fn new_uid() -> Uid {
        acp_io_daemon::new_uid()
    }
}

fn signal(unit: &Unit, signal: Signal) {
    let Some(main) = &unit.main else { return };
    if let Err(error) = main.signal(signal) {
        tracing::error!(unit = %unit.name, ?signal, %error, "cannot send a signal to the process of a unit");
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
