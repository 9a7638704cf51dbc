//! Driver of an incoming migration: performs the actions of [`acp_core_system::migration_target::MigrationTarget`].

use std::{pin::pin, time::Duration};

use acp_base::{Code, Failure};
use acp_core_system::{
    Step, migrate,
    migration_target::{self, Action, Input},
};
use acp_io_failpoint::point;
use acp_io_rpc::{ServiceClient, persistently};
use acp_wire_api::{
    Empty,
    framework::{ReadLog, ReadLogRequest},
    vmm::{Apply, ApplyRequest, Resume},
};
use acp_wire_model::system::PowerIntent;
use futures_util::future::{join, pending, try_join};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    IncomingMigrations, RETRY_PAUSE,
    incoming::{Calls, IncomingMigration, KeepCall, Reply, missing, slots},
    spec_change::run_of,
};
use crate::{
    guest::{
        disks,
        effects::{Purpose, StepContext},
        lease,
    },
    names::{QEMU, VMM, unit_name},
    operations::migration_stream::{HANDOVER_MAX, location},
    persist::{IncomingRecord, Progress, Record},
    port::{Change, LeaseWatch, Request},
};

/// Time limit for loading the last part of a guest's memory after the source has sent it.
const LOAD_MAX: Duration = Duration::from_secs(30);

/// Maximum time to retry resuming a guest that belongs to this node. After that, a pinned guest stays paused until an
/// operator resumes it. A floating one ends like all others without a lease, and boots when it has one.
const RESUME_MAX: Duration = Duration::from_secs(60);

/// Number of log lines that are kept to explain why a QEMU has ended.
const LAST_WORDS: u32 = 4;

impl IncomingMigrations {
    /// Continues a migration after a restart of this service. The source has lost its call and starts again.
    pub(super) async fn recover(&self, arrival: &IncomingMigration, calls: Calls) {
        let here = persistently(RETRY_PAUSE, "the id of this node", || self.here()).await;
        let comes = arrival.record().comes;
        let is_whole = comes.is_some_and(|comes| comes.progress != Progress::Partial);
        let version = comes.map_or(0, |comes| comes.version);
        let (machine, first) = migration_target::MigrationTarget::resume(here, version, is_whole);
        self.drive(arrival, (machine, first), calls, None).await;
    }

    /// Performs the actions of the state machine, one at a time. `asked` is the caller that waits for the first one.
    pub(super) async fn drive(
        &self,
        arrival: &IncomingMigration,
        (mut machine, first): (migration_target::MigrationTarget, Action),
        mut calls: Calls,
        mut asked: Option<Reply>,
    ) {
        let (mut action, mut is_repeated, mut is_released) = (Some(first), false, false);
        while action != Some(Action::End) {
            let mut work = pin!(async move {
                if is_repeated {
                    tokio::select! {
                        () = arrival.told.notified() => {}
                        () = sleep(RETRY_PAUSE) => {}
                    }
                }
                match action {
                    Some(action) => self.perform(arrival, action).await,
                    None => pending().await,
                }
            });
            let next = loop {
                let next = tokio::select! {
                    input = &mut work => {
                        answer(&mut asked, action, &input);
                        break machine.step(input);
                    }
                    Some(KeepCall { version, reply }) = calls.keep.recv() => {
                        let next = machine.step(Input::KeepAsked { version });
                        // If the request is refused, the reply channel is dropped, and the caller notices that.
                        asked = next.map(|_action| reply).or(asked);
                        next
                    }
                    () = calls.released.cancelled(), if !is_released => {
                        is_released = true;
                        machine.step(Input::Released)
                    }
                };
                // Without a next action, the current one continues.
                if next.is_some() {
                    break next;
                }
            };
            is_repeated = next == action;
            action = next;
        }
        self.settle(arrival).await;
    }

    /// Tells the owner task that the migration is over. If the service is ending, the migration resumes with its last
    /// action after the restart.
    pub(super) async fn settle(&self, arrival: &IncomingMigration) {
        drop(self.shared.owner.send(Request::Settled { uid: arrival.uid }).await);
    }

