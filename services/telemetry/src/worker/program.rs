//! Runs a pipeline's program: continuously, periodically, or once for each batch of messages.

use std::time::Duration;

use acp_base::Failure;
use acp_io_command::{Command, Process, ProcessError};
use acp_io_daemon::wall_now;
use acp_wire_model::{
    message::Message,
    pipeline::{PipelineSpec, PipelineState, Restart},
    pipeline_run::{end_marker, start_marker},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{Work, output::Output};

/// Version of the format of input and output. The program finds it in its environment.
const CONTRACT: &str = "1";

/// Exit status with which a program reports that it does not support this version. It is not run again.
const UNKNOWN_CONTRACT: i32 = 64;

/// Maximum length of a line in bytes. A message is never larger.
const LINE_BYTES_MAX: usize = 80 << 10;

/// Time limit of a run for a batch of messages.
const BATCH_LIMIT: Duration = Duration::from_secs(300);

/// Time limit of a program that runs continuously: practically none. The limit of a periodic program is its period, but
/// at least [`BATCH_LIMIT`]. Without a limit, a program that hangs would never be run again, and nobody would notice.
const NO_LIMIT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Shortest and longest pause before a program that has ended is restarted, and the run time after which the pause is
/// reset.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);
const RUNS_WELL: Duration = Duration::from_secs(60);

/// Time that a program has to run after a failure before it is reported as running.
const PROOF: Duration = Duration::from_secs(5);

/// Result of a run.
#[derive(Debug, PartialEq, Eq)]
enum RunOutcome {
    Well,
    /// The program does not support the version of the format.
    Stranger,
    /// Failure, with a description.
    Badly(String),
}

/// Marks a run in the log: its start at once, and its end when dropped.
#[derive(Debug)]
struct RunMarkers {
    started_ms: u64,
    begun: Instant,
    result: String,
}

impl RunMarkers {
    fn start(output: &Output) -> Self {
        output.count_run();
        let started_ms = wall_now().0;
        log(&start_marker(started_ms));
        Self { started_ms, begun: Instant::now(), result: "interrupted".to_owned() }
    }

    fn set_result(&mut self, ended: Result<&acp_io_command::Output, &ProcessError>) {
        self.result = ended.map_or_else(in_words, |finished| finished.status.to_string());
    }
}

impl Drop for RunMarkers {
    fn drop(&mut self) {
        log(&end_marker(self.started_ms, self.begun.elapsed().as_millis(), &self.result));
    }
}

/// Runs the program of the current configuration, and restarts it when the configuration changes.
pub(super) async fn keep(mut seen: watch::Receiver<Option<Work>>, output: Output) {
    loop {
        let work = seen.borrow_and_update().clone();
        output.begin();
        let running = async {
            match &work {
                Some(work) if work.asked.spec.run.is_some() && is_kept(work) => run_on(work, &output).await,
                Some(_) => output.set_state(PipelineState::Idle, ""),
                None => {}
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = running => {}
            changed = seen.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns whether the program runs on its own, as opposed to once for each batch of messages.
fn is_kept(work: &Work) -> bool {
    work.asked.spec.inputs.is_empty() || work.asked.spec.to.is_some()
}

/// Runs the program repeatedly, as configured. Returns when it must not run again.
async fn run_on(work: &Work, output: &Output) {
    let spec = &work.asked.spec;
    let every = spec.every_s.map(|seconds| Duration::from_secs(seconds.get().into()));
    let (mut failures, mut pause) = (0, PAUSE_MIN);
    loop {
        let begun = Instant::now();
        let ended = watch_run(work, output, every.is_some(), failures > 0).await;
        let is_bad = ended != RunOutcome::Well;
        failures = if is_bad { failures + 1 } else { 0 };
        let reason = match ended {
            RunOutcome::Well => String::new(),
            RunOutcome::Stranger => {
                return output.set_state(PipelineState::Failed, format!("its program ended with {UNKNOWN_CONTRACT}: it does not know messages of version {CONTRACT}; it is not run again"));
            }
            RunOutcome::Badly(reason) => reason,
        };
        let is_over = match spec.restart {
            Restart::Always => false,
            Restart::OnFailure => !is_bad && every.is_none(),
            Restart::Never => every.is_none(),
        };
        let is_given_up = is_bad && spec.restarts_max.is_some_and(|most| failures > most.get());
        if is_over || is_given_up {
            let left =
                if is_given_up { format!("{reason}; after {failures} failures it is not run again") } else { reason };
            return output.set_state(if is_bad { PipelineState::Failed } else { PipelineState::Done }, left);
        }
        output.set_state(if is_bad { PipelineState::Failed } else { PipelineState::Idle }, reason);
        match every {
            // If a run takes longer than the period, the next one starts immediately. Missed runs are not repeated.
            Some(every) => tokio::time::sleep_until(begun + every).await,
            None => {
                pause = if begun.elapsed() >= RUNS_WELL { PAUSE_MIN } else { pause };
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }
}

/// Runs the program once. After a failure, it is reported as running only after [`PROOF`]. Otherwise the reason of the
/// failure would appear and disappear repeatedly.
async fn watch_run(work: &Work, output: &Output, is_timed: bool, has_failed: bool) -> RunOutcome {
    let mut running = std::pin::pin!(run(work, output));
    if has_failed && let Ok(ended) = timeout(PROOF, running.as_mut()).await {
        return ended;
    }
    output.set_state(if is_timed { PipelineState::Idle } else { PipelineState::Running }, "");
    running.await
}

async fn run(work: &Work, output: &Output) -> RunOutcome {
    let mut markers = RunMarkers::start(output);
    let run = async {
        let process = command(work).log_errors().time_limit(limit(&work.asked.spec)).start()?;
        lines(process, work, output).await
    };
    let ended = run.await;
    markers.set_result(ended.as_ref());
    match ended {
        Ok(finished) if finished.status.success() => RunOutcome::Well,
        Ok(finished) if finished.status.code() == Some(UNKNOWN_CONTRACT) => RunOutcome::Stranger,
        Ok(finished) => RunOutcome::Badly(format!("its program ended with {}; its log says more", finished.status)),
        Err(error) => RunOutcome::Badly(in_words(&error)),
    }
}

fn limit(spec: &PipelineSpec) -> Duration {
    spec.every_s.map_or(NO_LIMIT, |seconds| Duration::from_secs(seconds.get().into()).max(BATCH_LIMIT))
}

/// Runs the program with the messages as input, one per line.
pub(super) async fn take(work: &Work, messages: &[Message], output: &Output) -> Result<(), Failure> {
    let mut input = Vec::new();
    for message in messages {
        serde_json::to_writer(&mut input, message).map_err(|error| Failure::internal(error.to_string()))?;
        input.push(b'\n');
    }
    let mut markers = RunMarkers::start(output);
    let run = async { lines(command(work).stdin(input).time_limit(BATCH_LIMIT).start()?, work, output).await };
    let ended = run.await;
    markers.set_result(ended.as_ref());
    let finished = ended.map_err(|error| Failure::precondition(in_words(&error)))?;
    for line in finished.stderr.lines() {
        log(line);
    }
    if finished.status.success() {
        return Ok(());
    }
    let last = finished.stderr.lines().last().map_or_else(String::new, |line| format!(": {}", shortened(line)));
    Err(Failure::precondition(format!("its program ended with {}{last}", finished.status)))
}

fn command(work: &Work) -> Command {
    let spec = &work.asked.spec;
    let program = spec.run.as_deref().unwrap_or("false");
    let mut command = Command::new("/bin/sh").args(["-c", program]).directory(&work.directory);
    for (name, value) in &spec.environment.0 {
        command = command.env(name.as_str(), value.reveal());
    }
    command
        .env("ACP_MESSAGES", CONTRACT)
        .env("ACP_NODE", work.node.as_str())
        .env("ACP_PIPELINE", work.asked.name.as_str())
        .env("ACP_RUN_DIR", &work.run_dir)
        .env("HOME", &work.directory)
}

/// Reads the output of the program to its end. The lines are messages if the pipeline produces any, otherwise they are
/// written to its log.
async fn lines(mut process: Process, work: &Work, output: &Output) -> Result<acp_io_command::Output, ProcessError> {
    let (mut line, mut chunk) = (Vec::new(), vec![0; 16 << 10]);
    loop {
        let count = process.read(&mut chunk).await?;
        for byte in &chunk[..count] {
            if *byte == b'\n' {
                keep_line(&mut line, work, output).await;
            } else if line.len() <= LINE_BYTES_MAX {
                line.push(*byte);
            }
        }
        if count == 0 {
            keep_line(&mut line, work, output).await;
            return process.finish().await;
        }
    }
}

async fn keep_line(line: &mut Vec<u8>, work: &Work, output: &Output) {
    let text = String::from_utf8_lossy(line).trim().to_owned();
    line.clear();
    if text.is_empty() {
        return;
    }
    if work.asked.spec.output_type.is_none() {
        log(&text);
    } else {
        output.push(text).await;
    }
}

/// Writes a line to the log of the pipeline, which is the standard error stream of this process.
fn log(line: &str) {
    // If the log is closed, the line is lost.
    drop(std::io::Write::write_all(&mut std::io::stderr(), format!("{line}\n").as_bytes()));
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(300).collect()
}

/// Returns the text of an error and of its source.
pub(super) fn in_words(error: &ProcessError) -> String {
    let below = std::error::Error::source(error).map_or_else(String::new, |source| format!(": {source}"));
    shortened(&format!("{error}{below}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn periodic_program_has_a_time_limit() {
        let limit = |spec| limit(&serde_json::from_value(spec).expect("a pipeline"));
        assert_eq!(limit(json!({"run": "x", "every_s": 5})), BATCH_LIMIT);
        assert_eq!(limit(json!({"run": "x", "every_s": 3_600})), Duration::from_secs(3_600));
        assert_eq!(limit(json!({"run": "x"})), NO_LIMIT);
    }
}
