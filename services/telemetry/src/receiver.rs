//! Delivers messages from the queue to a target, in order, until they are accepted.
//!
//! A failed batch is split in halves and sent again, so that a message that cannot be delivered is found and does not
//! block the others forever. There is no pause if the receiver reports that a message is invalid. If it is overloaded
//! and asks to wait, it gets that time.

use std::{sync::Arc, time::Duration};

use acp_base::Failure;
use acp_wire_model::{message::Message, pipeline::PipelineState};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    pipelines::Pipeline,
    progress::Progresses,
    queue::{Cursor, Segments, StoredMessage, bounds, read},
    refusal::Refusal,
    report::{Part, Report},
    target::Target,
};

/// Maximum number of messages in a batch.
const BATCH_MAX: usize = 1_000;

/// Approximate maximum size of a batch in bytes. A call has at most 1 MiB.
const BATCH_BYTES: u64 = 512 << 10;

/// Time for which an incomplete batch waits for more messages.
const GATHER: Duration = Duration::from_secs(1);

/// Shortest and longest pause between attempts.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Number of failures after which a single message is skipped, if the receiver accepts others.
const REFUSALS_MAX: u32 = 10;

/// Maximum number of consecutive messages that can be skipped as rejected. If there are more, the receiver is the
/// cause.
const REJECTED_MAX: usize = 100;

/// Time without messages after which a process that only takes messages is stopped.
const IDLE: Duration = Duration::from_secs(600);

/// Time limit of the receiver for a batch.
const BATCH_LIMIT: Duration = Duration::from_secs(330);

/// Part of a pipeline that takes messages.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) target: Target,
    pub(crate) segments: watch::Receiver<Segments>,
    pub(crate) progress: Progresses,
    pub(crate) report: Report,
    /// Number of the first message that was not delivered before. A dashboard starts with earlier messages.
    pub(crate) fresh: u64,
    /// Whether the process has no other task and can be stopped while it is idle.
    pub(crate) ends_idle: bool,
}

/// Messages that are being delivered, and the position at which reading continues.
#[derive(Debug)]
struct Batch {
    messages: Vec<(u64, Message)>,
    ahead: Cursor,
    missed: u64,
}

impl Receiver {
    /// Runs until it is dropped.
    pub(crate) async fn run(mut self, from: u64) {
        let mut batch = Batch { messages: Vec::new(), ahead: Cursor::at(from), missed: 0 };
        self.set_state(PipelineState::Idle, "");
        loop {
            self.wait(batch.ahead.next).await;
            let is_full = self.fill(&mut batch).await;
            if !batch.messages.is_empty() && !is_full {
                sleep(GATHER).await;
                self.fill(&mut batch).await;
            }
            if !batch.messages.is_empty() {
                self.hand_over(&mut batch).await;
            }
            self.note(batch.ahead.next, 0, std::mem::take(&mut batch.missed));
        }
    }

    /// Returns when there are messages after this number. Stops an idle process meanwhile.
    async fn wait(&mut self, next: u64) {
        let is_more = |segments: &Segments| bounds(segments).1 > next;
        while self.ends_idle && timeout(IDLE, self.segments.wait_for(is_more)).await.is_err() {
            self.target.rest(IDLE).await;
        }
        if self.segments.wait_for(is_more).await.is_err() {
            // The daemon is stopping, and this task will be dropped.
            std::future::pending::<()>().await;
        }
    }

    /// Reads messages until the batch is full or the queue is at its end. Returns whether the batch is full.
    async fn fill(&self, batch: &mut Batch) -> bool {
        let mut bytes: u64 = batch.messages.iter().map(|(_, message)| size(message)).sum();
        let mut end = bounds(&self.segments.borrow()).1;
        while batch.messages.len() < BATCH_MAX && bytes < BATCH_BYTES && batch.ahead.next < end {
            let segments = Arc::clone(&self.segments.borrow());
            end = bounds(&segments).1;
            let (mut ahead, count) = (batch.ahead, BATCH_MAX - batch.messages.len());
            let work = move || read(&segments, &mut ahead, count, BATCH_BYTES / 4).map(|page| (page, ahead));
            match tokio::task::spawn_blocking(work).await {
                Ok(Ok((page, ahead))) => {
                    batch.missed += page.missed;
                    batch.ahead = ahead;
                    for (number, stored) in page.messages {
                        let message = dated(stored);
                        if self.pipeline.takes(&message) {
                            bytes += size(&message);
                            batch.messages.push((number, message));
                        }
                    }
                }
                Ok(Err(error)) => {
                    self.set_state(PipelineState::Failed, &format!("the queue of messages cannot be read: {error}"));
                    sleep(PAUSE_MIN).await;
                }
                Err(error) => tracing::error!(%error, "cannot read the queue"),
            }
        }
        batch.messages.len() >= BATCH_MAX || bytes >= BATCH_BYTES
    }

