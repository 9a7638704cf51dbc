//! Starts the transfers that schedules request for the systems of this node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Code, Failure, WallTime};
use acp_client::conditions;
use acp_core_system::schedule::{is_due, last};
use acp_io_daemon::{Pace, wall_now};
use acp_io_rpc::Mirror;
use acp_wire_api::cluster::ListRequest;
use acp_wire_model::{
    Kind, Object,
    object::DeclaredObject,
    replica::ReplicaStatus,
    schedule::{ScheduleSpec, ScheduleStatus},
};
use tokio::time::Instant;

use super::{Pair, node, report, transfer, withdraw};
use crate::{
    api::Api,
    schedule_status::{ScheduleReports, Statuses},
    schedules::has_complete_disks,
};

/// Interval between two checks. The shortest interval of a schedule is a minute.
const PERIOD: Duration = Duration::from_secs(10);

/// Minimum time between the beginnings of two transfers to a replica, for example after a failure.
const PAUSE: Duration = Duration::from_secs(25);

/// Runs until the daemon shuts down.
pub(crate) async fn run(api: Api) {
    let mut schedules = Mirror::new(api.client().clone(), vec![Kind::Schedule]);
    let mut rounds = api.context.reconciler("scheduled replicas", Pace::every(PERIOD).retry(PERIOD, PERIOD));
    let (mut begun, mut reports) = (BTreeMap::new(), ScheduleReports::default());
    while rounds.due_on(&mut schedules).await {
        let statuses = start_due(&api, &schedules.all(), &mut begun).await;
        rounds.done(statuses.map(|statuses| reports.replace(&api, &statuses)));
    }
}

/// Starts the transfers that are due. Returns the time of the last transfer of each schedule, and its first problem.
async fn start_due(
    api: &Api,
    schedules: &[DeclaredObject<ScheduleSpec>],
    begun: &mut BTreeMap<Pair, Instant>,
) -> Result<Statuses, Failure> {
    let mut statuses = Statuses::new();
    begun.retain(|_pair, begun| begun.elapsed() < PAUSE);
    let schedules: Vec<_> = schedules.iter().filter(|schedule| schedule.spec.replicate.is_some()).collect();
    if schedules.is_empty() && api.shared.transfers.known.lock().is_empty() {
        return Ok(statuses);
    }
    let request = ListRequest { kind: Some(Kind::Replica), selectors: Vec::new(), min_index: None, local: Some(false) };
    let replicas: Vec<ReplicaStatus> =
        api.service("cluster").list(request).await?.iter().filter_map(Object::status_as).collect();
    let (here, mut scheduled) = (api.context.node(), BTreeSet::new());
    for schedule in schedules {
        // A filter that cannot be read must not stop the other schedules. The hypervisor reports it.
        let Ok(filter) = conditions(Kind::System, &schedule.spec.filter()) else { continue };
        let systems = api.systems(filter).await?;
        let mut status = ScheduleStatus { observed: schedule.version, ..ScheduleStatus::default() };
        // A floating system has its disks in shared pools, and a container has no layers.
        for system in
            systems.iter().filter(|system| system.spec["floating"] != true && system.spec["type"] != "container")
        {
            let own = || replicas.iter().filter(|replica| replica.system_uid == system.uid);
            let mut targets: Vec<_> = schedule.spec.replicate.iter().flatten().filter(|node| **node != here).collect();
            if targets.is_empty() {
                targets.extend(own().map(|replica| &replica.node).filter(|node| **node != here));
            }
            if targets.is_empty() && status.reason.is_empty() && has_complete_disks(system) {
                status.reason =
                    format!("does not replicate {}: it is on the only node that the schedule names", system.name);
            }
            for target in targets {
                let pair = match node(api, target.as_str()).await {
                    Ok((node, _name)) => Pair { system: system.uid, node },
                    // The node was removed. The rule about replicas reports that.
                    Err(failure) if failure.code == Code::NotFound => continue,
                    Err(failure) => return Err(failure),
                };
                scheduled.insert(pair);
                let taken = own().filter(|replica| replica.node == *target).filter_map(|replica| replica.taken_ms);
                let now = wall_now();
                let newest = last(now, taken.map(WallTime));
                status.taken_ms = status.taken_ms.max(newest.map(|newest| newest.0));
                let error = api.shared.transfers.results.lock().get(&pair).map(|(_name, stats)| stats.error.clone());
                if let Some(error) = error.filter(|error| !error.is_empty() && status.reason.is_empty()) {
                    status.reason = format!("the last transfer of {} to {target} failed: {error}", system.name);
                }
                let is_idle = !begun.contains_key(&pair) && api.shared.transfers.lock_of(pair).try_lock().is_ok();
                // The disks of a system that is off can change too, for example by a revert.
                if is_idle && is_due(&schedule.spec, now, newest, WallTime::offset_ms) && has_complete_disks(system) {
                    begun.insert(pair, Instant::now());
                    start(api, pair);
                }
            }
        }
        statuses.insert(schedule.uid, status);
    }
    forget_others(api, &scheduled, &replicas).await.map(|()| statuses)
}

fn start(api: &Api, pair: Pair) {
    let own = api.clone();
    api.context.spawn("replica", async move {
        if let Err(failure) = transfer(&own, pair, None).await {
            tracing::info!(system = %pair.system, node = %pair.node, %failure, "cannot update a replica; trying again later");
        }
    });
}

/// Removes the reports about systems that have left this node, and about replicas that neither exist nor are scheduled.
async fn forget_others(api: &Api, scheduled: &BTreeSet<Pair>, replicas: &[ReplicaStatus]) -> Result<(), Failure> {
    let here: BTreeSet<_> = api.systems(Vec::new()).await?.iter().map(|system| system.uid).collect();
    api.shared.transfers.known.lock().retain(|pair, lock| {
        let exists = here.contains(&pair.system) && replicas.iter().any(|replica| replica.system_uid == pair.system);
        let stays = exists || scheduled.contains(pair) || std::sync::Arc::strong_count(lock) > 1;
        if !stays {
            withdraw(api, *pair);
        }
        stays
    });
    report(api);
    Ok(())
}
