//! Notifications: sends the alarms that the primary has written to the pipelines that take them, until each pipeline
//! has accepted them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Failure, Name, WallTime};
use acp_core_health::{Alarm, is_muted, message, unmuted_ms};
use acp_io_daemon::Reconciler;
use acp_io_rpc::Client;
use acp_wire_api::{
    cluster::{Update, UpdateRequest},
    monitor::Score,
    telemetry::{Deliver, DeliverRequest},
};
use acp_wire_model::{Kind, message::Message};
use serde_json::json;
use tokio::sync::watch;

use crate::primary_task::PrimaryState;

/// Interval of notifications. Alarms that start within this time are sent in one message.
pub(crate) const PERIOD: Duration = Duration::from_secs(5);

/// Time that a new primary waits before it sends alarms that are not yet recorded as sent. A previous primary, or this
/// monitor before a restart, may just be sending them.
const PREDECESSOR: Duration = Duration::from_secs(20);

/// Time limit for the receivers.
const DELIVER_LIMIT: Duration = Duration::from_secs(30);

/// Shortest and longest pause between attempts, and the total time for attempts.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
const TRIES: Duration = Duration::from_secs(24 * 3_600);

/// Interval at which an alarm is offered again if no pipeline takes it. A pipeline may be created while the alarm is
/// active.
const OFFER_AGAIN: Duration = Duration::from_secs(60);

/// Start or end of an alarm: its name, the number of times that it has started, and whether it is over.
pub(crate) type Event = (Name, u32, bool);

/// Returns the current event of an alarm.
pub(crate) fn event(name: &Name, alarm: &Alarm) -> Event {
    (name.clone(), alarm.spec.count, alarm.spec.ended_ms.is_some())
}

impl PrimaryState {
    /// Returns whether another monitor, or this one before a restart, may already have sent the event.
    fn is_inherited(&self, event: &Event, alarm: &Alarm) -> bool {
        alarm.spec.by != self.by || self.inherited.contains(event)
    }

    /// Returns the pipelines that were supposed to take the message. Some pipelines filter alarms, but their answer
    /// covers all messages of a call.
    fn meant(&self, pipelines: &[Name], message: &Message) -> Vec<Name> {
        let is_meant = |name: &&Name| self.receivers.get(*name).is_none_or(|receiver| receiver.takes(message));
        pipelines.iter().filter(is_meant).cloned().collect()
    }
}

/// State of the attempts to send an event.
#[derive(Clone, Debug)]
struct Delivery {
    first: Instant,
    next: Instant,
    pause: Duration,
    /// Pipelines that have not accepted it; `None` before the first attempt, or if no pipeline takes alarms.
    left: Option<Vec<Name>>,
    /// Pipelines that have accepted it, and whether this is recorded in the log. Without a quorum, it cannot be
    /// recorded.
    taken: Vec<Name>,
    is_noted: bool,
    /// Whether a pipeline may have accepted it without confirming. Then the next message is marked as a repetition.
    is_in_doubt: bool,
    /// End of the last mute after which the alarm was sent again, in milliseconds; 0 if there was none.
    reminder_ms: u64,
}

impl Delivery {
    fn new(left: Option<Vec<Name>>, is_in_doubt: bool) -> Self {
        let now = Instant::now();
        let (taken, is_noted) = (Vec::new(), true);
        Self { first: now, next: now, pause: PAUSE_MIN, left, taken, is_noted, is_in_doubt, reminder_ms: 0 }
    }
}

/// Sends notifications until the daemon stops.
pub(crate) async fn send_notifications(
    mut reconciler: Reconciler,
    client: Client,
    haste: u32,
    acting: watch::Receiver<Option<Arc<PrimaryState>>>,
    scores: watch::Receiver<Option<Arc<Score>>>,
) {
    let mut tries: BTreeMap<Event, Delivery> = BTreeMap::new();
    while reconciler.due().await {
        let now = acting.borrow().clone();
        let Some(acting) = now else {
            tries.clear();
            reconciler.done(Ok::<_, Failure>(()));
            continue;
        };
        tries.retain(|event, tried| {
            acting.alarms.get(&event.0).is_some_and(|alarm| is_open(event, tried.is_noted, alarm))
        });
        note(&client, &acting, &mut tries).await;
        let wall = WallTime(scores.borrow().as_ref().map_or(0, |score| score.at_ms));
        remind(&acting, wall, &mut tries);
        let mut delivered = Ok(());
        for (pipelines, events) in due(&acting, haste, wall, &tries) {
            delivered = delivered.and(deliver(&client, &acting, pipelines, &events, &mut tries).await);
            note(&client, &acting, &mut tries).await;
        }
        reconciler.done(delivered);
    }
}

