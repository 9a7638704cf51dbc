//! Migrations in the owner task: begins them on the source, and takes over the systems on the target.
//!
//! **Invariant**: while a system is migrated, its state machine is suspended. It gets no input and performs no steps.
//! If the system stays, the state machine is created again from the record, as after a restart of this service.

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{Input, Origin, System, limits, migration_source::End, work::Work};
use acp_io_jobs::InterruptedJob;
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::{
    Kind,
    deletion::VolumeRecord,
    job::SYSTEM_MOVE,
    system::{PauseLimit, PowerIntent, SystemSpec, SystemState},
};
use serde_json::json;
use tokio::sync::oneshot;

use super::{Message, Owner, floating, work::Cancel};
use crate::{
    guest::subject::Subject,
    operations::{
        migration_source::{MigrationPlan, OutgoingMigration},
        migration_stream::REMOVING,
    },
    persist::{OutgoingRecord, Record},
    port::{Change, LeaseWatch},
    service::entry::Entry,
};

/// Maximum number of concurrent migrations from this node: they share the network with all other traffic between the
/// nodes.
const DEPARTURES_MAX: usize = 2;

impl Owner {
    /// Begins a migration that was admitted. `by` is the user who requested it, and the reason.
    pub(super) fn depart(
        &mut self,
        uid: Uid,
        to: Name,
        (by, reason): (String, String),
        pause_max_ms: Option<PauseLimit>,
    ) -> Result<StartedJob, Failure> {
        let entry = self.entries.get(&uid).ok_or_else(|| Failure::internal("the system was deleted meanwhile"))?;
        let here = self.context.node_uid().map(|uid| uid.to_string());
        if to == self.context.node() || here.as_deref() == Some(to.as_str()) {
            return Ok(StartedJob::default());
        }
        let (name, journey, obstacles) = (&entry.name, self.migration_plan(entry, to.clone()), self.obstacles(entry));
        if !obstacles.is_empty() {
            return Err(Failure::precondition(format!(
                "system {name} cannot be migrated to {to}: {}",
                obstacles.join("; ")
            )));
        }
        if self.entries.values().filter(|entry| entry.is_active(Work::Leave)).count() >= DEPARTURES_MAX {
            let text = format!("{DEPARTURES_MAX} systems are already leaving this node: wait for one of them");
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        let leaves = OutgoingRecord {
            to,
            version: journey.version,
            by,
            reason,
            offered: None,
            attached: journey.attached_volumes().collect(),
        };
        let job = self.jobs.begin(SYSTEM_MOVE, Kind::System, name.as_str(), json!(uid), true)?;
        if let Err(failure) = self.persist_change(uid, Change::Leaves(leaves.clone())) {
            job.finish(Err(failure.clone()));
            return Err(failure);
        }
        let started = StartedJob::new(job.id());
        let departure = OutgoingMigration::new(journey.with_pause_max(pause_max_ms), job, leaves, self.port.clone());
        self.rest(uid, departure, OutgoingMigration::perform);
        Ok(started)
    }

    /// Returns the data and the obstacles of a migration. Other operations that end within moments are not obstacles.
    pub(super) fn plan_move(&self, name: &Name, to: Name) -> Result<(MigrationPlan, Vec<String>), Failure> {
        let entry = self.find(name).ok_or_else(|| self.unknown(name))?;
        entry.check_work(Work::Leave)?;
        Ok((self.migration_plan(entry, to), self.obstacles(entry)))
    }

    /// Lists all obstacles that this node knows. The disks of a pinned system are copied, which a shared pool rules out.
    fn obstacles(&self, entry: &Entry) -> Vec<String> {
        let shared = entry.spec.disks.0.iter().filter(|_disk| !entry.spec.floating).find_map(|(disk, spec)| {
            let pool = self.objects.get(spec.place()?.0.as_str().parse().ok()?).filter(|pool| pool.spec["shared"] == true)?;
            Some(format!(
                "it is pinned, and disk {disk} is in the shared pool {}: run `acpctl system set {name} --floating`, or move \
                 the disk to a local pool with `acpctl system move-disk {name} {disk} POOL`",
                pool.name,
                name = entry.name
            ))
        });
        let attached = entry
            .spec
            .disks
            .0
            .values()
            .filter(|disk| !entry.spec.floating && !disk.is_own())
            .filter_map(|disk| disk.place());
        let protected = attached.filter_map(|(pool, volume)| {
            let pool = self.objects.get(pool.as_str().parse().ok()?)?;
            let is_it =
                |record: &&VolumeRecord| record.volume.name == *volume && record.volume.node == self.context.node_uid();
            let name = pool.runtime.volumes.iter().find(is_it).map(|_record| format!("{}/{volume}", pool.name))?;
            Some(format!(
                "volume {name} is protected, and would be deleted on this node: acpctl unprotect volume/{name}"
            ))
        });
        obstacles(entry).into_iter().chain(shared).chain(protected).collect()
    }

    fn migration_plan(&self, entry: &Entry, to: Name) -> MigrationPlan {
        let system = Subject {
            is_held: entry.is_run_held,
            disk_generation: entry.runtime.disk_generation.unwrap_or_default(),
            uid: entry.uid,
            name: entry.name.clone(),
            spec: entry.spec.clone(),
            made: entry.made.clone(),
            memory: self.store.memory(entry.uid),
            reverts: entry.reverts.clone(),
            replicas: entry.replicas.clone(),
            verdict: self.verdict.clone(),
        };
        let is_running = entry.system.durable().is_on();
        MigrationPlan {
            context: self.context.clone(),
            system,
            version: entry.version,
            observed_generation: entry.power.observed,
            is_running,
            to,
            target: None,
            used_memory: entry.guest.used,
            pause_max: None,
        }
    }

    /// Suspends the state machine of a system and runs its migration.
    fn rest<F>(&mut self, uid: Uid, departure: OutgoingMigration, go: impl FnOnce(OutgoingMigration) -> F)
    where
        F: Future<Output = End> + Send + 'static,
    {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.begin_work(Work::Leave, true, Cancel::Job(departure.job.clone()));
        let (inbox, end) = (self.inbox.clone(), go(departure));
        self.context.spawn("departure of a system", async move {
            // The owner task may have ended.
            drop(inbox.send(Message::Moved { uid, end: end.await }).await);
        });
        self.publish_system(uid);
    }

    /// Continues the migrations that a restart of the service has interrupted. The records contain their state, and
    /// `interrupted` contains their jobs.
    pub(crate) fn resume_departures(&mut self, interrupted: Vec<InterruptedJob>) -> Result<(), Failure> {
        let of =
            |uid: Uid| move |(_job, detail): &InterruptedJob| serde_json::from_value(detail.clone()).ok() == Some(uid);
        let mut jobs = interrupted;
        let leaving = self.entries.values().filter_map(|entry| Some((entry.uid, entry.leaves.clone()?)));
        for (uid, leaves) in leaving.collect::<Vec<_>>() {
            let Some(entry) = self.entries.get(&uid) else { continue };
            let job = match jobs.iter().position(of(uid)) {
                Some(at) => jobs.swap_remove(at).0,
                None => self.jobs.begin(SYSTEM_MOVE, Kind::System, entry.name.as_str(), json!(uid), false)?,
            };
            let journey = MigrationPlan { version: leaves.version, ..self.migration_plan(entry, leaves.to.clone()) };
            let departure = OutgoingMigration::new(journey, job, leaves, self.port.clone());
            self.rest(uid, departure, OutgoingMigration::resume);
            // The state machine is suspended, but the guest still needs its lease.
            self.claim(uid);
        }
        for (job, detail) in jobs {
            let entry = serde_json::from_value(detail).ok().and_then(|uid: Uid| self.entries.get(&uid));
            // Forgetting the system is the last step of a migration, so without an entry the migration was successful.
            job.finish(entry.map_or(Ok(()), |entry| {
                let text =
                    format!("the hypervisor was restarted meanwhile: try again; {} is still on this node", entry.name);
                Err(Failure::unavailable(text))
            }));
        }
        Ok(())
    }

    pub(super) fn moved(&mut self, uid: Uid, end: End) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let Some(job) = entry.suspending_job().cloned() else { return };
        entry.end_work(Work::Leave);
        match end {
            End::Gone => {
                self.forget(uid);
                job.finish(Ok(()));
            }
            End::Returned(failure) => {
                tracing::warn!(system = %entry.name, "the log has returned a system to this node after it ran elsewhere; booting from its disks");
                self.forget(uid);
                job.finish(Err(failure));
                self.put_again(uid);
            }
            End::Stays(failure) => {
                tracing::warn!(system = %entry.name, %failure, "a migration failed");
                entry.leaves = None;
                self.save_now(uid);
                // A waiting stop or deletion needs a job of its own.
                job.finish(Err(failure));
                self.resume_state_machine(uid);
                self.usb_changed();
            }
        }
    }

