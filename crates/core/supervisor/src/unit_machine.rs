//! State machine of one unit.

use std::{collections::VecDeque, time::Duration};

use acp_base::BootInstant;
use acp_wire_model::unit::{UnitExit, UnitState};

use crate::policy::{
    ENDS_MAX, ENDS_WINDOW, KILL_REPEAT, Policy, READY_RESETS, Readiness, Verdict, describe, judge, pause,
};

/// An event or command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Command: start the unit.
    Start,
    /// Command: stop the unit.
    Stop,
    /// Command: restart the unit.
    Restart,
    /// All required units are ready.
    DependenciesReady,
    /// A running process from before a restart of the supervisor was found.
    Adopted {
        /// Whether the process had reported that it is ready.
        ready: bool,
    },
    /// The program was started.
    SpawnDone,
    /// The program could not be started, and no process is left. Contains the reason.
    SpawnFailed(String),
    /// The process has reported that it is ready.
    Ready,
    /// The main process has ended, and no process of the unit is left.
    Exited(UnitExit),
    /// The shim has ended, but the main process continues to run.
    ShimLost,
    /// The process has sent a sign of life to the watchdog.
    WatchdogPing,
    /// A deadline has passed.
    Tick,
}

/// An action. The order must be kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Start the program. The answer is [`Input::SpawnDone`] or [`Input::SpawnFailed`].
    Spawn,
    /// Ask the main process to exit.
    Terminate,
    /// Kill all processes of the unit.
    Kill,
    /// Publish the new state of the unit.
    Changed,
}

/// Data about a unit from before a restart of the supervisor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitHistory {
    /// Number of restarts after unplanned exits.
    pub restarts: u32,
    /// Last exit of its process.
    pub exit: Option<UnitExit>,
    /// Reason if the unit had failed; `None` if it was stopped.
    pub failed: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    None,
    Spawning,
    Running,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AfterExit {
    /// Stay stopped.
    Stop,
    /// Start again, because of a command.
    Start,
    /// Treat it as an unplanned exit: the process was killed for this reason.
    Recover(String),
}

/// One unit.
#[derive(Clone, Debug)]
pub struct Machine {
    policy: Policy,
    state: UnitState,
    reason: String,
    process: Process,
    then: AfterExit,
    killed: bool,
    deadline: Option<BootInstant>,
    watchdog: Option<BootInstant>,
    ready_since: Option<BootInstant>,
    failures: u32,
    restarts: u32,
    ends: VecDeque<BootInstant>,
    exit: Option<UnitExit>,
}

