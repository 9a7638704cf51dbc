//! Turns problems into alarms: creates, updates, ends and deletes them, and composes the notifications.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{BootInstant, Name, Remedy, Uid, WallTime, fnv1a};
use acp_wire_api::monitor::{AffectedObjects, Problem, ProblemGroup, Score, Severity};
use acp_wire_model::{
    Kind,
    alarm::{AlarmSpec, MuteSpec},
    message::{ALARM, Message},
    resource::KindInfo,
};
use serde_json::{Value, json};

use crate::rules::MAJORITY;

/// Time without the problem after which an alarm ends. If the problem returns sooner, it is the same alarm.
const OVER: Duration = Duration::from_secs(300);

/// Maximum number of alarms that begin within [`RAISED_PERIOD`], because each is a log entry. Further alarms are
/// delayed.
const RAISED_MAX: usize = 30;
const RAISED_PERIOD: Duration = Duration::from_secs(60);

/// Minimum time between two changes of an alarm's text, because each change is a log entry.
const REWORDED_PERIOD: Duration = Duration::from_secs(300);

/// Retention time of ended alarms, and the maximum number of alarms. While that many are active, no other alarm begins.
const KEPT_MS: u64 = 30 * 24 * 3_600 * 1_000;
const ALARMS_MAX: usize = 1_000;

/// An alarm as stored in the cluster log.
#[derive(Clone, Debug, PartialEq)]
pub struct Alarm {
    /// Unique ID of the alarm.
    pub uid: Uid,
    /// Index of the log entry that last changed the alarm.
    pub version: u64,
    /// Content of the alarm.
    pub spec: AlarmSpec,
}

/// A change that the primary writes to the cluster log.
#[derive(Clone, Debug, PartialEq)]
pub enum Order {
    /// Creates an alarm for a problem that never had one.
    Create(Name, AlarmSpec),
    /// Restarts, escalates, rewords or ends an alarm. The log refuses the change if the version is outdated.
    Change(Uid, u64, Value),
    /// Deletes an old alarm or mute.
    Forget(Kind, Uid),
}

/// State of the primary between two evaluations.
#[derive(Debug)]
pub struct Alarms {
    haste: u32,
    /// Since when the problem of an active alarm has been gone.
    well: BTreeMap<Name, (BootInstant, WallTime)>,
    /// Start times of the latest alarms, for the rate limit.
    raised: Vec<BootInstant>,
    /// Time of the latest text change of each alarm.
    reworded: BTreeMap<Name, BootInstant>,
}

impl Alarms {
    /// Creates an empty state. `haste` divides all times and is 1 except in tests.
    pub const fn new(haste: u32) -> Self {
        Self { haste, well: BTreeMap::new(), raised: Vec::new(), reworded: BTreeMap::new() }
    }

    /// Compares the current problems with the alarms in the log and returns the necessary changes. `by` is the version
    /// of the primary.
    pub fn step(
        &mut self,
        now: BootInstant,
        wall: WallTime,
        by: u64,
        score: &Score,
        alarms: &BTreeMap<Name, Alarm>,
    ) -> Vec<Order> {
        let mut orders = Vec::new();
        let mut present = BTreeSet::new();
        self.raised.retain(|at| now.since(*at) < RAISED_PERIOD / self.haste);
        let mut standing = alarms.values().filter(|alarm| alarm.spec.ended_ms.is_none()).count();
        for line in &score.groups {
            for problem in &line.problems {
                let name = name(line, problem);
                self.well.remove(&name);
                let order = match alarms.get(&name) {
                    Some(alarm) => again(by, line, problem, alarm),
                    None => Some(Order::Create(name.clone(), begun(by, line, problem))),
                };
                if let Some(alarm) = alarms.get(&name).filter(|_| order.is_none()) {
                    orders.extend(self.reword(now, &name, alarm, begun(by, line, problem)));
                }
                let is_active = alarms.get(&name).is_some_and(|alarm| alarm.spec.ended_ms.is_none());
                if is_active {
                    orders.extend(order);
                } else if let Some(order) = order.filter(|_| self.raised.len() < RAISED_MAX && standing < ALARMS_MAX) {
                    // If a limit is reached, the alarm begins in a later step.
                    self.raised.push(now);
                    standing += 1;
                    orders.push(order);
                }
                present.insert(name);
            }
        }
        for (name, alarm) in
            alarms.iter().filter(|(name, alarm)| alarm.spec.ended_ms.is_none() && !present.contains(*name))
        {
            let (well, _) = *self.well.entry(name.clone()).or_insert((now, wall));
            if now.since(well) >= OVER / self.haste {
                self.well.remove(name);
                orders.push(Order::Change(alarm.uid, alarm.version, json!({ "by": by, "ended_ms": wall.0 })));
            }
        }
        self.well.retain(|name, _| alarms.contains_key(name));
        self.reworded.retain(|name, _| alarms.contains_key(name));
        orders.extend(old(wall, alarms));
        orders
    }

