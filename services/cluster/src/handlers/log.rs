//! Handlers that read and verify the log.

use std::sync::Arc;

use acp_base::{Failure, Uid};
use acp_core_cdb::{DescribedEntry, Hash, Stall, State, decode};
use acp_io_daemon::{Call, Sink};
use acp_io_log_store::{Row, StoreError};
use acp_wire_api::cluster::{EventSummary, LogEntry, ReadLog, ReadLogReply, UndoCheck, VerifyLog, VerifyLogReply};
use acp_wire_model::{
    entry::{Action, Entry},
    resource::CONCEALED,
};
use serde_json::{Value, json};

use super::{App, secrets::Viewer};
use crate::{epoch::Epoch, error::read_failure, history::Describer, tenancy::Tenant};

/// Maximum number of entries in one reply. With the largest possible specs, this is a few megabytes.
const ENTRIES_MAX: usize = 64;

/// An entry as a caller sees it.
struct ShownEvent {
    summary: EventSummary,
    /// The changes of a batch that the caller can see, if it also has others.
    excerpt: Option<Action>,
}

/// A stored entry with its description.
struct DescribedRow {
    is_refused: bool,
    /// `None` if this version does not know the type of the entry.
    known: Option<(Entry, DescribedEntry)>,
    excerpt: Option<Action>,
}

pub(super) async fn read(app: Arc<App>, call: Call<ReadLog>, sink: Sink<ReadLog>) -> Result<ReadLogReply, Failure> {
    let _open = app.shares.open_watch(&call.caller)?;
    let viewer = Viewer::new(&call.caller);
    let describer = (call.request.describe || viewer.is_confined()).then(|| app.history.describer());
    let applied = app.database.standing().await?.index;
    let mut end = app.stored(applied).await?;
    let archived = app.archive.visible(&call.caller).await?;
    let mut next = match (&call.request.cursor, call.request.from) {
        (Some(text), 0) => {
            let (epoch, index) = cursor(text)?;
            end = app.stored(index).await?;
            match archived.filter(|archived| (archived.first..=archived.last).contains(&index)) {
                Some(_) => app.is_archived(index, text, epoch).await?,
                None => app.is_of_epoch(index, epoch).await?,
            }
            index + 1
        }
        (None, 0) => return Err(Failure::invalid("from is 0; the first entry has index 1")),
        (None, from) => from,
        (Some(_), _) => return Err(Failure::invalid("from and cursor cannot be used together")),
    };
    if let Some(archived) = archived {
        if next < archived.first {
            return Err(read_failure(&StoreError::Compacted { first: archived.first }));
        }
        while next <= archived.last {
            let mut entries = app.archive.read(next, (archived.last + 1 - next).min(ENTRIES_MAX as u64)).await?;
            next += entries.len() as u64;
            entries.iter_mut().filter(|_| !call.request.describe).for_each(|entry| entry.summary = None);
            if !call.request.follow && next > end {
                return Ok(ReadLogReply { entries });
            }
            sink.send(ReadLogReply { entries }).await?;
        }
    }
    loop {
        while next <= end {
            let page = app.store.read(next, end).await.map_err(|error| read_failure(&error))?;
            let Some(last) = page.rows.last().map(|row| row.index) else { break };
            next = last + 1;
            for rows in page.rows.chunks(ENTRIES_MAX) {
                let mut entries: Vec<LogEntry> = rows.iter().map(|row| log_entry(row, &viewer)).collect();
                if let Some(describer) = &describer {
                    let summaries = app.summaries(describer, rows, &viewer).await?;
                    let visible = entries.into_iter().zip(summaries).filter_map(|(entry, shown)| {
                        let ShownEvent { summary, excerpt } = shown?;
                        Some(LogEntry {
                            summary: call.request.describe.then_some(summary),
                            ..with_action(entry, excerpt, &viewer)
                        })
                    });
                    entries = visible.collect();
                }
                if !call.request.follow && rows.last().is_some_and(|row| row.index >= end) {
                    return Ok(ReadLogReply { entries });
                }
                if !entries.is_empty() {
                    sink.send(ReadLogReply { entries }).await?;
                }
            }
        }
        if !call.request.follow {
            return Ok(ReadLogReply { entries: Vec::new() });
        }
        end = app.stored(next).await?;
    }
}

