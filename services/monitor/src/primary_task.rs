//! Election of the primary monitor, and the alarms that the primary writes to the cluster log.
//!
//! Each monitor reports its score in the object `primary/monitor` every 2 s. This is its heartbeat. When the heartbeat
//! of the primary, which is the node named in the object, is 8 s old, or when the control plane considers the node
//! offline, the other monitors propose themselves, one second apart in the order of their names. The log accepts one
//! proposal and rejects the others, because the version of the object has changed. So each version has exactly one
//! primary.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_client::conditions;
use acp_core_health::{Alarm, Alarms, Order, is_outdated};
use acp_io_daemon::{Context, Reconciler, boot_now, wall_settled};
use acp_io_rpc::{Change, Client, Mirror, Reporter};
use acp_wire_api::{
    cluster::{Create, CreateRequest, Delete, DeleteRequest, Get, GetRequest, Update, UpdateRequest},
    hub::MemberLiveness,
    monitor::Score,
};
use acp_wire_model::{
    Kind, Object,
    alarm::{AlarmSpec, AlarmStatus, MuteSpec, PRIMARY, PrimarySpec, PrimaryStats, RuleSpec, RuleStatus},
    message::{ALARM, Filter, Message},
    object::Facet,
};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::{
    notifications::{Event, event},
    polling::Nodes,
};

/// Interval of a monitor's heartbeat.
pub(crate) const PERIOD: Duration = Duration::from_secs(2);

/// Age of the last heartbeat at which a primary counts as gone, in milliseconds.
const SILENT_MS: u64 = 8_000;

/// The same for a primary in another domain. Other domains do not receive measurements, only states, which are
/// refreshed every 5 s.
const SILENT_ABROAD_MS: u64 = 20_000;

/// Time limit for writing an entry. If it fails, the next round tries again.
const ORDER_LIMIT: Duration = Duration::from_secs(5);

/// State of the primary, for the tasks that send notifications. The other monitors have none.
#[derive(Clone, Debug)]
pub(crate) struct PrimaryState {
    /// Version of the primary object. Alarms with another version were written by a previous primary.
    pub(crate) by: u64,
    /// Name of the cluster.
    pub(crate) cluster: String,
    pub(crate) since: Instant,
    /// States of the alarms when this monitor became the primary. It may already have sent notifications about them
    /// before a restart.
    pub(crate) inherited: Arc<BTreeSet<Event>>,
    pub(crate) alarms: BTreeMap<Name, Alarm>,
    pub(crate) mutes: Vec<MuteSpec>,
    /// Pipelines that take alarms.
    pub(crate) receivers: BTreeMap<Name, Receiver>,
}

/// Settings of a pipeline that takes alarms.
#[derive(Clone, Debug)]
pub(crate) struct Receiver {
    /// Filter for alarms; `None` selects all.
    pub(crate) only: Option<Filter>,
    /// Interval at which the pipeline receives a heartbeat, if any.
    pub(crate) alive: Option<Duration>,
}

impl Receiver {
    pub(crate) fn takes(&self, alarm: &Message) -> bool {
        self.only.as_ref().is_none_or(|only| only.holds(alarm))
    }
}

/// Returns the nodes whose monitors send heartbeats, according to the slots of the primary object.
pub(crate) fn living(primary: &Object) -> BTreeSet<&str> {
    let said = |facet: Facet| {
        let slots = primary.slots.iter().filter(move |slot| slot.facet == facet);
        slots.filter_map(|slot| Some((slot.reporter.strip_prefix("monitor@")?, slot.age_ms)))
    };
    let near: BTreeMap<&str, u64> = said(Facet::Stats).collect();
    let abroad = said(Facet::Status).filter(|(node, age_ms)| !near.contains_key(node) && *age_ms < SILENT_ABROAD_MS);
    let living = near.iter().filter(|(_, age_ms)| **age_ms < SILENT_MS).map(|(node, _)| *node);
    living.chain(abroad.map(|(node, _)| node)).collect()
}

/// Returns the alarm settings of a pipeline, if it takes alarms. This does not parse the rest of the spec: it contains
/// secrets, which the cluster service masks.
fn receiver(spec: &Value) -> Option<Receiver> {
    let is_one = spec["on"] != false && spec["inputs"].as_array()?.iter().any(|taken| taken == ALARM);
    let only = serde_json::from_value(spec["filter"].clone()).ok().flatten();
    let alive = spec["heartbeat_s"].as_u64().map(Duration::from_secs);
    is_one.then_some(Receiver { only, alive })
}

