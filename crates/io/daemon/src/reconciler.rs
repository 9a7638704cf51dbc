//! Reconcilers: tasks that repeatedly compare the desired with the actual state and fix the difference.
//!
//! A task asks its [`Reconciler`] when the next run is due, and reports the result of each run:
//!
//! ```no_run
//! # async fn run(context: acp_io_daemon::Context) {
//! # async fn reconcile() -> Result<(), String> { Ok(()) }
//! let pace = acp_io_daemon::Pace::every(std::time::Duration::from_secs(5));
//! let mut reconciler = context.reconciler("names", pace);
//! while reconciler.due().await {
//!     reconciler.done(reconcile().await);
//! }
//! # }
//! ```
//!
//! `acp.daemon.GetHealth` returns the last run of each reconciler. A desired state that has not been reached for some
//! time is part of the daemon's health, whatever the reason is.

use std::{collections::BTreeMap, fmt::Display, sync::Arc, time::Duration};

use acp_base::Mutex;
use acp_io_rpc::Mirror;
use acp_wire_api::daemon::ReconcilerRun;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{Context, clock::thread_time, wall_now};

/// Default time after which a desired state that is not reached becomes part of the daemon's health. Other services
/// have restarted by then, and an election is over.
const PATIENCE: Duration = Duration::from_secs(300);

/// Multiple of its processor time for which a reconciler ignores triggers after a run, and the longest such time. A run looks at all
/// objects, so without this a series of changes would cost the square of their number.
const REST_FACTOR: u32 = 20;
const REST_MAX: Duration = Duration::from_secs(5);

/// Processor time of a run that causes no rest.
const QUICK_RUN: Duration = Duration::from_millis(1);

/// Rest that a reconciler may skip. So only a series of expensive runs delays it, and not a single busy moment such as a failover.
const REST_SKIPPED: Duration = Duration::from_secs(20);

/// Times of a reconciler.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    interval: Duration,
    gather: Duration,
    retry: [Duration; 2],
    patience: Duration,
}

impl Pace {
    /// Runs at this interval, also after a failure.
    pub const fn every(interval: Duration) -> Self {
        Self { interval, gather: Duration::ZERO, retry: [interval; 2], patience: PATIENCE }
    }

    /// Sets the time for which triggers are collected before they cause a run.
    #[must_use]
    pub const fn gather(self, gather: Duration) -> Self {
        Self { gather, ..self }
    }

    /// Sets the pause after a failure. It doubles with each further failure, up to the maximum.
    #[must_use]
    pub const fn retry(self, first: Duration, max: Duration) -> Self {
        Self { retry: [first, max], ..self }
    }

    /// Reports every failure as part of the daemon's health immediately.
    #[must_use]
    pub const fn impatient(self) -> Self {
        Self { patience: Duration::ZERO, ..self }
    }
}

/// Schedule of one reconciler. When it is dropped, its results are no longer reported.
#[derive(Debug)]
pub struct Reconciler {
    name: String,
    pace: Pace,
    drain: CancellationToken,
    runs: Runs,
    began: Instant,
    /// Processor time of the thread at that moment.
    began_busy: Duration,
    next: Instant,
    /// End of the rest that its runs have earned, including the skipped part.
    rested: Instant,
    /// Pause after the next failure.
    pause: Duration,
}

impl Context {
    /// Creates a reconciler, whose first run is due immediately. The name describes what it reconciles, and must be
    /// unique within the daemon.
    pub fn reconciler(&self, name: impl Into<String>, pace: Pace) -> Reconciler {
        let (name, runs, now) = (name.into(), self.health.runs.clone(), Instant::now());
        runs.0.lock().insert(name.clone(), Run::new(pace));
        Reconciler {
            name,
            pace,
            drain: self.drain.clone(),
            runs,
            began: now,
            began_busy: Duration::ZERO,
            next: now,
            rested: now,
            pause: pace.retry[0],
        }
    }
}

impl Reconciler {
    /// Requests a run, because something has changed.
    pub fn trigger(&mut self) {
        self.within(self.pace.gather.max(self.rested.saturating_duration_since(Instant::now() + REST_SKIPPED)));
    }