    async fn perform(&self, arrival: &IncomingMigration, action: Action) -> Input {
        let done = match action {
            Action::MakeRoom => self.make_room(arrival).await,
            Action::Load => self.load(arrival).await,
            Action::Keep { version } => self.write_whole(arrival, version).await,
            Action::Locate => return self.locate(arrival).await,
            Action::TakeOver => self.take_over(arrival).await,
            Action::TakeDisks => self.take_disks(arrival).await,
            Action::RemoveUnits => self.release(arrival).await,
            Action::RemoveAll => self.discard(arrival).await,
            Action::End => Ok(()),
        };
        if let Err(failure) = &done {
            tracing::warn!(system = %arrival.record().name, ?action, %failure, "a step of an incoming migration failed");
        }
        Input::Done(done)
    }

    async fn make_room(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let record = arrival.known()?;
        let missing = missing(&record.spec, &arrival.disks);
        let (made, result) = disks::make(&self.shared.context.client, None, &missing).await;
        disks::note(&mut arrival.record().made, made);
        result?;
        point("hypervisor.receive.volumes-made")?;
        let takes_frozen = *arrival.takes_frozen.lock().await;
        let purpose = if record.power == PowerIntent::On && !takes_frozen { Purpose::Receive } else { Purpose::Copy };
        self.begin_machine(arrival, &record, purpose).await?;
        Ok(point("hypervisor.receive.ready")?)
    }

    /// Starts the QEMU that receives the data.
    pub(super) async fn begin_machine(
        &self,
        arrival: &IncomingMigration,
        record: &Record,
        purpose: Purpose,
    ) -> Result<(), Failure> {
        StepContext::spawn_for_migration(
            &self.shared.context,
            &self.aside(record),
            purpose,
            arrival.disks.additions.clone(),
            &arrival.disks.sizes,
        )
        .await?;
        if purpose == Purpose::Receive {
            disks::limit(&self.vmm(arrival), &record.spec).await?;
        }
        let listener = crate::guest::effects::disk_server::listen(&self.socket(arrival.uid))?;
        let steps = migrate::open_disks(&slots(&record.spec));
        self.vmm(arrival).call_fds::<Apply>(ApplyRequest { steps }, vec![listener]).await?;
        Ok(())
    }

    /// Records that all data has arrived. After that, the source may ask the log to give the system to this node.
    async fn write_whole(&self, arrival: &IncomingMigration, version: u64) -> Result<(), Failure> {
        let record = {
            let mut record = arrival.record();
            record.comes = Some(IncomingRecord { version, progress: Progress::Whole });
            record.clone()
        };
        self.shared.owner.persist(arrival.uid, Change::Comes(Box::new(record))).await?;
        Ok(point("hypervisor.receive.whole")?)
    }

    /// Waits until the guest is loaded, and closes the disks for writes from the source.
    async fn load(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let record = arrival.known()?;
        let close = async {
            // The source has finished all copy jobs before it sends this request.
            self.vmm(arrival).call::<Apply>(ApplyRequest { steps: migrate::close_disks() }).await.map(drop)
        };
        if record.power == PowerIntent::On {
            try_join(self.wait_until_loaded(arrival), close).await?;
        } else {
            close.await?;
            let copier = StepContext::aside(&self.shared.context, &self.aside(&record), Purpose::Copy);
            copier.perform(Step::RemoveUnits).await?;
        }
        Ok(point("hypervisor.receive.loaded")?)
    }

    async fn wait_until_loaded(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let loaded =
            self.vmm(arrival).deadline(LOAD_MAX).call::<Apply>(ApplyRequest { steps: migrate::loaded() }).await;
        loaded.map(drop).map_err(|failure| failure.context("the target cannot load its guest"))
    }

