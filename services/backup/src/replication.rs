//! Replicas of the systems of this node: the commands, and the state of the transfers.
//!
//! The storage service of the other node keeps a replica and reports its age. `round` transfers the changes.

mod round;
pub(crate) mod schedules;

use acp_client::conditions;
use acp_io_sparse_transfer::Pacer;
use acp_wire_model::schedule::{ScheduleSpec, ScheduleStats};
use std::{collections::BTreeMap, sync::Arc};

use acp_base::{ByteSize, Code, Failure, Mutex, Name, Uid};
use acp_core_system::work::Work;
use acp_io_daemon::PreparedCall;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    Empty,
    backup::ReplicaRequest,
    cluster::{Get, GetRequest},
    hypervisor::{RecordReplica, RecordReplicaRequest},
    jobs::StartedJob,
    plan::Plan,
    storage::{SetBase, SetBaseRequest, TrimReplica, TrimReplicaRequest},
};
use acp_wire_model::{
    Kind,
    object::Facet,
    replica::{ReplicaStats, ReplicaStatus, replica_uid},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Semaphore, time::Instant};

use crate::{api::Api, bandwidth};

pub(crate) const VERB: &str = "replica-sync";

/// Maximum number of transfers at the same time. They share the network.
const TRANSFERS_MAX: usize = 4;

/// A system, and the node with its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Pair {
    system: Uid,
    node: Uid,
}

/// Transfers to replicas.
#[derive(Debug)]
pub(crate) struct Transfers {
    turns: Semaphore,
    /// The limits of the schedules under which transfers run, by their ids.
    pacers: Mutex<BTreeMap<Uid, std::sync::Weak<Pacer>>>,
    /// Locks of the replicas whose last transfer is reported. A transfer or a deletion holds the lock.
    known: Mutex<BTreeMap<Pair, Arc<tokio::sync::Mutex<()>>>>,
    /// Names of these replicas, and the results. A report that is not repeated counts as a sign of a failed service.
    results: Mutex<BTreeMap<Pair, (String, ReplicaStats)>>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(TRANSFERS_MAX),
            pacers: Mutex::default(),
            known: Mutex::default(),
            results: Mutex::default(),
        }
    }
}

impl Transfers {
    fn lock_of(&self, pair: Pair) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.known.lock().entry(pair).or_default())
    }
}

/// Starts the job that updates a replica.
pub(crate) async fn sync(api: Api, request: ReplicaRequest) -> Result<PreparedCall<StartedJob>, Failure> {
    let pair = Pair {
        system: api.system(request.system.as_str()).await?.uid,
        node: node(&api, request.target.as_str()).await?.0,
    };
    let detail = serde_json::to_value(pair).map_err(|error| Failure::internal(error.to_string()))?;
    let name = format!("{}/{}", request.target, request.system);
    api.jobs.admit(Kind::Replica, &name)?;
    let plan =
        Plan::effect(format!("replica {name} is updated")).without_checking("whether its node can store the disks");
    Ok(PreparedCall::new(plan, async move {
        let job = api.jobs.begin(VERB, Kind::Replica, &name, detail, true)?;
        let started = StartedJob::new(job.id());
        api.context.spawn("replica", run(api.clone(), job, pair));
        Ok(started)
    }))
}

/// Performs the job.
pub(crate) async fn run(api: Api, job: JobHandle, pair: Pair) {
    let result = tokio::select! {
        () = job.cancelled() => Err(Failure::new(Code::Cancelled, "the transfer was cancelled; the replica has its previous state")),
        result = transfer(&api, pair, Some(&job)) => result,
    };
    job.finish(result);
}