    /// Creates the state machine of a system again after it was suspended.
    pub(super) fn resume_state_machine(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.forget_machine();
        let durable = entry.system.durable().clone();
        let origin = Origin { durable, task: None, same_boot: self.same_boot };
        entry.system = System::new(entry.name.clone(), uid, origin);
        if self.objects.is_whole() && self.objects.get(uid).is_none() {
            self.drive(uid, Input::SpecGone);
            // Changes of the declaration were ignored meanwhile.
            self.end_if_elsewhere(uid);
        }
        self.feed_units(uid);
        self.make_disks(uid);
        self.begin_waiting(uid);
    }

    /// Cancels all migrations and moves of disks because the node is shutting down.
    pub(super) fn stop_departures(&self) {
        for job in self.entries.values().filter_map(|entry| entry.suspending_job()) {
            if let Err(failure) = job.cancel() {
                tracing::debug!(%failure, "cannot cancel a migration while the node is shutting down");
            }
        }
    }

    /// Explains why this node has no room for an incoming system; `None` if it has. For a live migration, `needs`
    /// is the spec of its guest.
    pub(super) fn lacks_room(&self, uid: Uid, needs: Option<&SystemSpec>) -> Option<String> {
        if let Some(entry) = self.entries.get(&uid) {
            return Some(format!("{REMOVING} of {} is still being removed", entry.name));
        }
        let accelerator = self.verdict.borrow().as_ref()?.accelerator;
        let host = match self.host_memory() {
            Ok(host) => host,
            Err(failure) => return Some(failure.message),
        };
        let spec = needs?;
        if let Err(failure) = self.huge_pages(Some(uid)).check(spec.huge_memory()) {
            return Some(failure.message);
        }
        match limits::check(spec, accelerator, host, &self.promises(None)) {
            Ok(()) => self.can_reserve_cpu(uid, spec.cpu_reserve()).err().map(|failure| failure.message),
            Err(shortage) => Some(shortage.to_string()),
        }
    }

