//! Sends the entries of the cluster log to a pipeline, as messages of the type `event`.
//!
//! The log is the queue: only a cursor is stored. A pipeline with a list of nodes gets every event on each of them. Any other
//! pipeline gets it once, on the node of the primary monitor. The other nodes copy the cursor from the status of that node.
//!
//! **Invariant**: the cursor passes an entry only after the receiver has answered. If entries are no longer in the log, the
//! receiver gets a message with the verb `begin` in their place.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_client::{Connection, Event, EventStart, home::CLUSTER};
use acp_io_daemon::wall_now;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    cluster::{EventObject, Get, GetRequest, GetStatus},
};
use acp_wire_model::{
    Kind,
    alarm::{PRIMARY, PrimarySpec},
    entry::Action,
    message::{EVENT, Message},
    object::Facet,
    pipeline::PipelineState,
    section::{SECTIONS, section},
};
use serde_json::{Value, json};
use tokio::time::interval;

use crate::{
    handlers::in_parts,
    intake::Intake,
    pipelines::Pipeline,
    progress::Progresses,
    queue::bounds,
    report::{Part, Report},
    target::Target,
};

/// Interval at which the log is looked at. This is also the first pause after a failure.
const PERIOD: Duration = Duration::from_secs(1);

/// Interval at which a node that does not send copies the cursor.
const STANDBY_PERIOD: Duration = Duration::from_secs(5);

/// Longest pause after a failure.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Maximum number of events in one delivery.
const BATCH_MAX: usize = 200;

/// Time limits for the cluster service and for the receiver.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const DELIVERY_LIMIT: Duration = Duration::from_secs(330);

/// Source of all events.
const SOURCE: &str = "cluster";

/// Part of a pipeline that takes events.
#[derive(Debug)]
pub(crate) struct EventSender {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) target: Target,
    pub(crate) client: Client,
    pub(crate) intake: Intake,
    pub(crate) progress: Progresses,
    pub(crate) report: Report,
}

/// Messages to deliver, and the cursor after them.
type Batch = (Vec<Message>, String);