    /// Returns when every message was accepted or skipped.
    async fn hand_over(&self, batch: &mut Batch) {
        let (mut size, mut pause, mut refusals) = (BATCH_MAX, PAUSE_MIN, 0);
        while !batch.messages.is_empty() {
            let count = size.min(batch.messages.len());
            match self.deliver(&batch.messages[..count]).await {
                Ok(()) => {
                    self.taken(batch, count);
                    self.set_state(PipelineState::Idle, "");
                    (size, pause, refusals) = ((size * 2).min(BATCH_MAX), PAUSE_MIN, 0);
                }
                Err(failure) => {
                    self.set_state(PipelineState::Failed, &failure.message);
                    // Update the number of waiting messages, also for a receiver that has never accepted one.
                    self.note(batch.messages[0].0, 0, std::mem::take(&mut batch.missed));
                    let refusal = Refusal::of(&failure);
                    if refusal == Refusal::Rejected {
                        if count > 1 {
                            size = count / 2;
                            continue;
                        }
                        if self.pass_rejected(batch, &failure).await {
                            size = BATCH_MAX;
                            continue;
                        }
                    }
                    if let Refusal::Busy(wait) = refusal {
                        sleep(wait).await;
                        continue;
                    }
                    refusals = if count == 1 { refusals + 1 } else { 0 };
                    if refusals >= REFUSALS_MAX && self.pass_first(batch, &failure).await {
                        (size, pause, refusals) = (BATCH_MAX, PAUSE_MIN, 0);
                        continue;
                    }
                    size = (count / 2).max(1);
                    self.rest(refusal, batch, pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Waits before the next attempt. For a single rejected message, the wait ends when another message arrives,
    /// because that shows whether the message or the receiver is the cause.
    async fn rest(&self, refusal: Refusal, batch: &Batch, pause: Duration) {
        let mut segments = self.segments.clone();
        if refusal == Refusal::Rejected && batch.messages.len() == 1 {
            let is_more = |segments: &Segments| bounds(segments).1 > batch.ahead.next;
            drop(timeout(pause, segments.wait_for(is_more)).await);
        } else {
            sleep(pause).await;
        }
    }

    /// Skips the messages at the front that the receiver rejects, if it accepts a later one. Otherwise it rejects
    /// everything, and no message is skipped. Returns whether messages were skipped.
    async fn pass_rejected(&self, batch: &mut Batch, refusal: &Failure) -> bool {
        if batch.messages.len() == 1 {
            self.fill(batch).await;
        }
        for at in 1..batch.messages.len().min(REJECTED_MAX) {
            match self.deliver(&batch.messages[at..=at]).await {
                Ok(()) => {
                    for (number, message) in batch.messages.drain(..at) {
                        let (name, source) = (&self.pipeline.name, message.source);
                        tracing::warn!(pipeline = %name, number, source, reason = %refusal, "skipping a message that the receiver has rejected");
                        self.note(number + 1, 0, 1);
                    }
                    self.taken(batch, 1);
                    return true;
                }
                Err(failure) if Refusal::of(&failure) == Refusal::Rejected => {}
                Err(_away) => return false,
            }
        }
        false
    }

    /// Skips the first message, which has failed repeatedly, if the receiver accepts the one after it. Returns whether
    /// the first message was skipped or accepted.
    async fn pass_first(&self, batch: &mut Batch, refusal: &Failure) -> bool {
        if batch.messages.len() == 1 {
            self.fill(batch).await;
        }
        let Some(second) = batch.messages.get(1) else { return false };
        if self.deliver(std::slice::from_ref(second)).await.is_err() {
            return false;
        }
        // If the receiver has just become available again, it also accepts the first message. Then the second one is
        // sent again to keep the order.
        if self.deliver(&batch.messages[..1]).await.is_ok() {
            self.taken(batch, 1);
            return true;
        }
        let (first, _) = batch.messages.remove(0);
        tracing::warn!(pipeline = %self.pipeline.name, number = first, reason = %refusal, "skipping a message that has failed repeatedly");
        self.note(first + 1, 0, 1);
        self.taken(batch, 1);
        true
    }

    async fn deliver(&self, messages: &[(u64, Message)]) -> Result<(), Failure> {
        let messages = messages.iter().map(|(_, message)| message.clone()).collect();
        self.target.deliver(&self.pipeline, messages, BATCH_LIMIT).await
    }

    fn taken(&self, batch: &mut Batch, count: usize) {
        let fresh = batch.messages[..count].iter().filter(|(number, _)| *number >= self.fresh).count();
        self.note(batch.messages[count - 1].0 + 1, fresh as u64, 0);
        batch.messages.drain(..count);
    }

    fn note(&self, next: u64, taken: u64, lost: u64) {
        let progress = self.progress.update(self.pipeline.uid, |progress| {
            progress.next = progress.next.max(next);
            progress.accepted += taken;
            progress.lost += lost;
        });
        if lost > 0 {
            tracing::warn!(pipeline = %self.pipeline.name, lost, "messages were lost for a pipeline");
        }
        // Other nodes report the messages that they have received, but they do not know about lost ones.
        if self.is_here() || progress.lost > 0 {
            self.report.measure(progress, bounds(&self.segments.borrow()).1);
        }
    }

    fn set_state(&self, state: PipelineState, reason: &str) {
        if self.is_here() {
            self.report.set_state(Part::Receiver, state, reason);
        } else if !reason.is_empty() {
            tracing::warn!(pipeline = %self.pipeline.name, reason, "another node has not accepted messages");
        }
    }

    /// Returns whether the pipeline runs on this node. Otherwise another node reports its state.
    const fn is_here(&self) -> bool {
        !matches!(self.target, Target::Elsewhere(..))
    }
}

/// Returns the approximate size of a message in a call, in bytes.
fn size(message: &Message) -> u64 {
    message.body.to_string().len() as u64 + 200
}

/// Sets the time of a message to the time when it was received, if it has none.
fn dated(stored: StoredMessage) -> Message {
    Message { time: stored.message.time.or(Some(stored.taken_ms)), ..stored.message }
}

#[cfg(test)]
mod tests;
