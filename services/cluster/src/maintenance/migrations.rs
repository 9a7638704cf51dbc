//! Migrates the systems of this node to other nodes for its maintenance.
//!
//! Not part of this module: which node is best (`acp_core_placement`), and the migration itself, which the local hypervisor
//! service does.
//!
//! **Invariant**: a system is migrated only to a node whose hypervisor has confirmed that it can run it.

use std::time::Duration;

use acp_base::{Code, Failure, Name};
use acp_client::until_end;
use acp_core_cdb::Spec;
use acp_core_maintenance::leaves;
use acp_core_placement::{System, View, turn};
use acp_core_system::convergence::too_short;
use acp_io_rpc::until;
use acp_wire_api::{
    cluster::{Drain, PlannedMove, RemainingSystem},
    hypervisor::{CheckMove, MoveSystem, MoveSystemRequest},
    jobs::StartedJob,
};
use acp_wire_model::{
    Kind,
    job::{Job, JobState},
    maintenance::{Maintenance, MaintenanceAction, MaintenanceState, MovedSystem},
};
use futures_util::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};

use super::{Maintainer, NodeRecord, RETRY_PAUSE};

/// Maximum number of migrations at the same time, the same as the hypervisor's limit.
const LEAVING_MAX: usize = 2;

/// Interval at which the drain retries systems that could not be migrated.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The same interval after other systems have just left. A target node counts a new system twice until the memory is
/// measured, every 10 s, and its hypervisor has received the result.
const MEASURED_AFTER: Duration = Duration::from_secs(15);

/// Pause before a failed migration is repeated, because its disks are copied again.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// Time limit for hypervisors to answer whether a system can be migrated.
const PLAN_LIMIT: Duration = Duration::from_secs(20);

/// Maximum time to wait for another operation on a system. It is longer than a start on a busy node.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);

/// Name of a running migration in `busy_with`.
const MIGRATION: &str = "leave";

/// Time limit for recording progress in the log.
const WRITE_LIMIT: Duration = Duration::from_secs(30);

impl Maintainer {
    /// Returns the target of each system, and the reasons why others have to stay. Nothing is changed.
    pub(crate) async fn plan(&self, maintenance: &Maintenance) -> Result<Drain, Failure> {
        let (mut view, mut plan) = (self.placer.view().await?, Drain::default());
        for system in self.leaving(maintenance, &view) {
            match self.target(&mut view, &system).await {
                Ok(to) => {
                    view.put_on(&system, &to);
                    plan.migrations.push(PlannedMove { system: system.name, to });
                }
                Err(failure) => plan.unmovable.push(remaining(&system, failure.message)),
            }
        }
        Ok(plan)
    }

    /// Returns the systems that have to leave, in the order in which they select a target. A node without a cluster can
    /// be rebooted with all of its systems.
    pub(super) fn leaving(&self, maintenance: &Maintenance, view: &View) -> Vec<System> {
        if maintenance.action != MaintenanceAction::Drain && self.peers.borrow().is_alone() {
            return Vec::new();
        }
        let here = self.here();
        let mut systems: Vec<System> = view.systems_on(&here).filter(|one| leaves(maintenance, one)).cloned().collect();
        systems.sort_by_key(|system| turn(&system.spec));
        systems
    }

    /// Performs one round of a drain, for this version of the node's spec. Returns the pause before the next one.
    pub(super) async fn drain(&self, version: u64, maintenance: &Maintenance) -> Result<Duration, Failure> {
        let tried = self.migrate_all(maintenance).await?;
        let Drain { observed, unmovable, .. } = self.progress();
        if observed == 0
            && (may_have_room_yet(unmovable.len(), tried) || (maintenance.stop && self.is_too_early(&unmovable)))
        {
            return Ok(MEASURED_AFTER);
        }
        if maintenance.stop {
            let running: Vec<Name> = unmovable.into_iter().filter(|stay| stay.is_on).map(|stay| stay.system).collect();
            self.shut_down(maintenance, &running).await?;
        }
        self.progress.send_modify(|progress| progress.observed = version);
        // A node that joins meanwhile may have room for the remaining systems.
        Ok(AGAIN_AFTER)
    }

    /// Performs one round of migrations before a reboot or shutdown. Returns the running systems that cannot leave, as
    /// sentences, or `None` if another round is needed.
    pub(super) async fn evacuate(&self, maintenance: &Maintenance) -> Result<Option<Vec<String>>, Failure> {
        let tried = self.migrate_all(maintenance).await?;
        let stays = self.progress().unmovable;
        if may_have_room_yet(stays.len(), tried) || self.is_too_early(&stays) {
            let mut changes = self.peers.clone();
            changes.mark_unchanged();
            drop(tokio::time::timeout(MEASURED_AFTER, changes.changed()).await);
            return Ok(None);
        }
        // A system may have been started or may have arrived meanwhile.
        let left = self.leaving(maintenance, &self.placer.view().await?);
        let is_tried = left.iter().all(|system| stays.iter().any(|stay| stay.system == system.name));
        Ok(is_tried.then(|| stays.iter().filter(|stay| stay.is_on).map(ToString::to_string).collect()))
    }

