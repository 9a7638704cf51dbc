//! Dashboards: publish the newest message of each source as an object of the cluster. A client on any node that watches
//! these objects receives the last values first.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Mutex, Uid};
use acp_io_daemon::wall_now;
use acp_io_rpc::Reporter;
use acp_wire_model::{Kind, message::Message, object::Facet, pipeline::SourceStatus};
use serde_json::{Value, json};
use tokio::time::interval;

use crate::{intake::Intake, pipelines::Pipeline};

/// Maximum number of sources of a dashboard. Further sources are ignored unless one of the others is silent.
const SOURCES_MAX: usize = 5_000;

/// Time without messages after which a source is removed. Otherwise devices that no longer exist would be reported as
/// silent forever.
const GONE: Duration = Duration::from_secs(14 * 24 * 3_600);

/// Maximum size of a body in bytes.
const BODY_BYTES_MAX: usize = 4 << 10;

/// Interval at which changes are published.
const PERIOD: Duration = Duration::from_secs(1);

/// Default time in seconds after which a source counts as silent.
const SILENT_S: u32 = 60;

/// Dashboard of a pipeline. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Dashboard {
    pipeline: Arc<Pipeline>,
    reporter: Reporter,
    intake: Intake,
    sources: Arc<Mutex<BTreeMap<String, Source>>>,
}

#[derive(Debug)]
struct Source {
    uid: Uid,
    newest: Message,
    /// Time when the newest message arrived. The time in the message is from the sender's clock, which may be wrong.
    heard: Instant,
    is_new: bool,
    /// Reason why its newest body is not shown; empty if it is shown.
    too_large: String,
    /// Whether it is silent and the consumers of its messages were notified.
    is_missed: bool,
}

impl Dashboard {
    pub(crate) fn new(pipeline: Arc<Pipeline>, reporter: Reporter, intake: Intake) -> Self {
        Self { pipeline, reporter, intake, sources: Arc::default() }
    }

    /// Stores the newest message of each source.
    pub(crate) fn show(&self, messages: Vec<Message>) {
        let mut sources = self.sources.lock();
        for message in messages {
            if message.is_bye() {
                if let Some(source) = sources.remove(&message.source) {
                    self.reporter.remove(Kind::Source, source.uid);
                }
                continue;
            }
            if message.body == silence() {
                // A dashboard has sent this message about a silent source, perhaps before a restart of this daemon.
                if let Some(source) = sources.get_mut(&message.source) {
                    source.is_missed = true;
                }
                continue;
            }
            if sources.len() >= SOURCES_MAX && !sources.contains_key(&message.source) {
                let Some(silent) = longest_silent(&sources).and_then(|name| sources.remove(&name)) else { continue };
                self.reporter.remove(Kind::Source, silent.uid);
            }
            let source = sources.entry(message.source.clone()).or_insert_with(|| Source {
                uid: identity(&self.pipeline, &message.source),
                newest: message.clone(),
                heard: Instant::now(),
                is_new: true,
                too_large: String::new(),
                is_missed: false,
            });
            (source.newest, source.heard, source.is_new, source.is_missed) = (message, Instant::now(), true, false);
        }
    }

    /// Publishes changes and detects silent sources, once per second. Runs until it is dropped, and then removes the
    /// published objects.
    pub(crate) async fn run(self) {
        let _withdrawn = WithdrawOnDrop(self.clone());
        let mut rounds = interval(PERIOD);
        loop {
            rounds.tick().await;
            let missed = self.publish_changes(wall_now().0);
            if !missed.is_empty()
                && let Err(failure) = self.intake.take(missed).await
            {
                tracing::warn!(%failure, "cannot send the notification about silent sources");
            }
        }
    }

