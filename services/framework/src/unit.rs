//! State of a unit in the owner task.

use std::{collections::BTreeMap, os::fd::OwnedFd, sync::Arc};

use acp_base::{Failure, Uid};
use acp_core_supervisor::{Machine, describe};
use acp_io_daemon::wall_now;
use acp_io_linux::cgroup::Group;
use acp_io_supervised_process::Process;
use acp_wire_api::framework;
use acp_wire_model::unit::{NOT_BEGUN, UnitState, UnitStats, UnitStatus, WITHHELD};
use tokio::sync::oneshot;

use crate::{
    account::Account,
    catalog::UnitName,
    disk_traffic::DiskTraffic,
    persist::{Parameters, UnitRecord},
    template::{Restart, Template},
};

/// Maximum number of calls that wait for one unit.
const WAITERS_MAX: usize = 64;

/// Receives the answer: the unit, or `None` if there was none.
pub(crate) type ReplySender = oneshot::Sender<Result<Option<framework::Unit>, Failure>>;

/// Condition for which a call waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The unit is ready, or will not become ready by itself.
    Settled,
    /// The process of the unit runs.
    Running,
    /// The unit has no process and should have none.
    Gone,
    /// As [`Goal::Gone`]. After that, the unit is removed.
    Removed,
}

#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) goal: Goal,
    pub(crate) answer: ReplySender,
}

/// Reason why a unit does not start yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// The reason in words.
    pub(crate) text: String,
    /// Whether the unit waits for something that needs an operator.
    pub(crate) is_vain: bool,
}

/// A unit.
#[derive(Debug)]
pub(crate) struct Unit {
    pub(crate) name: UnitName,
    pub(crate) template: Arc<Template>,
    /// ID of the unit, assigned when it is created.
    pub(crate) uid: Uid,
    pub(crate) account: Account,
    pub(crate) parameters: Parameters,
    /// File descriptors from the caller that created it, in the order of `parameters.fds`. They are kept as long as it
    /// may start again.
    pub(crate) given: Vec<OwnedFd>,
    /// Listening sockets by name. They remain open when its process ends.
    pub(crate) listeners: BTreeMap<String, OwnedFd>,
    pub(crate) group: Group,
    pub(crate) machine: Machine,
    /// Identifies its current process. Events of earlier ones are ignored.
    pub(crate) generation: u64,
    pub(crate) main: Option<Arc<Process>>,
    /// Whether it should not run because the node's roles exclude it.
    pub(crate) is_withheld: bool,
    /// Whether it may start as soon as a node with another role is online.
    pub(crate) begins_later: bool,
    /// Reason for waiting at the last check.
    pub(crate) waits_for: Option<Wait>,
    /// Reason that its last process reported before it ended.
    pub(crate) last_words: Option<String>,
    /// Problem that its process reports, or an empty text.
    lacks: String,
    pub(crate) stats: UnitStats,
    pub(crate) disk_traffic: DiskTraffic,
    pub(crate) waiters: Vec<Waiter>,
    /// Whether there is a change to publish.
    pub(crate) is_changed: bool,
    shown: UnitState,
    since_ms: u64,
}

impl Unit {
    pub(crate) fn new(
        name: UnitName,
        template: Arc<Template>,
        uid: Uid,
        account: Account,
        group: Group,
        machine: Machine,
    ) -> Self {
        Self {
            name,
            template,
            uid,
            account,
            parameters: Parameters::default(),
            given: Vec::new(),
            listeners: BTreeMap::new(),
            group,
            shown: machine.state(),
            machine,
            generation: 0,
            main: None,
            is_withheld: false,
            begins_later: false,
            waits_for: None,
            last_words: None,
            lacks: String::new(),
            stats: UnitStats::default(),
            disk_traffic: DiskTraffic::default(),
            waiters: Vec::new(),
            is_changed: true,
            since_ms: wall_now().0,
        }
    }

    /// Records a change. If the state has changed, also records the time.
    pub(crate) fn changed(&mut self) {
        self.is_changed = true;
        if self.machine.state() != self.shown {
            self.shown = self.machine.state();
            self.since_ms = wall_now().0;
            let (state, reason) = (self.shown, self.reason());
            tracing::info!(unit = %self.name, ?state, reason, "state of a unit changed");
        }
        if !self.machine.has_process() {
            self.main = None;
            self.lacks.clear();
        }
    }

    /// Records the problem that its process reports.
    pub(crate) fn take_lacks(&mut self, lacks: String) {
        self.is_changed |= self.lacks != lacks;
        self.lacks = lacks;
    }

    pub(crate) fn status(&self) -> UnitStatus {
        UnitStatus {
            state: self.machine.state(),
            reason: self.reason(),
            template: self.name.template.clone(),
            pid: self.main.as_ref().map(|process| process.pid()),
            uid: self.account.uid,
            restarts: self.machine.restarts(),
            exit: self.machine.exit().cloned(),
            since_ms: self.since_ms,
        }
    }

