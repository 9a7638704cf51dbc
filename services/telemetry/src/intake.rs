//! Task that writes messages to disk. It writes all waiting messages at once, which allows many messages per second.

use std::{io, path::Path};

use acp_base::{Code, Failure};
use acp_io_daemon::{Context, Fatal, boot_now, wall_now};
use acp_wire_api::telemetry::SendReply;
use acp_wire_model::message::Message;
use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    config::Config,
    deduplicator::Deduplicator,
    queue::{Cursor, Queue, Segments, bounds, read},
};

/// Maximum number of calls that wait for the disk. Further callers are blocked.
const WAITING_MAX: usize = 256;

/// Maximum number of messages in one write.
const TOGETHER_MAX: usize = 10_000;

/// Number of messages at the end of the queue whose identity is known again after a restart.
const REMEMBERED: u64 = 20_000;

/// Number of bytes that are read at once.
const PAGE_BYTES: u64 = 4 << 20;

/// Request to write messages.
#[derive(Debug)]
struct WriteRequest {
    messages: Vec<Message>,
    answer: oneshot::Sender<Result<SendReply, Failure>>,
}

/// Handle that writes messages. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Intake {
    asks: mpsc::Sender<WriteRequest>,
    /// Files of the queue that can be read.
    pub(crate) segments: watch::Receiver<Segments>,
}

impl Intake {
    /// Opens the queue and starts its writer.
    pub(crate) fn start(directory: &Path, config: Config, context: &Context) -> Result<Self, Fatal> {
        let unusable = |error: io::Error| Fatal::temporary(format!("the queue in {}: {error}", directory.display()));
        let (queue, segments) = Queue::open(directory, config, boot_now()).map_err(unusable)?;
        let seen = remember(&segments.borrow()).map_err(unusable)?;
        let (asks, asked) = mpsc::channel(WAITING_MAX);
        context.tasks.spawn("queue", write(queue, seen, asked, context.clone()));
        Ok(Self { asks, segments })
    }

    /// Returns when the messages are on disk. After an error, none of them is.
    pub(crate) async fn take(&self, messages: Vec<Message>) -> Result<SendReply, Failure> {
        let ending = || Failure::unavailable("the telemetry service is ending");
        let (answer, answered) = oneshot::channel();
        self.asks.send(WriteRequest { messages, answer }).await.map_err(|_unsent| ending())?;
        answered.await.map_err(|_dropped| ending().changed(acp_base::Change::Unknown))?
    }
}

fn remember(segments: &Segments) -> io::Result<Deduplicator> {
    let mut seen = Deduplicator::default();
    let end = bounds(segments).1;
    let mut place = Cursor::at(end.saturating_sub(REMEMBERED));
    while place.next < end {
        let page = read(segments, &mut place, TOGETHER_MAX, PAGE_BYTES)?;
        page.messages.iter().for_each(|(_, stored)| seen.note(&stored.message));
    }
    Ok(seen)
}

async fn write(mut queue: Queue, mut seen: Deduplicator, mut asked: mpsc::Receiver<WriteRequest>, context: Context) {
    loop {
        let first = tokio::select! {
            () = context.drain.cancelled() => return,
            first = asked.recv() => first,
        };
        let Some(first) = first else { return };
        let mut together = vec![first];
        let mut count = together[0].messages.len();
        while count < TOGETHER_MAX
            && let Ok(next) = asked.try_recv()
        {
            count += next.messages.len();
            together.push(next);
        }
        // This also detects duplicates among the waiting messages.
        let (mut fresh, mut waiting, mut replies) = (Vec::new(), Deduplicator::default(), Vec::new());
        for ask in together {
            let before = fresh.len();
            let total = ask.messages.len();
            for message in ask.messages {
                if !seen.knows(&message) && !waiting.knows(&message) {
                    waiting.note(&message);
                    fresh.push(message);
                }
            }
            let taken = fresh.len() - before;
            replies.push((ask.answer, SendReply { accepted: number(taken), repeated: number(total - taken) }));
        }
        let work = tokio::task::spawn_blocking(move || {
            let written = if fresh.is_empty() { Ok(()) } else { queue.append(wall_now().0, boot_now(), &fresh) };
            (queue, fresh, written)
        });
        let Ok((back, fresh, written)) = work.await else { return };
        queue = back;
        // Only remember messages that were written. Otherwise a retry would be dropped as a duplicate.
        if written.is_ok() {
            fresh.iter().for_each(|message| seen.note(message));
        }
        for (answer, reply) in replies {
            let result = written.as_ref().map(|()| reply).map_err(refused);
            if answer.send(result).is_err() {
                tracing::trace!("the sender has disconnected before the answer");
            }
        }
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn refused(error: &io::Error) -> Failure {
    let text = format!(
        "nothing was taken: the disk with the queue of messages says: {error}; make room there and send it again"
    );
    Failure::new(Code::ResourceExhausted, text)
}