    /// Publishes changes. Returns a message for each source that has just become silent, for the consumers of its
    /// messages.
    fn publish_changes(&self, now_ms: u64) -> Vec<Message> {
        let mut missed = Vec::new();
        let stale_after_s = self.pipeline.spec.stale_after_s.map_or(SILENT_S, |seconds| seconds.get());
        let mut sources = self.sources.lock();
        let gone = sources.extract_if(.., |_name, source| source.heard.elapsed() > GONE);
        gone.for_each(|(_name, source)| self.reporter.remove(Kind::Source, source.uid));
        for (name, source) in sources.iter_mut() {
            let is_silent = source.is_missed || source.heard.elapsed() > Duration::from_secs(stale_after_s.into());
            if is_silent && !std::mem::replace(&mut source.is_missed, true) {
                let (r#type, source) = (source.newest.r#type.clone(), name.clone());
                missed.push(Message { r#type, source, sequence: None, time: Some(now_ms), body: silence() });
            }
            let body = std::mem::take(&mut source.is_new).then(|| {
                let (body, too_large) = shown(&source.newest.body);
                source.too_large = too_large.unwrap_or_default();
                body
            });
            let reason = if is_silent {
                format!("it has not reported for more than {stale_after_s} s")
            } else {
                source.too_large.clone()
            };
            let status =
                SourceStatus { r#type: source.newest.r#type.clone(), pipeline: self.pipeline.name.clone(), reason };
            // An unchanged status is not sent again.
            self.reporter.put(Kind::Source, source.uid, Some(name.clone()), Facet::Status, &status);
            if let Some(body) = body {
                self.reporter.put(Kind::Source, source.uid, Some(name.clone()), Facet::Stats, &body);
            }
        }
        missed
    }
}

/// Returns the source that can be replaced by a new one: the one that has been silent for the longest time. `None` if
/// no source is silent.
fn longest_silent(sources: &BTreeMap<String, Source>) -> Option<String> {
    let silent = sources.iter().filter(|(_, source)| source.is_missed);
    silent.min_by_key(|(_, source)| source.heard).map(|(name, _)| name.clone())
}

/// Returns the body of the message about a silent source.
fn silence() -> Value {
    json!({ "silent": true })
}

/// Removes the published objects of a dashboard when dropped.
struct WithdrawOnDrop(Dashboard);

impl Drop for WithdrawOnDrop {
    fn drop(&mut self) {
        self.0.sources.lock().values().for_each(|source| self.0.reporter.remove(Kind::Source, source.uid));
    }
}

/// Returns the part of a body that is shown, as an object, and the reason if it is not shown.
fn shown(body: &Value) -> (Value, Option<String>) {
    let bytes = body.to_string().len();
    if bytes > BODY_BYTES_MAX {
        let reason = format!("its message has {bytes} bytes; of more than {BODY_BYTES_MAX} nothing is shown");
        return (json!({}), Some(reason));
    }
    (if body.is_object() { body.clone() } else { json!({ "value": body }) }, None)
}

/// Returns the UID of a source. It is computed with FNV-1a, so that all nodes use the same UID for the same source of a
/// dashboard.
fn identity(pipeline: &Pipeline, source: &str) -> Uid {
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    let text = format!("{}/{source}", pipeline.uid);
    Uid::from_u128(text.bytes().fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_silent_source_is_evicted_and_active_sources_are_kept() {
        let begin = Instant::now();
        let source = |name: &str, second, is_missed| {
            let r#type = "m".parse().expect("a name");
            let newest = Message { r#type, source: name.to_owned(), sequence: None, time: None, body: Value::Null };
            let (uid, heard) = (Uid::from_u128(1), begin + Duration::from_secs(second));
            (name.to_owned(), Source { uid, newest, heard, is_new: false, too_large: String::new(), is_missed })
        };
        let mut sources = BTreeMap::from([source("a", 1, false), source("b", 3, true), source("c", 2, true)]);
        assert_eq!(longest_silent(&sources).as_deref(), Some("c"));
        sources.retain(|_, source| !source.is_missed);
        assert_eq!(longest_silent(&sources), None);
    }
}