    /// Returns whether running systems could not leave, but this daemon has just started. It may not know the other nodes yet.
    fn is_too_early(&self, stays: &[RemainingSystem]) -> bool {
        stays.iter().any(|stay| stay.is_on) && self.started.elapsed() < MEASURED_AFTER
    }

    /// Tries to migrate each system that has to leave. Returns their number.
    async fn migrate_all(&self, maintenance: &Maintenance) -> Result<usize, Failure> {
        let systems = self.leaving(maintenance, &self.placer.view().await?);
        // Removes systems from the list that have been migrated by others or deleted.
        self.progress.send_modify(|progress| {
            progress.unmovable.retain_mut(|stay| {
                let system = systems.iter().find(|system| system.name == stay.system);
                stay.is_on = system.is_some_and(|system| system.is_on);
                system.is_some()
            });
        });
        let migrate = |system| self.migrate_system(maintenance, system);
        stream::iter(&systems).for_each_concurrent(LEAVING_MAX, migrate).await;
        self.still_in(maintenance).await.map(|_own| systems.len())
    }

    /// Returns this node, unless the step of this maintenance is over.
    async fn still_in(&self, maintenance: &Maintenance) -> Result<NodeRecord, Failure> {
        let own = self.own().await?;
        let key = |maintenance: &Maintenance| (maintenance.step, maintenance.since_ms);
        if own.spec.maintenance.as_ref().map(key) == Some(key(maintenance)) {
            Ok(own)
        } else {
            Err(Failure::new(Code::Cancelled, "the maintenance has ended"))
        }
    }

    /// Records progress within the current step of this maintenance.
    pub(super) async fn update(
        &self,
        maintenance: &Maintenance,
        change: impl Fn(&mut Maintenance) + Sync,
    ) -> Result<(), Failure> {
        let attempt = || async {
            let own = match self.still_in(maintenance).await {
                Ok(own) => own,
                Err(ended) => return Ok(Err(ended)),
            };
            let mut spec: MaintenanceState = own.spec.clone();
            spec.maintenance.iter_mut().for_each(&change);
            self.specs.write(&own, &spec, self.actor()).await.map(|_version| Ok(()))
        };
        until(Instant::now() + WRITE_LIMIT, RETRY_PAUSE, "a record of the maintenance", attempt).await?
    }

    /// Migrates one system if the maintenance has not ended. Records the reason if it fails.
    async fn migrate_system(&self, maintenance: &Maintenance, system: &System) {
        let name = &system.name;
        let came_back = self.failed.lock().get(name).copied();
        let listed =
            self.progress.borrow().unmovable.iter().find(|stay| stay.system == *name).map(|stay| stay.reason.clone());
        // Each attempt slows the guest, so one that needs a longer pause waits until its limit is changed.
        let too_short = system.spec.vm.pause_max_ms.map(|limit| too_short(Duration::from_millis(limit.get().into())));
        let is_hopeless = listed.as_ref().zip(too_short).is_some_and(|(reason, text)| reason.contains(&text));
        if is_hopeless || listed.is_some() && came_back.is_some_and(|instant| instant.elapsed() < RETRY_AFTER) {
            return;
        }
        let until = Instant::now() + CHANGE_LIMIT;
        let left = loop {
            if self.still_in(maintenance).await.is_err() {
                return;
            }
            if !self.is_here(name).await {
                break Ok(());
            }
            match self.send(maintenance, system).await {
                // Another caller already migrates the system. This is waited for, however long it takes.
                Err(failure) if failure.busy_with.as_deref() == Some(MIGRATION) => sleep(RETRY_PAUSE).await,
                Err(failure) if failure.busy_with.is_some() && Instant::now() < until => sleep(RETRY_PAUSE).await,
                left => break left.map_err(|failure| failure.message),
            }
        };
        self.progress.send_modify(|progress| {
            progress.migrations.retain(|one| one.system != *name);
            progress.unmovable.retain(|one| one.system != *name);
            progress.unmovable.extend(left.err().map(|reason| remaining(system, reason)));
        });
    }