/// Updates a replica, and reports the result. Transfers of schedules have no job.
async fn transfer(api: &Api, pair: Pair, job: Option<&JobHandle>) -> Result<(), Failure> {
    job.inspect(|job| job.step("waiting for other transfers", None));
    let _alone = api.shared.transfers.lock_of(pair).lock_owned().await;
    let _turn = api.shared.transfers.turns.acquire().await;
    let ((system, disks), (_uid, target)) = (api.disks(pair.system).await?, node(api, &pair.node.to_string()).await?);
    let (name, begun) = (format!("{target}/{}", system.name), Instant::now());
    let (schedule, unlimited) = (limiting_schedule(api, system.uid, &target).await?, Arc::<Pacer>::default());
    let pacer = schedule.map_or(unlimited, |schedule| {
        let mut pacers = api.shared.transfers.pacers.lock();
        let pacer = pacers.get(&schedule).and_then(std::sync::Weak::upgrade).unwrap_or_default();
        pacers.retain(|_schedule, other| other.strong_count() > 0);
        pacers.insert(schedule, Arc::downgrade(&pacer));
        pacer
    });
    let sent = tokio::select! {
        biased;
        never = follow_limit(api, schedule, &pacer) => never,
        sent = round::perform(api, pair, (&system, &disks), (&target, &pacer), job) => sent,
    };
    if sent.as_ref().err().is_none_or(is_problem) {
        let stats = ReplicaStats {
            sent_bytes: sent.as_ref().map_or(ByteSize(0), |sent| *sent),
            duration_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
            error: sent.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default(),
        };
        api.shared.transfers.results.lock().insert(pair, (name, stats));
        report(api);
    }
    sent.map(drop)
}

/// Returns whether a failure is a problem of the replica. A mistyped node is none, nor is giving way to an operation such as a
/// migration. A transfer fails for a merge only after it has waited for minutes.
fn is_problem(failure: &Failure) -> bool {
    let gives_way = failure.busy_with.as_deref().is_some_and(|work| work != Work::Merge.name());
    failure.code != Code::InvalidArgument && !(failure.code == Code::Conflict && gives_way)
}

/// Returns the schedule whose limit applies to a replica: one that includes it, preferably with a limit.
async fn limiting_schedule(api: &Api, system: Uid, target: &Name) -> Result<Option<Uid>, Failure> {
    let mut found = None;
    for schedule in api.list(Kind::Schedule).await? {
        let Ok(spec) = schedule.spec_as::<ScheduleSpec>() else { continue };
        let is_target =
            spec.replicate.as_ref().is_some_and(|nodes| nodes.contains(target) || *nodes == [api.context.node()]);
        let Some(filter) = conditions(Kind::System, &spec.filter()).ok().filter(|_| is_target) else { continue };
        if (found.is_none() || spec.bandwidth_bytes.is_some())
            && api.systems(filter).await?.iter().any(|one| one.uid == system)
        {
            found = Some(schedule.uid);
        }
    }
    Ok(found)
}

/// Keeps a rate at this node's part of the limit of a schedule. Never ends.
async fn follow_limit<T>(api: &Api, schedule: Option<Uid>, pacer: &Pacer) -> T {
    let Some(schedule) = schedule else { return std::future::pending().await };
    let report =
        |sending_ms| api.reporter.put(Kind::Schedule, schedule, None, Facet::Stats, &ScheduleStats { sending_ms });
    let (_idle, mut ticks) = (bandwidth::AtEnd(|| report(None)), tokio::time::interval(bandwidth::PERIOD));
    loop {
        ticks.tick().await;
        if let Ok(rate) = bandwidth::rate(api, Kind::Schedule, schedule, report).await {
            pacer.set_rate(rate.0);
        }
    }
}

/// Updates the replicas that a schedule keeps of the systems of this node. Returns the name and the result of each.
pub(crate) async fn run_schedule(
    api: &Api,
    job: &JobHandle,
    spec: &ScheduleSpec,
) -> Result<Vec<(String, Result<(), Failure>)>, Failure> {
    let (Some(targets), here, mut results) = (&spec.replicate, api.context.node(), Vec::new()) else {
        return Ok(Vec::new());
    };
    let replicas = api.list_everywhere(Kind::Replica, Vec::new()).await?;
    let replicas: Vec<ReplicaStatus> = replicas.iter().filter_map(acp_wire_model::Object::status_as).collect();
    for system in api.systems(conditions(Kind::System, &spec.filter())?).await? {
        if !system.spec_as().is_ok_and(|system| acp_core_system::coverage::applies_to(spec, &system)) {
            continue;
        }
        let earlier = replicas.iter().filter(|replica| *targets == [here.clone()] && replica.system_uid == system.uid);
        for target in targets.iter().chain(earlier.map(|replica| &replica.node)).filter(|target| **target != here) {
            let pair = node(api, target.as_str()).await.map(|(node, _name)| Pair { system: system.uid, node });
            let result = async { transfer(api, pair?, Some(job)).await };
            results.push((format!("{target}/{}", system.name), result.await));
        }
    }
    Ok(results)
}

