//! State of one system in memory: its state machine, spec, jobs and lease.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{ByteSize, Failure, Name, Recurrence, Uid, WallTime};
use acp_core_system::{Effect, Origin, Report, Step, System, Task, command_line::Accelerator, policy, work::Work};
use acp_io_jobs::JobHandle;
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::{
    device::DeviceClass,
    job::PowerRequest,
    resource::Named,
    runtime::Runtime,
    system::{DiskSpec, Kill, NicSpec, SystemSpec, SystemStatus},
};
use tokio::{
    sync::{oneshot, watch},
    task::AbortHandle,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    guest::{
        effects::Parts,
        opening::{OpenDisk, OpenNic},
    },
    host::CpuUsage,
    persist::{CreatedVolumes, DiskMoveRecord, IncomingRecord, OutgoingRecord, PauseReason, Record},
    port::LeaseState,
    service::{Active, Disks, HotplugState, LeftoverState, PowerSync, WaitingCall},
};

/// Channel for the reply to a requested task.
pub(crate) type StartedReply = oneshot::Sender<Result<StartedJob, Failure>>;

/// Job of a task, with the listener for its cancellation.
#[derive(Debug)]
pub(crate) struct TaskJob {
    pub(crate) task: Task,
    pub(crate) job: JobHandle,
    /// User who requested it.
    pub(crate) by: String,
    pub(crate) listener: Option<AbortHandle>,
}

/// Resources that a start has opened so far.
#[derive(Debug, Default)]
pub(crate) struct OpenResources {
    pub(crate) accelerator: Option<Accelerator>,
    pub(crate) disks: Option<Vec<OpenDisk>>,
    pub(crate) nics: Option<Vec<OpenNic>>,
    /// Attempt and accelerator of a start that waits for preempted systems to end.
    pub(crate) awaits_memory: Option<(u32, Accelerator)>,
}

impl OpenResources {
    /// Returns whether the disks and the network interfaces are open.
    pub(crate) const fn has_devices(&self) -> bool {
        self.disks.is_some() && self.nics.is_some()
    }

    /// Returns everything once it is complete.
    pub(crate) fn take(&mut self) -> Option<Parts> {
        let gathered = std::mem::take(self);
        Some(Parts { accelerator: gathered.accelerator?, disks: gathered.disks?, nics: gathered.nics? })
    }
}

/// Reports and measurements of the current or last guest.
#[derive(Debug, Default)]
pub(crate) struct GuestState {
    /// Last problem that the machine monitor has reported; empty if there is none.
    pub(crate) said: String,
    /// Whether QEMU has paused the guest because of a disk I/O error.
    pub(crate) is_stuck: bool,
    /// Whether the guest is in a reboot loop.
    pub(crate) is_looping: bool,
    /// For a container: whether it is healthy.
    pub(crate) is_healthy: Option<bool>,
    /// For a container: the phase that its monitor reports.
    pub(crate) phase: Option<acp_wire_model::system::Phase>,
    /// For a container: the disks that could not grow at its start.
    pub(crate) ungrown_disks: Vec<acp_wire_model::system::UngrownDisk>,
    /// Number of times the guest has rebooted by itself, or the program of a container was restarted.
    pub(crate) restarts: u32,
    /// CPU usage at the last measurement.
    pub(crate) measured: Option<CpuUsage>,
    pub(crate) used: ByteSize,
    /// Number of its processes that the kernel killed because memory ran out.
    pub(crate) oom_kills: u64,
    /// Times at which that happened.
    pub(crate) oom_times: Recurrence,
    /// Whether that happens repeatedly.
    pub(crate) lacks_memory: bool,
    /// Shared pool with one of its disks that has failed on this node.
    pub(crate) failed_pool: Option<Name>,
    /// Limit of processes and threads, if a container has reached it.
    pub(crate) exhausted_task_limit: Option<u64>,
    /// Failures of the merges of its layers.
    pub(super) failed_merges: Option<super::failed_merges::FailedMerges>,
    /// Whether the system has run since its last exit was counted.
    pub(crate) has_run: bool,
    /// Whether this process has seen the system run.
    pub(crate) was_running: bool,
}

