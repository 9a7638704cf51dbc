//! Continuous calls from one node to another during a disturbance, with a record of their results.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{varlink::Conversation, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::fixtures::{
    cluster::{CallError, Cluster, NodeId, answer},
    world::LIMIT,
};

/// Pause after a failed call.
const PAUSE: Duration = Duration::from_millis(20);
/// Number of calls in a conversation. Then a new one is opened.
const CALLS_EACH: u32 = 20;

/// Results of the calls.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// Duration of each successful call.
    pub(crate) times: Vec<Duration>,
    /// Errors after which a retry can succeed.
    pub(crate) later: Vec<String>,
    /// Conversations that ended before the answer.
    pub(crate) cut: Vec<String>,
    /// Permanent errors.
    pub(crate) wrong: Vec<String>,
}

impl Tally {
    /// Returns the maximum duration of 99 % of the calls.
    pub(crate) fn p99(&self) -> Duration {
        let mut times = self.times.clone();
        times.sort_unstable();
        times.get(times.len() * 99 / 100).copied().unwrap_or_default()
    }

    /// Checks that there are only answers and errors after which a retry can succeed.
    pub(crate) fn is_honest(&self) -> Result<()> {
        ensure!(self.wrong.is_empty(), "{} calls were refused for good, as {:?}", self.wrong.len(), self.wrong.first());
        Ok(())
    }

    /// Checks that there are only answers.
    pub(crate) fn is_unharmed(&self) -> Result<()> {
        self.is_honest()?;
        let lost = self.later.iter().chain(&self.cut).collect::<Vec<_>>();
        ensure!(lost.is_empty(), "{} of {} calls failed: {lost:?}", lost.len(), lost.len() + self.times.len());
        Ok(())
    }
}

/// Continuous calls from a node to a service of another one.
pub(crate) struct Traffic<'a> {
    cluster: &'a Cluster,
    from: NodeId,
    to: NodeId,
    is_over: AtomicBool,
    tally: Mutex<Tally>,
}

impl<'a> Traffic<'a> {
    pub(crate) fn new(cluster: &'a Cluster, from: NodeId, to: NodeId) -> Self {
        Self { cluster, from, to, is_over: AtomicBool::new(false), tally: Mutex::default() }
    }

    /// Runs `work` during the calls. Returns its result and those of the calls.
    pub(crate) fn beside<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Tally)> {
        let worked = thread::scope(|scope| {
            let calling = scope.spawn(|| self.call_on());
            let worked = self.wait_answers(1).and_then(|()| work());
            self.is_over.store(true, Ordering::Relaxed);
            calling.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(worked)
        })?;
        let tally = self.tally();
        ensure!(!tally.times.is_empty(), "no call was answered: {tally:?}");
        Ok((worked, tally))
    }

    /// Waits for this number of further answers.
    pub(crate) fn wait_answers(&self, more: usize) -> Result<()> {
        let before = self.tally().times.len();
        wait_for(&format!("calls from {} to {}", self.from.name(), self.to.name()), LIMIT, || {
            let tally = self.tally();
            let last = || [tally.wrong.last(), tally.later.last(), tally.cut.last()];
            if tally.times.len() >= before + more { Ok(()) } else { Err(format!("{:?}", last())) }
        })
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally.lock().clone()
    }

    fn call_on(&self) -> Result<()> {
        let key = self.cluster.root_key(self.from)?;
        let asked = json!({ "service": "cluster", "node": self.to.name(), "key": key });
        while !self.is_over.load(Ordering::Relaxed) {
            match self.cluster.ask_to_open(self.from, &asked) {
                Ok(Ok(conversation)) => self.converse(conversation),
                Ok(Err(refused)) => self.note(Err(Ok(refused))),
                // The agent's socket does not respond because the agent is restarting.
                Err(error) => self.note(Err(Err(error))),
            }
        }
        Ok(())
    }

    fn converse(&self, mut conversation: Conversation) {
        for _call in 0..CALLS_EACH {
            let started = Instant::now();
            match conversation.call("acp.cluster.GetStatus", json!({})).context("a call") {
                Ok(reply) => self.note(answer(reply).map(|_status| started.elapsed()).map_err(Ok)),
                Err(error) => return self.note(Err(Err(error))),
            }
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    fn note(&self, came_to: Result<Duration, Result<CallError, anyhow::Error>>) {
        let is_lost = came_to.is_err();
        {
            let mut tally = self.tally.lock();
            match came_to {
                Ok(time) => tally.times.push(time),
                Err(Ok(refused)) if refused.retry == "later" => tally.later.push(refused.message),
                Err(Ok(refused)) => tally.wrong.push(format!("{}: {}", refused.code, refused.message)),
                Err(Err(error)) => tally.cut.push(format!("{error:#}")),
            }
        }
        if is_lost {
            thread::park_timeout(PAUSE);
        }
    }
}