/// Returns whether an event still needs processing: it is the current event of the alarm, or the log does not record
/// yet which pipelines have accepted the start. The end is only sent to the recorded pipelines.
fn is_open(tried: &Event, is_noted: bool, alarm: &Alarm) -> bool {
    event(&tried.0, alarm) == *tried || (!is_noted && tried.1 == alarm.spec.count)
}

/// Schedules a reminder for alarms that are still active after a mute, for the pipelines that know of them. Ignores
/// mutes that ended before this monitor became the primary.
fn remind(acting: &PrimaryState, wall: WallTime, tries: &mut BTreeMap<Event, Delivery>) {
    let began_ms = wall.0.saturating_sub(u64::try_from(acting.since.elapsed().as_millis()).unwrap_or(u64::MAX));
    let standing =
        acting.alarms.iter().filter(|(_, alarm)| alarm.spec.ended_ms.is_none() && !alarm.spec.notified.is_empty());
    for (name, alarm) in standing {
        let event = event(name, alarm);
        let last_ms = tries.get(&event).map_or(0, |tried| tried.reminder_ms).max(began_ms);
        let Some(until_ms) = unmuted_ms(name, alarm, wall, &acting.mutes).filter(|until| *until > last_ms) else {
            continue;
        };
        if !is_muted(name, alarm, wall, &acting.mutes) {
            let tried = tries.entry(event).or_insert_with(|| Delivery::new(None, true));
            let (taken, is_noted) = (std::mem::take(&mut tried.taken), tried.is_noted);
            *tried = Delivery {
                taken,
                is_noted,
                reminder_ms: until_ms,
                ..Delivery::new(Some(alarm.spec.notified.clone()), true)
            };
        }
    }
}

/// Returns the events that must be sent now, grouped by the pipelines that receive them.
fn due(
    acting: &PrimaryState,
    haste: u32,
    wall: WallTime,
    tries: &BTreeMap<Event, Delivery>,
) -> BTreeMap<Option<Vec<Name>>, Vec<Event>> {
    let now = Instant::now();
    let mut due: BTreeMap<Option<Vec<Name>>, Vec<Event>> = BTreeMap::new();
    for (name, alarm) in &acting.alarms {
        let spec = &alarm.spec;
        let event = event(name, alarm);
        let tried = tries.get(&event);
        let has_taken = |pipeline: &Name| tried.is_some_and(|tried| tried.taken.contains(pipeline));
        let left = match (spec.ended_ms, tried.and_then(|tried| tried.left.clone())) {
            // The end is sent to the pipelines that have accepted the start.
            (Some(_), _) => {
                let is_left = |told: &&Name| !spec.notified_resolved.contains(told) && !has_taken(told);
                Some(spec.notified.iter().filter(is_left).cloned().collect())
            }
            (None, Some(left)) => Some(left),
            (None, None) if spec.notified.is_empty() && tried.is_none_or(|tried| tried.taken.is_empty()) => None,
            // Pipelines that had not accepted the alarm from the previous primary receive it from this one.
            (None, None) if tried.is_none() && Duration::from_millis(wall.0.saturating_sub(spec.since_ms)) < TRIES => {
                let message = message(&acting.cluster, name, alarm, false);
                let others = acting.receivers.iter().filter(|(pipeline, _)| !spec.notified.contains(pipeline));
                Some(others.filter(|(_, receiver)| receiver.takes(&message)).map(|(name, _)| name.clone()).collect())
            }
            (None, None) => continue,
        };
        if left.as_ref().is_some_and(Vec::is_empty) {
            continue;
        }
        let may_tell = !acting.is_inherited(&event, alarm) || acting.since.elapsed() >= PREDECESSOR / haste;
        let is_time = tried.is_none_or(|tried| tried.next <= now && tried.first.elapsed() < TRIES);
        if may_tell && is_time && !is_muted(name, alarm, wall, &acting.mutes) {
            due.entry(left).or_default().push(event);
        }
    }
    due
}