/// Operations that are in progress or wait.
#[derive(Debug, Default)]
pub(crate) struct WorkState {
    /// Two tasks at most: the current one and the one that it replaces.
    pub(crate) tasks: Vec<TaskJob>,
    /// Operations in progress, apart from those of the state machine.
    pub(crate) active: Vec<Active>,
    /// Operations that no call waits for and that begin as soon as possible. The value is whether a user has requested
    /// them.
    pub(crate) due: BTreeMap<Work, bool>,
    /// Calls that wait for other operations to end.
    pub(crate) waiting: Vec<WaitingCall>,
    /// Whether the current change completes a task that a user requested.
    pub(crate) was_asked: bool,
    /// Time at which the current start began, for the metrics.
    pub(crate) start_began: Option<tokio::time::Instant>,
    /// Keeps the place of the current start in the queue of the node, and then its turn.
    pub(crate) start_turn: Option<DropGuard>,
    /// Whether nobody had requested the current step when it began.
    pub(crate) is_step_automatic: bool,
}

impl WorkState {
    /// Returns the caller of the latest task; empty if there is none.
    pub(crate) fn requester(&self) -> &str {
        self.tasks.last().map_or("", |task| &task.by)
    }
}

/// A system, as the owner task sees it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    pub(crate) spec: SystemSpec,
    pub(crate) runtime: Runtime,
    /// See [`Record::is_unfilled`].
    pub(crate) is_unfilled: bool,
    pub(crate) system: System,
    /// Newest version of the spec that this node has received.
    pub(crate) version: u64,
    /// Newest version whose disks were created, or cannot be.
    pub(crate) observed: u64,
    /// Volumes that were created for the system.
    pub(crate) made: CreatedVolumes,
    pub(crate) disks: Disks,
    pub(crate) work: WorkState,
    pub(crate) guest: GuestState,
    pub(crate) plugging: HotplugState,
    /// Spec with which the current or last run was started.
    pub(crate) started: Option<SystemSpec>,
    /// Whether that run is on hold.
    pub(crate) is_run_held: bool,
    /// See [`Record::has_new_boot_disk`].
    pub(crate) has_new_boot_disk: bool,
    pub(crate) gathered: OpenResources,
    /// Memory that is reserved while the system runs or is being started.
    pub(crate) limit: Option<ByteSize>,
    pub(crate) accelerator: Option<Accelerator>,
    pub(crate) watch: Option<AbortHandle>,
    /// Number of the current watch. Messages with an older number come from an aborted watch and are ignored.
    pub(crate) watches: u64,
    /// Whether to watch the machine as soon as its monitor is spawned.
    pub(crate) watch_when_spawned: bool,
    /// Identities of the spawned units, by template. Events with another identity concern an earlier unit of the same
    /// name.
    pub(crate) spawned: BTreeMap<&'static str, Uid>,
    pub(crate) report: Option<Report>,
    pub(crate) since: WallTime,
    /// See [`SystemStatus::unchanged_since_ms`].
    pub(crate) unchanged_since: Option<WallTime>,
    /// See [`Record::last_request`].
    pub(crate) last_request: Option<PowerRequest>,
    pub(crate) published: Option<SystemStatus>,
    /// Reason why the last record could not be written; `None` if it was written.
    pub(crate) unsaved: Option<Failure>,
    /// Whether the system runs, or is being started, under a lease.
    pub(crate) leased: bool,
    /// State of the lease. Steps watch it.
    pub(crate) lease: watch::Sender<LeaseState>,
    /// Whether the system is an orphan: missing in the cluster database, although nobody has deleted it.
    pub(crate) orphan: bool,
    pub(crate) power: PowerSync,
    /// Reason why the hypervisor keeps the guest paused, if it does.
    pub(crate) still: Option<PauseReason>,
    /// See [`Record::leaves`].
    pub(crate) leaves: Option<OutgoingRecord>,
    /// See [`Record::moves_disk`].
    pub(crate) moves_disk: Option<DiskMoveRecord>,
    pub(crate) leftover: LeftoverState,
    pub(crate) purge: super::trash::PurgeState,
    /// See [`Record::comes`].
    pub(crate) comes: Option<IncomingRecord>,
    /// See [`Record::reverts`].
    pub(crate) reverts: Option<Name>,
    /// See [`Record::starts_again`].
    pub(crate) starts_again: bool,
    /// See [`Record::killed`].
    pub(crate) killed: Option<Kill>,
    /// See [`Record::replicas`].
    pub(crate) replicas: Vec<Uid>,
    /// Time at which the guest was last paused because a pool was full, or at which this process started.
    pub(crate) full_since: tokio::time::Instant,
    /// Cancelled when the guest ends or loses its lease: see [`crate::service::Owner::guest_end`].
    pub(crate) guest_end: CancellationToken,
}

