//! Passes inputs to the state machine of a system, and performs the resulting effects in order.

use acp_base::{Code, Failure, Uid};
use acp_core_placement::{Way, fit};
use acp_core_system::{
    Durable, Effect, Input, Step, Task,
    command_line::Accelerator,
    limits::{self, HostMemory, MemoryReservation, Shortage},
    memory::HugePages,
    stop_signal::Action,
    work::Work,
};
use acp_io_daemon::boot_now;
use acp_wire_model::node::{NodeSpec, NodeStatus};
use tokio_util::sync::CancellationToken;

use super::{Message, Owner};
use crate::{
    audit::AuditQueue,
    guest::{
        effects::{Outcome, Purpose, StepContext, delete_output},
        observe,
        subject::Subject,
    },
    host, metrics,
    names::{QEMU, VMM, unit_name},
    service::entry::{Entry, TaskJob},
};

impl Owner {
    /// Passes an input to the state machine. If the record cannot be written, the new state remains and is written
    /// later, because it reflects what has already happened.
    pub(super) fn drive(&mut self, uid: Uid, input: Input) {
        let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.suspending_job().is_none()) else { return };
        let mut effects = Vec::new();
        entry.system.step(boot_now(), input, &mut effects);
        let is_other = entry.begins_run(&effects);
        if let Err(failure) = save(&self.store, entry, &effects, is_other) {
            tracing::error!(system = %entry.name, %failure, "cannot write the record of a system; trying again later");
            entry.unsaved = Some(failure);
        }
        self.perform_all(uid, effects);
    }

    /// Passes a user's request to the state machine. If the record cannot be written, refuses the request and restores
    /// the previous state.
    pub(super) fn try_drive(&mut self, uid: Uid, input: Input) -> Result<(), Failure> {
        let Some(entry) = self.entries.get_mut(&uid) else { return Ok(()) };
        let (mut next, mut effects) = (entry.system.clone(), Vec::new());
        next.step(boot_now(), input, &mut effects);
        let current = std::mem::replace(&mut entry.system, next);
        let is_other = entry.begins_run(&effects);
        if let Err(failure) = save(&self.store, entry, &effects, is_other) {
            entry.system = current;
            // The file may contain the new state already, and the service would continue from it after a restart.
            self.save_now(uid);
            return Err(failure);
        }
        self.perform_all(uid, effects);
        Ok(())
    }

    /// Writes the record of a system, even if nothing has changed.
    pub(super) fn save_now(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.unsaved = self.store.save(&entry.record(&entry.system)).err();
        if let Some(failure) = &entry.unsaved {
            tracing::error!(system = %entry.name, %failure, "cannot write the record of a system; trying again later");
        }
    }

    fn perform_all(&mut self, uid: Uid, effects: Vec<Effect>) {
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.work.was_asked = effects.iter().any(|effect| matches!(effect, Effect::Finish { .. }));
        }
        for effect in effects {
            self.perform(uid, effect);
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if !entry.system.wants_descriptors() {
            entry.gathered = crate::service::entry::OpenResources::default();
        }
        if !entry.system.is_starting() {
            entry.work.start_turn = None;
        }
        if !entry.system.holds_memory() {
            entry.limit = None;
            entry.accelerator = None;
        }
        self.watch_if_due(uid);
        self.claim(uid);
        self.publish_system(uid);
        self.begin_waiting(uid);
        self.sync_power(uid);
        self.follow_deletion(uid);
    }

    fn perform(&mut self, uid: Uid, effect: Effect) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        match effect {
            // The record was written before any effect was performed.
            Effect::Save(Durable { .. }) => {}
            Effect::Perform { step, attempt } => {
                if !self.waits_for_disks(uid, step, attempt) {
                    self.perform_step(uid, step, attempt);
                }
            }
            Effect::WatchMachine => entry.watch_when_spawned = true,
            Effect::ForgetMachine => entry.forget_machine(),
            Effect::Progress(text) => {
                if let Some(job) = entry.job() {
                    job.step(text, None);
                }
            }
            Effect::Finish { task, result } => finish(entry, &self.notes, task, result),
            Effect::Report(report) => self.reported(uid, report),
            Effect::Forget => {
                let left = self.entries.get(&uid).filter(|entry| !entry.system.durable().deleting);
                let may_be_back = left.is_some_and(|entry| entry.spec.floating);
                if let Some(spec) = left.map(|entry| entry.spec.clone()).filter(|spec| !spec.floating) {
                    self.context
                        .spawn("superseded disks", crate::guest::replicas::supersede(self.client.clone(), uid, spec));
                }
                self.forget(uid);
                // A second failover may have returned the system while it was being removed.
                if may_be_back {
                    self.put_again(uid);
                }
            }
        }
    }

    pub(super) fn perform_step(&mut self, uid: Uid, step: Step, attempt: u32) {
        if step == Step::TakeLease {
            self.begin_leasing(uid);
            self.claim(uid);
        }
        if step == Step::Quit {
            self.note_power_cut(uid);
        }
        let shutdown = (step == Step::Powerdown).then(|| self.shutdown_action(uid));
        if shutdown == Some(Action::CancelCopy) {
            self.cancel_copies(uid);
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let parts = (step == Step::SpawnQemu).then(|| entry.gathered.take()).flatten();
        let system = Subject {
            is_held: entry.is_run_held,
            disk_generation: entry.runtime.disk_generation.unwrap_or_default(),
            uid,
            name: entry.name.clone(),
            // The spec of a run does not change while it starts.
            spec: entry.run().clone(),
            made: entry.made.clone(),
            memory: self.store.memory(uid),
            reverts: entry.reverts.clone(),
            replicas: crate::guest::replicas::to_check(&entry.replicas, entry.guest.was_running),
            verdict: self.verdict.clone(),
        };
        let ended = CancellationToken::new();
        // This step has no time limit. It ends with the wait, so a start that lacks its image or its lease holds up no other.
        let queued = (step == Step::TakeLease).then(|| {
            entry.work.start_turn = Some(ended.clone().drop_guard());
            self.starts.clone().wait(entry.job().cloned(), entry.leased.then(|| entry.lease.subscribe()))
        });
        entry.work.is_step_automatic = entry.work.requester().is_empty();
        let act = StepContext {
            purpose: Purpose::Run,
            context: self.context.clone(),
            client: self.client.clone(),
            node: self.context.node(),
            state: self.context.paths.state.clone(),
            system,
            additions: acp_core_system::additions::Additions::default(),
            parts,
            lease: entry.leased.then(|| entry.lease.subscribe()),
            by: entry.work.requester().to_owned(),
            is_awaited: entry.job().is_some(),
            job: entry.job().cloned(),
            vmm_ended: self.has_ended(&unit_name(VMM, uid)),
        };
        let inbox = self.inbox.clone();
        tracing::debug!(system = %act.system.name, ?step, attempt, "step begun");
        self.context.spawn("step", async move {
            let mut result = match shutdown {
                Some(Action::Signal) | None => act.perform(step).await,
                Some(Action::Resume) => act.resume_for_shutdown().await,
                Some(Action::Wait | Action::CancelCopy) => Ok(Outcome::SignalDelayed),
            };
            let mut turn = None;
            if let Some(queued) = queued.filter(|_| result.is_ok()) {
                turn = ended.run_until_cancelled(queued).await;
                if turn.is_none() {
                    result = Err(Failure::new(Code::Cancelled, "the start was cancelled"));
                }
            }
            // The owner task may have ended.
            drop(inbox.send(Message::Done { uid, step, attempt, result }).await);
            if let Some(turn) = turn {
                turn.keep_until(ended).await;
            }
        });
    }

    pub(super) fn done(&mut self, uid: Uid, step: Step, attempt: u32, result: Result<Outcome, Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if !entry.system.awaits(step, attempt) {
            return;
        }
        // An automatic start has checks that a requested one skips. A request that has arrived meanwhile must not fail by them.
        let was_requested_late = entry.work.is_step_automatic && !entry.work.requester().is_empty();
        if step == Step::OpenVolumes && result.is_err() && was_requested_late {
            return self.perform_step(uid, step, attempt);
        }
        if matches!(result, Ok(Outcome::Resumed)) {
            self.set_pause_reason(uid, None);
            return self.perform_step(uid, step, attempt);
        }
        if matches!(result, Ok(Outcome::SignalDelayed)) {
            self.drive(uid, Input::SignalDelayed);
        }
        if let Ok(Outcome::Accelerator(accelerator)) = result
            && self.preempts_for(uid, attempt, accelerator)
        {
            return;
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if let Err(failure) = &result {
            tracing::info!(system = %entry.name, ?step, reason = %failure, "step failed");
        }
        let mut unit = None;
        let result = match result {
            Err(failure) => Err(failure),
            Ok(Outcome::Nothing | Outcome::Resumed | Outcome::SignalDelayed) => Ok(()),
            Ok(Outcome::Disks(disks)) => {
                entry.gathered.disks = Some(disks);
                Ok(())
            }
            Ok(Outcome::Nics(nics)) => {
                entry.gathered.nics = Some(nics);
                Ok(())
            }
            Ok(Outcome::Spawned(spawned)) => {
                unit = Some(spawned);
                Ok(())
            }
            Ok(Outcome::Accelerator(accelerator)) => self.check_limits(uid, accelerator),
        };
        if step == Step::RemoveUnits && result.is_ok() {
            self.units_removed(uid);
        }
        let spawned = unit.map(|unit| self.unit_spawned(uid, unit)).is_some();
        self.drive(uid, Input::Done { step, attempt, result });
        if spawned {
            self.feed_units(uid);
        }
    }

    /// Checks whether the host has the necessary packages and enough memory, and reserves the memory.
    fn check_limits(&mut self, uid: Uid, accelerator: Accelerator) -> Result<(), Failure> {
        if let Some(reason) =
            self.entries.get(&uid).and_then(|entry| crate::guest::firmware::missing_package(entry.run()))
        {
            return Err(Failure::precondition(format!("node {} {reason}", self.context.node())));
        }
        self.has_room_for(uid, accelerator)?;
        self.choose_machine(uid)?;
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.limit = Some(limits::reservation(entry.run(), accelerator));
            entry.accelerator = Some(accelerator);
            entry.guest.used = acp_base::ByteSize(0);
            entry.gathered.accelerator = Some(accelerator);
            entry.system.allow_delays_of(entry.started.as_ref().unwrap_or(&entry.spec));
        }
        Ok(())
    }

    /// Checks the CPU model and the machine type. If the spec sets no machine type, selects the newest one that this
    /// QEMU supports, and records it for later starts.
    fn choose_machine(&mut self, uid: Uid) -> Result<(), Failure> {
        let Some(verdict) = self.verdict.borrow().clone() else { return Ok(()) };
        let Some(entry) = self.entries.get_mut(&uid).filter(|entry| !entry.spec.is_container()) else { return Ok(()) };
        let (name, Some(run)) = (&entry.name, &mut entry.started) else { return Ok(()) };
        if let Some(obstacle) = fit(run, &verdict.describe(NodeStatus::default()), Way::Boot).first() {
            return Err(Failure::precondition(format!(
                "node {} {}",
                self.context.node(),
                obstacle.with_remedy(name.as_str())
            )));
        } else if run.vm.machine.is_some() {
            return Ok(());
        }
        run.vm.machine = verdict.machines.map(|[_oldest, newest]| newest);
        self.save_now(uid);
        Ok(())
    }

    /// Returns the accelerator for a system on a host with this accelerator.
    pub(super) fn accelerator_of(&self, uid: Uid, decided: Accelerator) -> Accelerator {
        let is_container = self.entries.get(&uid).is_some_and(|entry| entry.spec.is_container());
        if is_container { Accelerator::Native } else { decided }
    }

    /// Checks that the host has the memory and the reserved processor time for a system.
    pub(super) fn has_room_for(&self, uid: Uid, decided: Accelerator) -> Result<(), Failure> {
        let Some(entry) = self.entries.get(&uid) else { return Ok(()) };
        let memory = self.check_memory(entry, decided)?;
        let room = memory.map_err(|shortage| Failure::new(Code::ResourceExhausted, shortage.to_string()));
        room.and_then(|()| self.huge_pages(Some(uid)).check(entry.run().huge_memory()))
            .and_then(|()| self.can_reserve_cpu(uid, entry.spec.cpu_reserve()))
            .map_err(|failure| failure.context(format!("system {}", entry.name)))
    }

    /// Returns whether the host lacks memory for a system, or fails if the free memory is unknown.
    pub(super) fn check_memory(&self, entry: &Entry, decided: Accelerator) -> Result<Result<(), Shortage>, Failure> {
        let accelerator = self.accelerator_of(entry.uid, decided);
        Ok(limits::check(entry.run(), accelerator, self.host_memory()?, &self.promises(Some(entry.uid))))
    }

    /// Checks that the host has the memory in the spec of a system that already runs.
    pub(super) fn has_room_to_grow(&self, entry: &Entry, accelerator: Accelerator) -> Result<(), Failure> {
        if entry.run().vm.hugepages {
            let added = entry.spec.memory_bytes.0.saturating_sub(entry.run().memory_bytes.0);
            return self.huge_pages(None).check(acp_base::ByteSize(added));
        }
        let mut host = self.host_memory()?;
        host.available.0 += entry.guest.used.0;
        let room = limits::check(&entry.grown_run(), accelerator, host, &self.promises(Some(entry.uid)));
        room.map_err(|shortage| Failure::new(Code::ResourceExhausted, shortage.to_string()))
    }

    pub(super) fn host_memory(&self) -> Result<HostMemory, Failure> {
        let sample = host::HostSample::take()
            .map_err(|error| Failure::unavailable(format!("cannot read the host's free memory: {error}")))?;
        Ok(self.memory_of(&sample))
    }

    /// Applies the reserve and the overcommitment of this node to a measurement.
    pub(super) fn memory_of(&self, sample: &host::HostSample) -> HostMemory {
        let node = self.context.node_uid().and_then(|uid| self.objects.get(uid)?.spec_as::<NodeSpec>().ok());
        sample.memory(
            self.config.host_reserve_bytes,
            node.and_then(|node| node.overcommit_percent).map_or(100, |percent| percent.get()),
        )
    }

    /// Returns the huge pages of the host, with those of all other systems.
    pub(super) fn huge_pages(&self, except: Option<Uid>) -> HugePages {
        let others = self.entries.values().filter(|entry| Some(entry.uid) != except && entry.limit.is_some());
        let coming = self
            .arrivals
            .huge_memory()
            .into_iter()
            .filter(|(uid, _)| Some(*uid) != except && !self.entries.contains_key(uid));
        let all = others.map(|entry| entry.run().huge_memory()).chain(coming.map(|(_uid, memory)| memory));
        host::huge_pages(acp_base::ByteSize(all.map(|memory| memory.0).sum()))
    }

    /// Lists the memory reserved for all other systems, including guests that are being migrated to this node.
    pub(super) fn promises(&self, except: Option<Uid>) -> Vec<MemoryReservation> {
        let others = self.entries.values().filter(|entry| Some(entry.uid) != except);
        let others = others.filter_map(|entry| Some(MemoryReservation { limit: entry.limit?, used: entry.guest.used }));
        let accelerator = self.verdict.borrow().as_ref().map_or(Accelerator::Tcg, |verdict| verdict.accelerator);
        let coming = self.arrivals.memory().into_iter().filter(|(uid, _memory)| !self.entries.contains_key(uid));
        let coming = coming.map(|(_uid, memory)| limits::with_overhead(memory, accelerator));
        others.chain(coming.map(|limit| MemoryReservation { limit, used: acp_base::ByteSize(0) })).collect()
    }

    /// Begins to watch a machine as soon as its monitor runs. After a migration, it begins only when the guest has been
    /// resumed; otherwise the system would be reported as starting or paused.
    pub(super) fn watch_if_due(&mut self, uid: Uid) {
        let is_there = self.units.as_ref().is_some_and(|units| units.contains_key(&unit_name(VMM, uid)));
        let (client, port) = (self.client.clone(), self.port.clone());
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if !entry.watch_when_spawned || !is_there || entry.is_active(Work::Come) {
            return;
        }
        entry.forget_machine();
        let watch = entry.watches;
        let handle = self.context.spawn("machine watch", observe::machine(client, port, uid, watch));
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.watch = Some(handle);
        }
    }

    /// Adds a job and listens for its cancellation.
    pub(super) fn add_task(&mut self, uid: Uid, mut task: TaskJob) {
        task.listener = task.task.cancellable().then(|| {
            let (inbox, listened) = (self.inbox.clone(), task.job.clone());
            self.context.spawn("job cancellation", async move {
                listened.cancelled().await;
                // The owner task may have ended.
                drop(inbox.send(Message::CancelJob { uid, job: listened.id() }).await);
            })
        });
        match self.entries.get_mut(&uid) {
            Some(entry) => entry.work.tasks.push(task),
            None => task.job.finish(Err(Failure::not_found("the system was deleted"))),
        }
    }

    pub(super) fn cancel_job(&mut self, uid: Uid, job: Uid) {
        if self.entries.get(&uid).and_then(Entry::job).is_some_and(|at_work| at_work.id() == job) {
            self.drive(uid, Input::Cancel);
        }
    }

    /// Forgets a system that is no longer on this node, and deletes the output of its units.
    pub(super) fn forget(&mut self, uid: Uid) {
        let Some(mut entry) = self.entries.remove(&uid) else { return };
        tracing::info!(system = %entry.name, "system forgotten");
        // The output of a container is deleted together with its disks, when a user deletes the container.
        let templates: &[&str] = match entry.spec.is_container() {
            true => &[VMM],
            false if entry.run().has_tpm() => &[QEMU, VMM, crate::names::TPM],
            false => &[QEMU, VMM],
        };
        let client = self.client.clone();
        self.context.spawn("logs of a system", async move { delete_output(&client, uid, templates).await });
        self.leases.renewal.release(uid);
        entry.forget_machine();
        if let Err(error) = self.store.remove(uid) {
            tracing::warn!(system = %entry.name, %error, "cannot delete the record of a system");
        }
        self.reporter.remove(acp_wire_model::Kind::System, uid);
        entry.leftover.finish_job();
        for task in entry.work.tasks {
            task.job.finish(Err(Failure::not_found("the system was deleted")));
        }
        for waiting in entry.work.waiting {
            waiting.refuse(Failure::not_found(format!("system {} is no longer on this node", entry.name)));
        }
    }
}

