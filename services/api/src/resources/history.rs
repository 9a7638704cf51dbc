//! Entries of the cluster log, as stored on a node.

use acp_base::{Change, Failure, Uid};
use acp_client::Event;
use acp_wire_api::{
    Empty,
    cluster::{
        EventObject, EventSummary, GetStatus, LogEntry, ReadLog, ReadLogReply, ReadLogRequest, Undo, UndoCheck,
        WriteReply,
    },
};
use acp_wire_model::entry::Action;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::{
    call::Call,
    events::{EventText, Events},
    operation::Operation,
    parameter,
    response::{List, OkResponse},
};

pub(super) fn operations() -> Vec<Operation> {
    let all = vec![
        Operation::get("/events", "listEvents", "Lists events. `next` and each `cursor` are valid on all nodes.", list)
            .paged()
            .takes(&[&parameter::FROM])
            .calls::<ReadLog>(),
        Operation::get("/events/watch", "watchEvents", "Streams new events as server-sent events.", watch)
            .takes(&[&parameter::FROM])
            .watch()
            .calls::<ReadLog>(),
        Operation::act(
            "/events/{index}/undo",
            "undoEvent",
            "Undoes an event that created, changed or deleted an object.",
            undo,
        )
        .plans(None)
        .calls::<Undo>(),
    ];
    all.into_iter().map(Operation::of_node).collect()
}

/// An entry of the log with its result.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Event)]
struct EventEntry {
    /// Position in the log.
    index: u64,
    /// Epoch of the entry as `<number>-<id>`. This field and the next ones are absent if this version does not know the
    /// type of the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<String>,
    /// Time of the entry in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<u64>,
    /// User or service that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<String>,
    /// ID of the request that caused the change; empty if it had none.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<String>,
    /// The change. Its `type` determines the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Value>,
    /// Reason why the change was rejected; absent: it was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    /// Hash of the chain after this entry, 64 hexadecimal digits.
    hash: String,
    /// Value of `after` to continue after this entry, on any node.
    cursor: String,
    /// The change that the event has made, or would have made, with the names of that time and without secrets.
    text: String,
    /// The object of the event; absent: it concerns the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<EventObject>,
    /// All objects that an undo or an approved proposal has changed. If there is only one, it is also the `object`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    objects: Vec<EventObject>,
    /// The job that has made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<Uid>,
    /// Whether the event can be undone, at the time of reading.
    undo: UndoCheck,
}

impl From<LogEntry> for EventEntry {
    fn from(said: LogEntry) -> Self {
        let action = said.entry.get("action").cloned();
        let Event { index, entry, hash, refused, cursor, summary: EventSummary { text, object, objects, job, undo } } =
            said.into();
        let (epoch, time_ms, actor, request) = match entry {
            Some(entry) => (Some(entry.epoch.to_string()), Some(entry.time.0), Some(entry.actor), Some(entry.request)),
            None => (None, None, None, None),
        };
        Self { index, epoch, time_ms, actor, request, action, refused, hash, cursor, text, object, objects, job, undo }
    }
}

async fn list(call: Call) -> Result<OkResponse<List<EventEntry>>, Failure> {
    let (limit, after) = call.page()?;
    let (from, cursor) = match (call.query("from")?, after) {
        // The cursor takes precedence over `from`, so clients may repeat `from` for each page.
        (_, Some(cursor)) => (0, Some(cursor.to_owned())),
        (Some(from), None) => (from, None),
        (None, None) => {
            let status = call.ask::<GetStatus>(Empty {}).await?;
            ((status.index + 1).saturating_sub(limit as u64).max(status.anchor + 1), None)
        }
    };
    let request = ReadLogRequest { from, cursor, follow: false, describe: true };
    let mut replies = call.service("cluster").stream::<ReadLog>(request).await?.bounded();
    let mut items: Vec<EventEntry> = Vec::new();
    while let Some(reply) = replies.next().await {
        items.extend(reply?.entries.into_iter().map(EventEntry::from));
        if items.len() > limit {
            break;
        }
    }
    let is_cut = items.len() > limit;
    items.truncate(limit);
    let next = items.last().filter(|_last| is_cut).map(|last| last.cursor.clone());
    Ok(OkResponse(List { items, next }))
}

/// Starts after the last event that the client received, at the requested index, or with new events only.
async fn watch(call: Call) -> Result<Events, Failure> {
    let permit = call.app.watches.open(call.identity.as_deref())?;
    let (from, cursor) = match (call.last_event_id.clone(), call.query("from")?) {
        (Some(cursor), _) => (0, Some(cursor)),
        (None, Some(from)) => (from, None),
        (None, None) => (call.ask::<GetStatus>(Empty {}).await?.index + 1, None),
    };
    let request = ReadLogRequest { from, cursor, follow: true, describe: true };
    let replies = call.service("cluster").stream::<ReadLog>(request).await?;
    Events::start_quiet(&call, permit, replies, render).await
}

fn render(reply: &ReadLogReply, out: &mut EventText) {
    for entry in &reply.entries {
        let told = EventEntry::from(entry.clone());
        out.event("event", Some(&told.cursor), &told);
    }
}

/// The log entry that undoes an event.
#[derive(Debug, Serialize, ToSchema)]
struct UndoneEvent {
    /// Index of the new entry.
    index: u64,
    /// ID of the object.
    uid: Uid,
}

async fn undo(call: Call) -> Result<OkResponse<UndoneEvent>, Failure> {
    let (wait, acp) = (call.wait()?, call.acp());
    let WriteReply { index, uid, .. } = acp.events().undo(call.path("index")?).await?;
    if wait {
        let done = acp.events().get(index).await.map_err(|failure| failure.changed(Change::Partial))?;
        let action = done.entry.map(|entry| entry.action);
        if let Some(Action::Create { kind, .. } | Action::Update { kind, .. } | Action::Rename { kind, .. }) = action {
            call.settled(kind, uid, index).await?;
        }
    }
    Ok(OkResponse(UndoneEvent { index, uid }))
}