    /// Lists the active alarms whose problem no longer exists, and since when.
    pub fn gone(&self) -> impl Iterator<Item = (&Name, WallTime)> {
        self.well.iter().map(|(name, (_, wall))| (name, *wall))
    }

    /// Updates the text and the remedy of an active alarm, because the known cause may change while the problem lasts.
    fn reword(&mut self, now: BootInstant, name: &Name, alarm: &Alarm, fresh: AlarmSpec) -> Option<Order> {
        let is_same = fresh.remedy == alarm.spec.remedy && words(&fresh.text).eq(words(&alarm.spec.text));
        let is_soon = self.reworded.get(name).is_some_and(|at| now.since(*at) < REWORDED_PERIOD / self.haste);
        if is_same || is_soon {
            return None;
        }
        self.reworded.insert(name.clone(), now);
        Some(Order::Change(
            alarm.uid,
            alarm.version,
            json!({ "by": fresh.by, "text": fresh.text, "remedy": fresh.remedy }),
        ))
    }
}

/// Returns the text without digits, because measured values change all the time.
fn words(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(|c| !c.is_ascii_digit())
}

/// Returns orders to delete alarms that ended long ago, and the oldest ended ones if there are too many.
fn old(wall: WallTime, alarms: &BTreeMap<Name, Alarm>) -> Vec<Order> {
    let mut ended: Vec<(u64, Uid)> =
        alarms.values().filter_map(|alarm| Some((alarm.spec.ended_ms?, alarm.uid))).collect();
    ended.sort_unstable();
    let too_many = alarms.len().saturating_sub(ALARMS_MAX);
    let is_old = |(at, (ended, _)): &(usize, (u64, Uid))| *at < too_many || ended + KEPT_MS < wall.0;
    ended.into_iter().enumerate().filter(is_old).map(|(_, (_, uid))| Order::Forget(Kind::Alarm, uid)).collect()
}

/// Returns whether a mute ended longer ago than the retention time of alarms.
pub fn is_outdated(mute: &MuteSpec, wall: WallTime) -> bool {
    mute.until_ms.is_some_and(|until| until.saturating_add(KEPT_MS) < wall.0)
}

/// Returns the name of the alarm for this rule and object: `a-` and eight hexadecimal digits of a hash. It never
/// changes.
fn name(line: &ProblemGroup, problem: &Problem) -> Name {
    named(&line.rule, line.kind, &problem.name, problem.node.as_ref())
}

pub(crate) fn named(rule: &str, kind: Kind, object: &str, node: Option<&Name>) -> Name {
    let node = node.map_or("", Name::as_str);
    let text = format!("{rule} {kind} {object} {node}");
    format!("a-{:08x}", fnv1a(text.bytes()) >> 32).parse().expect("letters and digits are a name")
}

fn begun(by: u64, line: &ProblemGroup, problem: &Problem) -> AlarmSpec {
    // Remedies are alternatives, except that undoing the cause precedes the first one.
    let is_undo = problem.cause.is_some() && line.kind != Kind::System;
    let remedy: Vec<String> = problem.remedies.iter().take(1 + usize::from(is_undo)).map(Remedy::instruction).collect();
    // Omit a remedy that is too long: half a command is useless, and the log would refuse the whole alarm.
    let remedy = Some(remedy.join(" && ")).filter(|all| all.len() <= REMEDY_BYTES_MAX).unwrap_or_default();
    AlarmSpec {
        by,
        rule: line.rule.clone(),
        object_kind: line.kind,
        object: problem.name.clone(),
        at: problem.node.clone(),
        severity: line.severity,
        text: text(problem),
        remedy,
        // An intermittent problem is one alarm, so it starts with the first occurrence.
        since_ms: problem.first_ms.unwrap_or(problem.since_ms),
        ended_ms: None,
        count: 1,
        acknowledged: None,
        notified: Vec::new(),
        notified_resolved: Vec::new(),
    }
}

/// Returns the description of the problem with the number of affected objects.
fn text(problem: &Problem) -> String {
    let affected: Vec<String> =
        problem.affected.iter().map(|AffectedObjects { kind, count }| counted(*count, *kind)).collect();
    let affected = if affected.is_empty() { String::new() } else { format!("; also affects {}", affected.join(", ")) };
    let room = TEXT_MAX.saturating_sub(affected.chars().count());
    problem.text().chars().filter(|c| !c.is_control()).take(room).chain(affected.chars()).collect()
}

/// Maximum size of a remedy in the log, in bytes.
const REMEDY_BYTES_MAX: usize = 1_024;

/// Maximum length of the description, in characters.
const TEXT_MAX: usize = 250;

