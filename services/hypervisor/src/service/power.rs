//! Performs the actions of [`acp_core_system::power`], which keep the power intent of floating systems in the log.
//!
//! **Invariant**: this node never raises the generation. Its own requests take effect at once, and reach the log as
//! reports. So a stop needs no quorum, and an entry that arrives late is never followed.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_core_system::{
    Input, Task,
    power::{NodePower, PowerAction},
    work::{Admission, Work},
};
use acp_io_failpoint::point;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    cluster::{Get, GetRequest, ReportPower, ReportPowerRequest},
    jobs::StartedJob,
};
use acp_wire_model::{Kind, runtime::Power, system::PowerIntent};

use super::{Message, Owner};
use crate::{
    guest::lease,
    names::VMM,
    service::entry::{Entry, StartedReply},
};

/// Time that a request waits for the log. An election takes a second or two.
const REQUEST_MAX: Duration = Duration::from_secs(5);

/// Number of reports for one request. Another one is only needed after a request through another node.
const REPORTS_MAX: usize = 3;

/// Progress of keeping the power intent in the log.
#[derive(Debug, Default)]
pub(crate) struct PowerSync {
    /// See [`NodePower::observed`].
    pub(crate) observed: Option<u64>,
    /// Number of requests that have taken effect here, and that the log has not answered yet.
    requests: u32,
    /// Whether a report is being sent, or the log is being read.
    is_calling: bool,
    /// Version with which the system became floating, until the log has its intent.
    pub(super) floats_since: Option<u64>,
}

impl PowerSync {
    pub(crate) fn new(observed: Option<u64>) -> Self {
        Self { observed, ..Self::default() }
    }

    /// Returns whether the generation is about to change.
    pub(super) const fn has_requests(&self) -> bool {
        self.requests > 0
    }
}

/// Result of a call to the log.
#[derive(Debug)]
pub(crate) enum PowerReply {
    /// The log has recorded a request to this node, or has failed to. The caller still waits for `started`.
    Request { result: Result<Power, Failure>, started: StartedJob, reply: StartedReply },
    /// The log has accepted a report, and has this state; `None`: the report has failed.
    Report(Option<Power>),
    /// A quorum has confirmed this state, after the node had observed this generation; `None`: the read has failed.
    Read { power: Option<Power>, observed: Option<u64> },
}

impl Entry {
    fn node_power(&self) -> NodePower {
        NodePower { intent: self.system.durable().power, observed: self.power.observed }
    }

    /// Applies an accepted report to the known state of the log, so that it is not sent again until the replica has it.
    fn note_report(&mut self, power: Power) {
        self.runtime
            .power
            .iter_mut()
            .filter(|known| known.generation == power.generation)
            .for_each(|known| *known = power);
    }

    /// Returns the next action for a floating system that is idle.
    fn power_action(&self) -> Option<PowerAction> {
        let is_here = self.spec.floating && !self.orphan && self.report.is_some() && !self.system.durable().deleting;
        let is_here = is_here && !self.system.is_vanishing();
        let is_idle = self.job().is_none() && !self.power.has_requests();
        let has_lease = !self.leased || self.lease.borrow().deadlines.is_some();
        Some(self.node_power().next_action(self.runtime.power.filter(|_| is_here && is_idle)?, has_lease))
    }

    /// Returns the newest version of the spec that is in effect. A system is floating only when it could fail over.
    pub(super) fn observed_version(&self) -> u64 {
        self.power.floats_since.map_or(self.observed, |version| self.observed.min(version.saturating_sub(1)))
    }
}

impl Owner {
    /// Follows a new request in the log, or reports the intent of this node.
    pub(super) fn sync_power(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        match entry.power_action() {
            Some(PowerAction::Follow(power)) => self.follow_power(uid, power),
            Some(PowerAction::Report(observed)) if !entry.power.is_calling => self.report_power(uid, observed),
            Some(PowerAction::None) if entry.power.floats_since.take().is_some() => self.publish_system(uid),
            Some(_) | None => {}
        }
    }