pub(super) async fn verify(app: Arc<App>, _call: Call<VerifyLog>) -> Result<VerifyLogReply, Failure> {
    let verified = app.store.verify().await.map_err(|error| read_failure(&error))?;
    Ok(VerifyLogReply {
        first: verified.first,
        last: verified.last.index,
        hash: Hash::from_bytes(verified.last.hash).to_string(),
        broken_at: verified.broken_at,
    })
}

impl App {
    /// Describes consecutive entries, and checks for each whether it can be undone now. Hidden entries have no summary.
    async fn summaries(
        &self,
        describer: &Describer,
        rows: &[Row],
        viewer: &Viewer,
    ) -> Result<Vec<Option<ShownEvent>>, Failure> {
        let rows: Vec<_> = rows.iter().map(|row| (row, read_entry(row).ok())).collect();
        let described = describer.describe(&rows).await?;
        let all: Vec<_> = rows
            .into_iter()
            .zip(described)
            .map(|((row, entry), described)| DescribedRow {
                is_refused: row.refused.is_some(),
                known: entry.zip(described),
                excerpt: None,
            })
            .collect();
        let all = viewer.map(&self.database, all, visible_part, Some).await?;
        let show = |state: &State, DescribedRow { is_refused, known, excerpt }| {
            let mut summary = summary(state, is_refused, known);
            if excerpt.is_some() {
                summary.undo =
                    UndoCheck { possible: false, reason: Some("it also changes objects of others".to_owned()) };
            }
            ShownEvent { summary, excerpt }
        };
        self.database.look(move |state| all.into_iter().map(|row| Some(show(state, row?))).collect()).await
    }

    /// Waits until the stored log is complete up to this index. Returns the index up to which it is complete.
    pub(super) async fn stored(&self, index: u64) -> Result<u64, Failure> {
        let mut noted = self.noted.clone();
        let reached = noted.wait_for(|noted| *noted >= index).await;
        reached.map(|noted| *noted).map_err(|_ended| Failure::unavailable("the cluster service is stopping"))
    }

    /// Checks that the archived entry with this index has this cursor.
    async fn is_archived(&self, index: u64, cursor: &str, epoch: &str) -> Result<(), Failure> {
        if self.archive.read(index, 1).await?.iter().any(|entry| entry.cursor == cursor) {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "entry {index} does not belong to epoch {epoch}; start again without the cursor"
        )))
    }

    /// Checks that the entry with this index belongs to this epoch. If the entry was just deleted by retention, the
    /// next entry is checked, or the replica's epoch if there is none.
    async fn is_of_epoch(&self, index: u64, epoch: &str) -> Result<(), Failure> {
        let page = match self.store.read(index, index).await {
            Err(StoreError::Compacted { first }) if first == index + 1 => self.store.read(first, first).await,
            page => page,
        };
        let page = page.map_err(|error| read_failure(&error))?;
        let here = match page.rows.first() {
            Some(row) => decode(&row.bytes, row.index).ok().map(|entry| entry.epoch.to_string()),
            None => self.database.standing().await?.epoch.map(|epoch| epoch.to_string()),
        };
        if here.as_deref().is_none_or(|here| here == epoch) {
            return Ok(());
        }
        let here = here.unwrap_or_default();
        Err(Failure::precondition(format!(
            "entry {index} belongs to epoch {here} now, not to epoch {epoch}: the entries that followed it are lost; \
             start again without the cursor"
        )))
    }
}

/// Returns what a caller can see of an entry. A batch that spans projects is still in the history of each of its objects.
fn visible_part(tenant: Tenant<'_>, row: DescribedRow) -> Option<DescribedRow> {
    if tenant.rights.reads_cluster() || row.known.as_ref().is_some_and(|(entry, all)| sees_entry(tenant, entry, all)) {
        return Some(row);
    }
    // The reason of a refusal can name other objects.
    let (entry, all) = row.known.filter(|_| !row.is_refused)?;
    let (action, described) = all.excerpt(|part| sees_entry(tenant, &entry, part))?;
    Some(DescribedRow { is_refused: false, known: Some((entry, described)), excerpt: Some(action) })
}