    /// Asks the log which node has the system. The local replica is sufficient to confirm that this migration has given
    /// the system to this node. Any other answer leads to deleting data, so it needs a quorum.
    async fn locate(&self, arrival: &IncomingMigration) -> Input {
        let version = arrival.record().comes.map_or(0, |comes| comes.version);
        let answer = match join(self.look(arrival.uid, None), self.here()).await {
            (Ok(near), _) if near.object.version <= version => {
                return Input::Done(Err(Failure::unavailable("the log does not contain the node of the system yet")));
            }
            (Ok(near), Ok(here)) if near.node == Some(here) && near.moved_at_version == version => Ok(near),
            (Err(failure), _) if failure.code != Code::NotFound => Err(failure),
            _ => self.get(arrival.uid, None, true).await,
        };
        let object = answer.as_ref().ok().map(|reply| reply.object.clone());
        let location = location(answer);
        *arrival.declared() = object;
        location.map_or_else(|failure| Input::Done(Err(failure)), Input::Located)
    }

    /// Boots the system from its disks: it has run on another node since its memory was sent.
    async fn take_disks(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        self.remove(arrival, Step::RemoveUnits).await?;
        arrival.record().power = PowerIntent::Off;
        self.take_over(arrival).await
    }

    /// Hands the system over to the owner task and resumes its guest. A guest that needs a lease is resumed as soon as
    /// the owner task has the lease.
    async fn take_over(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        point("hypervisor.receive.given")?;
        let mut record = arrival.record().clone();
        let attached: Vec<String> =
            record.spec.disks.0.values().filter(|disk| !disk.is_own()).filter_map(disks::key).collect();
        let (has_floated, is_running) = (record.spec.floating, record.power == PowerIntent::On);
        if let Some(object) = arrival.declared().as_ref()
            && let Ok(spec) = object.spec_as()
        {
            record.started = is_running.then(|| run_of(&record.spec, &spec));
            (record.spec, record.runtime) = (spec, object.runtime.clone());
        }
        // Attached volumes still outlive the system.
        record.made.retain(|volume, _size| !attached.contains(volume));
        record.comes = record.comes.map(|comes| IncomingRecord { progress: Progress::Taken, ..comes });
        tracing::info!(system = %record.name, "a system was migrated to this node");
        let is_leased = has_floated || record.spec.floating;
        let taken = async {
            let (reply, is_taken) = oneshot::channel();
            self.shared.owner.send(Request::Arrived { record: Box::new(record), reply }).await.ok()?;
            is_taken.await.ok()
        };
        let go_on = async {
            if is_running && !is_leased {
                return self.resume_guest(arrival, None).await;
            }
            Ok(())
        };
        let (goes_on, taken) = join(go_on, taken).await;
        goes_on?;
        // After a restart, the migration continues from its record.
        let lease = taken.ok_or_else(|| Failure::unavailable("the hypervisor is ending"))?;
        if is_running && is_leased {
            self.resume_guest(arrival, lease).await?;
        }
        Ok(())
    }

