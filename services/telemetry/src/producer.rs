//! Converts the output of a pipeline's program into messages, and reports the state of the program.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_io_daemon::Context;
use acp_io_rpc::persistently;
use acp_wire_api::pipeline::{FetchReply, Line};
use acp_wire_model::{message::Message, pipeline::PipelineState};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    intake::Intake,
    pipelines::Pipeline,
    process::Process,
    progress::Progresses,
    queue::bounds,
    report::{Part, Report},
};

/// Time for which a new program is observed before it is reported as running. A program that cannot start ends within
/// this time.
const TRIAL: Duration = Duration::from_millis(700);

/// Time limit for an answer while the program prints nothing.
const QUIET: Duration = Duration::from_secs(20);

/// Pause before a retry, if the process does not answer or the disk is full.
const PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of sources of one program whose last message is remembered.
const SOURCES_MAX: usize = 1_000;

/// Part of a pipeline that produces messages.
#[derive(Debug)]
pub(crate) struct Producer {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) context: Context,
    pub(crate) process: Arc<Process>,
    pub(crate) intake: Intake,
    pub(crate) progress: Progresses,
    pub(crate) report: Report,
}

impl Producer {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (mut kept, mut wait, mut last) = (0, TRIAL, BTreeMap::new());
        loop {
            let reply = match self.process.fetch(kept, wait).await {
                Ok(reply) => reply,
                Err(failure) => {
                    self.report.set_state(Part::Program, PipelineState::Failed, &failure.message);
                    kept = 0;
                    sleep(PAUSE).await;
                    continue;
                }
            };
            wait = QUIET;
            kept = reply.last;
            let refused = self.keep(&reply, &mut last).await;
            let reason = if reply.reason.is_empty() { refused.unwrap_or_default() } else { reply.reason };
            self.report.runs(reply.runs);
            self.report.set_state(Part::Program, reply.state, &reason);
            let progress = self.progress.update(self.pipeline.uid, |_| {});
            self.report.measure(progress, bounds(&self.intake.segments.borrow()).1);
        }
    }

    /// Writes the output to disk. If the last line is not a valid message, returns the reason.
    async fn keep(&self, reply: &FetchReply, last: &mut BTreeMap<String, Value>) -> Option<String> {
        let (mut messages, mut refused) = (Vec::new(), None);
        for line in &reply.lines {
            match self.message(line) {
                Ok(message) if self.pipeline.spec.changed_only && last.get(&message.source) == Some(&message.body) => {
                    refused = None;
                }
                Ok(message) => {
                    if self.pipeline.spec.changed_only {
                        remember(last, &message);
                    }
                    messages.push(message);
                    refused = None;
                }
                Err(reason) => refused = Some(reason),
            }
        }
        if messages.is_empty() {
            return refused;
        }
        // The program is blocked meanwhile, so none of its output is lost.
        let take = || async {
            let taken = self.intake.take(messages.clone()).await;
            taken.inspect_err(|failure| self.report.set_state(Part::Program, PipelineState::Failed, &failure.message))
        };
        let taken = persistently(PAUSE, "space for messages", take).await.accepted;
        self.progress.update(self.pipeline.uid, |progress| progress.given += u64::from(taken));
        refused
    }

    /// Converts a line into a message. The line is a complete message or only its body.
    fn message(&self, line: &Line) -> Result<Message, String> {
        let own = format!("{}@{}", self.pipeline.name, self.context.node());
        let gives = self.pipeline.spec.output_type.clone().ok_or("it gives no messages")?;
        let shown = || line.text.chars().take(80).collect::<String>();
        let value: Value = serde_json::from_str(&line.text)
            .map_err(|error| format!("its output is not JSON ({error}): {}", shown()))?;
        let is_whole = value.get("type").is_some() && value.get("body").is_some();
        let mut message = if is_whole {
            serde_json::from_value(value).map_err(|error| format!("it printed no message ({error}): {}", shown()))?
        } else {
            Message { r#type: gives.clone(), source: String::new(), sequence: None, time: None, body: value }
        };
        if message.r#type != gives {
            return Err(format!("it printed a message of type {}, and gives {gives}", message.r#type));
        }
        // One program may send data of many devices, but only under its own name.
        message.source = if message.source.is_empty() { own } else { format!("{own}/{}", message.source) };
        if message.source.len() > crate::handlers::SOURCE_BYTES_MAX || message.source.chars().any(char::is_control) {
            return Err(format!("it printed a source that is none: {}", shown()));
        }
        message.sequence = message.sequence.or(Some(line.number));
        message.time = message.time.or(Some(line.time_ms));
        Ok(message)
    }
}

/// Remembers the last body of a source. Beyond the maximum, new sources are not remembered, so all their messages count
/// as changed.
fn remember(last: &mut BTreeMap<String, Value>, message: &Message) {
    if last.len() < SOURCES_MAX || last.contains_key(&message.source) {
        last.insert(message.source.clone(), message.body.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_message_is_kept_for_a_bounded_number_of_sources() {
        let message = |source: usize, body: &str| {
            let r#type = "m".parse().expect("a name");
            Message { r#type, source: source.to_string(), sequence: None, time: None, body: body.into() }
        };
        let mut last = BTreeMap::new();
        (0..=SOURCES_MAX).for_each(|source| remember(&mut last, &message(source, "up")));
        remember(&mut last, &message(7, "down"));
        assert_eq!((last.len(), &last["7"]), (SOURCES_MAX, &Value::from("down")));
    }
}
