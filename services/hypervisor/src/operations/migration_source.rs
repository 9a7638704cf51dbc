//! Source node of a migration: performs the actions of [`acp_core_system::migration_source::MigrationSource`].
//!
//! That state machine decides which action comes next. The owner task decides when a migration may begin and what
//! happens to the system here afterwards. The target node's part is in `migration_target`.

mod branches;
mod page_cache;
mod preflight;
mod saved_memory;
mod transfer;

use std::{sync::OnceLock, time::Duration};

use acp_base::{ByteSize, Code, Failure, Mutex, Name, Uid};
use acp_core_system::{
    Step,
    convergence::{flush_max, in_words},
    migrate,
    migration_source::{self, Action, Input},
    write_limit::{WriteLimit, WriteWatch},
};
use acp_io_daemon::Context;
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{ServiceClient, Unit};
use acp_wire_api::{
    Empty,
    cluster::{AssignSystem, AssignSystemRequest, Get, GetReply, GetRequest, GetStatus},
    hypervisor::{CommitMigration, CommitMigrationRequest},
    storage::{LeaveReplica, LeaveReplicaRequest},
    vmm::{Apply, ApplyRequest, GetProgress, Inspect, Progress, Resume},
};
use acp_wire_model::{Kind, system::PauseLimit};
use futures_util::future::join;
use preflight::ReceiveCall;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::migration_stream::{HANDOVER_MAX, Traffic};
use crate::{
    guest::{
        effects::{Purpose, StepContext},
        subject::Subject,
    },
    names::QEMU,
    operations::migration_stream::location,
    persist::{Endpoints, OutgoingRecord},
    port::{Change, OwnerHandle},
};

/// Time limit for the target to confirm that it has stored everything. Before that, it loads the rest of the memory and
/// closes the disks.
const KEEP_DEADLINE: Duration = Duration::from_secs(60);

/// Time limit for one list of QMP steps, including the connection to the target.
const STEPS_DEADLINE: Duration = Duration::from_secs(30);

/// Maximum time to wait for the guest to resume on the target, after the log has given the system to the target. It
/// normally takes milliseconds, or until the target has a lease.
const GOES_ON_MAX: Duration = Duration::from_secs(15);

/// Pause between two queries of the log for the system's node. The guest is paused meanwhile.
const DECIDE_PAUSE: Duration = Duration::from_millis(500);

/// Pause before any other failed action is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// System and target of a migration.
#[derive(Debug)]
pub(crate) struct MigrationPlan {
    pub(crate) context: Context,
    pub(crate) system: Subject,
    /// Version of the spec with which the system is migrated.
    pub(crate) version: u64,
    /// Whether the guest is running, for a live migration.
    pub(crate) is_running: bool,
    /// Last generation of the power intent that this node has followed.
    pub(crate) observed_generation: Option<u64>,
    /// Name of the target when the migration was requested, for messages.
    pub(crate) to: Name,
    /// The target, as soon as it is known. It may be renamed during the migration.
    pub(crate) target: Option<Uid>,
    /// Memory that the guest has used so far.
    pub(crate) used_memory: ByteSize,
    /// Longest pause of the guest.
    pub(crate) pause_max: Option<Duration>,
}

impl MigrationPlan {
    /// Sets the limit of the pause: the one of the request, or else the one in the spec.
    pub(crate) fn with_pause_max(self, asked_ms: Option<PauseLimit>) -> Self {
        let millis = asked_ms.or(self.system.spec.vm.pause_max_ms);
        Self { pause_max: millis.map(|millis| Duration::from_millis(millis.get().into())), ..self }
    }

    /// Lists the volumes that are copied although they do not belong to the system.
    pub(crate) fn attached_volumes(&self) -> impl Iterator<Item = String> {
        let spec = &self.system.spec;
        spec.disks.0.values().filter(|disk| !spec.floating && !disk.is_own()).filter_map(crate::guest::disks::key)
    }
}

