//! Renews the leases of this node on a separate thread. The main thread writes records to the system disk, and a slow
//! disk must not end the guests.
//!
//! **Invariant**: only one renewal is in progress at a time, so that a reply always belongs to the last request.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use acp_base::{BootInstant, Failure, Mutex, Uid};
use acp_core_lease::{Claims, Deadlines, LeaseEvent, Timing};
use acp_io_daemon::{Context, Tasks, boot_now};
use acp_io_rpc::Client;
use acp_wire_api::hub::{RenewSessionReply, RenewSessionRequest};
use tokio::{
    runtime::{Builder, Runtime},
    sync::Notify,
};

use crate::guest::lease;

/// Pause after a failed renewal. The election of a leader takes a second or two, and the leases expire a second or two
/// later.
const FAILED_PAUSE: Duration = Duration::from_millis(300);

/// Leases of the node, shared by the owner task and the renewal thread.
#[derive(Debug, Default)]
pub(super) struct Renewal {
    state: Mutex<State>,
    /// Wakes the thread.
    is_due: Notify,
    /// Wakes the owner task.
    has_ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    claims: Claims,
    timing: Timing,
    /// Time of the next renewal.
    next: BootInstant,
    /// Reason why the last renewal failed; empty if it succeeded.
    problem: String,
    changes: Changes,
}

/// Changes that the owner task has not handled yet.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Expired terms, by system. They are older than the answers.
    pub(super) lost: BTreeMap<Uid, u64>,
    /// Last answer for each system.
    pub(super) answers: BTreeMap<Uid, LeaseEvent>,
    /// Whether a renewal has succeeded or failed.
    pub(super) has_tried: bool,
}

impl Renewal {
    /// Starts the thread, which runs until the service drains.
    pub(super) fn start(context: &Context) -> Arc<Self> {
        let renewal = Arc::new(Self::default());
        let (shared, run, drain) = (Arc::clone(&renewal), context.paths.run.clone(), context.drain.clone());
        let incarnation = context.incarnation();
        // Connections belong to the runtime that has opened them, so the thread needs its own client.
        let work = move |runtime: Runtime| {
            runtime.block_on(drain.run_until_cancelled(async { shared.run(Client::new(&run), incarnation).await }))
        };
        let started = Builder::new_current_thread()
            .enable_all()
            .build()
            .and_then(|runtime| std::thread::Builder::new().name("leases".to_owned()).spawn(move || work(runtime)));
        if let Err(error) = started {
            renewal.lock().problem = format!("leases cannot be renewed: cannot start a thread: {error}");
        }
        renewal
    }

    /// Requests the lease of a system at once. Returns false if there are too many leases.
    pub(super) fn want(&self, system: Uid) -> bool {
        let mut state = self.lock();
        state.next = boot_now();
        self.is_due.notify_one();
        state.claims.want(system)
    }

    /// Releases the lease of a system at once: another node may wait for it, and this node may be about to shut down.
    pub(super) fn release(&self, system: Uid) {
        let mut state = self.lock();
        if state.claims.has(system) {
            state.claims.release(system);
            state.changes.answers.remove(&system);
            state.next = boot_now();
            self.is_due.notify_one();
        }
    }

    /// Whether the lease of a system is requested or held.
    pub(super) fn has(&self, system: Uid) -> bool {
        self.lock().claims.has(system)
    }

    /// Returns the deadlines of a system, or `None` if it may not run.
    pub(super) fn deadlines(&self, system: Uid) -> Option<Deadlines> {
        self.lock().claims.deadlines(system, boot_now())
    }

    /// Returns the time until the next lease expires.
    pub(super) fn next_deadline(&self, now: BootInstant) -> Option<Duration> {
        self.lock().claims.next_deadline(now)
    }

    /// Explains why the leases cannot be renewed; empty if there is no problem.
    pub(super) fn problem(&self) -> String {
        let state = self.lock();
        if state.claims.is_empty() { String::new() } else { state.problem.clone() }
    }

