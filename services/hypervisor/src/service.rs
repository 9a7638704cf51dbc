//! Owner task: the only task that changes the state of the node's systems. Handlers, observers and effects send it
//! messages. It passes them to the state machines and performs the resulting effects.

mod changes;
mod dependencies;
mod disk_moves;
mod disks;
mod drive;
pub(crate) mod entry;
mod failed_merges;
mod floating;
mod full_pools;
mod hotplug;
mod last_request;
mod lease_renewal;
mod leases;
mod lost_devices;
mod migrations;
mod objects;
mod power;
mod priority;
mod publish;
mod records;
mod requests;
mod resize;
mod snapshots;
mod start_order;
mod start_queue;
mod stop_order;
mod stop_signal;
mod trash;
mod units;
mod work;

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_core_system::{Guest, Input, Step, Task, migration_source::End, work::Work};
use acp_io_daemon::{Context, boot_now};
use acp_io_jobs::Jobs;
use acp_io_rpc::{Client, Mirror, Reporter};
use acp_wire_api::{
    framework::Unit,
    hypervisor::{GetNodeReply, MoveDiskRequest, ShutdownGuestsReply},
};
use acp_wire_model::{
    Kind,
    node::{NodeStats, NodeStatus},
    system::PauseLimit,
};
pub(crate) use disk_moves::LeftoverState;
pub(crate) use disks::Disks;
use entry::{Entry, StartedReply, TaskJob};
pub(crate) use hotplug::HotplugState;
pub(crate) use power::PowerSync;
pub(crate) use requests::Check;
pub(crate) use snapshots::missing_part;
use tokio::sync::{mpsc, oneshot, watch};
pub(crate) use work::{Active, WaitingCall};
use work::{Cancel, PendingCall};

use crate::{
    audit::AuditQueue,
    config::Config,
    guest::{disks::MissingDisk, effects::Outcome},
    host::{HostSample, accelerator::Verdict},
    operations::{
        hotplug::HotplugResult,
        migration_source::MigrationPlan,
        migration_target::IncomingMigrations,
        snapshots::{DiskChains, LayerOperation, LayerOutcome},
    },
    persist::Store,
    port::{OwnerHandle, Request},
};

/// Maximum number of queued messages. Senders wait while the queue is full; the owner never sends to itself.
pub(crate) const INBOX_MAX: usize = 1024;

/// Sleep time of the owner task when no deadline is pending.
const IDLE: Duration = Duration::from_secs(3600);

/// Time in which minor changes of objects share one look at all systems.
const MINOR_CHANGE_DELAY: Duration = Duration::from_millis(100);