    /// Requests a run within this time.
    pub fn within(&mut self, time: Duration) {
        self.next = self.next.min(Instant::now() + time);
    }

    /// Waits until a run is due, and records its start. Returns `false` if the daemon is drained. Cancel-safe.
    pub async fn due(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.drain.cancelled() => return false,
            () = sleep_until(self.next) => {}
        }
        (self.began, self.began_busy) = (Instant::now(), thread_time());
        self.next = self.began + self.pace.interval;
        self.record(|run| (run.began, run.last_ms, run.took) = (Some(self.began), Some(wall_now().0), None));
        true
    }

    /// Waits until a run is due. A change of the watched objects triggers one.
    pub async fn due_on(&mut self, objects: &mut Mirror) -> bool {
        loop {
            tokio::select! {
                () = objects.changed() => self.trigger(),
                is_due = self.due() => return is_due,
            }
        }
    }

    /// Waits until a run is due. A change of the desired state triggers one. Also returns `false` if the sender of the
    /// desired state is gone.
    pub async fn due_for<T>(&mut self, desired: &mut watch::Receiver<T>) -> bool {
        loop {
            tokio::select! {
                changed = desired.changed() => match changed {
                    Ok(()) => self.trigger(),
                    Err(_closed) => return false,
                },
                is_due = self.due() => return is_due,
            }
        }
    }

    /// Records the result of a run, and plans the next one.
    pub fn done<T, E: Display>(&mut self, result: Result<T, E>) {
        self.finish(result.err().map(|error| error.to_string()).unwrap_or_default());
    }

    fn finish(&mut self, reason: String) {
        let (now, began) = (Instant::now(), self.began);
        let busy = thread_time().saturating_sub(self.began_busy);
        let rested = self.rested.max(now) + REST_MAX.min(busy.saturating_sub(QUICK_RUN) * REST_FACTOR);
        self.rested = rested.min(now + REST_SKIPPED + REST_MAX);
        if reason.is_empty() {
            self.pause = self.pace.retry[0];
            self.next = (began + self.pace.interval).max(now + self.pace.gather);
        } else {
            self.next = now + self.pause;
            self.pause = (self.pause * 2).min(self.pace.retry[1]);
        }
        let name = self.name.clone();
        self.record(|run| {
            if reason.is_empty() {
                run.failing = None;
            } else if reason != run.reason {
                tracing::info!(reconciler = name, reason, "the desired state is not reached yet");
            }
            if !reason.is_empty() {
                run.failing.get_or_insert((began, run.last_ms.unwrap_or_default()));
            }
            (run.began, run.took, run.reason) = (None, Some(now - began), reason);
        });
    }

    fn record(&self, change: impl FnOnce(&mut Run)) {
        let mut runs = self.runs.0.lock();
        if let Some(run) = runs.get_mut(&self.name) {
            change(run);
        }
    }
}

impl Drop for Reconciler {
    fn drop(&mut self) {
        self.runs.0.lock().remove(&self.name);
    }
}

/// Last run of each reconciler of a daemon, by name. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Runs(Arc<Mutex<BTreeMap<String, Run>>>);

#[derive(Debug)]
struct Run {
    pace: Pace,
    /// Start of the current run.
    began: Option<Instant>,
    last_ms: Option<u64>,
    took: Option<Duration>,
    reason: String,
    /// Start of the first run since which the desired state is not reached, also in milliseconds since the Unix epoch.
    failing: Option<(Instant, u64)>,
}

impl Run {
    const fn new(pace: Pace) -> Self {
        Self { pace, began: None, last_ms: None, took: None, reason: String::new(), failing: None }
    }

    /// Returns the problem of this reconciler as a sentence, if there is one and it has lasted long enough.
    fn problem(&self, name: &str) -> Option<String> {
        let patience = self.pace.patience;
        if self.failing.is_some_and(|(since, _)| since.elapsed() >= patience) {
            let reason = &self.reason;
            return Some(match patience.as_secs() / 60 {
                0 => reason.clone(),
                minutes => format!("{name}: not in the desired state for more than {minutes} min: {reason}"),
            });
        }
        let is_stuck = self.began.is_some_and(|began| began.elapsed() >= patience.max(PATIENCE));
        is_stuck.then(|| format!("{name}: the last check takes more than {} min", PATIENCE.as_secs() / 60))
    }
}