    /// Returns whether the system is still here. It may have been migrated by others or deleted.
    async fn is_here(&self, name: &Name) -> bool {
        let (here, name) = (self.here(), name.clone());
        let found = self.database.look(move |state| {
            let record = state.find(Kind::System, name.as_str());
            record.is_some_and(|record| matches!(&record.spec, Spec::System(spec) if spec.node == here))
        });
        found.await.unwrap_or(true)
    }

    /// Migrates a system to the first node that can run it, and waits for the end.
    async fn send(&self, maintenance: &Maintenance, system: &System) -> Result<(), Failure> {
        let to = self.target(&mut self.placer.view().await?, system).await?;
        self.placer.put(system, &to);
        if !system.spec.floating
            && !maintenance.is_drained()
            && let Some(declared) = self.declared(system.name.to_string()).await?
        {
            let moved = MovedSystem { system: declared.uid, to: to.clone() };
            self.update(maintenance, |now| {
                now.moved.retain(|other| other.system != moved.system);
                now.moved.push(moved.clone());
            })
            .await?;
        }
        let going = PlannedMove { system: system.name.clone(), to: to.clone() };
        self.progress.send_modify(|progress| progress.migrations.push(going));
        let state = match maintenance.action {
            MaintenanceAction::Drain => "drained",
            MaintenanceAction::Reboot | MaintenanceAction::Upgrade => "about to reboot",
            MaintenanceAction::Shutdown => "about to shut down",
        };
        let reason = Some(format!("node {} is {state}; node {to} has room for the system", self.here()));
        let request = MoveSystemRequest { name: system.name.clone(), to, reason, pause_max_ms: None };
        let started = loop {
            match self.hypervisor().call::<MoveSystem>(request.clone()).await {
                // Other migrations use up the limit.
                Err(failure) if failure.code == Code::ResourceExhausted => sleep(RETRY_PAUSE).await,
                asked => break asked?,
            }
        };
        self.ended(started).await.inspect_err(|_reason| {
            self.failed.lock().insert(system.name.clone(), Instant::now());
        })
    }

    /// Returns the first node of the ranking whose hypervisor can run the system. Otherwise returns the reasons of all
    /// nodes in one sentence.
    async fn target(&self, view: &mut View, system: &System) -> Result<Name, Failure> {
        let (here, mut reasons) = (self.here(), Vec::new());
        for (node, share) in self.placer.rank(view, system).into_iter().filter(|(node, _share)| *node != here) {
            if let Err(reason) = share {
                reasons.push(format!("{node} {reason}"));
                continue;
            }
            let request =
                MoveSystemRequest { name: system.name.clone(), to: node.clone(), reason: None, pause_max_ms: None };
            match self.hypervisor().deadline(PLAN_LIMIT).call::<CheckMove>(request).await {
                Ok(plan) if plan.obstacles.is_empty() => return Ok(node),
                Ok(plan) => reasons.extend(plan.obstacles),
                // The system is busy. This is the same for every target.
                Err(failure) if failure.busy_with.is_some() => return Err(failure),
                Err(failure) => reasons.push(format!("{node}: {}", failure.message)),
            }
        }
        // A migration that is already running may be the reason why no node has room. Only the hypervisor knows of it.
        let request = MoveSystemRequest { name: system.name.clone(), to: here, reason: None, pause_max_ms: None };
        if let Err(failure) = self.hypervisor().deadline(PLAN_LIMIT).call::<CheckMove>(request).await
            && failure.busy_with.as_deref() == Some(MIGRATION)
        {
            return Err(failure);
        }
        // Reasons that concern the system itself are the same for every node.
        reasons.sort_unstable();
        reasons.dedup();
        Err(Failure::precondition(if reasons.is_empty() {
            "there is no other node".to_owned()
        } else {
            reasons.join("; ")
        }))
    }

    /// Waits for the end of a job, without a time limit. Operators can cancel it.
    pub(crate) async fn ended(&self, started: StartedJob) -> Result<(), Failure> {
        let Some(id) = started.job else { return Ok(()) };
        match until_end(&self.hypervisor(), id, |_news| {}).await {
            Ok(job) => outcome(&job),
            Err(failure) if failure.code == Code::NotFound => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

/// Returns whether some systems have left and others could not. There may be room for these once the memory of the
/// others is measured.
fn may_have_room_yet(remaining: usize, tried: usize) -> bool {
    (1..tried).contains(&remaining)
}

fn remaining(system: &System, reason: String) -> RemainingSystem {
    RemainingSystem { system: system.name.clone(), reason, is_on: system.is_on }
}

fn outcome(job: &Job) -> Result<(), Failure> {
    match (&job.error, job.state) {
        (None, JobState::Succeeded) => Ok(()),
        (Some(error), _) => Err(error.to_failure()),
        (None, _) => Err(Failure::new(Code::Cancelled, "its job was cancelled")),
    }
}