/// Call of a handler, or result of a task that the owner task has started.
#[derive(Debug)]
pub(crate) enum Message {
    /// Request to start, stop, shut down or delete a system.
    Ask { name: Name, task: Task, by: String, reply: StartedReply },
    /// A request with this ID asks for a task.
    NoteRequest { name: Name, task: Task, request_id: String },
    /// Asks whether the guest can be reset, paused or resumed now. The reply contains the ID of the system, and whether
    /// this changes its state.
    AskButton { name: Name, pauses: Option<bool>, reply: oneshot::Sender<Result<(Uid, bool), Failure>> },
    /// Asks whether a call would be accepted now. The reply contains the ID of the system, and whether the call has an effect.
    Check { name: Name, check: Check, reply: oneshot::Sender<Result<(Uid, bool), Failure>> },
    /// Asks for the disks of a system, if a snapshot can be taken.
    CheckSnapshot { name: Name, memory: bool, reply: oneshot::Sender<Result<DiskChains, Failure>> },
    /// Request to test the virtio driver of a guest.
    ProbeVirtio { name: Name, reply: hotplug::ProbeReply },
    /// Asks for the ID of a system, whether a user has put it on hold, and whether its guest runs.
    AskHold { name: Name, reply: oneshot::Sender<Result<(Uid, bool, bool), Failure>> },
    /// Asks for the properties and the load of the node.
    AskNode { reply: oneshot::Sender<GetNodeReply> },
    /// Result of the check whether the volumes of disks exist, or can be created.
    DisksSeen { uid: Uid, missing: Vec<MissingDisk>, result: Result<(), Failure> },
    /// Progress of fetching an image for a system's disks.
    ImageComes { uid: Uid, step: String, percent: Option<u32> },
    /// Result of creating volumes.
    DisksMade { uid: Uid, made: crate::guest::disks::CreationResults, result: Result<(), Failure> },
    /// Result of a step.
    Done { uid: Uid, step: Step, attempt: u32, result: Result<Outcome, Failure> },
    /// Request to cancel a job.
    CancelJob { uid: Uid, job: Uid },
    /// Confirms that a system's declaration does not exist.
    SpecMissing { uid: Uid },
    /// Layout of the host's cgroups.
    Cgroups(String),
    /// The accelerator was selected.
    Accelerator,
    /// Result of hot-plugging the changes of this version of the spec.
    Plugged { uid: Uid, run: Option<Uid>, version: u64, result: Result<HotplugResult, Failure> },
    /// Result of changing the limits of a container.
    Resized { uid: Uid, resized: resize::NewLimits },
    /// Request to take a snapshot, to revert to one, or to merge layers, from a user (`is_wanted`) or a schedule.
    ChangeLayers { name: Name, deed: LayerOperation, is_wanted: bool, reply: snapshots::SnapshotReply },
    /// An operation has ended.
    Ended { uid: Uid, work: Work },
    /// Result of a merge of layers that was not cancelled.
    Merged { uid: Uid, failure: Option<Failure> },
    /// The disks of a system have been reverted.
    Reverted { uid: Uid, outcome: LayerOutcome },
    /// Request to move a disk to another pool.
    MoveDisk { request: MoveDiskRequest, by: String, reply: StartedReply },
    /// The move of a disk has ended, apart from deleting the unused volume.
    DiskMoved { uid: Uid, disk: Name, ended: disk_moves::EndedMove },
    /// Result of deleting that volume. `problem` is empty on success.
    LeftoverDeleted { uid: Uid, problem: String },
    /// Request to migrate a system to another node.
    Move { name: Name, to: Name, by: String, reason: String, pause_max_ms: Option<PauseLimit>, reply: StartedReply },
    /// Asks for the data and the obstacles of a migration.
    CheckMove { name: Name, to: Name, reply: oneshot::Sender<Result<(MigrationPlan, Vec<String>), Failure>> },
    /// Asks for the disks of a system, with the spec of its next start.
    PlanRevert { name: Name, reply: oneshot::Sender<Result<DiskChains, Failure>> },
    /// Result of a migration to another node.
    Moved { uid: Uid, end: End },
    /// A system that is no longer declared on this node is declared on another one.
    Elsewhere { uid: Uid },
    /// Result of a call to the log about the power intent of a floating system.
    Power { uid: Uid, reply: power::PowerReply },
    /// Result of writing the volumes of a floating system to the log.
    VolumesTold { uid: Uid, result: Result<Vec<String>, Failure> },
    /// Systems of other nodes that containers wait for.
    Dependencies(dependencies::RemoteSystems),
    /// The host is about to reboot or to shut down as planned.
    ShutdownGuests { force: bool, reply: oneshot::Sender<ShutdownGuestsReply> },
    /// That plan was given up.
    RestartGuests,
    /// The guest of this system was killed, and should start on another node.
    ReleaseLease(Uid),
    /// Request for the time that a guest has to shut down.
    AskStopTime { name: Name, reply: oneshot::Sender<Result<Duration, Failure>> },
}

/// Initial state of the owner task.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) jobs: Jobs,
    pub(crate) reporter: Reporter,
    pub(crate) verdict: watch::Receiver<Option<Verdict>>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) same_boot: bool,
    pub(crate) notes: AuditQueue,
    pub(crate) arrivals: IncomingMigrations,
    pub(crate) port: OwnerHandle,
}