/// Migration in progress on the source.
#[derive(Debug)]
pub(crate) struct OutgoingMigration {
    pub(crate) journey: MigrationPlan,
    pub(crate) job: JobHandle,
    /// State of the migration in the system's record.
    leaves: OutgoingRecord,
    /// The owner task, which writes the records.
    owner: OwnerHandle,
    /// Token that closes the connections to the target's QEMU.
    ways: CancellationToken,
    /// Open call to the target. The target keeps the transferred data as long as the call is open.
    receiving: Option<ReceiveCall>,
    ends: Endpoints,
    traffic: Traffic,
    /// Time at which the guest was paused.
    paused_at: OnceLock<Instant>,
    begun: Instant,
    writes: Mutex<WriteWatch>,
}

impl OutgoingMigration {
    pub(crate) fn new(mut journey: MigrationPlan, job: JobHandle, leaves: OutgoingRecord, owner: OwnerHandle) -> Self {
        journey.target = leaves.offered.map(|ends| ends.target);
        // `perform` asks for the nodes before anything is offered to the target.
        let ends = leaves.offered.unwrap_or(Endpoints { source: Uid::from_u128(0), target: Uid::from_u128(0) });
        Self {
            journey,
            job,
            leaves,
            owner,
            ways: CancellationToken::new(),
            receiving: None,
            ends,
            traffic: Traffic::limited(),
            paused_at: OnceLock::new(),
            begun: Instant::now(),
            writes: Mutex::default(),
        }
    }

    /// Performs the migration from the first check to the end.
    pub(crate) async fn perform(mut self) -> migration_source::End {
        self.job.step(&format!("asking {}", self.journey.to), None);
        self.ends = match self.find_ends().await {
            Ok(ends) => ends,
            Err(failure) => return migration_source::End::Stays(self.as_before(failure)),
        };
        self.journey.target = Some(self.ends.target);
        if self.journey.system.spec.floating && !self.journey.is_running {
            return self.reassign_offline().await;
        }
        let machine = self.machine();
        self.drive(machine, Action::Carry).await
    }

    /// Continues a migration after a restart of this service.
    pub(crate) async fn resume(self) -> migration_source::End {
        let (machine, first) = self.machine().resume(self.leaves.offered.is_some());
        self.drive(machine, first).await
    }

    fn machine(&self) -> migration_source::MigrationSource {
        // The target uses disks in shared pools where they are.
        let takes_disks = !self.journey.system.spec.floating;
        migration_source::MigrationSource::new(self.ends.source, self.ends.target, self.leaves.version, takes_disks)
    }

    /// Performs the actions of the state machine, one after the other.
    async fn drive(
        mut self,
        mut machine: migration_source::MigrationSource,
        mut action: Action,
    ) -> migration_source::End {
        let (job, mut told) = (self.job.clone(), String::new());
        loop {
            job.set_cancellable(machine.can_cancel());
            let input = tokio::select! {
                () = job.cancelled(), if machine.can_cancel() => Input::Cancel,
                input = self.act(&action) => input,
            };
            // Queries of the log can fail for days, twice a second: log each failure once.
            if let Input::Done(Err(failure)) = &input
                && told != failure.message
            {
                told.clone_from(&failure.message);
                tracing::warn!(system = %self.journey.system.name, ?action, %failure, "a migration step failed");
            }
            let Some(next) = machine.step(input) else { continue };
            if next == action {
                sleep(if action == Action::Locate { DECIDE_PAUSE } else { RETRY_PAUSE }).await;
            }
            match next {
                Action::End(migration_source::End::Stays(failure)) => {
                    return migration_source::End::Stays(self.as_before(failure));
                }
                Action::End(migration_source::End::Returned(failure)) => {
                    let name = &self.journey.system.name;
                    let message =
                        format!("{}; {name} has run elsewhere since, and boots here from its disks", failure.message);
                    return migration_source::End::Returned(Failure { message, ..failure });
                }
                Action::End(end) => return end,
                next => action = next,
            }
        }
    }

    async fn act(&mut self, action: &Action) -> Input {
        let done = match action {
            Action::Carry => self.transfer().await,
            Action::Offer => self.offer().await,
            Action::AskToKeep { version } => self.ask_to_keep(*version).await,
            Action::Order { to, version } => self.order(*to, *version).await,
            Action::Locate => return self.locate().await,
            Action::Undo => self.undo().await,
            Action::RemoveUnits => self.remove(&[Step::RemoveUnits]).await,
            Action::RemoveAll => self.remove_all().await,
            Action::End(_) => Ok(()),
        };
        Input::Done(done)
    }