/// Connections of the monitor's election task to other tasks and services.
#[derive(Debug)]
pub(crate) struct Dependencies {
    pub(crate) client: Client,
    pub(crate) context: Context,
    pub(crate) reporter: Reporter,
    pub(crate) scores: watch::Receiver<Option<Arc<Score>>>,
    /// Alarms that are still active although the score does not contain them.
    pub(crate) beneath: watch::Receiver<Arc<BTreeSet<Name>>>,
    pub(crate) nodes: watch::Receiver<Arc<Nodes>>,
    pub(crate) acting: watch::Sender<Option<Arc<PrimaryState>>>,
}

/// Task that takes part in the election and, as the primary, writes alarms.
#[derive(Debug)]
pub(crate) struct PrimaryTask {
    places: Dependencies,
    rules: Alarms,
    is_whole: bool,
    primary: Option<(Uid, u64, PrimarySpec)>,
    alarms: BTreeMap<Name, Alarm>,
    mutes: BTreeMap<Uid, MuteSpec>,
    /// Pipelines by UID; see [`PrimaryState::receivers`].
    receivers: BTreeMap<Uid, (Name, Receiver)>,
    /// Time since which there is no active primary, as far as this node knows.
    vacant: Option<Instant>,
    /// Time since which this monitor is the primary, and [`PrimaryState::inherited`].
    since: Option<(Instant, Arc<BTreeSet<Event>>)>,
}

impl PrimaryTask {
    pub(crate) const fn new(places: Dependencies, haste: u32) -> Self {
        Self {
            places,
            rules: Alarms::new(haste),
            is_whole: false,
            primary: None,
            alarms: BTreeMap::new(),
            mutes: BTreeMap::new(),
            receivers: BTreeMap::new(),
            vacant: None,
            since: None,
        }
    }

    pub(crate) async fn run(mut self, mut reconciler: Reconciler) {
        let kinds = vec![Kind::Pipeline, Kind::Primary, Kind::Alarm, Kind::Mute, Kind::Rule];
        let mut objects = Mirror::new(self.places.client.clone(), kinds);
        loop {
            tokio::select! {
                change = objects.next() => self.take(change),
                is_due = reconciler.due() => match is_due {
                    true => reconciler.done(self.round().await),
                    false => return,
                }
            }
        }
    }

    fn take(&mut self, change: Change) {
        match change {
            Change::Put(object) => self.put(&object),
            Change::Ended(object) | Change::Missing(object) => {
                if self.primary.as_ref().is_some_and(|(uid, ..)| *uid == object.uid) {
                    self.primary = None;
                }
                self.alarms.retain(|_, alarm| alarm.uid != object.uid);
                self.mutes.remove(&object.uid);
                self.receivers.remove(&object.uid);
                self.places.reporter.remove(object.kind, object.uid);
            }
            Change::Whole => self.is_whole = true,
        }
    }

    fn put(&mut self, object: &Object) {
        let (uid, version) = (object.uid, object.version);
        match object.kind {
            Kind::Primary if object.name == PRIMARY => {
                self.primary = object.spec_as().ok().map(|spec: PrimarySpec| (uid, version, spec));
                // Its status counts as a heartbeat, so only a round that has a score reports it.
                return;
            }
            Kind::Alarm => {
                if let (Ok(name), Ok(spec)) = (object.name.parse(), object.spec_as::<AlarmSpec>()) {
                    self.alarms.insert(name, Alarm { uid, version, spec });
                }
                return;
            }
            Kind::Pipeline => {
                match object.name.parse().ok().zip(receiver(&object.spec)) {
                    Some(receiver) => drop(self.receivers.insert(uid, receiver)),
                    None => drop(self.receivers.remove(&uid)),
                }
                return;
            }
            Kind::Rule => {
                let read = object.spec_as().map_err(|error| error.to_string());
                let read = read.and_then(|rule: RuleSpec| {
                    conditions(rule.object_kind, &rule.condition)
                        .map_err(|failure| format!("condition: {}", failure.message))
                });
                let status = RuleStatus { reason: read.err().unwrap_or_default(), observed: version };
                self.places.reporter.put(object.kind, uid, None, Facet::Status, &status);
                return;
            }
            Kind::Mute => drop(object.spec_as().map(|spec: MuteSpec| self.mutes.insert(uid, spec))),
            _other => return,
        }
        // The client that has created the object waits for this status.
        self.places.reporter.put(
            object.kind,
            uid,
            None,
            Facet::Status,
            &AlarmStatus { observed: version, resolved_ms: None },
        );
    }