impl Runs {
    /// Returns a sentence for each desired state that is not reached for some time.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.0.lock().iter().filter_map(|(name, run)| run.problem(name)).collect()
    }

    /// Returns the last run of each reconciler of this service.
    pub(crate) fn to_wire(&self, service: &str) -> Vec<ReconcilerRun> {
        let to_wire = |(name, run): (&String, &Run)| ReconcilerRun {
            service: service.to_owned(),
            name: name.clone(),
            last_run_ms: run.last_ms,
            took_ms: run.took.map(|took| u64::try_from(took.as_millis()).unwrap_or(u64::MAX)),
            reason: run.reason.clone(),
            failing_since_ms: run.failing.map(|(_, since_ms)| since_ms),
        };
        self.0.lock().iter().map(to_wire).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn context() -> Context {
        Context::for_test("dns", std::path::Path::new("/nowhere"), Vec::new())
    }

    /// Runs once with this result. Returns the pause until the next run in seconds.
    async fn run(reconciler: &mut Reconciler, result: Result<(), &str>) -> u64 {
        reconciler.next = Instant::now();
        assert!(reconciler.due().await);
        reconciler.done(result);
        (reconciler.next - Instant::now()).as_millis().div_ceil(1_000).try_into().expect("a short pause")
    }

    #[tokio::test]
    async fn failures_are_retried_with_backoff_and_triggers_are_coalesced() {
        let context = context();
        let pace = Pace::every(s(60)).gather(s(2)).retry(s(5), s(12));
        let mut names = context.reconciler("names", pace);
        let mut pauses = Vec::new();
        for result in [Ok(()), Err("a"), Err("a"), Err("b"), Ok(()), Err("a")] {
            pauses.push(run(&mut names, result).await);
        }
        assert_eq!(pauses, [60, 5, 10, 12, 60, 5]);
        names.trigger();
        assert!(names.next <= Instant::now() + s(2));
        context.drain.cancel();
        assert!(!names.due().await);
    }

    #[tokio::test]
    async fn only_a_series_of_expensive_runs_delays_the_next_one() {
        let mut names = context().reconciler("names", Pace::every(s(60)));
        for (earlier, rests) in [(Duration::ZERO, false), (REST_SKIPPED + s(1), true)] {
            assert!(names.due().await);
            while thread_time() < names.began_busy + Duration::from_millis(70) {}
            names.rested = Instant::now() + earlier;
            names.done(Ok::<(), &str>(()));
            names.trigger();
            assert_eq!(names.next >= Instant::now() + s(1), rests, "after {earlier:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn health_reports_a_reconciler_that_keeps_failing_or_hangs() {
        let context = context();
        let (mut names, mut zones) = (
            context.reconciler("names", Pace::every(s(60)).impatient()),
            context.reconciler("zones", Pace::every(s(60))),
        );
        run(&mut names, Err("port 53 is in use")).await;
        run(&mut zones, Err("the disk is full")).await;
        assert_eq!(context.health.reason(), "port 53 is in use");
        tokio::time::advance(PATIENCE).await;
        run(&mut names, Ok(())).await;
        let lasting = "zones: not in the desired state for more than 5 min: the disk is full";
        assert_eq!(context.health.reason(), lasting);
        let runs = context.health.runs.to_wire("dns");
        let seen: Vec<_> =
            runs.iter().map(|run| (run.name.as_str(), run.reason.as_str(), run.failing_since_ms.is_some())).collect();
        assert_eq!(seen, [("names", "", false), ("zones", "the disk is full", true)]);
        assert!(runs.iter().all(|run| run.last_run_ms.is_some() && run.took_ms.is_some() && run.service == "dns"));
        run(&mut zones, Ok(())).await;
        zones.within(s(0));
        assert!(zones.due().await);
        tokio::time::advance(PATIENCE).await;
        assert_eq!(context.health.reason(), "zones: the last check takes more than 5 min");
        drop(zones);
        assert_eq!(context.health.reason(), "", "it has ended");
    }
}
