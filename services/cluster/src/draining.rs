//! Drain: migrates the systems of this node to other nodes when its spec says `drained`. This does not depend on the
//! caller that requested it.
//!
//! Not part of this module: which node is best (`acp_core_place`), and the migration itself, which the local hypervisor
//! service does.
//!
//! **Invariant**: a system is migrated only to a node whose hypervisor has confirmed that it can run it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Name, Uid};
use acp_client::until_end;
use acp_core_cdb::Spec;
use acp_core_place::{System, View, turn};
use acp_io_client::{Client, ServiceClient};
use acp_wire_api::{
    cluster::{Drain, PlannedMove, RemainingSystem},
    hypervisor::{MoveSystem, MoveSystemRequest, PlanMove},
};
use acp_wire_model::{
    Kind,
    job::{Job, JobState},
};
use futures_util::{StreamExt as _, stream};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{peers::Peers, placing::Placer, service::Handle};

/// Pause before a failed or blocked step is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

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

/// Drains this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Drainer {
    client: Client,
    database: Handle,
    placer: Placer,
    peers: watch::Receiver<Arc<Peers>>,
    said: Arc<watch::Sender<Drain>>,
    /// Systems whose migration has failed, with the time.
    failed: Arc<Mutex<BTreeMap<Name, Instant>>>,
}