    async fn round(&mut self) -> Result<(), Failure> {
        let score = self.places.scores.borrow().clone();
        let Some(score) = score.filter(|_| self.is_whole) else { return Ok(()) };
        let Some((uid, version, PrimarySpec { node })) = self.primary.clone() else {
            self.rest();
            return self.stand(None).await;
        };
        self.places.reporter.put(Kind::Primary, uid, None, Facet::Stats, &PrimaryStats { score: score.score });
        let status = AlarmStatus { observed: version, resolved_ms: None };
        self.places.reporter.put(Kind::Primary, uid, None, Facet::Status, &status);
        if node != self.places.context.node() {
            self.rest();
            if self.is_acting(uid, &node).await? {
                self.vacant = None;
                return Ok(());
            }
            return self.stand(Some((uid, version))).await;
        }
        self.vacant = None;
        let (since, inherited) = self.since.get_or_insert_with(|| {
            tracing::info!(version, "this monitor is now the primary");
            (Instant::now(), Arc::new(self.alarms.iter().map(|(name, alarm)| event(name, alarm)).collect()))
        });
        let (since, inherited) = (*since, Arc::clone(inherited));
        let beneath = Arc::clone(&self.places.beneath.borrow());
        let judged = self.alarms.iter().filter(|(name, _)| !beneath.contains(*name));
        let judged = judged.map(|(name, alarm)| (name.clone(), alarm.clone())).collect();
        let wall = WallTime(score.at_ms);
        let mut orders = self.rules.step(boot_now(), wall, version, &score, &judged);
        let outdated = self.mutes.iter().filter(|(_, mute)| is_outdated(mute, wall));
        orders.extend(outdated.map(|(uid, _)| Order::Forget(Kind::Mute, *uid)));
        // Shortly after boot, the host's clock may be wrong by years, and then everything would look outdated.
        let is_clock_set = wall_settled().is_some();
        for order in orders.into_iter().filter(|order| is_clock_set || !matches!(order, Order::Forget(..))) {
            self.order(order).await?;
        }
        self.report_resolved();
        let (alarms, mutes) = (self.alarms.clone(), self.mutes.values().cloned().collect());
        let receivers = self.receivers.values().cloned().collect();
        let cluster = self.places.nodes.borrow().cluster.clone();
        let acting = PrimaryState { by: version, cluster, since, inherited, alarms, mutes, receivers };
        self.places.acting.send_replace(Some(Arc::new(acting)));
        Ok(())
    }

    fn rest(&mut self) {
        if self.since.take().is_some() {
            tracing::info!("this monitor is no longer the primary");
            self.places.acting.send_replace(None);
            self.places.reporter.retain(Kind::Alarm, |_alarm| false);
        }
    }

    /// Reports which active alarms are about problems that no longer exist.
    fn report_resolved(&self) {
        let status = |(name, since): (&Name, WallTime)| {
            let alarm = self.alarms.get(name)?;
            Some((alarm.uid, AlarmStatus { observed: alarm.version, resolved_ms: Some(since.0) }))
        };
        let gone: BTreeMap<Uid, AlarmStatus> = self.rules.gone().filter_map(status).collect();
        self.places.reporter.retain(Kind::Alarm, |alarm| gone.contains_key(&alarm));
        for (alarm, status) in &gone {
            self.places.reporter.put(Kind::Alarm, *alarm, None, Facet::Status, status);
        }
    }

    /// Returns whether the node's monitor sends heartbeats and the control plane considers the node online.
    async fn is_acting(&self, uid: Uid, node: &Name) -> Result<bool, Failure> {
        let nodes = Arc::clone(&self.places.nodes.borrow());
        let members = nodes.members();
        let member = members.iter().find(|member| member.node.name == *node);
        let is_gone = match member {
            Some(member) => {
                !member.node.controller
                    || member.liveness.as_ref().is_some_and(|judged| judged.state == MemberLiveness::Down)
            }
            None => !members.is_empty(),
        };
        if is_gone {
            return Ok(false);
        }
        let look = GetRequest { local: Some(false), ..GetRequest::of(Kind::Primary, uid) };
        let object = self.places.client.service("cluster").deadline(ORDER_LIMIT).call::<Get>(look).await?.object;
        Ok(living(&object).contains(node.as_str()))
    }

