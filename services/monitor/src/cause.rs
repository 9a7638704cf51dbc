//! Finds the change that has caused a problem: follows the versions of an object back to the last change of a field.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_core_health::Question;
use acp_io_daemon::wall_now;
use acp_io_rpc::Client;
use acp_wire_api::{
    cluster::{GetAt, GetAtRequest, ReadLog, ReadLogRequest},
    monitor::Cause,
};
use acp_wire_model::{Kind, entry::Entry, notes::NOTES, stack::STACK_TAG};
use serde_json::Value;
use tokio::sync::mpsc;

/// Maximum number of versions of an object to check.
const VERSIONS_MAX: usize = 32;

/// Maximum age of a change. An older one has caused no harm until now, so it is not the cause.
const LATELY: Duration = Duration::from_secs(7 * 24 * 3_600);

pub(crate) async fn find(
    client: Client,
    mut asked: mpsc::Receiver<Question>,
    answers: mpsc::Sender<(Question, Option<Cause>)>,
) {
    while let Some(question) = asked.recv().await {
        let cause = look(&client, &question).await.unwrap_or_else(|failure| {
            tracing::debug!(%failure, ?question, "cannot look up the cause");
            None
        });
        if answers.send((question, cause)).await.is_err() {
            return;
        }
    }
}

async fn look(client: &Client, question: &Question) -> Result<Option<Cause>, Failure> {
    let mut version = question.version;
    let Some(now) = value_at(client, question, version).await? else { return Ok(None) };
    if !can_be_undone(client, question).await? {
        return Ok(None);
    }
    for _ in 0..VERSIONS_MAX {
        let Some(before) = at(client, question, version.saturating_sub(1)).await? else { return Ok(None) };
        let was = before.spec.get(&question.field).cloned().unwrap_or_default();
        if was != now {
            // An increase of a value does not cause a shortage.
            let is_less = was.as_u64().zip(now.as_u64()).is_none_or(|(was, now)| now < was);
            return if is_less { entry(client, version, &question.field, &was, &now).await } else { Ok(None) };
        }
        version = before.version;
    }
    Ok(None)
}

/// A container of a stack can only return to an earlier compose file, and not every stack stores its files.
async fn can_be_undone(client: &Client, question: &Question) -> Result<bool, Failure> {
    let object = at(client, question, question.version).await?;
    let stack = object.and_then(|object| object.spec[NOTES]["tags"][STACK_TAG].as_str().map(str::to_owned));
    let Some(name) = stack else { return Ok(true) };
    let request = GetAtRequest { kind: Kind::Stack, name: Some(name), uid: None, node: None, index: question.version };
    Ok(!client.service("cluster").call::<GetAt>(request).await?.spec["source"].is_null())
}

async fn value_at(client: &Client, question: &Question, index: u64) -> Result<Option<Value>, Failure> {
    let found = at(client, question, index).await?;
    Ok(found.map(|object| object.spec.get(&question.field).cloned().unwrap_or_default()))
}

/// Returns the object at a log index. Returns `None` if the object did not exist yet or the log entry is no longer
/// stored.
async fn at(
    client: &Client,
    Question { kind, uid, .. }: &Question,
    index: u64,
) -> Result<Option<acp_wire_api::cluster::GetAtReply>, Failure> {
    let uid: Option<Uid> = Some(*uid);
    let request = GetAtRequest { kind: *kind, name: None, uid, node: None, index };
    match client.service("cluster").call::<GetAt>(request).await {
        Ok(found) => Ok(Some(found)),
        Err(failure) if failure.code == acp_base::Code::Unavailable => Err(failure),
        Err(_none) => Ok(None),
    }
}

async fn entry(client: &Client, index: u64, field: &str, was: &Value, now: &Value) -> Result<Option<Cause>, Failure> {
    let request = ReadLogRequest { from: index, cursor: None, follow: false, describe: false };
    let mut replies = client.service("cluster").stream::<ReadLog>(request).await?.bounded();
    let Some(reply) = replies.next().await.transpose()? else { return Ok(None) };
    let Some(entry) =
        reply.entries.into_iter().next().and_then(|said| serde_json::from_value::<Entry>(said.entry).ok())
    else {
        return Ok(None);
    };
    let age = Duration::from_millis(wall_now().0.saturating_sub(entry.time.0));
    let text = format!("{} changed {}: {} -> {}", entry.actor, field, in_words(field, was), in_words(field, now));
    Ok((entry.index == index && age < LATELY).then_some(Cause { index, time_ms: entry.time.0, text }))
}

fn in_words(field: &str, value: &Value) -> String {
    match value.as_u64() {
        Some(bytes) if field.ends_with("_bytes") => acp_base::ByteSize(bytes).to_string(),
        _ if value.is_null() => "none".to_owned(),
        _ => value.to_string(),
    }
}