    fn reason(&self) -> String {
        match (&self.waits_for, self.machine.state()) {
            (Some(wait), UnitState::Waiting) => wait.text.clone(),
            (_, UnitState::Stopped) if self.is_withheld && self.begins_later => NOT_BEGUN.to_owned(),
            (_, UnitState::Stopped) if self.is_withheld => WITHHELD.to_owned(),
            (_, UnitState::Ready) if !self.lacks.is_empty() => self.lacks.clone(),
            _ => match (self.machine.exit(), &self.last_words) {
                (Some(exit), Some(words)) => {
                    self.machine.reason().replace(&describe(exit), &format!("gave up: {words}"))
                }
                _ => self.machine.reason().to_owned(),
            },
        }
    }

    pub(crate) fn to_wire(&self) -> framework::Unit {
        framework::Unit { name: self.name.to_string(), uid: self.uid, status: self.status(), stats: self.stats.clone() }
    }

    pub(crate) fn to_record(&self, boot_id: &str) -> UnitRecord {
        let failed = self.machine.state() == UnitState::Failed;
        UnitRecord {
            name: self.name.to_string(),
            uid: self.uid,
            boot_id: boot_id.to_owned(),
            parameters: self.parameters.clone(),
            wanted: self.machine.is_wanted(),
            ready: self.machine.state() == UnitState::Ready,
            has_process: self.machine.has_process(),
            restarts: self.machine.restarts(),
            since_ms: self.since_ms,
            exit: self.machine.exit().cloned(),
            failed: failed.then(|| self.reason()),
            is_disabled: self.is_withheld,
        }
    }

    /// Sets the start time of an adopted unit's state.
    pub(crate) fn resume(&mut self, since_ms: u64) {
        self.since_ms = since_ms;
    }

    /// Returns whether no process runs and none should.
    pub(crate) fn is_gone(&self) -> bool {
        !self.machine.has_process() && !self.machine.is_wanted()
    }

    /// Returns whether the passed file descriptors have to be kept for the next start.
    pub(crate) fn keeps_descriptors(&self) -> bool {
        self.template.restart != Restart::Never
    }

    /// Adds a waiting call.
    pub(crate) fn wait(&mut self, goal: Goal, answer: ReplySender) {
        if self.waiters.len() >= WAITERS_MAX {
            let text = format!("{WAITERS_MAX} calls are already waiting for {}, which is the limit", self.name);
            return reply(answer, Err(Failure::new(acp_base::Code::ResourceExhausted, text)));
        }
        self.waiters.push(Waiter { goal, answer });
    }

    /// Answers the calls whose condition is fulfilled.
    pub(crate) fn answer_waiters(&mut self) {
        let waiters = std::mem::take(&mut self.waiters);
        for waiter in waiters {
            match self.reached(waiter.goal) {
                Some(result) => reply(waiter.answer, result.map(Some)),
                None => self.waiters.push(waiter),
            }
        }
    }

    /// Answers the calls that wait for the process, which runs now or has run for a moment.
    pub(crate) fn answer_spawned(&mut self) {
        let waiters = std::mem::take(&mut self.waiters);
        let (running, others) = waiters.into_iter().partition(|waiter| waiter.goal == Goal::Running);
        self.waiters = others;
        let running: Vec<Waiter> = running;
        for waiter in running {
            reply(waiter.answer, Ok(Some(self.to_wire())));
        }
    }

    fn reached(&self, goal: Goal) -> Option<Result<framework::Unit, Failure>> {
        let state = self.machine.state();
        let is_vain = self.waits_for.as_ref().is_some_and(|wait| wait.is_vain);
        let failed = || Failure::precondition(format!("{} did not start: {}", self.name, self.reason()));
        match goal {
            Goal::Settled => match state {
                UnitState::Ready | UnitState::Failed | UnitState::Stopped => Some(Ok(self.to_wire())),
                UnitState::Waiting if is_vain => Some(Ok(self.to_wire())),
                UnitState::Waiting | UnitState::Starting | UnitState::Stopping | UnitState::Backoff => None,
            },
            Goal::Running => match state {
                UnitState::Starting | UnitState::Ready if self.main.is_some() => Some(Ok(self.to_wire())),
                UnitState::Failed | UnitState::Stopped => Some(Err(failed())),
                UnitState::Waiting if is_vain => Some(Err(failed())),
                UnitState::Waiting
                | UnitState::Starting
                | UnitState::Ready
                | UnitState::Stopping
                | UnitState::Backoff => None,
            },
            Goal::Gone | Goal::Removed => self.is_gone().then(|| Ok(self.to_wire())),
        }
    }
}

/// Answers a call. The caller may have stopped waiting.
pub(crate) fn reply(answer: ReplySender, result: Result<Option<framework::Unit>, Failure>) {
    if answer.send(result).is_err() {
        tracing::debug!("a caller has stopped waiting for its answer");
    }
}