/// Reports the results of the last transfers.
fn report(api: &Api) {
    for (pair, (name, stats)) in api.shared.transfers.results.lock().iter() {
        api.reporter.put(Kind::Replica, replica_uid(pair.node, pair.system), Some(name.clone()), Facet::Stats, stats);
    }
}

/// Ends the reports about a replica.
fn withdraw(api: &Api, pair: Pair) {
    api.shared.transfers.results.lock().remove(&pair);
    api.reporter.remove(Kind::Replica, replica_uid(pair.node, pair.system));
}

/// Deletes a replica. Only the node of its system may do that, or the node that stores it if the system no longer exists.
pub(crate) async fn delete(api: Api, request: ReplicaRequest) -> Result<PreparedCall<Empty>, Failure> {
    let ReplicaRequest { target, system: name } = request;
    let found = GetRequest { local: Some(false), ..GetRequest::named(Kind::Replica, format!("{target}/{name}")) };
    let found = api.service("cluster").call::<Get>(found).await?.object;
    let system = match found.status_as::<ReplicaStatus>() {
        Some(status) => status.system_uid,
        None => api.system(name.as_str()).await?.uid,
    };
    let (is_here, exists) = (target == api.context.node(), api.exists(&system.to_string()).await?);
    if !exists && !is_here {
        return Err(Failure::precondition(format!(
            "system {name} no longer exists; to delete its replica: acpctl --node {target} replica delete {target}/{name}"
        )));
    }
    if exists {
        api.disks(system).await?;
    }
    let pair = Pair { system, node: node(&api, target.as_str()).await?.0 };
    let busy = |_locked| Failure::new(Code::Conflict, format!("replica {target}/{name} is being updated: try again"));
    let alone = api.shared.transfers.lock_of(pair).try_lock_owned().map_err(busy)?;
    Ok(PreparedCall::new(Plan::effect(format!("replica {target}/{name} is deleted with its data")), async move {
        let _alone = alone;
        let storage = api.client().on((!is_here).then_some(&target)).service("storage");
        storage.call::<TrimReplica>(TrimReplicaRequest { system, keep: None }).await?;
        withdraw(&api, pair);
        if exists {
            note(&api, pair, false).await?;
        }
        api.service("storage")
            .call::<SetBase>(SetBaseRequest { system, base_for: pair.node, restore_point: None })
            .await
    }))
}

/// Tells the hypervisor whether a replica exists.
async fn note(api: &Api, Pair { system, node }: Pair, exists: bool) -> Result<(), Failure> {
    api.service("hypervisor")
        .call::<RecordReplica>(RecordReplicaRequest { system, node: Some(node), exists })
        .await
        .map(drop)
}

/// Returns the id and the name of a node.
async fn node(api: &Api, node: &str) -> Result<(Uid, Name), Failure> {
    let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::Node, node) };
    let found = api.service("cluster").call::<Get>(request).await?.object;
    let name = found.name.parse().map_err(|error| Failure::internal(format!("{}: {error}", found.name)))?;
    Ok((found.uid, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_reported_unless_the_transfer_has_given_way() {
        let name = "web".parse().expect("a name");
        assert!(is_problem(&Failure::new(Code::Conflict, "a layer is being merged")));
        assert!(is_problem(&Work::Merge.busy(&name, None)));
        assert!(!is_problem(&Work::Leave.busy(&name, None)));
    }
}
