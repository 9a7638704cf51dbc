//! Operations in progress on each system, and the calls that wait for them. `acp_core_system::work` decides which
//! operations can run at the same time.
//!
//! **Invariant**: an operation is active from [`Entry::begin_work`] to [`Entry::end_work`], and nothing else blocks
//! others.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{
    Task, Verdict,
    work::{ActiveWork, Admission, Work},
};
use acp_io_jobs::JobHandle;
use acp_wire_api::{hypervisor::MoveDiskRequest, jobs::StartedJob};
use acp_wire_model::system::PauseLimit;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Owner, snapshots::SnapshotReply};
use crate::{
    operations::snapshots::LayerOperation,
    service::entry::{Entry, StartedReply},
};

/// Maximum time for which a call waits for other operations.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Maximum number of waiting calls per system. More of them are probably an endless loop in a client.
const WAITING_MAX: usize = 16;

/// Operation in progress.
#[derive(Debug)]
pub(crate) struct Active {
    work: Work,
    /// Whether a user has requested it, and not a schedule or the cluster.
    is_wanted: bool,
    cancel: Cancel,
}

/// Method to cancel an operation.
#[derive(Debug)]
pub(crate) enum Cancel {
    /// The operation cannot be cancelled; it takes moments.
    Never,
    /// Other operations wait, but an urgent stop ends the copy of a container's disks.
    UrgentStop(CancellationToken),
    Token(CancellationToken),
    /// Cancel the job, as long as the job allows it.
    Job(JobHandle),
}

impl Cancel {
    fn is_possible(&self) -> bool {
        match self {
            Self::Never | Self::UrgentStop(_) => false,
            Self::Token(_) => true,
            Self::Job(job) => job.job().is_some_and(|job| job.cancellable),
        }
    }

    fn is_cancelled(&self) -> bool {
        match self {
            Self::Never => false,
            Self::Token(token) | Self::UrgentStop(token) => token.is_cancelled(),
            Self::Job(job) => job.is_cancelled(),
        }
    }

    fn cancel(&self, system: &Name) {
        match self {
            Self::Never | Self::UrgentStop(_) => {}
            Self::Token(token) => token.cancel(),
            Self::Job(job) => {
                if let Err(failure) = job.cancel() {
                    tracing::debug!(%system, %failure, "cannot cancel a job");
                }
            }
        }
    }
}

/// Call that begins an operation.
#[derive(Debug)]
pub(crate) enum PendingCall {
    /// Starts, stops or deletes the system.
    Task { task: Task, by: String, reply: StartedReply },
    /// Takes a snapshot, reverts to one, or merges layers. `is_wanted`: a user has requested it.
    Layers { deed: LayerOperation, is_wanted: bool, reply: SnapshotReply },
    /// Moves a disk to another pool.
    MoveDisk { request: MoveDiskRequest, by: String, reply: StartedReply },
    /// Migrates the system. `by` is the user who has requested it, and the reason.
    Move { to: Name, by: (String, String), pause_max_ms: Option<PauseLimit>, reply: StartedReply },
}

/// Call that waits for other operations to end.
#[derive(Debug)]
pub(crate) struct WaitingCall {
    call: PendingCall,
    /// Time at which the call is refused.
    until: Instant,
}

impl PendingCall {
    fn work(&self) -> (Work, bool) {
        match self {
            Self::Task { task, .. } => (Work::from(*task), true),
            Self::Layers { deed, is_wanted, .. } => (deed.work(), *is_wanted),
            Self::MoveDisk { .. } => (Work::MoveDisk, true),
            Self::Move { .. } => (Work::Leave, true),
        }
    }

    fn is_abandoned(&self) -> bool {
        match self {
            Self::Task { reply, .. } | Self::Move { reply, .. } | Self::MoveDisk { reply, .. } => reply.is_closed(),
            Self::Layers { reply, .. } => reply.is_closed(),
        }
    }

    pub(super) fn refuse(self, failure: Failure) {
        // The caller may have ended the call.
        match self {
            Self::Task { reply, .. } | Self::Move { reply, .. } | Self::MoveDisk { reply, .. } => {
                drop(reply.send(Err(failure)))
            }
            Self::Layers { reply, .. } => drop(reply.send(Err(failure))),
        }
    }
}

impl WaitingCall {
    pub(super) fn refuse(self, failure: Failure) {
        self.call.refuse(failure);
    }
}

impl Entry {
    pub(super) fn begin_work(&mut self, work: Work, is_wanted: bool, cancel: Cancel) {
        self.work.active.push(Active { work, is_wanted, cancel });
    }

    /// Ends an operation. Returns whether it was cancelled. [`Owner::begin_waiting`] begins the operations that waited
    /// for it.
    pub(super) fn end_work(&mut self, work: Work) -> bool {
        // Several backups can read at the same time. The one that has ended is cancelled.
        let has_ended = |active: &Active| active.work == work && (work != Work::Read || active.cancel.is_cancelled());
        let Some(at) = self.work.active.iter().position(has_ended) else { return false };
        self.work.active.remove(at).cancel.is_cancelled()
    }