impl Entry {
    /// Creates the state from a stored record.
    pub(crate) fn new(record: Record, task: Option<Task>, same_boot: bool) -> Self {
        let origin = Origin { durable: record.durable(), task, same_boot };
        Self {
            uid: record.uid,
            system: System::new(record.name.clone(), record.uid, origin),
            name: record.name,
            spec: record.spec,
            runtime: record.runtime,
            is_unfilled: record.is_unfilled,
            version: 0,
            observed: 0,
            made: record.made,
            disks: Disks::default(),
            plugging: HotplugState::default(),
            started: record.started,
            is_run_held: record.is_run_held,
            has_new_boot_disk: record.has_new_boot_disk,
            gathered: OpenResources::default(),
            limit: None,
            accelerator: None,
            watch: None,
            watches: 0,
            watch_when_spawned: false,
            spawned: BTreeMap::new(),
            report: None,
            since: WallTime(0),
            unchanged_since: None,
            last_request: record.last_request,
            published: None,
            unsaved: None,
            guest: GuestState { said: record.program_end, ..GuestState::default() },
            work: WorkState::default(),
            leased: record.leased,
            still: record.still,
            leaves: record.leaves,
            moves_disk: record.moves_disk,
            leftover: LeftoverState::default(),
            purge: super::trash::PurgeState::default(),
            comes: record.comes,
            reverts: record.reverts,
            starts_again: record.starts_again,
            killed: record.killed,
            replicas: record.replicas,
            full_since: tokio::time::Instant::now(),
            guest_end: CancellationToken::new(),
            lease: watch::Sender::default(),
            orphan: false,
            power: PowerSync::new(record.observed_generation),
        }
    }

    /// Builds the record to store.
    pub(crate) fn record(&self, system: &System) -> Record {
        let durable = system.durable();
        Record {
            uid: self.uid,
            name: self.name.clone(),
            spec: self.spec.clone(),
            power: durable.power,
            observed_generation: self.power.observed,
            runtime: self.runtime.clone(),
            is_unfilled: self.is_unfilled,
            deleting: durable.deleting,
            exit: durable.exit,
            reason: durable.reason.clone(),
            program_end: if self.spec.is_container() && !durable.is_on() {
                self.guest.said.clone()
            } else {
                String::new()
            },
            made: self.made.clone(),
            started: self.started.clone(),
            is_run_held: self.is_run_held,
            has_new_boot_disk: self.has_new_boot_disk,
            leased: self.leased,
            still: self.still.clone(),
            leaves: self.leaves.clone(),
            moves_disk: self.moves_disk.clone(),
            comes: self.comes,
            reverts: self.reverts.clone(),
            starts_again: self.starts_again,
            killed: self.killed.clone(),
            last_request: self.last_request.clone(),
            replicas: self.replicas.clone(),
        }
    }

    /// Notes the spec of a run that begins with these effects. Returns whether the record has changed and must be
    /// stored.
    pub(crate) fn begins_run(&mut self, effects: &[Effect]) -> bool {
        let begins = effects.iter().any(|effect| matches!(effect, Effect::Perform { step: Step::TakeLease, .. }));
        let next = begins.then(|| self.next_run());
        let is_other = begins && (self.started != next || self.is_run_held != self.is_held());
        if is_other {
            (self.started, self.is_run_held) = (next, self.is_held());
        }
        let was_still = begins && self.still.take().is_some();
        let was_new = begins && std::mem::take(&mut self.has_new_boot_disk);
        is_other || was_still || was_new
    }