    /// Takes over a system that the log has given to this node, after all its data has arrived, and updates its record.
    pub(super) fn arrived(&mut self, record: Record, reply: oneshot::Sender<Option<LeaseWatch>>) {
        let uid = record.uid;
        if !self.entries.contains_key(&uid) {
            let leased = record.spec.floating && record.power == PowerIntent::On;
            let made = if record.spec.floating { floating::made(&record.runtime) } else { record.made };
            self.add(Record { made, leased, ..record }, None);
        }
        self.put_again(uid);
        let entry = self.entries.get(&uid).filter(|entry| entry.leased);
        if reply.send(entry.map(|entry| entry.lease.subscribe())).is_err() {
            tracing::debug!(%uid, "the task of an incoming migration has ended");
        }
    }

    /// Ends an incoming migration: the system runs here, or the received data was deleted.
    pub(super) fn settled(&mut self, uid: Uid) {
        match self.entries.get_mut(&uid).map(|entry| entry.comes.take()) {
            Some(None) => {}
            Some(Some(_)) => self.save_now(uid),
            None => {
                if let Err(error) = self.store.remove(uid) {
                    tracing::warn!(system = %uid, %error, "cannot delete the record of a failed incoming migration");
                }
            }
        }
        self.arrivals.forget(uid);
        // The log may have given the system to this node without the received data.
        self.put_again(uid);
        self.ended(uid, Work::Come);
        self.watch_if_due(uid);
    }

    /// Applies the declaration of a system, which was ignored during its migration.
    pub(super) fn put_again(&mut self, uid: Uid) {
        if let Some(object) = self.objects.get(uid).cloned() {
            self.put(&object);
        }
    }
}

/// Lists the obstacles of a migration that depend only on the system, each as a sentence.
fn obstacles(entry: &Entry) -> Vec<String> {
    let name = &entry.name;
    let state = entry.report.as_ref().map(|report| report.state);
    let has_guest = matches!(state, Some(SystemState::Running | SystemState::Paused));
    let spec =
        SystemSpec { floating: entry.spec.floating, ..if has_guest { entry.run() } else { &entry.spec }.clone() };
    let mut obstacles = acp_core_placement::departure_obstacles(name.as_str(), &spec, has_guest);
    if entry.spec.is_container() && !obstacles.is_empty() {
        return obstacles;
    }
    if entry.spec.is_restoring() {
        obstacles.push(format!("{name} is still being restored: wait until that is done"));
    }
    if let Some(disk) = entry.disk_with_leftover() {
        obstacles.push(format!("the move of disk {disk} is still being cleaned up; see: acpctl system show {name}"));
    }
    if entry.disks.have_problem() {
        obstacles.push(format!("{name} does not have all of its disks: {}", entry.disks.problem()));
    }
    if state == Some(SystemState::Running) && !entry.pending().is_empty() {
        let pending = entry.pending().join(", ");
        obstacles.push(format!("{name} has pending changes ({pending}): restart it first"));
    }
    obstacles
}
