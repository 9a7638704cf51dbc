//! `acpctl event`: shows the entries of the cluster log.

use acp_base::{Code, Failure};
use acp_client::{Event, EventStart, home::CLUSTER};
use acp_io_platform::Signals;
use acp_wire_api::{Empty, cluster::GetStatus};
use acp_wire_model::{Kind, entry::Action};
use serde_json::{Value, json};

use super::user::lost_keys;
use crate::{
    args::{EventVerb, StartArg},
    error,
    output::{Column, Style, to_value},
    session::Session,
};

const COLUMNS: &[Column] = &[
    Column("INDEX", "/index", Style::Plain),
    Column("TIME", "/time_ms", Style::Instant),
    Column("ACTOR", "/actor", Style::Plain),
    Column("WHAT", "/text", Style::Plain),
    Column("REFUSED", "/refused", Style::Plain),
];

/// Number of entries that `--by` searches.
const SEARCHED_MAX: usize = 100_000;

/// Exit status if the verification of the log fails.
const BROKEN: u8 = Code::DataLoss.exit_status();

pub(super) async fn run(session: &mut Session, verb: EventVerb) -> Result<u8, Failure> {
    match verb {
        EventVerb::List { from, limit, by } => list(session, from, limit, by).await,
        EventVerb::Follow { from } => follow(session, from).await,
        EventVerb::Undo { index } => undo(session, index).await,
        EventVerb::Verify => verify(session).await,
    }
}

async fn list(session: &mut Session, from: Option<StartArg>, limit: u32, by: Option<String>) -> Result<u8, Failure> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let (searched, is_newest) = (if by.is_some() { SEARCHED_MAX } else { limit }, from.is_none());
    let mut events = match from {
        Some(StartArg(start)) => session.acp().events().list(start, searched).await?,
        None => session.acp().events().newest(searched).await?,
    };
    events
        .retain(|event| by.as_ref().is_none_or(|by| event.entry.as_ref().is_some_and(|entry| is_by(&entry.actor, by))));
    events.drain(..if is_newest { events.len().saturating_sub(limit) } else { 0 });
    events.truncate(limit);
    let rows = events.iter().map(row).collect::<Result<Vec<_>, _>>()?;
    session.out.list(&rows, COLUMNS)?;
    if session.out.is_for_people() {
        say_cursor(session, events.last().map(|event| event.cursor.as_str()));
    }
    Ok(crate::DONE)
}

/// Whether an actor such as `user tom from 10.0.0.7` or `monitor@n1` has this name.
fn is_by(actor: &str, name: &str) -> bool {
    let own = actor.split(' ').nth(1).unwrap_or(actor);
    own == name || own.split_once('@').is_some_and(|(service, _node)| service == name)
}

/// Prints events until the program is stopped, and then the cursor from which to continue.
async fn follow(session: &mut Session, from: Option<StartArg>) -> Result<u8, Failure> {
    let start = match from {
        Some(StartArg(start)) => start,
        None => from_now_on(session).await?,
    };
    let broken = |error: std::io::Error| Failure::internal(format!("cannot wait for signals: {error}"));
    let mut signals = Signals::interrupt_or_terminate().map_err(broken)?;
    // If no daemon is running, fail at once. If they are only restarting, the watch waits for them.
    session.service(CLUSTER)?;
    let mut watch = session.acp().events().follow(start);
    let mut cursor = None;
    let mut is_told = false;
    loop {
        let news = tokio::select! {
            news = watch.next() => news,
            _signal = signals.next() => break,
        };
        match news {
            Ok(events) => {
                is_told = false;
                for event in &events {
                    session.out.item(&line(event), &row(event)?)?;
                    cursor = Some(event.cursor.clone());
                }
            }
            Err(failure) if failure.code == Code::Unavailable => {
                if !is_told {
                    error::say(&format!("the log is lost ({failure}); continuing"));
                }
                is_told = true;
            }
            Err(failure) => return Err(failure),
        }
    }
    say_cursor(session, cursor.as_deref());
    Ok(crate::DONE)
}

/// Returns the position after the newest event. If no events are stored, returns the next index.
async fn from_now_on(session: &Session) -> Result<EventStart, Failure> {
    if let Some(newest) = session.acp().events().newest(1).await?.pop() {
        return Ok(EventStart::After(newest.cursor));
    }
    Ok(EventStart::Index(session.call::<GetStatus>(CLUSTER, Empty {}).await?.index + 1))
}

fn say_cursor(session: &Session, cursor: Option<&str>) {
    if let Some(cursor) = cursor {
        error::say(&format!("continue with: {}", session.advice(&format!("event follow --from {cursor}"))));
    }
}

/// Returns an event for the JSON and YAML output: the log entry, its result and a description.
fn row(event: &Event) -> Result<Value, Failure> {
    let entry = event.entry.as_ref();
    Ok(json!({
        "index": event.index,
        "epoch": entry.map(|entry| entry.epoch.to_string()),
        "time_ms": entry.map(|entry| entry.time.0),
        "actor": entry.map(|entry| entry.actor.clone()),
        "request": entry.map(|entry| entry.request.clone()),
        "text": event.summary.text,
        "object": event.summary.object,
        "objects": event.summary.objects,
        "job": event.summary.job,
        "undo": event.summary.undo,
        "action": entry.map(|entry| to_value(&entry.action)).transpose()?,
        "refused": event.refused,
        "hash": event.hash,
        "cursor": event.cursor,
    }))
}

fn line(event: &Event) -> String {
    let entry = event.entry.as_ref();
    let time = entry.map_or_else(|| "-".to_owned(), |entry| entry.time.to_string());
    let actor = entry.map_or("-", |entry| entry.actor.as_str());
    let refused = event.refused.as_ref().map(|reason| format!(" -- REFUSED: {reason}")).unwrap_or_default();
    format!("{:>8}  {time}  {actor}  {}{refused}", event.index, event.summary.text)
}

async fn undo(session: &mut Session, index: u64) -> Result<u8, Failure> {
    let event = session.acp().events().get(index).await?;
    let what = &event.summary.text;
    if let Some(reason) = &event.summary.undo.reason {
        return Err(Failure::precondition(format!("cannot undo event {index} ({what}): {reason}")));
    }
    let deed = match event.entry.as_ref().map(|entry| &entry.action) {
        Some(Action::Create { kind: Kind::User, name, .. }) => {
            format!("deletes it, and revokes its API keys{}", lost_keys(session, std::slice::from_ref(name)).await?)
        }
        Some(Action::Create { .. }) => "deletes it".to_owned(),
        Some(Action::Rename { .. }) => "restores the previous name".to_owned(),
        _ => "restores the previous values".to_owned(),
    };
    session.confirm(&format!("undo event {index} ({what}): that {deed}"))?;
    let written = session.acp().events().undo(index).await?;
    session.out.done(&format!("event {index} is undone by event {}", written.index), &to_value(&written)?)?;
    Ok(crate::DONE)
}

async fn verify(session: &mut Session) -> Result<u8, Failure> {
    let verified = session.acp().events().verify().await?;
    let (sentence, status) = match verified.broken_at {
        None => (
            format!(
                "the chain verifies from entry {} to {}, whose hash is {}",
                verified.first, verified.last, verified.hash
            ),
            crate::DONE,
        ),
        Some(at) => (
            format!(
                "THE LOG DOES NOT VERIFY: entry {at} differs from the committed one; the disk is damaged, or the entry was modified. See docs/how-to/troubleshooting.md"
            ),
            BROKEN,
        ),
    };
    session.out.done(&sentence, &to_value(&verified)?)?;
    Ok(status)
}