/// Starts an existing alarm again if its problem was over or has become more severe. Receivers that only get errors are
/// then notified too.
fn again(by: u64, line: &ProblemGroup, problem: &Problem, alarm: &Alarm) -> Option<Order> {
    if alarm.spec.ended_ms.is_none() && line.severity <= alarm.spec.severity {
        return None;
    }
    let fresh = begun(by, line, problem);
    let patch = json!({
        "by": by, "severity": fresh.severity, "text": fresh.text, "remedy": fresh.remedy, "since_ms": fresh.since_ms,
        "ended_ms": null, "count": alarm.spec.count.saturating_add(1), "acknowledged": null, "notified": [], "notified_resolved": [],
    });
    Some(Order::Change(alarm.uid, alarm.version, patch))
}

/// Returns the alarm of a problem that cannot be written to the log at the moment.
pub fn unwritten(line: &ProblemGroup, problem: &Problem) -> (Name, Alarm) {
    (name(line, problem), Alarm { uid: problem.uid, version: 0, spec: begun(0, line, problem) })
}

/// Returns the notification that an alarm began or ended. `cluster` is the name of the cluster, for receivers of
/// several clusters.
pub fn message(cluster: &str, name: &Name, alarm: &Alarm, is_repeated: bool) -> Message {
    let AlarmSpec { rule, object_kind, object, at, severity, text, remedy, since_ms, ended_ms, count, .. } =
        &alarm.spec;
    let state = if ended_ms.is_some() { "over" } else { "begun" };
    let lasted_s = ended_ms.map(|ended| ended.saturating_sub(*since_ms) / 1_000);
    let body = json!({
        "id": format!("{}-{count}-{state}", alarm.uid), "alarm": name, "state": state, "rule": rule, "object_kind": object_kind, "object": object,
        "at": at, "severity": severity, "text": text, "remedy": remedy, "since_ms": since_ms, "ended_ms": ended_ms,
        "lasted_s": lasted_s, "count": count, "repeated": is_repeated, "cluster": cluster,
        "title": title(cluster, &alarm.spec, is_repeated),
    });
    let r#type = ALARM.parse().expect("a name");
    Message { r#type, source: String::new(), sequence: None, time: Some(ended_ms.unwrap_or(*since_ms)), body }
}

/// Returns a one-line summary with cluster, object, node and start time, for receivers that show nothing else.
fn title(cluster: &str, alarm: &AlarmSpec, is_repeated: bool) -> String {
    let AlarmSpec { rule, object_kind, object, at, severity, text, since_ms, ended_ms, .. } = alarm;
    let node =
        at.as_ref().filter(|node| node.as_str() != object).map_or_else(String::new, |node| format!(" on {node}"));
    // The rule is about the cluster and not about a single node.
    let place = if rule == MAJORITY { "the cluster".to_owned() } else { format!("{object_kind} {object}{node}") };
    let repeated = if is_repeated { " (repeated)" } else { "" };
    let severity = if *severity == Severity::Error { "ERROR" } else { "WARNING" };
    match ended_ms {
        Some(ended) => {
            let lasted = lasted(ended.saturating_sub(*since_ms) / 1_000);
            format!("[{cluster}] RESOLVED{repeated} after {lasted}: {place}: {text}")
        }
        None => {
            let since = WallTime(*since_ms).to_string();
            let (day, time) = since.split_once('T').unwrap_or((&since, ""));
            let time = time.get(..5).unwrap_or_default();
            let text = text.trim_end_matches('.');
            format!("[{cluster}] {severity}{repeated} {place}: {text}. Since {day} {time} UTC")
        }
    }
}

fn lasted(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn counted(count: u32, kind: Kind) -> String {
    match KindInfo::of(kind) {
        _ if count == 1 => format!("1 {kind}"),
        Some(about) => format!("{count} {}", about.plural),
        None => format!("{count} {kind}s"),
    }
}

/// Returns whether notifications about the alarm are suppressed. The end of an alarm is always reported to those who
/// know of its beginning.
pub fn is_muted(name: &Name, alarm: &Alarm, wall: WallTime, mutes: &[MuteSpec]) -> bool {
    let is_silenced = || covering(name, alarm, mutes).any(|mute| mute.until_ms.is_none_or(|until| wall.0 < until));
    alarm.spec.ended_ms.is_none() && (alarm.spec.acknowledged.is_some() || is_silenced())
}

/// Returns when the last mute of an active alarm ended. Receivers are then reminded that the alarm is still active.
pub fn unmuted_ms(name: &Name, alarm: &Alarm, wall: WallTime, mutes: &[MuteSpec]) -> Option<u64> {
    let ends = covering(name, alarm, mutes).filter_map(|mute| mute.until_ms);
    ends.filter(|until| (alarm.spec.since_ms..=wall.0).contains(until)).max()
}

/// Returns the mutes that match the alarm, including expired ones.
fn covering<'a>(name: &Name, alarm: &Alarm, mutes: &'a [MuteSpec]) -> impl Iterator<Item = &'a MuteSpec> {
    let message = message("", name, alarm, false);
    mutes.iter().filter(move |mute| mute.filter.as_ref().is_none_or(|only| only.holds(&message)))
}
