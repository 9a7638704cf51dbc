//! Buffer for the output of a program, until the telemetry service has written it to disk. A program that prints faster
//! is blocked.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use acp_base::Mutex;
use acp_io_daemon::wall_now;
use acp_wire_api::pipeline::{FetchReply, Line};
use acp_wire_model::pipeline::PipelineState;
use tokio::{sync::Notify, time::timeout};

/// Maximum number of lines in the buffer.
const LINES_MAX: usize = 1_000;

/// Approximate maximum size of the buffer in bytes. It fits into one answer.
const BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
struct OutputState {
    lines: VecDeque<Line>,
    bytes: usize,
    last: u64,
    state: PipelineState,
    reason: String,
    runs: u64,
    /// State that the last answer has reported.
    told: (PipelineState, String),
}

/// Output and state of a program. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Output {
    held: Arc<Mutex<OutputState>>,
    more: Arc<Notify>,
    room: Arc<Notify>,
}

impl Output {
    /// Adds a line. Waits while the buffer is full.
    pub(super) async fn push(&self, text: String) {
        loop {
            {
                let mut held = self.held.lock();
                if held.lines.len() < LINES_MAX && held.bytes < BYTES_MAX {
                    held.last += 1;
                    held.bytes += text.len();
                    let line = Line { number: held.last, time_ms: wall_now().0, text };
                    held.lines.push_back(line);
                    break;
                }
            }
            self.room.notified().await;
        }
        self.more.notify_one();
    }

    /// Returns when every line has been written to disk by the telemetry service.
    pub(super) async fn kept(&self) {
        while !self.held.lock().lines.is_empty() {
            self.room.notified().await;
        }
    }

    /// Resets the state for a new program.
    pub(super) fn begin(&self) {
        let mut held = self.held.lock();
        (held.state, held.reason, held.told) = Default::default();
    }

    /// Sets the state of the program.
    pub(super) fn set_state(&self, state: PipelineState, reason: impl Into<String>) {
        let mut held = self.held.lock();
        (held.state, held.reason) = (state, reason.into());
        self.more.notify_one();
    }

    /// Counts a run of the program.
    pub(super) fn count_run(&self) {
        self.held.lock().runs += 1;
    }

    /// Returns everything after the line `kept`, which is already on disk. Waits for news for at most `wait`. A new
    /// program that just runs is no news.
    pub(super) async fn fetch(&self, kept: u64, wait: Duration) -> FetchReply {
        {
            let mut held = self.held.lock();
            while held.lines.front().is_some_and(|line| line.number <= kept) {
                let gone = held.lines.pop_front().map_or(0, |line| line.text.len());
                held.bytes -= gone;
            }
        }
        self.room.notify_one();
        let is_new = async {
            while !self.has_news() {
                self.more.notified().await;
            }
        };
        // After the timeout, the answer contains the current state.
        drop(timeout(wait, is_new).await);
        let mut held = self.held.lock();
        held.told = (held.state, held.reason.clone());
        FetchReply {
            lines: held.lines.iter().cloned().collect(),
            last: held.lines.back().map_or(kept, |last| last.number),
            state: held.state,
            reason: held.reason.clone(),
            runs: held.runs,
        }
    }

    fn has_news(&self) -> bool {
        let held = self.held.lock();
        // A new program that runs without problems is no news. The caller that has created the pipeline waits for a
        // reason why it does not work.
        let is_new = held.told.0 == PipelineState::Off && held.reason.is_empty();
        !held.lines.is_empty() || (!is_new && (held.state != held.told.0 || held.reason != held.told.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_buffered_until_acknowledged() {
        let output = Output::default();
        output.push("a".to_owned()).await;
        output.push("b".to_owned()).await;
        let texts = |reply: &FetchReply| reply.lines.iter().map(|line| line.text.clone()).collect::<Vec<_>>();
        let first = output.fetch(0, WAIT).await;
        assert_eq!((texts(&first), first.last), (vec!["a".to_owned(), "b".to_owned()], 2));
        assert_eq!(texts(&output.fetch(1, WAIT).await), ["b"], "whoever asks again gets it again");
        assert!(timeout(Duration::from_millis(20), output.kept()).await.is_err(), "one is only here");
        assert_eq!(output.fetch(2, Duration::ZERO).await.lines, []);
        output.kept().await;
        output.set_state(PipelineState::Failed, "why");
        assert_eq!(output.fetch(2, WAIT).await.reason, "why");
        for _ in 0..LINES_MAX {
            output.push(String::new()).await;
        }
        assert!(timeout(Duration::from_millis(20), output.push(String::new())).await.is_err(), "it waits for room");
    }

    const WAIT: Duration = Duration::from_secs(10);
}