/// State of the owner task.
#[derive(Debug)]
pub(crate) struct Owner {
    context: Context,
    client: Client,
    config: Config,
    store: Store,
    jobs: Jobs,
    reporter: Reporter,
    verdict: watch::Receiver<Option<Verdict>>,
    same_boot: bool,
    inbox: mpsc::Sender<Message>,
    port: OwnerHandle,
    entries: BTreeMap<Uid, Entry>,
    /// All units of systems by name; `None` until the framework has answered for the first time.
    units: Option<BTreeMap<String, Unit>>,
    /// Systems that are declared on this node, and its pools and shares. The specs refer to pools, networks and images by their
    /// IDs, so a rename changes nothing about systems and guests.
    objects: Mirror,
    shared_volumes: changes::SharedVolumes,
    remote_systems: dependencies::RemoteSystems,
    leases: leases::Leases,
    notes: AuditQueue,
    arrivals: IncomingMigrations,
    usb: crate::operations::hotplug::usb_client::UsbClients,
    turns: start_order::StartOrderState,
    starts: start_queue::StartQueue,
    /// Shutdown of all guests, if one is in progress.
    shutdown: Option<stop_order::Shutdown>,
    cpu_limits: watch::Sender<priority::WantedLimits>,
    node_status: NodeStatus,
    node_stats: NodeStats,
    last_look: HostSample,
}

impl Owner {
    /// Creates the owner with the state found at the start of the service.
    pub(crate) fn new(context: &Context, setup: Setup, inbox: mpsc::Sender<Message>) -> Self {
        let (cpu_limits, wanted) = watch::channel(priority::WantedLimits::default());
        context.spawn("processor limits", priority::apply_limits(context.client.clone(), wanted));
        let mut owner = Self {
            usb: crate::operations::hotplug::usb_client::UsbClients::new(context, setup.port.clone()),
            client: context.client.clone(),
            context: context.clone(),
            config: setup.config,
            store: setup.store,
            jobs: setup.jobs,
            reporter: setup.reporter,
            verdict: setup.verdict,
            same_boot: setup.same_boot,
            inbox,
            port: setup.port,
            entries: setup.entries.into_iter().map(|entry| (entry.uid, entry)).collect(),
            units: None,
            objects: Mirror::new(context.client.clone(), vec![Kind::System, Kind::Pool, Kind::Node, Kind::Share])
                .on_node()
                .with_uids(),
            shared_volumes: changes::SharedVolumes::new(),
            remote_systems: dependencies::RemoteSystems::new(),
            leases: leases::Leases::start(context),
            notes: setup.notes,
            arrivals: setup.arrivals,
            turns: start_order::StartOrderState::default(),
            starts: start_queue::StartQueue::default(),
            shutdown: None,
            cpu_limits,
            node_status: NodeStatus::default(),
            node_stats: NodeStats::default(),
            last_look: HostSample::default(),
        };
        // The guests of these systems have not been resumed since their migration to this node.
        for entry in owner.entries.values_mut().filter(|entry| entry.comes.is_some()) {
            entry.begin_work(Work::Come, true, Cancel::Never);
        }
        owner.sample_node();
        owner
    }

    /// Listens for the cancellation of resumed jobs, and saves the changed records.
    pub(crate) fn recover(&mut self, interrupted: Vec<(Uid, TaskJob)>) {
        for (uid, task) in interrupted {
            self.add_task(uid, task);
            self.save_now(uid);
        }
    }