    /// Proposes this monitor as the primary, one second later than the monitor of the previous controller by name.
    async fn stand(&mut self, present: Option<(Uid, u64)>) -> Result<(), Failure> {
        let vacant = *self.vacant.get_or_insert_with(Instant::now);
        let nodes = Arc::clone(&self.places.nodes.borrow());
        let members = nodes.members();
        let before =
            members.iter().filter(|member| member.node.controller && member.node.name < self.places.context.node());
        let turn = Duration::from_secs(u64::try_from(before.count()).unwrap_or(0));
        // A monitor that has just become the primary sends its first heartbeat within one period.
        let patience = if present.is_some() { PERIOD } else { Duration::ZERO };
        if vacant.elapsed() < turn + patience {
            return Ok(());
        }
        let spec = json!({ "node": self.places.context.node() });
        let cluster = self.places.client.service("cluster").deadline(ORDER_LIMIT);
        let ordered = match present {
            Some((uid, version)) => {
                let request =
                    UpdateRequest { kind: Kind::Primary, uid, patch: spec, runtime: None, if_version: Some(version) };
                cluster.call::<Update>(request).await.map(drop)
            }
            None => {
                let name = PRIMARY.parse().map_err(|_no_name| Failure::internal("the primary has no name"))?;
                let request = CreateRequest::new(Kind::Primary, name, None, spec);
                cluster.call::<Create>(request).await.map(drop)
            }
        };
        match ordered {
            // Another monitor was first.
            Err(failure) if matches!(failure.code, Code::Conflict | Code::AlreadyExists) => Ok(()),
            ordered => ordered,
        }
    }

    async fn order(&self, order: Order) -> Result<(), Failure> {
        let cluster = self.places.client.service("cluster").deadline(ORDER_LIMIT);
        let kind = Kind::Alarm;
        let ordered = match order {
            Order::Create(name, spec) => {
                let (alarm, text) = (name.clone(), spec.text.clone());
                let spec = serde_json::to_value(spec).map_err(|error| Failure::internal(error.to_string()))?;
                let ordered = cluster.call::<Create>(CreateRequest::new(kind, name, None, spec)).await;
                ordered.map(|_written| tracing::info!(%alarm, text, "an alarm has started"))
            }
            Order::Change(uid, version, patch) => {
                let request = UpdateRequest { kind, uid, patch, runtime: None, if_version: Some(version) };
                cluster.call::<Update>(request).await.map(drop)
            }
            Order::Forget(kind, uid) => cluster.call::<Delete>(DeleteRequest { kind, uid }).await.map(drop),
        };
        match ordered {
            // The replica does not show an earlier change yet, or somebody has acknowledged the alarm meanwhile. The
            // next round uses the new state.
            Err(failure) if matches!(failure.code, Code::Conflict | Code::AlreadyExists | Code::NotFound) => Ok(()),
            // A rejected alarm must not block the others.
            Err(failure) if !matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) => {
                tracing::warn!(%failure, "the cluster service has rejected an alarm");
                Ok(())
            }
            ordered => ordered,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_of_a_monitor_in_another_domain_is_based_on_its_status() {
        let slot = |node: &str, facet: &str, age_ms: u64| json!({"reporter": format!("monitor@{node}"), "facet": facet, "incarnation": 1, "sequence": 1, "age_ms": age_ms, "data": {}});
        let near = [slot("n1", "status", 4_000), slot("n1", "stats", 1_000)];
        let dead = [slot("n2", "status", 9_000), slot("n2", "stats", 9_000)];
        let slots = [near.as_slice(), &dead, &[slot("n3", "status", 12_000), slot("n4", "status", 20_000)]].concat();
        let primary =
            json!({"kind": "primary", "uid": Uid::from_u128(1), "name": PRIMARY, "version": 1, "slots": slots});
        assert_eq!(living(&serde_json::from_value(primary).expect("an object")), ["n1", "n3"].into());
    }
}
