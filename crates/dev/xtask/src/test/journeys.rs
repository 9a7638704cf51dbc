//! Runs a batch of journeys side by side. Their times leave out builds and fixtures.

use std::{
    fs::{self, File},
    process::{Command, Stdio},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use super::{
    all::outcome,
    nextest::Results,
    plan::{LABS_AT_ONCE, Runner},
};
use crate::{command::workspace, journey, out, programs::Build};

/// Lines at the end of a failed journey's transcript that are printed.
const SHOWN_LINES: usize = 150;

/// A journey whose programs and fixtures exist.
struct ReadyJourney<'a> {
    /// Name in the record
    test: &'a str,
    name: &'a str,
    command: Command,
}

/// Runs the journeys of a batch in its order.
pub(super) fn run(batch: &[String], build: Build) -> Results {
    let mut results = Results::new();
    let mut prepared = Vec::new();
    for test in batch {
        let Runner::Journey(name) = Runner::of(test) else { continue };
        match journey::prepare(&journey::script(name), build) {
            Ok(command) => prepared.push(ReadyJourney { test, name, command }),
            Err(error) => results.extend([(test.clone(), (outcome(test, Err(error)), Duration::ZERO))]),
        }
    }
    let queue = Mutex::new(prepared.into_iter());
    let work = || -> Results {
        let next = || queue.lock().ok()?.next();
        let finish = |mut journey: ReadyJourney<'_>| {
            let started = Instant::now();
            let outcome = outcome(journey.test, journey.run());
            out::line(format_args!("{:<8} {} ({})", outcome.word(), journey.test, out::seconds(started.elapsed())));
            (journey.test.to_owned(), (outcome, started.elapsed()))
        };
        std::iter::from_fn(next).map(finish).collect()
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..LABS_AT_ONCE).map(|_number| scope.spawn(work)).collect();
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });
    results
}

impl ReadyJourney<'_> {
    /// Writes the transcript to a file, and prints its end if the journey fails.
    fn run(&mut self) -> Result<()> {
        let directory = workspace().join("target/journeys");
        fs::create_dir_all(&directory)?;
        let path = directory.join(format!("{}.log", self.name));
        let transcript = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        out::line(format_args!("{:<8} {}; see {}", "started", self.test, path.display()));
        let status = self.command.stdin(Stdio::null()).stdout(transcript.try_clone()?).stderr(transcript).status()?;
        if !status.success() {
            let bytes = fs::read(&path)?;
            let text = String::from_utf8_lossy(&bytes);
            let lines: Vec<&str> = text.lines().collect();
            out::line(lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n"));
        }
        journey::verdict(status)
    }
}