    fn follow_power(&mut self, uid: Uid, NodePower { intent, observed }: NodePower) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let is_change = intent != entry.system.durable().power;
        let work = if intent == PowerIntent::On { Work::Start } else { Work::Stop };
        if is_change && !matches!(entry.admit_work(work, true), Ok(Admission::Begin)) {
            return;
        }
        // The state machine stores the record, with this generation, before any effect.
        entry.power.observed = observed;
        if is_change { self.drive(uid, Input::Declared(intent)) } else { self.save_now(uid) }
    }

    fn report_power(&mut self, uid: Uid, observed: u64) {
        let (client, has_monitor) = (self.client.clone(), self.has_unit(VMM, uid));
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.power.is_calling = true;
        let (cluster, intent) = (client.service("cluster"), entry.system.durable().power);
        let has_begun = has_monitor && entry.power.floats_since.is_some() && intent == PowerIntent::On;
        let deadlines = entry.lease.borrow().deadlines.filter(|_| has_begun);
        self.call_log(uid, async move {
            let report = async {
                may_fail(intent)?;
                // This report allows a failover, so the monitor of a guest that was pinned needs its deadlines first.
                if let Some(deadlines) = deadlines {
                    lease::extend(&client, uid, deadlines).await?;
                }
                cluster.call::<ReportPower>(ReportPowerRequest { uid, intent, observed }).await
            };
            let result = report
                .await
                .inspect_err(|failure| tracing::info!(%uid, %failure, "cannot report the power intent yet"));
            PowerReply::Report(result.ok().map(|_empty| Power { intent, generation: observed }))
        });
    }

    /// Begins a task. For a floating system, the reply waits until the log has the request, so that it holds even if this
    /// node fails.
    pub(super) fn request_task(&mut self, uid: Uid, task: Task, by: String, reply: StartedReply) {
        let intent = match task {
            Task::Start | Task::Shutdown { again: true, .. } => PowerIntent::On,
            Task::Stop | Task::Shutdown { .. } | Task::Delete => PowerIntent::Off,
        };
        let is_in_log = |entry: &&mut Entry| entry.spec.floating && !entry.orphan && task != Task::Delete;
        let Some(entry) = self.entries.get_mut(&uid).filter(is_in_log) else {
            return drop(reply.send(self.begin_task(uid, task, by)));
        };
        entry.power.requests += 1;
        let (cluster, observed) = (self.client.service("cluster").by(&by), entry.power.observed.unwrap_or_default());
        let started = match self.begin_task(uid, task, by) {
            Ok(started) => started,
            Err(failure) => {
                self.entries.entry(uid).and_modify(|entry| entry.power.requests -= 1);
                return drop(reply.send(Err(failure)));
            }
        };
        self.call_log(uid, async move {
            let late = |_elapsed| Failure::unavailable(format!("the log has not answered within {REQUEST_MAX:?}"));
            let result = tokio::time::timeout(REQUEST_MAX, record_request(&cluster, uid, intent, observed)).await;
            PowerReply::Request { result: result.map_err(late).flatten(), started, reply }
        });
    }

    fn call_log(&self, uid: Uid, call: impl Future<Output = PowerReply> + Send + 'static) {
        let inbox = self.inbox.clone();
        self.context.spawn("power intent", async move {
            // The owner task may have ended.
            drop(inbox.send(Message::Power { uid, reply: call.await }).await);
        });
    }

    pub(super) fn power_replied(&mut self, uid: Uid, reply: PowerReply) {
        match (reply, self.entries.get_mut(&uid)) {
            (PowerReply::Request { result, mut started, reply }, entry) => {
                if let Some(entry) = entry {
                    entry.power.requests = entry.power.requests.saturating_sub(1);
                    if let Ok(power) = result {
                        entry.note_report(power);
                        let observed = entry.node_power().after_own_request(power).observed;
                        if std::mem::replace(&mut entry.power.observed, observed) != observed {
                            self.save_now(uid);
                        }
                    }
                }
                // The code says that the system is pinned by now.
                let failure = result.err().filter(|failure| failure.code != Code::FailedPrecondition);
                started.notes.extend(failure.map(|failure| {
                    format!(
                        "only this node has the request, so a failover may undo it; repeat the command when the cluster \
                         is available: {}",
                        failure.message
                    )
                }));
                // The caller may have ended the call.
                drop(reply.send(Ok(started)));
            }
            (PowerReply::Report(power), Some(entry)) => {
                entry.power.is_calling = false;
                // A failed report is repeated after the next measurement.
                let Some(power) = power else { return };
                entry.note_report(power);
            }
            (PowerReply::Read { power, observed }, Some(entry)) => {
                entry.power.is_calling = false;
                let is_older = |power: &Power| entry.power.observed == observed && Some(power.generation) < observed;
                if let Some(power) = power.filter(is_older) {
                    tracing::warn!(system = %entry.name, "the log was restored to an earlier state; reporting the power intent again");
                    entry.power.observed = Some(power.generation);
                    self.save_now(uid);
                }
            }
            (_, None) => {}
        }
        self.begin_waiting(uid);
        self.sync_power(uid);
    }

    /// Repeats failed reports. Also finds out whether a replica that is older than the record will never catch up,
    /// because the log was restored from a backup.
    pub(super) fn sync_power_again(&mut self) {
        let floating = self.entries.values().filter(|entry| entry.spec.floating);
        for uid in floating.map(|entry| entry.uid).collect::<Vec<_>>() {
            self.sync_power(uid);
            let waits =
                |entry: &&mut Entry| entry.power_action() == Some(PowerAction::AwaitReplica) && !entry.power.is_calling;
            let Some(entry) = self.entries.get_mut(&uid).filter(waits) else { continue };
            entry.power.is_calling = true;
            let (cluster, observed) = (self.client.service("cluster"), entry.power.observed);
            self.call_log(
                uid,
                async move { PowerReply::Read { power: read_power(&cluster, uid).await.ok(), observed } },
            );
        }
    }
}

/// Records a request to this node in the log. It replaces earlier requests that the node has not received yet.
async fn record_request(
    cluster: &ServiceClient,
    uid: Uid,
    intent: PowerIntent,
    mut observed: u64,
) -> Result<Power, Failure> {
    may_fail(intent)?;
    let mut reports = 1;
    loop {
        match cluster.call::<ReportPower>(ReportPowerRequest { uid, intent, observed }).await {
            Err(failure) if failure.code == Code::Conflict && reports < REPORTS_MAX => reports += 1,
            result => return result.map(|_empty| Power { intent, generation: observed }),
        }
        observed = read_power(cluster, uid).await?.generation;
    }
}

/// Reads the power intent that a quorum confirms.
async fn read_power(cluster: &ServiceClient, uid: Uid) -> Result<Power, Failure> {
    let request = GetRequest { linearizable: true, local: Some(true), ..GetRequest::of(Kind::System, uid) };
    Ok(cluster.call::<Get>(request).await?.object.runtime.power.unwrap_or(Power::NEW))
}

/// Lets a test interrupt the service after a guest has started, and before the log knows that.
fn may_fail(intent: PowerIntent) -> Result<(), Failure> {
    if intent == PowerIntent::On {
        point("hypervisor.floating.started")?;
    }
    Ok(())
}