    /// Removes the system from this node. The layers that it shares with a former replica stay, as a replica for the way back.
    async fn remove_all(&mut self) -> Result<(), Failure> {
        self.remove(&[Step::RemoveUnits]).await?;
        if !self.journey.system.spec.floating {
            let request = LeaveReplicaRequest { system: self.journey.system.uid, superseded: Vec::new() };
            if let Err(failure) = self.journey.context.client.service("storage").call::<LeaveReplica>(request).await {
                tracing::info!(system = %self.journey.system.name, %failure, "cannot keep the layers of a migrated system as a replica");
            }
        }
        self.journey.system.made.extend(self.leaves.attached.iter().map(|volume| (volume.clone(), None)));
        self.remove(&[Step::DeleteVolumes]).await
    }

    /// Migrates a system that is off and has all disks in shared pools: only the log changes.
    async fn reassign_offline(self) -> migration_source::End {
        let given = async {
            transfer::refuse(&self.journey.obstacles().await?)?;
            self.order(self.ends.target, self.leaves.version).await
        };
        match given.await {
            Ok(()) => migration_source::End::Gone,
            Err(failure) => migration_source::End::Stays(self.as_before(failure)),
        }
    }

    /// Finds out the IDs of the two nodes. Fails without a quorum, so that no migration begins then.
    async fn find_ends(&self) -> Result<Endpoints, Failure> {
        self.check_control_plane().await?;
        let cluster = self.journey.context.client.service("cluster");
        let source = cluster.call::<GetStatus>(Empty {}).await?.node_uid;
        let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::Node, &self.journey.to) };
        let target = cluster.call::<Get>(request).await?.object.uid;
        Ok(Endpoints { source, target })
    }

    /// Adds to a failure that the system is still on this node.
    fn as_before(&self, failure: Failure) -> Failure {
        let (name, node) = (&self.journey.system.name, self.journey.context.node());
        let how = if self.journey.is_running && !failure.message.contains(acp_wire_api::vmm::GUEST_ENDED) {
            "runs"
        } else {
            "is"
        };
        Failure { message: format!("{}; {name} still {how} on {node}", failure.message), ..failure }
    }

    /// Asks the target to store that it has everything, for this version of the spec. From then on, only the log
    /// determines which node has the system.
    async fn ask_to_keep(&mut self, version: u64) -> Result<(), Failure> {
        self.job.step(&format!("handing over to {}", self.journey.to), None);
        point("hypervisor.move.offered")?;
        if version != self.leaves.version {
            self.leaves.version = version;
            self.persist_change(Some(self.ends)).await?;
        }
        let request = CommitMigrationRequest { system: self.journey.system.uid, version };
        self.journey.there().deadline(KEEP_DEADLINE).call::<CommitMigration>(request).await?;
        Ok(point("hypervisor.move.kept")?)
    }

    /// Writes the state of the migration to the system's record. `offered` is set as soon as the target may have
    /// everything.
    async fn persist_change(&self, offered: Option<Endpoints>) -> Result<(), Failure> {
        let leaves = OutgoingRecord { offered, ..self.leaves.clone() };
        self.owner.persist(self.journey.system.uid, Change::Leaves(leaves)).await
    }

    async fn order(&self, to: Uid, version: u64) -> Result<(), Failure> {
        let is_away = to == self.ends.target;
        let reason =
            if is_away { self.leaves.reason.clone() } else { format!("the migration to {} failed", self.journey.to) };
        let request = AssignSystemRequest { uid: self.journey.system.uid, to, version, reason };
        let cluster = self.journey.context.client.service("cluster").by(&self.leaves.by);
        cluster.call::<AssignSystem>(request).await?;
        if is_away {
            point("hypervisor.move.given")?;
        }
        Ok(())
    }

    /// Returns the system's declaration from the log, as confirmed by a quorum.
    async fn declared(&self) -> Result<GetReply, Failure> {
        let request = GetRequest {
            linearizable: true,
            local: Some(true),
            ..GetRequest::of(Kind::System, self.journey.system.uid)
        };
        self.journey.context.client.service("cluster").call::<Get>(request).await
    }

    async fn locate(&self) -> Input {
        match location(self.declared().await) {
            Ok(location) => Input::Located(location),
            Err(failure) => {
                self.job.step("waiting for the control plane", None);
                Input::Done(Err(failure))
            }
        }
    }

    /// Cancels the migration: stops the copies, and resumes the guest here.
    async fn undo(&mut self) -> Result<(), Failure> {
        self.ways.cancel();
        self.receiving = None;
        self.job.step("staying", None);
        if let Err(failure) = self.persist_change(None).await {
            tracing::debug!(%failure, "cannot record that the migration was cancelled; after a restart, the log determines the node of the system");
        }
        if !self.journey.is_running {
            let copier = StepContext::aside(&self.journey.context, &self.journey.system, Purpose::Copy);
            return copier.perform(Step::RemoveUnits).await.map(drop);
        }
        if !self.has_qemu().await? {
            return Ok(());
        }
        self.apply(migrate::give_up(&self.progress().await?.jobs)).await?;
        let mut progress = self.progress().await?;
        while migrate::copies(&progress.jobs).any(|job| job.status != "concluded") {
            sleep(transfer::LOOK_EVERY).await;
            progress = self.progress().await?;
        }
        self.forget_copies().await?;
        self.limit_writes(None).await?;
        self.vmm().call::<Resume>(Empty {}).await.map(drop)
    }

    /// Slows the guest's writes, or restores the limits of its spec.
    async fn limit_writes(&self, limit: Option<WriteLimit>) -> Result<(), Failure> {
        let has = self.vmm().call::<Inspect>(Empty {}).await?;
        self.apply(acp_core_system::change::limit_disks(&self.journey.system.spec, &has, limit)).await
    }

    /// Removes finished copy jobs and their connections from QEMU. It answers only when the target has flushed their data.
    async fn forget_copies(&self) -> Result<(), Failure> {
        let (jobs, has) = (self.progress().await?.jobs, self.vmm().call::<Inspect>(Empty {}).await?);
        let copied = ByteSize(migrate::copies(&jobs).map(|job| job.total_bytes).sum());
        let request = ApplyRequest { steps: migrate::forget_copies(&jobs, &has) };
        self.vmm().deadline(flush_max(copied)).call::<Apply>(request).await.map(drop)
    }

    /// Returns whether the system's QEMU runs. The system's state machine handles a QEMU that has ended.
    async fn has_qemu(&self) -> Result<bool, Failure> {
        match Unit::new(&self.journey.context.client, QEMU, self.journey.system.uid.simple()).status().await {
            Ok(status) => Ok(status.pid.is_some()),
            Err(failure) if failure.code == Code::NotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Removes what the target has taken over. Meanwhile, waits for the guest to resume there, so that the user finds
    /// it running when the job ends.
    async fn remove(&mut self, steps: &[Step]) -> Result<(), Failure> {
        self.job.step("clearing up", None);
        let receiving = self.receiving.take();
        let removed = async {
            for &step in steps {
                let act = StepContext::aside(&self.journey.context, &self.journey.system, Purpose::Run);
                act.perform(step).await?;
            }
            Ok(())
        };
        let goes_on = async {
            if let Some(mut receiving) = receiving {
                let limit = if self.journey.system.spec.wants_mirror() { HANDOVER_MAX } else { GOES_ON_MAX };
                // If it takes longer, the guest resumes without this wait.
                let resumed = timeout(limit, receiving.next()).await;
                if let (Ok(Some(Ok(_reply))), Some(pause)) = (resumed, self.paused_at.get().map(Instant::elapsed)) {
                    let note = format!("it was paused for {}", in_words(pause));
                    self.job.set_result(serde_json::json!({ "pause_ms": pause.as_millis(), "note": note }));
                }
            }
        };
        join(removed, goes_on).await.0
    }

    fn vmm(&self) -> ServiceClient {
        self.journey.vmm()
    }

    async fn progress(&self) -> Result<Progress, Failure> {
        self.vmm().call::<GetProgress>(Empty {}).await
    }

    async fn apply(&self, steps: Vec<acp_wire_api::vmm::Step>) -> Result<(), Failure> {
        self.vmm().call::<Apply>(ApplyRequest { steps }).await.map(drop)
    }
}