    /// Ends the copy of a container's disks for an urgent stop.
    pub(super) fn cancel_copy(&self) {
        for active in &self.work.active {
            if let Cancel::UrgentStop(token) = &active.cancel {
                token.cancel();
            }
        }
    }

    pub(crate) fn is_active(&self, work: Work) -> bool {
        self.work.active.iter().any(|active| active.work == work)
    }

    /// Returns the job of the system's migration to another node, or of the move of one of its disks. The state machine
    /// gets no input meanwhile.
    pub(crate) fn suspending_job(&self) -> Option<&JobHandle> {
        let leaving = self.work.active.iter().find(|active| matches!(active.work, Work::Leave | Work::MoveDisk))?;
        if let Cancel::Job(job) = &leaving.cancel { Some(job) } else { None }
    }

    /// Returns whether an operation in progress prevents volumes from being opened, created and deleted.
    pub(super) fn holds_volumes(&self) -> bool {
        self.work.active.iter().any(|active| active.work.holds_volumes())
    }

    /// Decides about an operation that was requested by a user (`is_wanted`), a schedule or the cluster.
    pub(super) fn admit_work(&self, asked: Work, is_wanted: bool) -> Result<Admission, Failure> {
        let active = self.work.active.iter().map(|Active { work, is_wanted, cancel }| ActiveWork {
            work: *work,
            is_wanted: *is_wanted,
            can_cancel: cancel.is_possible(),
        });
        self.system.admit_work(asked, is_wanted, &active.collect::<Vec<_>>())
    }

    /// Rejects the request of a user, unless it can begin now or after other operations have ended.
    pub(super) fn check_work(&self, asked: Work) -> Result<(), Failure> {
        match self.admit_work(asked, true)? {
            Admission::Busy(work) => Err(self.busy(work)),
            Admission::Begin | Admission::Wait(_) | Admission::Cancel(_) => Ok(()),
        }
    }

    /// Builds the failure for an operation that another one prevents, with the job that can be cancelled.
    pub(super) fn busy(&self, work: Work) -> Failure {
        let job =
            self.work.active.iter().filter(|active| active.work == work).find_map(|active| match &active.cancel {
                Cancel::Job(job) if active.cancel.is_possible() => Some(job.id()),
                _ => None,
            });
        work.busy(&self.name, job)
    }

    /// Explains why a waiting operation has not begun.
    fn why_waiting(&self, asked: Work, is_wanted: bool) -> Failure {
        let work = match self.admit_work(asked, is_wanted) {
            Err(failure) => return failure,
            Ok(Admission::Wait(work) | Admission::Busy(work)) => Some(work),
            Ok(Admission::Cancel(works)) => works.first().copied(),
            Ok(Admission::Begin) => None,
        };
        let changing = || Failure::new(Code::Conflict, format!("system {} is being changed: try again", self.name));
        work.map_or_else(changing, |work| self.busy(work))
    }
}

impl Owner {
    /// Returns whether an operation can begin now. If others have to be cancelled first, cancels them; the operation
    /// can begin after they have ended.
    pub(super) fn may_begin(&mut self, uid: Uid, asked: Work, is_wanted: bool) -> Result<bool, Failure> {
        let Some(entry) = self.entries.get(&uid) else { return Err(Failure::not_found("the system was deleted")) };
        match entry.admit_work(asked, is_wanted)? {
            Admission::Begin => Ok(true),
            Admission::Wait(_) => Ok(false),
            Admission::Cancel(works) => {
                let cancelled = entry.work.active.iter().filter(|active| works.contains(&active.work));
                cancelled.for_each(|active| active.cancel.cancel(&entry.name));
                Ok(false)
            }
            Admission::Busy(work) => Err(entry.busy(work)),
        }
    }