/// Sends messages to these pipelines, or to all that take alarms. Returns the pipelines that have accepted them, and
/// those that have not.
pub(crate) async fn hand_over(
    client: &Client,
    messages: Vec<Message>,
    pipelines: Option<Vec<Name>>,
) -> Result<(Vec<Name>, Vec<Name>), Failure> {
    let telemetry = client.service("telemetry").deadline(DELIVER_LIMIT);
    let (mut taken, mut left) = (Vec::new(), Vec::new());
    for delivery in telemetry.call::<Deliver>(DeliverRequest { messages, pipelines }).await?.deliveries {
        if delivery.is_accepted {
            taken.push(delivery.pipeline);
        } else {
            // This is not a warning: warnings count as a problem of this service, but the pipeline reports the problem
            // itself.
            tracing::info!(pipeline = %delivery.pipeline, reason = delivery.reason, "a pipeline has not accepted an alarm");
            left.push(delivery.pipeline);
        }
    }
    Ok((taken, left))
}

async fn deliver(
    client: &Client,
    acting: &PrimaryState,
    pipelines: Option<Vec<Name>>,
    events: &[Event],
    tries: &mut BTreeMap<Event, Delivery>,
) -> Result<(), Failure> {
    let now = Instant::now();
    let mut told = Vec::new();
    for event in events {
        let Some(alarm) = acting.alarms.get(&event.0) else { continue };
        let fresh = || Delivery::new(pipelines.clone(), acting.is_inherited(event, alarm));
        let tried = tries.entry(event.clone()).or_insert_with(fresh);
        tried.next = now + tried.pause;
        tried.pause = (tried.pause * 2).min(PAUSE_MAX);
        told.push((event, alarm, to_message(&acting.cluster, &event.0, alarm, tried)));
        tried.is_in_doubt = true;
    }
    // If the messages are combined into one text, the most severe alarm comes first.
    told.sort_by_key(|(event, alarm, _)| (event.2, std::cmp::Reverse(alarm.spec.severity)));
    let messages = told.iter().map(|(_, _, message)| message.clone()).collect();
    let (taken, left) = hand_over(client, messages, pipelines).await?;
    for (event, alarm, message) in told {
        let Some(tried) = tries.get_mut(event) else { continue };
        let (taken, left) = (acting.meant(&taken, &message), acting.meant(&left, &message));
        if taken.is_empty() && left.is_empty() {
            tried.next = now + OFFER_AGAIN;
        }
        tried.left = (!left.is_empty()).then_some(left);
        // Every pipeline has answered. It remains unknown what a previous primary has sent.
        tried.is_in_doubt = acting.is_inherited(event, alarm);
        tried.is_noted = taken.is_empty() && tried.is_noted;
        tried.taken.extend(taken);
    }
    Ok(())
}

/// Creates the message for an event. A reminder after a mute has its own ID, because receivers drop messages with a
/// known ID.
fn to_message(cluster: &str, name: &Name, alarm: &Alarm, tried: &Delivery) -> Message {
    let is_reminder = tried.reminder_ms > 0;
    let mut message = message(cluster, name, alarm, tried.is_in_doubt || is_reminder);
    if is_reminder {
        let id = message.body["id"].as_str().unwrap_or_default();
        message.body["id"] = json!(format!("{id}-{}", tried.reminder_ms));
        message.time = Some(tried.reminder_ms);
    }
    message
}