    /// Resumes a guest. Fails only if it has run on another node since its memory was sent.
    async fn resume_guest(&self, arrival: &IncomingMigration, mut lease: Option<LeaseWatch>) -> Result<(), Failure> {
        let (begun, limit) =
            (Instant::now(), if arrival.record().spec.wants_mirror() { HANDOVER_MAX } else { RESUME_MAX });
        loop {
            match self.resume_guest_if_newest(arrival, lease.as_mut()).await {
                Ok(true) => break,
                Ok(false) => return Err(Failure::precondition("it ran elsewhere while it was waiting for its lease")),
                // The guest has ended, and its next start waits for this migration.
                Err(_failure) if lease.as_ref().is_some_and(|lease| lease.has_changed().is_err()) => return Ok(()),
                Err(failure) if begun.elapsed() >= limit => {
                    tracing::error!(system = %arrival.uid, %failure, "cannot resume a migrated guest");
                    if lease.is_some() {
                        // After a restart, the migration continues from its record.
                        drop(self.shared.owner.send(Request::NotResumed { uid: arrival.uid, failure }).await);
                    }
                    return Ok(());
                }
                Err(failure) => {
                    tracing::warn!(system = %arrival.uid, %failure, "cannot resume a migrated guest yet; trying again");
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        let announcement = ApplyRequest { steps: migrate::announce() };
        if let Err(failure) = self.vmm(arrival).call::<Apply>(announcement).await {
            tracing::info!(system = %arrival.uid, %failure, "cannot announce the new location of a guest to the network");
        }
        Ok(())
    }

    /// Resumes a guest, unless it has run on another node in the meantime; then it returns `false`. A guest that needs
    /// a lease gets it first, and its machine monitor learns the deadlines. While it waited for the lease, the log may
    /// have started it elsewhere and returned it to this node. Once this node has the lease, no other node can run it,
    /// so a location that a quorum confirms stays true.
    async fn resume_guest_if_newest(
        &self,
        arrival: &IncomingMigration,
        lease: Option<&mut LeaseWatch>,
    ) -> Result<bool, Failure> {
        if let Some(lease) = lease {
            lease::extend_when_granted(&self.shared.context.client, arrival.uid, lease).await?;
            let version = arrival.record().comes.map_or(0, |comes| comes.version);
            let (now, here) = try_join(self.get(arrival.uid, None, true), self.here()).await?;
            if now.node != Some(here) || now.moved_at_version != version {
                return Ok(false);
            }
        }
        self.replace_placeholders(arrival).await?;
        self.vmm(arrival).call::<Resume>(Empty {}).await.map(|_status| true)
    }

    /// Deletes all received data.
    async fn discard(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let record = arrival.record().clone();
        tracing::info!(system = %record.name, "the migration to this node failed; deleting the received data");
        self.remove(arrival, Step::RemoveUnits).await?;
        self.log_qemu_output(&record).await;
        self.remove(arrival, Step::DeleteVolumes).await
    }

    /// Stops the units of a received system that was deleted from the log. The volumes stay for an operator: if the
    /// source node is lost, they are the only copy.
    async fn release(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let record = arrival.record().clone();
        let volumes: Vec<_> = record.made.keys().collect();
        tracing::warn!(system = %record.name, ?volumes, "a system was deleted during its migration to this node; keeping its volumes");
        self.remove(arrival, Step::RemoveUnits).await
    }

    async fn remove(&self, arrival: &IncomingMigration, step: Step) -> Result<(), Failure> {
        arrival.closing.cancel();
        arrival.channels.lock().clear();
        // With the lock, no QEMU is being started, and no new one will be.
        let _alone = arrival.takes_frozen.lock().await;
        let subject = self.aside(&arrival.record());
        StepContext::aside(&self.shared.context, &subject, Purpose::Copy).perform(step).await.map(drop)
    }

    /// Logs the last output of a QEMU that could not load the guest, because its own log is deleted with the volumes.
    async fn log_qemu_output(&self, record: &Record) {
        let request = ReadLogRequest { name: unit_name(QEMU, record.uid), lines: LAST_WORDS, follow: false, log: None };
        let Ok(replies) = self.shared.context.client.service("framework").stream::<ReadLog>(request).await else {
            return;
        };
        if let Some(Ok(said)) = replies.bounded().next().await {
            // QEMU prints this at each start, until its monitor has connected.
            for line in said.lines.iter().filter(|line| !line.contains("QEMU waiting for connection")) {
                tracing::warn!(system = %record.name, "output of QEMU on the target: {line}");
            }
        }
    }

    pub(super) fn vmm(&self, arrival: &IncomingMigration) -> ServiceClient {
        self.shared.context.client.instance(VMM, &arrival.uid.simple())
    }
}

/// Replies to the caller as soon as the target is ready, the record is written, or an action has failed.
fn answer(asked: &mut Option<Reply>, action: Option<Action>, input: &Input) {
    let Input::Done(result) = input else { return };
    let is_end = result.is_err() || matches!(action, Some(Action::MakeRoom | Action::Keep { .. }));
    if let Some(reply) = asked.take_if(|_reply| is_end) {
        // The caller may have ended the call.
        drop(reply.send(result.clone()));
    }
}