fn save(store: &crate::persist::Store, entry: &mut Entry, effects: &[Effect], is_other: bool) -> Result<(), Failure> {
    if !is_other && !effects.iter().any(|effect| matches!(effect, Effect::Save(_))) {
        return Ok(());
    }
    store.save(&entry.record(&entry.system))?;
    entry.unsaved = None;
    Ok(())
}

/// Finishes the job and writes an entry to the audit log. A deletion is in the log anyway.
fn finish(entry: &mut Entry, notes: &AuditQueue, task: Task, result: Result<(), Failure>) {
    if task.same(Task::Start)
        && result.is_ok()
        && let Some(began) = entry.work.start_began.take()
    {
        metrics::started(began.elapsed());
    }
    if task == Task::Delete {
        entry.purge.problem = result.as_ref().err().map(|failure| failure.message.clone());
    }
    let text = match (task, &result) {
        (Task::Delete, _) => None,
        (_, Err(failure)) => Some(format!("not {}: {}", done(task), failure.message)),
        (_, Ok(())) => Some(done(task).to_owned()),
    };
    if let Some((by, text)) = entry.finish(task, result).zip(text) {
        notes.tell(entry.uid, &by, &text);
    }
}

const fn done(task: Task) -> &'static str {
    match task {
        Task::Start => "started",
        Task::Stop => "stopped",
        Task::Shutdown { again: false, .. } => "shut down",
        Task::Shutdown { again: true, .. } => "restarted",
        Task::Delete => "deleted",
    }
}