    /// Waits until a renewal has succeeded or failed.
    pub(super) async fn ended(&self) {
        self.has_ended.notified().await;
    }

    /// Returns the changes since the last call, including the leases that have expired by now.
    pub(super) fn take_changes(&self) -> Changes {
        let mut state = self.lock();
        state.expire(boot_now());
        std::mem::take(&mut state.changes)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    async fn run(&self, client: Client, incarnation: u64) {
        let tasks = Tasks::default();
        loop {
            self.until_due().await;
            let sent = boot_now();
            let (request, limit) = self.lock().request(incarnation, sent);
            let result = lease::renew(&client, request, limit).await;
            let extensions = self.lock().answered(result, sent);
            for (system, deadlines) in extensions {
                let client = client.clone();
                tasks.spawn("lease extension", async move {
                    if let Err(failure) = lease::extend(&client, system, deadlines).await {
                        // The monitor may be starting or ending. One that misses its lease reports that itself.
                        tracing::debug!(%system, %failure, "cannot send the lease to a machine monitor");
                    }
                });
            }
            self.has_ended.notify_one();
        }
    }

    async fn until_due(&self) {
        loop {
            let pause = Some(self.lock()).filter(|state| !state.claims.is_empty()).map(|state| state.next);
            match pause.map(|next| next.since(boot_now())) {
                Some(Duration::ZERO) => return,
                Some(pause) => drop(tokio::time::timeout(pause, self.is_due.notified()).await),
                None => self.is_due.notified().await,
            }
        }
    }
}

impl State {
    /// Returns the next request and its time limit.
    fn request(&mut self, incarnation: u64, now: BootInstant) -> (RenewSessionRequest, Duration) {
        self.expire(now);
        self.next = now + self.timing.renewal();
        (self.claims.request(incarnation, now), self.timing.renewal_limit())
    }

    /// Records the result of a renewal, and returns the deadlines to send to the machine monitors.
    fn answered(&mut self, result: Result<RenewSessionReply, Failure>, sent: BootInstant) -> Vec<(Uid, Deadlines)> {
        let now = boot_now();
        self.expire(now);
        self.changes.has_tried = true;
        let events = result.and_then(|reply| {
            let events = self.claims.answered(&reply, now).map_err(|error| Failure::internal(error.to_string()))?;
            self.timing = Timing::of_reply(&reply).unwrap_or_default();
            Ok(events)
        });
        match events {
            Ok(events) => {
                self.problem.clear();
                self.next = self.next.min(sent + self.timing.renewal());
                events.into_iter().filter_map(|event| self.record(event)).collect()
            }
            Err(failure) => {
                let problem = format!("leases cannot be renewed: {failure}");
                if self.problem != problem {
                    // The health reports this while it lasts. Repeated warnings would keep it degraded long afterwards.
                    tracing::info!(%failure, "leases cannot be renewed");
                    self.problem = problem;
                }
                self.next = self.next.min(now + FAILED_PAUSE);
                Vec::new()
            }
        }
    }

    fn expire(&mut self, now: BootInstant) {
        for event in self.claims.due(now) {
            self.record(event);
        }
    }

    /// Keeps an event for the owner task, and returns the deadlines to send to the machine monitor.
    fn record(&mut self, event: LeaseEvent) -> Option<(Uid, Deadlines)> {
        let (system, deadlines) = match event {
            LeaseEvent::Extended { system, deadlines } => (system, Some(deadlines)),
            LeaseEvent::Refused { system, deadlines, .. } => (system, deadlines),
            LeaseEvent::Lost { system, term } => {
                self.changes.answers.remove(&system);
                self.changes.lost.insert(system, term);
                return None;
            }
        };
        self.changes.answers.insert(system, event);
        // A guest that has lost its lease must end before a new term begins: another node may have run it meanwhile.
        Some(system).filter(|system| !self.changes.lost.contains_key(system)).zip(deadlines)
    }
}