/// Records in the log which pipelines have accepted what, so that no other monitor sends it again. If this fails, the
/// next round tries again.
async fn note(client: &Client, acting: &PrimaryState, tries: &mut BTreeMap<Event, Delivery>) {
    for ((name, _, is_over), tried) in tries.iter_mut().filter(|(_, tried)| !tried.is_noted) {
        let Some(Alarm { uid, spec, .. }) = acting.alarms.get(name) else { continue };
        let (field, before) =
            if *is_over { ("notified_resolved", &spec.notified_resolved) } else { ("notified", &spec.notified) };
        let fresh = tried.taken.iter().filter(|pipeline| !before.contains(pipeline));
        let all: Vec<&Name> = before.iter().chain(fresh).collect();
        let request = UpdateRequest {
            kind: Kind::Alarm,
            uid: *uid,
            patch: json!({ field: all }),
            runtime: None,
            if_version: None,
        };
        if let Err(failure) = client.service("cluster").call::<Update>(request).await {
            tracing::debug!(%failure, "cannot record which pipelines have accepted an alarm");
            return;
        }
        tried.is_noted = true;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use acp_wire_model::alarm::MuteSpec;
    use serde_json::Value;

    use super::*;
    use crate::primary_task::Receiver;

    fn alarm(more: &Value) -> Alarm {
        let mut spec = json!({
            "by": 1, "rule": "away", "object_kind": "node", "object": "n3", "severity": "error", "text": "it is down", "since_ms": 1, "count": 2,
        });
        acp_wire_model::merge(&mut spec, more);
        let (uid, version) = (acp_base::Uid::from_u128(1), 1);
        Alarm { uid, version, spec: serde_json::from_value(spec).expect("an alarm") }
    }

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    #[test]
    fn delivery_of_an_alarm_start_is_recorded_after_the_alarm_ends() {
        let alarm = alarm(&json!({ "ended_ms": 2 }));
        let event = |count, is_over| (name("a-1"), count, is_over);
        assert!(is_open(&event(2, true), true, &alarm), "the end is to be told");
        assert!(is_open(&event(2, false), false, &alarm), "nobody knows yet who has to hear of the end");
        assert!(!is_open(&event(2, false), true, &alarm) && !is_open(&event(1, false), false, &alarm));
    }

    fn acting(alarm: &Alarm, mutes: Vec<MuteSpec>, receivers: BTreeMap<Name, Receiver>) -> PrimaryState {
        PrimaryState {
            by: 2,
            cluster: "home".to_owned(),
            since: Instant::now().checked_sub(PREDECESSOR).expect("the host runs for longer"),
            inherited: Arc::new(BTreeSet::new()),
            alarms: [(name("a-1"), alarm.clone())].into(),
            mutes,
            receivers,
        }
    }

    #[test]
    fn active_alarm_is_notified_once_more_after_its_mute_expires() {
        let (alarm, wall) = (alarm(&json!({ "notified": ["mail"] })), WallTime(100_000));
        let mute = |until_ms| MuteSpec { filter: None, until_ms: Some(until_ms), note: String::new() };
        let mut tries = BTreeMap::new();
        for (until_ms, reminders) in [(100_001, 0), (50_000, 0), (99_000, 1)] {
            let acting = acting(&alarm, vec![mute(until_ms)], BTreeMap::new());
            remind(&acting, wall, &mut tries);
            assert_eq!(due(&acting, 1, wall, &tries).len(), reminders, "muted until {until_ms}");
        }
        let tried = tries.values_mut().next().expect("one");
        let told = to_message("home", &name("a-1"), &alarm, tried);
        assert!(
            told.body["repeated"] == true && told.body["id"].as_str().is_some_and(|id| id.ends_with("-begun-99000"))
        );
        tried.left = None;
        let acting = acting(&alarm, vec![mute(99_000)], BTreeMap::new());
        remind(&acting, wall, &mut tries);
        assert_eq!(due(&acting, 1, wall, &tries).len(), 0, "once is enough");
    }

    #[test]
    fn new_monitor_retries_only_matching_receivers_that_were_not_notified() {
        let only = |text: &str| Receiver { only: serde_json::from_value(text.into()).ok(), alive: None };
        let receivers = [("chat", only("severity=error")), ("later", only("severity=warning")), ("mail", only(""))];
        let alarm = alarm(&json!({ "notified": ["mail"] }));
        let receivers = receivers.into_iter().map(|(pipeline, receiver)| (name(pipeline), receiver)).collect();
        let acting = acting(&alarm, Vec::new(), receivers);
        let expected = [(Some(vec![name("chat")]), vec![(name("a-1"), 2, false)])].into();
        assert_eq!(due(&acting, 1, WallTime(2), &BTreeMap::new()), expected);
        let message = message("home", &name("a-1"), &alarm, false);
        assert_eq!(acting.meant(&["later", "mail", "unknown"].map(name), &message), ["mail", "unknown"].map(name));
    }
}