impl EventSender {
    /// Runs until it is dropped.
    pub(crate) async fn run(self, here: Name) {
        let acp = Connection::over(self.client.clone(), here, ANSWER_LIMIT);
        let (mut period, mut pause, mut last_sender) = (interval(PERIOD), PERIOD, None);
        loop {
            period.tick().await;
            let batch = self.next_batch(&acp, &mut last_sender).await.unwrap_or_else(|failure| {
                tracing::debug!(%failure, "cannot read the cluster log for a pipeline");
                None
            });
            let Some((messages, cursor)) = batch else {
                period.reset_after(if last_sender.is_some() { STANDBY_PERIOD } else { PERIOD });
                continue;
            };
            match self.deliver(messages, &cursor).await {
                Ok(()) => {
                    pause = PERIOD;
                    period.reset_immediately();
                }
                Err(failure) => {
                    self.report.set_state(Part::Events, PipelineState::Failed, &failure.message);
                    period.reset_after(pause);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    async fn deliver(&self, messages: Vec<Message>, cursor: &str) -> Result<(), Failure> {
        let (uid, count) = (self.pipeline.uid, messages.len() as u64);
        if count > 0 {
            let rejected = in_parts(&self.pipeline, &self.target, messages, DELIVERY_LIMIT).await?;
            let progress = self.progress.update(uid, |progress| {
                progress.accepted += count - rejected;
                progress.lost += rejected;
            });
            self.report.measure(progress, bounds(&self.intake.segments.borrow()).1);
        }
        self.progress.set_cursor(uid, Some(cursor));
        if self.is_sent_once() {
            self.report.set_event_cursor(cursor);
        }
        self.report.set_state(Part::Events, PipelineState::Idle, "");
        Ok(())
    }

    fn is_sent_once(&self) -> bool {
        self.pipeline.spec.nodes.is_none()
    }

    /// Returns the next events that this node has to send. `last_sender` is the other node that was last seen sending.
    async fn next_batch(&self, acp: &Connection, last_sender: &mut Option<Name>) -> Result<Option<Batch>, Failure> {
        let status = acp.call::<GetStatus>(CLUSTER, Empty {}).await?;
        let sender = self.other_sender(acp, &status.node).await?;
        if let Some(node) = sender.as_ref().or(last_sender.as_ref()) {
            self.copy_cursor(acp, node).await?;
        }
        *last_sender = sender;
        if last_sender.is_some() {
            // A failure from the time when this node was sending is over.
            self.report.set_state(Part::Events, PipelineState::Idle, "");
            return Ok(None);
        }
        let batch = self.read(acp, &status.epoch, status.index).await?;
        // A node that returns learns from these very entries that another one has taken over.
        let is_replaced = batch.is_some() && self.other_sender(acp, &status.node).await?.is_some();
        Ok(batch.filter(|_| !is_replaced))
    }

    /// Returns the node that sends the events in place of this one.
    async fn other_sender(&self, acp: &Connection, here: &Name) -> Result<Option<Name>, Failure> {
        if !self.is_sent_once() {
            return Ok(None);
        }
        let primary = acp.call::<Get>(CLUSTER, GetRequest::named(Kind::Primary, PRIMARY)).await?.object;
        let primary: PrimarySpec = primary.spec_as().map_err(|error| Failure::internal(error.to_string()))?;
        Ok(Some(primary.node).filter(|node| node != here))
    }

    async fn copy_cursor(&self, acp: &Connection, node: &Name) -> Result<(), Failure> {
        let request = GetRequest { local: Some(false), ..GetRequest::of(Kind::Pipeline, self.pipeline.uid) };
        let (slots, reporter) = (acp.call::<Get>(CLUSTER, request).await?.object.slots, format!("telemetry@{node}"));
        let status = slots.iter().find(|slot| slot.facet == Facet::Status && slot.reporter == reporter);
        if let Some(cursor) = status.and_then(|slot| slot.data["event_cursor"].as_str()) {
            self.progress.set_cursor(self.pipeline.uid, Some(cursor));
        }
        Ok(())
    }

    /// Reads the entries after the cursor. `epoch` and `index` are the end of this node's log.
    async fn read(&self, acp: &Connection, epoch: &str, index: u64) -> Result<Option<Batch>, Failure> {
        let at_end = || format!("{epoch}:{index}");
        let Some(cursor) = self.progress.cursor(self.pipeline.uid) else {
            // No node may have sent anything since the pipeline was declared.
            let declared = if self.is_sent_once() { acp.events().get(self.pipeline.version).await.ok() } else { None };
            let (index, cursor) = declared.map_or_else(|| (index, at_end()), |event| (event.index, event.cursor));
            return Ok(Some((vec![begin(index, "events begin")], cursor)));
        };
        let after_gap =
            || Some((vec![begin(index, "some events are no longer in the log; events begin again")], at_end()));
        match cursor.split_once(':').and_then(|(of, sent)| Some((of == epoch, sent.parse::<u64>().ok()?))) {
            Some((true, sent)) if sent >= index => return Ok(None),
            Some((_, sent)) if sent < index => {}
            // The cluster was restored, or this node has joined another one.
            _ => return Ok(after_gap()),
        }
        let events = match acp.events().list(EventStart::After(cursor), BATCH_MAX).await {
            Err(failure) if failure.code == Code::FailedPrecondition => return Ok(after_gap()),
            events => events?,
        };
        let is_wanted = |message: &Message| self.pipeline.spec.filter.as_ref().is_none_or(|only| only.holds(message));
        let messages = events.iter().map(to_message).filter(is_wanted).collect();
        Ok(events.last().map(|last| (messages, last.cursor.clone())))
    }
}

/// Describes an entry. The message has no values from specs except in its text, which hides secrets.
fn to_message(event: &Event) -> Message {
    let mut text = event.summary.text.clone();
    let mut body = json!({ "index": event.index, "verb": "unknown" });
    if let Some(entry) = &event.entry {
        (body["verb"], body["by"]) = (json!(entry.action)["type"].take(), json!(entry.actor));
        if let Some(EventObject { kind, uid, name }) = &event.summary.object {
            (body["kind"], body["uid"], body["name"]) = (json!(kind), json!(uid), json!(name));
        }
        if let Action::Update { patch, .. } = &entry.action {
            let keys = |prefix: &str, fields: &Value| -> Vec<String> {
                fields
                    .as_object()
                    .into_iter()
                    .flat_map(|fields| fields.keys())
                    .map(|key| format!("{prefix}{key}"))
                    .collect()
            };
            let inner = SECTIONS.into_iter().flat_map(|path| keys(&format!("{path}."), section(patch, path)));
            body["fields"] = keys("", patch).into_iter().chain(inner).collect();
        }
    }
    if let Some(reason) = &event.refused {
        (body["verb"], text) = (json!("refused"), format!("refused: {text}: {reason}"));
    }
    let by = event.entry.as_ref().map(|entry| format!("{}: ", entry.actor)).unwrap_or_default();
    (body["title"], body["text"]) = (json!(format!("{by}{text}")), json!(text));
    message(Some(event.index), event.entry.as_ref().map(|entry| entry.time.0), body)
}

/// Returns the message that tells a receiver to read the whole state.
fn begin(index: u64, text: &str) -> Message {
    let body = json!({ "index": index, "verb": "begin", "text": format!("{text} after entry {index}") });
    message(None, Some(wall_now().0), body)
}

fn message(sequence: Option<u64>, time: Option<u64>, body: Value) -> Message {
    Message { r#type: EVENT.parse().expect("it is a name"), source: SOURCE.to_owned(), sequence, time, body }
}