impl Machine {
    /// Creates a stopped unit.
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            state: UnitState::Stopped,
            reason: String::new(),
            process: Process::None,
            then: AfterExit::Stop,
            killed: false,
            deadline: None,
            watchdog: None,
            ready_since: None,
            failures: 0,
            restarts: 0,
            ends: VecDeque::with_capacity(ENDS_MAX),
            exit: None,
        }
    }

    /// Creates a unit without a process, with data from before a restart of the supervisor.
    pub fn with_past(policy: Policy, past: UnitHistory) -> Self {
        let (state, reason) =
            past.failed.map_or((UnitState::Stopped, String::new()), |reason| (UnitState::Failed, reason));
        Self { state, reason, restarts: past.restarts, exit: past.exit, ..Self::new(policy) }
    }

    /// Returns the current state.
    pub fn state(&self) -> UnitState {
        self.state
    }

    /// Returns the reason for the state as a sentence, or an empty string.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Returns the number of restarts after unplanned exits.
    pub fn restarts(&self) -> u32 {
        self.restarts
    }

    /// Returns how its process last exited.
    pub fn exit(&self) -> Option<&UnitExit> {
        self.exit.as_ref()
    }

    /// Whether the unit has a process or is about to get one.
    pub fn has_process(&self) -> bool {
        self.process != Process::None
    }

    /// Whether the unit should run. False if its current process is the last one.
    pub fn is_wanted(&self) -> bool {
        match self.state {
            UnitState::Waiting | UnitState::Starting | UnitState::Ready | UnitState::Backoff => true,
            UnitState::Stopping => self.then != AfterExit::Stop,
            UnitState::Stopped | UnitState::Failed => false,
        }
    }

    /// Returns when [`Input::Tick`] is due.
    pub fn next_deadline(&self) -> Option<BootInstant> {
        [self.deadline, self.watchdog].into_iter().flatten().min()
    }

    /// Processes an input and appends the resulting actions.
    pub fn step(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match self.state {
            UnitState::Stopped | UnitState::Failed | UnitState::Backoff => self.idle(now, input, out),
            UnitState::Waiting => self.waiting(now, input, out),
            UnitState::Starting => self.starting(now, input, out),
            UnitState::Ready => self.ready(now, input, out),
            UnitState::Stopping => self.stopping(now, input, out),
        }
    }

    /// Handles the states without a process: stopped, failed, and the delay before a restart.
    fn idle(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Start | Input::Restart => {
                self.reset_failures();
                self.enter(UnitState::Waiting, String::new(), out);
            }
            Input::Stop if self.state != UnitState::Stopped => self.enter(UnitState::Stopped, String::new(), out),
            Input::Tick if self.is_due(now) => self.move_to(UnitState::Waiting, out),
            Input::Adopted { ready } => self.adopt(now, ready, out),
            Input::SpawnDone => out.push(Output::Kill),
            Input::Stop
            | Input::Tick
            | Input::DependenciesReady
            | Input::SpawnFailed(_)
            | Input::Ready
            | Input::Exited(_)
            | Input::ShimLost
            | Input::WatchdogPing => {}
        }
    }

    fn waiting(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Stop => self.enter(UnitState::Stopped, String::new(), out),
            Input::DependenciesReady => {
                self.process = Process::Spawning;
                out.push(Output::Spawn);
                self.move_to(UnitState::Starting, out);
                self.deadline = Some(now + self.policy.start_timeout);
            }
            Input::Adopted { ready } => self.adopt(now, ready, out),
            Input::SpawnDone => out.push(Output::Kill),
            Input::Start
            | Input::Restart
            | Input::SpawnFailed(_)
            | Input::Ready
            | Input::Exited(_)
            | Input::ShimLost
            | Input::WatchdogPing
            | Input::Tick => {}
        }
    }

    fn starting(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Stop => self.end(now, AfterExit::Stop, out),
            Input::Restart => self.end(now, AfterExit::Start, out),
            Input::SpawnDone => self.spawned(now, out),
            Input::SpawnFailed(reason) => {
                self.unplanned(now, Verdict::Bug, format!("could not be started: {reason}"), out)
            }
            Input::Ready => self.become_ready(now, out),
            Input::Exited(exit) => self.exited(now, exit, out),
            Input::ShimLost => self.note_lost_shim(out),
            Input::Tick if self.is_due(now) => {
                let limit = self.policy.start_timeout;
                self.kill(now, format!("was not ready within {}", seconds(limit)), out);
            }
            Input::Start | Input::DependenciesReady | Input::Adopted { .. } | Input::WatchdogPing | Input::Tick => {}
        }
    }

    fn ready(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Stop => self.end(now, AfterExit::Stop, out),
            Input::Restart => self.end(now, AfterExit::Start, out),
            Input::SpawnDone => {
                self.process = Process::Running;
                out.push(Output::Changed);
            }
            Input::SpawnFailed(reason) => {
                self.unplanned(now, Verdict::Bug, format!("could not be started: {reason}"), out)
            }
            Input::Exited(exit) => self.exited(now, exit, out),
            Input::ShimLost => self.note_lost_shim(out),
            Input::WatchdogPing => self.feed_watchdog(now),
            Input::Tick if self.is_due(now) => {
                let silence = self.policy.watchdog.unwrap_or_default();
                self.kill(now, format!("sent no heartbeat for {}", seconds(silence)), out);
            }
            Input::Start | Input::DependenciesReady | Input::Adopted { .. } | Input::Ready | Input::Tick => {}
        }
    }

    fn stopping(&mut self, now: BootInstant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Stop => self.then = AfterExit::Stop,
            Input::Start | Input::Restart if self.then == AfterExit::Stop => self.then = AfterExit::Start,
            Input::SpawnDone => {
                self.process = Process::Running;
                out.push(if self.killed { Output::Kill } else { Output::Terminate });
            }
            Input::SpawnFailed(_) => self.ended(now, None, out),
            Input::Exited(exit) => self.ended(now, Some(exit), out),
            Input::ShimLost => self.note_lost_shim(out),
            Input::Tick if self.is_due(now) => {
                if !self.killed && self.then == AfterExit::Stop {
                    self.reason =
                        format!("was killed because it did not stop within {}", seconds(self.policy.stop_timeout));
                    out.push(Output::Changed);
                }
                self.killed = true;
                self.deadline = Some(now + KILL_REPEAT);
                out.push(Output::Kill);
            }
            Input::Start
            | Input::Restart
            | Input::DependenciesReady
            | Input::Adopted { .. }
            | Input::Ready
            | Input::WatchdogPing
            | Input::Tick => {}
        }
    }

    fn enter(&mut self, state: UnitState, reason: String, out: &mut Vec<Output>) {
        self.reason = reason;
        self.move_to(state, out);
    }

    /// Changes the state and keeps the reason. Deadlines belong to a state and are cleared.
    fn move_to(&mut self, state: UnitState, out: &mut Vec<Output>) {
        self.state = state;
        self.deadline = None;
        self.watchdog = None;
        out.push(Output::Changed);
    }

    fn is_due(&self, now: BootInstant) -> bool {
        self.next_deadline().is_some_and(|deadline| now >= deadline)
    }

    /// Resets the failure counters, because an operator has started the unit.
    fn reset_failures(&mut self) {
        self.failures = 0;
        self.ends.clear();
    }

    fn adopt(&mut self, now: BootInstant, ready: bool, out: &mut Vec<Output>) {
        self.process = Process::Running;
        if ready {
            self.become_ready(now, out);
        } else {
            self.enter(UnitState::Starting, String::new(), out);
            self.deadline = Some(now + self.policy.start_timeout);
        }
    }

    fn spawned(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        self.process = Process::Running;
        match self.policy.readiness {
            Readiness::Exec => self.become_ready(now, out),
            Readiness::Notify => out.push(Output::Changed),
        }
    }

    fn become_ready(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        self.enter(UnitState::Ready, String::new(), out);
        self.ready_since = Some(now);
        self.feed_watchdog(now);
    }

    fn feed_watchdog(&mut self, now: BootInstant) {
        self.watchdog = self.policy.watchdog.map(|silence| now + silence);
    }

    fn note_lost_shim(&mut self, out: &mut Vec<Output>) {
        self.reason =
            "its shim was lost: the process continues without a log, and its exit status will be unknown".to_owned();
        out.push(Output::Changed);
    }

    /// Asks the process to exit. If it is still being started, this happens as soon as it runs.
    fn end(&mut self, now: BootInstant, then: AfterExit, out: &mut Vec<Output>) {
        if self.process == Process::Running {
            out.push(Output::Terminate);
        }
        self.then = then;
        self.killed = false;
        self.enter(UnitState::Stopping, String::new(), out);
        self.deadline = Some(now + self.policy.stop_timeout);
    }

    /// Kills the process. This counts as an unplanned exit.
    fn kill(&mut self, now: BootInstant, reason: String, out: &mut Vec<Output>) {
        out.push(Output::Kill);
        self.then = AfterExit::Recover(reason.clone());
        self.killed = true;
        self.enter(UnitState::Stopping, reason, out);
        self.deadline = Some(now + KILL_REPEAT);
    }

    /// Handles the end of a process that was asked to exit or killed.
    fn ended(&mut self, now: BootInstant, exit: Option<UnitExit>, out: &mut Vec<Output>) {
        self.exit = exit.or(self.exit.take());
        self.process = Process::None;
        match std::mem::replace(&mut self.then, AfterExit::Stop) {
            AfterExit::Stop => {
                self.ready_since = None;
                self.move_to(UnitState::Stopped, out);
            }
            AfterExit::Start => {
                self.ready_since = None;
                self.reset_failures();
                self.enter(UnitState::Waiting, String::new(), out);
            }
            AfterExit::Recover(reason) => self.unplanned(now, Verdict::Bug, reason, out),
        }
    }

    /// Handles an unplanned exit.
    fn exited(&mut self, now: BootInstant, exit: UnitExit, out: &mut Vec<Output>) {
        let (verdict, reason) = (judge(&exit), describe(&exit));
        self.exit = Some(exit);
        self.unplanned(now, verdict, reason, out);
    }

    fn unplanned(&mut self, now: BootInstant, verdict: Verdict, reason: String, out: &mut Vec<Output>) {
        self.process = Process::None;
        let recovered = self.ready_since.take().is_some_and(|since| now.since(since) >= READY_RESETS);
        if recovered {
            self.failures = 0;
        }
        if !self.policy.restarts_after(verdict) {
            let state = if verdict == Verdict::Done { UnitState::Stopped } else { UnitState::Failed };
            return self.enter(state, reason, out);
        }
        if verdict != Verdict::Temporary && self.is_looping(now) {
            let window = seconds(ENDS_WINDOW);
            let reason =
                format!("ended {ENDS_MAX} times within {window} and is not started again; the last time, it {reason}");
            return self.enter(UnitState::Failed, reason, out);
        }
        let pause = pause(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.restarts = self.restarts.saturating_add(1);
        self.enter(UnitState::Backoff, reason, out);
        self.deadline = Some(now + pause);
    }

    /// Counts an exit, and returns whether there were too many.
    fn is_looping(&mut self, now: BootInstant) -> bool {
        self.ends.retain(|end| now.since(*end) < ENDS_WINDOW);
        self.ends.push_back(now);
        self.ends.len() >= ENDS_MAX
    }
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f64())
}