    /// Returns the spec of the next run. The machine type stays that of the last run unless the spec sets one.
    pub(crate) fn next_run(&self) -> SystemSpec {
        let mut spec = self.spec.clone();
        spec.vm.machine = spec.vm.machine.or_else(|| self.started.as_ref()?.vm.machine);
        spec
    }

    /// Returns the spec with which the running guest was started; without one, the spec of the next run.
    pub(crate) fn run(&self) -> &SystemSpec {
        self.started.as_ref().unwrap_or(&self.spec)
    }

    /// Returns the time that a shutdown waits for the guest. A running container keeps the stop time of its start.
    pub(crate) fn stop_time(&self) -> Duration {
        if self.spec.is_container() {
            self.run().stop_time() + policy::CONTAINER_END_MAX
        } else {
            self.spec.stop_time()
        }
    }

    /// Lists the changed fields that need a restart.
    pub(crate) fn fixed(&self) -> Vec<String> {
        let hold = (self.is_run_held != self.is_held()).then(|| "hold".to_owned());
        self.spec.restart_reasons(self.run()).into_iter().chain(hold).collect()
    }

    /// Lists the changed parts that the running guest does not have yet.
    pub(crate) fn pending(&self) -> Vec<String> {
        let (now, then) = (&self.spec, self.run());
        // The progress of a restore or a move needs no restart.
        let restored = |disks: &Named<DiskSpec>| {
            Named(disks.0.iter().map(|(name, disk)| (name.clone(), disk.without_progress())).collect())
        };
        let (disks_now, disks_then) = (restored(&now.disks), restored(&then.disks));
        let disks = different("disk", &disks_now, &disks_then);
        // Changes of firewall rules, rates and port forwarding apply at once.
        let bare = |nics: &Named<NicSpec>| {
            Named(
                nics.0
                    .iter()
                    .map(|(name, nic)| {
                        let forwards = Named::default();
                        (
                            name.clone(),
                            NicSpec {
                                firewall: None,
                                trusted: false,
                                forwards,
                                aliases: Vec::new(),
                                rate: None,
                                ..nic.clone()
                            },
                        )
                    })
                    .collect(),
            )
        };
        let disc = (now.vm.cd != then.vm.cd).then(|| "cd".to_owned());
        self.fixed()
            .into_iter()
            .chain(disc)
            .chain(disks)
            .chain(different("device", &now.devices_of(DeviceClass::Usb), &then.devices_of(DeviceClass::Usb)))
            .chain(different("nic", &bare(&now.nics), &bare(&then.nics)))
            .collect()
    }

    /// Returns whether a container starts without its program.
    pub(crate) fn is_held(&self) -> bool {
        self.spec.is_container() && (self.runtime.hold || self.is_unfilled)
    }

    /// Returns the current job.
    pub(crate) fn job(&self) -> Option<&JobHandle> {
        self.suspending_job().or_else(|| self.work.tasks.last().map(|task| &task.job))
    }

    /// Finishes the job of this task, if there is one, and returns the user who requested it.
    pub(crate) fn finish(&mut self, task: Task, result: Result<(), Failure>) -> Option<String> {
        let at = self.work.tasks.iter().position(|known| known.task.same(task))?;
        let TaskJob { job, by, listener, .. } = self.work.tasks.remove(at);
        if let Some(listener) = listener {
            listener.abort();
        }
        job.finish(result);
        Some(by)
    }

    /// Stops watching the machine.
    pub(crate) fn forget_machine(&mut self) {
        self.watch_when_spawned = false;
        self.watches += 1;
        if let Some(watch) = self.watch.take() {
            watch.abort();
        }
    }
}

/// Lists the parts that were added, removed or changed.
fn different<V: PartialEq>(what: &str, now: &Named<V>, then: &Named<V>) -> impl Iterator<Item = String> {
    let names: BTreeSet<&Name> = now.0.keys().chain(then.0.keys()).collect();
    let other = names.into_iter().filter(|name| now.0.get(*name) != then.0.get(*name));
    other.map(|name| format!("{what} {name}")).collect::<Vec<_>>().into_iter()
}