impl Drainer {
    pub(crate) fn new(client: Client, database: Handle, placer: Placer, peers: watch::Receiver<Arc<Peers>>) -> Self {
        Self { client, database, placer, peers, said: Arc::default(), failed: Arc::default() }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(self, drain: CancellationToken) {
        // Notified whenever this node's spec has changed.
        let mut changes = self.peers.clone();
        loop {
            tokio::select! {
                () = drain.cancelled() => return,
                result = self.look(&mut changes) => {
                    if let Err(failure) = result {
                        tracing::debug!(%failure, "cannot determine the systems of this node for a drain");
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Returns the progress of the drain.
    pub(crate) fn said(&self) -> Drain {
        self.said.borrow().clone()
    }

    /// Returns the target of each system, and the reasons why others have to stay. Nothing is changed.
    pub(crate) async fn plan(&self) -> Result<Drain, Failure> {
        let (mut view, mut plan) = (self.placer.view().await?, Drain { is_done: true, ..Drain::default() });
        for system in self.systems(&view) {
            match self.target(&view, &system).await {
                Ok(to) => {
                    view.put_on(&system, &to);
                    plan.goes.push(PlannedMove { system: system.name, to });
                }
                Err(failure) => plan.stays.push(RemainingSystem { system: system.name, why: failure.message }),
            }
        }
        Ok(plan)
    }

    fn here(&self) -> Name {
        self.peers.borrow().here.clone()
    }

    /// Returns the systems of this node, in the order in which they select a target.
    fn systems(&self, view: &View) -> Vec<System> {
        let mut systems: Vec<System> = view.systems_on(&self.here()).cloned().collect();
        systems.sort_by_key(|system| turn(&system.spec));
        systems
    }

    /// Returns the version of the node's spec if the node is drained.
    async fn drained(&self) -> Result<Option<u64>, Failure> {
        let node = self.peers.borrow().node;
        let version = self.database.look(move |state| {
            let record = state.get(node)?;
            matches!(&record.spec, Spec::Node(spec) if spec.drained).then_some(record.version)
        });
        version.await
    }

    /// Migrates the systems of this node if it is drained. Otherwise waits for a change of its spec.
    async fn look(&self, changes: &mut watch::Receiver<Arc<Peers>>) -> Result<(), Failure> {
        changes.mark_unchanged();
        let Some(version) = self.drained().await? else {
            self.said.send_replace(Drain::default());
            return changed(changes).await;
        };
        if self.said.borrow().observed != version {
            self.said.send_replace(Drain { observed: version, ..Drain::default() });
            self.failed.lock().clear();
        }
        let (view, here) = (self.placer.view().await?, self.here());
        let systems = self.systems(&view);
        // Removes systems from the list that have been migrated by others or deleted.
        self.said.send_modify(|said| {
            said.stays.retain(|stay| view.system(&stay.system).is_some_and(|one| one.spec.node == here))
        });
        stream::iter(&systems).for_each_concurrent(LEAVING_MAX, |system| self.migrate_system(version, system)).await;
        let is_done = !may_have_room_yet(&self.said.borrow(), systems.len());
        self.said.send_modify(|said| said.is_done |= is_done);
        // A node that joins meanwhile may have room for the remaining systems.
        let pause = if is_done { AGAIN_AFTER } else { MEASURED_AFTER };
        timeout(pause, changed(changes)).await.unwrap_or(Ok(()))
    }

    /// Migrates one system if the node is still drained. Records the reason if it fails.
    async fn migrate_system(&self, version: u64, system: &System) {
        let name = &system.name;
        let came_back = self.failed.lock().get(name).copied();
        if came_back.is_some_and(|instant| instant.elapsed() < RETRY_AFTER) {
            return;
        }
        let until = Instant::now() + CHANGE_LIMIT;
        let left = loop {
            if !matches!(self.drained().await, Ok(Some(now)) if now == version) {
                return;
            }
            if !self.is_here(name).await {
                break Ok(());
            }
            match self.send(system).await {
                // Another caller already migrates the system. This is waited for, however long it takes.
                Err(failure) if failure.busy_with.as_deref() == Some(MIGRATION) => sleep(RETRY_PAUSE).await,
                Err(failure) if failure.busy_with.is_some() && Instant::now() < until => sleep(RETRY_PAUSE).await,
                left => break left.map_err(|failure| failure.message),
            }
        };
        self.said.send_modify(|said| {
            said.goes.retain(|one| one.system != *name);
            said.stays.retain(|one| one.system != *name);
            said.stays.extend(left.err().map(|why| RemainingSystem { system: name.clone(), why }));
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
    async fn send(&self, system: &System) -> Result<(), Failure> {
        let view = self.placer.view().await?;
        let to = self.target(&view, system).await?;
        self.placer.put(system, &to);
        self.said.send_modify(|said| said.goes.push(PlannedMove { system: system.name.clone(), to: to.clone() }));
        let why = Some(format!("node {} is drained; node {to} has room for the system", self.here()));
        let request = MoveSystemRequest { name: system.name.clone(), to, why };
        let started = loop {
            match self.hypervisor().call::<MoveSystem>(request.clone()).await {
                // Other migrations use up the limit.
                Err(failure) if failure.code == Code::ResourceExhausted => sleep(RETRY_PAUSE).await,
                asked => break asked?,
            }
        };
        let Some(job) = started.job else { return Ok(()) };
        self.ended(job).await.inspect_err(|_why| {
            self.failed.lock().insert(system.name.clone(), Instant::now());
        })
    }

    /// Returns the first node of the ranking whose hypervisor can run the system. Otherwise returns the reasons of all
    /// nodes in one sentence.
    async fn target(&self, view: &View, system: &System) -> Result<Name, Failure> {
        let (here, mut why) = (self.here(), Vec::new());
        for (node, share) in self.placer.rank(view.clone(), system).into_iter().filter(|(node, _share)| *node != here) {
            if let Err(reason) = share {
                why.push(format!("{node} {reason}"));
                continue;
            }
            let request = MoveSystemRequest { name: system.name.clone(), to: node.clone(), why: None };
            match self.hypervisor().deadline(PLAN_LIMIT).call::<PlanMove>(request).await {
                Ok(plan) if plan.obstacles.is_empty() => return Ok(node),
                Ok(plan) => why.extend(plan.obstacles),
                // The system is busy. This is the same for every target.
                Err(failure) if failure.busy_with.is_some() => return Err(failure),
                Err(failure) => why.push(format!("{node}: {}", failure.message)),
            }
        }
        // Reasons that concern the system itself are the same for every node.
        why.sort_unstable();
        why.dedup();
        Err(Failure::precondition(if why.is_empty() { "there is no other node".to_owned() } else { why.join("; ") }))
    }

    /// Waits for the end of a job, without a time limit. Operators can cancel it.
    async fn ended(&self, id: Uid) -> Result<(), Failure> {
        match until_end(&self.hypervisor(), id, |_news| {}).await {
            Ok(job) => outcome(&job),
            Err(failure) if failure.code == Code::NotFound => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    fn hypervisor(&self) -> ServiceClient {
        self.client.own("hypervisor").by(&format!("cluster@{}", self.here()))
    }
}

/// Returns whether some systems have left and others could not. There may be room for these once the memory of the
/// others is measured.
fn may_have_room_yet(said: &Drain, systems: usize) -> bool {
    !said.is_done && (1..systems).contains(&said.stays.len())
}

async fn changed(changes: &mut watch::Receiver<Arc<Peers>>) -> Result<(), Failure> {
    changes.changed().await.map_err(|_closed| Failure::unavailable("the cluster service is stopping"))
}

fn outcome(job: &Job) -> Result<(), Failure> {
    match (&job.error, job.state) {
        (None, JobState::Succeeded) => Ok(()),
        (Some(error), _) => Err(error.to_failure()),
        (None, _) => {
            Err(Failure::new(Code::Cancelled, "the migration was cancelled; the next attempt is in 10 minutes"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_systems_are_checked_again_while_others_leave() {
        let said = |is_done, stays: usize| {
            let stay = RemainingSystem { system: "web".parse().expect("a name"), why: String::new() };
            Drain { is_done, stays: vec![stay; stays], ..Drain::default() }
        };
        assert!(may_have_room_yet(&said(false, 1), 3));
        assert!(!may_have_room_yet(&said(false, 3), 3), "none has gone");
        assert!(!may_have_room_yet(&said(false, 0), 3), "all have gone");
        assert!(!may_have_room_yet(&said(true, 1), 3), "it was said how it ended");
    }
}