    /// Ends an operation, and begins those that waited for it.
    pub(super) fn ended(&mut self, uid: Uid, work: Work) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let was_cancelled = entry.end_work(work);
        // Each backup and each transfer to a replica leaves a layer. If they piled up and the system were reverted, they would be
        // below two chains, where they cannot be merged while it runs.
        if (was_cancelled && work == Work::Merge) || work == Work::Read {
            entry.work.due.insert(Work::Merge, false);
        }
        self.make_disks(uid);
        self.begin_waiting(uid);
        self.sync_power(uid);
    }

    /// Begins the operation of a call, or queues the call.
    pub(super) fn call(&mut self, name: &Name, call: PendingCall) {
        match self.find(name).map(|entry| entry.uid) {
            Some(uid) if matches!(call, PendingCall::Layers { deed: LayerOperation::Merge, .. }) => {
                self.merge_layers(uid)
            }
            Some(uid) => self.begin_or_wait(uid, call, Instant::now() + WAIT_MAX),
            None => call.refuse(self.unknown(name)),
        }
    }

    fn begin_or_wait(&mut self, uid: Uid, call: PendingCall, until: Instant) {
        let admitted = match &call {
            PendingCall::Task { task, .. } => self.may_begin_task(uid, *task),
            PendingCall::Layers { deed, is_wanted, .. } => self.may_begin(uid, deed.work(), *is_wanted),
            PendingCall::MoveDisk { .. } => self.may_begin(uid, Work::MoveDisk, true),
            // The system is on the target already.
            PendingCall::Move { to, .. } if *to == self.context.node() => Ok(true),
            // The target needs the generation of the last request.
            PendingCall::Move { .. } if self.entries.get(&uid).is_some_and(|entry| entry.power.has_requests()) => {
                Ok(false)
            }
            PendingCall::Move { .. } => self.may_begin(uid, Work::Leave, true),
        };
        match (admitted, call) {
            (Err(failure), call) => call.refuse(failure),
            (Ok(false), call) => self.wait(uid, WaitingCall { call, until }),
            (Ok(true), PendingCall::Task { task, by, reply }) => self.request_task(uid, task, by, reply),
            (Ok(true), PendingCall::Layers { deed, is_wanted, reply }) => {
                self.begin_layers(uid, deed, is_wanted, reply);
            }
            (Ok(true), PendingCall::MoveDisk { request, by, reply }) => {
                drop(reply.send(self.move_disk(uid, request, by)))
            }
            (Ok(true), PendingCall::Move { to, by, pause_max_ms, reply }) => {
                drop(reply.send(self.depart(uid, to, by, pause_max_ms)))
            }
        }
    }

    /// Returns whether a task can begin now, or has nothing to do. The state machine decides first, because it knows
    /// whether there is anything to do.
    pub(super) fn may_begin_task(&mut self, uid: Uid, task: Task) -> Result<bool, Failure> {
        let Some(entry) = self.entries.get(&uid) else { return Err(Failure::not_found("the system was deleted")) };
        match entry.system.admit(task) {
            Verdict::Nothing => Ok(true),
            Verdict::Refuse(failure) => Err(failure),
            // During a migration, the state machine gets no input, so waiting for it would be useless.
            Verdict::Wait if entry.suspending_job().is_none() => Ok(false),
            Verdict::Wait | Verdict::Begin { .. } => self.may_begin(uid, task.into(), true),
        }
    }

    pub(super) fn begin_task(&mut self, uid: Uid, task: Task, by: String) -> Result<StartedJob, Failure> {
        match self.entries.get(&uid).map(|entry| entry.system.admit(task)) {
            Some(Verdict::Begin { cancels }) => self.begin(uid, task, by, cancels),
            _ => Ok(StartedJob::default()),
        }
    }

    fn wait(&mut self, uid: Uid, waiting: WaitingCall) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if entry.work.waiting.len() < WAITING_MAX {
            return entry.work.waiting.push(waiting);
        }
        let text = format!(
            "{WAITING_MAX} calls are already waiting for system {}, which is the limit; try again later",
            entry.name
        );
        waiting.refuse(Failure::new(Code::ResourceExhausted, text));
    }

    /// Begins the waiting operations that can begin now.
    pub(super) fn begin_waiting(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        for WaitingCall { call, until } in std::mem::take(&mut entry.work.waiting) {
            if !call.is_abandoned() {
                self.begin_or_wait(uid, call, until);
            }
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        for (work, is_wanted) in std::mem::take(&mut entry.work.due) {
            match work {
                Work::Merge => self.merge_layers(uid),
                // No hot-plug is necessary or possible, so the version is complete.
                _ if !self.plug(uid, is_wanted) => self.make_disks(uid),
                _ => {}
            }
        }
    }

    /// Returns the time until the next waiting call is refused.
    pub(super) fn until_next_refusal(&self) -> Option<Duration> {
        let waiting = self.entries.values().filter(|entry| entry.can_refuse()).flat_map(|entry| &entry.work.waiting);
        waiting.map(|waiting| waiting.until).min().map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Refuses the calls that have waited too long, and names the operation that they have waited for.
    pub(super) fn refuse_late_calls(&mut self) {
        let now = Instant::now();
        for entry in self.entries.values_mut().filter(|entry| entry.can_refuse()) {
            let waiting = std::mem::take(&mut entry.work.waiting).into_iter();
            let (late, waiting): (Vec<_>, Vec<_>) = waiting.partition(|one| one.until <= now);
            entry.work.waiting = waiting;
            for one in late {
                let (work, is_wanted) = one.call.work();
                one.refuse(entry.why_waiting(work, is_wanted));
            }
        }
    }
}

impl Entry {
    /// Returns whether the reason for the wait is known. Until the framework has reported which units run, calls wait
    /// until their callers give up.
    fn can_refuse(&self) -> bool {
        self.system.report().is_some() || self.suspending_job().is_some()
    }
}