    /// Runs until the service drains.
    pub(crate) async fn run(mut self, mut messages: mpsc::Receiver<Message>, mut requests: mpsc::Receiver<Request>) {
        let drain = self.context.drain.clone();
        let mut deadline = tokio::time::Instant::now() + self.until_next_deadline();
        loop {
            tokio::select! {
                () = drain.cancelled() => return,
                message = messages.recv() => match message {
                    // It changes nothing, and the plan of a drain sends one for each system. A tick looks at all of them.
                    Some(question @ Message::CheckMove { .. }) => {
                        self.take(question);
                        continue;
                    }
                    // Failures that are caused by the shutdown of the service must not reach the state machines.
                    Some(message) if !drain.is_cancelled() => self.take(message),
                    Some(_) | None => return,
                },
                request = requests.recv() => match request {
                    Some(question @ Request::AskRoom { .. }) => {
                        self.take_request(question);
                        continue;
                    }
                    Some(request) if !drain.is_cancelled() => self.take_request(request),
                    Some(_) | None => return,
                },
                change = self.objects.next() => {
                    let is_minor = self.is_minor(&change);
                    self.take_object(change);
                    if is_minor {
                        deadline = deadline.min(tokio::time::Instant::now() + MINOR_CHANGE_DELAY);
                        continue;
                    }
                }
                () = self.leases.renewal.ended() => {}
                () = tokio::time::sleep_until(deadline) => {}
            }
            self.tick();
            deadline = tokio::time::Instant::now() + self.until_next_deadline();
        }
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Ask { name, task, by, reply } => self.call(&name, PendingCall::Task { task, by, reply }),
            Message::NoteRequest { name, task, request_id } => self.note_request(&name, task, request_id),
            Message::AskButton { name, pauses, reply } => drop(reply.send(self.ask_button(&name, pauses))),
            Message::AskHold { name, reply } => {
                let entry = self.find(&name).ok_or_else(|| self.unknown(&name));
                drop(reply.send(entry.map(|entry| (entry.uid, entry.runtime.hold, entry.system.has_guest()))));
            }
            Message::Check { name, check, reply } => drop(reply.send(self.check(&name, &check))),
            Message::CheckSnapshot { name, memory, reply } => drop(reply.send(self.check_snapshot(&name, memory))),
            Message::ProbeVirtio { name, reply } => self.probe_virtio(&name, reply),
            Message::AskNode { reply } => drop(reply.send(self.node())),
            Message::DisksSeen { uid, missing, result } => self.disks_seen(uid, missing, result),
            Message::ImageComes { uid, step, percent } => self.report_image_progress(uid, &step, percent),
            Message::DisksMade { uid, made, result } => self.disks_made(uid, made, result),
            Message::Done { uid, step, attempt, result } => self.done(uid, step, attempt, result),
            Message::Dependencies(systems) => self.remote_systems = systems,
            Message::CancelJob { uid, job } => self.cancel_job(uid, job),
            Message::SpecMissing { uid } => self.spec_missing(uid),
            Message::Cgroups(cgroups) => {
                self.node_status.cgroups = cgroups;
                self.publish_node();
            }
            Message::Plugged { uid, run, version, result } => self.plugged(uid, run, version, result),
            Message::Resized { uid, resized } => self.resized(uid, resized),
            Message::ChangeLayers { name, deed, is_wanted, reply } => {
                self.call(&name, PendingCall::Layers { deed, is_wanted, reply });
            }
            Message::Ended { uid, work } => self.ended(uid, work),
            Message::Move { name, to, by, reason, pause_max_ms, reply } => {
                self.call(&name, PendingCall::Move { to, by: (by, reason), pause_max_ms, reply });
            }
            Message::MoveDisk { request, by, reply } => {
                self.call(&request.name.clone(), PendingCall::MoveDisk { request, by, reply })
            }
            Message::DiskMoved { uid, disk, ended } => self.disk_moved(uid, disk, ended),
            Message::LeftoverDeleted { uid, problem } => self.leftover_deleted(uid, problem),
            Message::CheckMove { name, to, reply } => drop(reply.send(self.plan_move(&name, to))),
            Message::PlanRevert { name, reply } => drop(reply.send(self.disks_of_next_run(&name))),
            Message::Merged { uid, failure } => self.merged(uid, failure),
            Message::Reverted { uid, outcome } => self.reverted(uid, &outcome),
            Message::Moved { uid, end } => self.moved(uid, end),
            Message::Elsewhere { uid } => self.elsewhere(uid),
            Message::Power { uid, reply } => self.power_replied(uid, reply),
            Message::VolumesTold { uid, result } => self.volumes_told(uid, result),
            Message::ShutdownGuests { force, reply } => drop(reply.send(self.shut_down_guests(force))),
            Message::ReleaseLease(uid) => self.release_lease(uid),
            Message::RestartGuests => self.restart_guests(),
            Message::AskStopTime { name, reply } => {
                drop(reply.send(self.find(&name).map(Entry::stop_time).ok_or_else(|| self.unknown(&name))));
            }
            Message::Accelerator => {
                self.apply_accelerator();
                self.sample_node();
                self.publish_node();
            }
        }
    }

    fn take_request(&mut self, request: Request) {
        match request {
            Request::AllUnits(units) => self.all_units(units),
            Request::SomeUnits { units, gone } => self.some_units(units, gone),
            Request::OneUnit { name, unit } => self.one_unit(name, unit),
            Request::Machine { uid, watch, guest, said, is_stuck, is_looping, is_healthy, phase, restarts } => {
                if let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.watches == watch) {
                    (entry.guest.said, entry.guest.is_stuck, entry.guest.is_looping) = (said, is_stuck, is_looping);
                    (entry.guest.is_healthy, entry.guest.phase, entry.guest.restarts) = (is_healthy, phase, restarts);
                    // After a reset, QEMU reports a paused guest as not yet started. It must stay paused.
                    let guest = if guest == Guest::Prelaunch && entry.still.is_some() { Guest::Paused } else { guest };
                    self.drive(uid, Input::Machine(guest));
                }
            }
            Request::UngrownDisks { uid, watch, disks } => {
                if let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.watches == watch) {
                    entry.guest.ungrown_disks = disks;
                }
            }
            Request::Panicked { uid } => {
                self.note_kill(uid, acp_io_daemon::wall_now(), acp_wire_api::vmm::PANICKED.to_owned());
                self.publish_system(uid);
            }
            Request::WatchdogReset { uid } => self.notes.tell(uid, "", "the guest hung, and its watchdog reset it"),
            Request::Measured(units) => self.measured(&units),
            Request::UsbChanged => self.usb_changed(),
            Request::AskRoom { uid, needs, reply } => drop(reply.send(self.lacks_room(uid, needs.as_deref()))),
            Request::Arrived { record, reply } => self.arrived(*record, reply),
            Request::WriteDown { uid, change, reply } => drop(reply.send(self.persist_change(uid, change))),
            Request::NotResumed { uid, failure } => self.not_resumed(uid, &failure),
            Request::Settled { uid } => self.settled(uid),
            Request::NodeEnds => self.node_ends(),
        }
    }

    fn until_next_deadline(&self) -> Duration {
        let at_work = self.entries.values().filter(|entry| entry.suspending_job().is_none());
        let next = at_work.filter_map(|entry| entry.system.next_deadline()).min();
        let now = boot_now();
        let next = next.map(|deadline| deadline.since(now));
        let next = next.into_iter().chain(self.leases.until_next(now)).chain(self.until_next_turn(now));
        next.chain(self.until_next_refusal()).min().unwrap_or(IDLE)
    }

    fn tick(&mut self) {
        self.check_leases();
        let now = boot_now();
        let due = |entry: &&Entry| {
            entry.suspending_job().is_none() && entry.system.next_deadline().is_some_and(|deadline| deadline <= now)
        };
        let due: Vec<Uid> = self.entries.values().filter(due).map(|entry| entry.uid).collect();
        for uid in due {
            self.drive(uid, Input::Tick);
        }
        self.continue_after_preemption();
        self.advance_start_order();
        self.refuse_late_calls();
        self.follow_changes();
    }

    /// Returns the system with this name or ID.
    fn find(&self, name: &Name) -> Option<&Entry> {
        if let Some(entry) = name.as_str().parse().ok().and_then(|uid: Uid| self.entries.get(&uid)) {
            return Some(entry);
        }
        let mut named: Vec<&Entry> = self.entries.values().filter(|entry| entry.name == *name).collect();
        // A new system may have the name of a deleted one whose guest still runs. Then the name refers to the new one.
        named.sort_by_key(|entry| entry.uid);
        named.pop()
    }
}