/// Replaces the action of an entry, if there is an excerpt of it.
fn with_action(mut entry: LogEntry, excerpt: Option<Action>, viewer: &Viewer) -> LogEntry {
    if let Some(mut action) = excerpt {
        viewer.show_action(&mut action);
        entry.entry["action"] = json!(action);
    }
    entry
}

/// Whether a caller can see all objects of an entry, under their names of then and of now.
pub(super) fn sees_entry(tenant: Tenant<'_>, entry: &Entry, described: &DescribedEntry) -> bool {
    let objects = described.object.iter().cloned().chain(described.objects());
    let now = objects.filter_map(|object| tenant.state.get(object.uid)).filter(|now| now.kind.is_in_project());
    let mut names = described.names.iter().cloned().chain(now.map(|now| (now.kind, now.known_name().to_string())));
    !described.names.is_empty() && names.all(|(kind, name)| tenant.sees(kind, &name, entry.time.0))
}

/// Parses a [`LogEntry::cursor`] into epoch and index.
fn cursor(text: &str) -> Result<(&str, u64), Failure> {
    let parsed = text.split_once(':').and_then(|(epoch, index)| Some((epoch, index.parse().ok()?)));
    parsed.filter(|(epoch, index)| Epoch::parse(epoch).is_some() && *index > 0).ok_or_else(|| {
        let shown: String = text.chars().take(64).collect();
        Failure::invalid(format!("{shown:?} is not a cursor of the log; a cursor looks like 1-0a1b2c3d:42"))
    })
}

/// Decodes an entry. A rejected one loses its values, because it may have been rejected for a secret in the wrong field.
fn read_entry(row: &Row) -> Result<Entry, Stall> {
    let mut entry = decode(&row.bytes, row.index)?;
    // A ruling can have secrets, such as those of an image's template.
    entry.ruling = None;
    if let (Action::Create { spec: value, .. } | Action::Update { patch: value, .. }, Some(_reason)) =
        (&mut entry.action, &row.refused)
    {
        conceal_texts(value);
    }
    Ok(entry)
}

fn conceal_texts(value: &mut Value) {
    match value {
        Value::String(text) => CONCEALED.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(conceal_texts),
        Value::Object(fields) => fields.values_mut().for_each(conceal_texts),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn log_entry(row: &Row, viewer: &Viewer) -> LogEntry {
    let (entry, epoch) = match read_entry(row) {
        Ok(mut entry) => {
            viewer.show_action(&mut entry.action);
            let epoch = entry.epoch.to_string();
            (serde_json::to_value(entry).unwrap_or_default(), epoch)
        }
        Err(stall) => (json!({"index": row.index, "unreadable": stall.to_string()}), String::new()),
    };
    LogEntry {
        entry,
        hash: Hash::from_bytes(row.hash).to_string(),
        refused: row.refused.clone(),
        cursor: format!("{epoch}:{}", row.index),
        summary: None,
    }
}

fn summary(state: &State, is_refused: bool, described: Option<(Entry, DescribedEntry)>) -> EventSummary {
    let Some((entry, described)) = described else {
        return EventSummary {
            text: "an event that this version of ACP does not support".to_owned(),
            ..EventSummary::default()
        };
    };
    let reason = match is_refused {
        true => Some(format!("entry {} changed nothing, because it was rejected", entry.index)),
        false => state.check_undo(&entry, &described).err().map(|refusal| refusal.message),
    };
    EventSummary {
        // These characters reverse the text that follows them.
        text: described.text.replace(|c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'), ""),
        objects: described.objects(),
        object: described.object,
        job: job_of(&entry),
        undo: UndoCheck { possible: reason.is_none(), reason },
    }
}

fn job_of(entry: &Entry) -> Option<Uid> {
    let delegated = match &entry.action {
        Action::Membership { command } => command["delegation"]["job"].as_str().or(command["job"].as_str()),
        _ => None,
    };
    // The calls of a job have its ID as their request ID.
    delegated.or(entry.request.strip_prefix("job-"))?.parse().ok()
}
