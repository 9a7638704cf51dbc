//! State of the container, in the role of QEMU's machine: whether it runs, what was requested, and when its program is
//! restarted.

use std::{
    io::Write as _,
    os::unix::net::UnixStream,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use acp_wire_model::{
    container::FINISHED,
    system::{Phase as ProgramPhase, Restart},
};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    check::{self, History, Verdict},
    children,
    console::Console,
    engine::{self, PreparedContainer},
    exec::RunningContainer,
    exit,
    gate::Gate,
    processes::{self, ProcessHandle},
};

/// First pause before an ended program is restarted. Each further failure doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum pause. There is no limit for the number of attempts, because the condition that the program waits for may be
/// fulfilled later.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Time before a container that cannot be created is tried in a new unit.
const GIVE_UP_PAUSE: Duration = Duration::from_secs(30);
/// Runtime after which the next pause is the shortest again.
const STEADY: Duration = Duration::from_secs(60);

/// Runtime after which a program without a health check counts as healthy. Most mistakes in settings end it earlier.
const SETTLED: Duration = Duration::from_secs(2);

/// Reason in the status of a container that was started without its program.
const HELD: &str = "it was started without its program; to end this, unset `hold` and restart it";

/// Maximum time that a command to run a program waits for the first start of the container.
const FIRST_START_MAX: Duration = Duration::from_secs(60);

/// Run state, with the names of QEMU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Prelaunch,
    Running,
    Paused,
    Shutdown,
}

/// Last request since the program was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PowerRequest {
    /// Run.
    #[default]
    Run,
    /// Restart.
    Reset,
    /// End with a signal, in its own way.
    PowerOff,
    /// End immediately.
    Quit,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    wish: PowerRequest,
    /// The container, while its program runs.
    running: Option<RunningContainer>,
    /// The gate, while Podman starts the program.
    starting: Option<Gate>,
    is_healthy: bool,
    /// Last reported phase of the program; absent: it is being prepared.
    program: Option<ProgramPhase>,
    /// Last reported reason.
    reason: String,
    /// Whether the container ends only to start again in a new unit.
    is_renewed: bool,
    /// Result of the health check for which the program is being restarted.
    failed_check: Option<String>,
    /// Whether it was ever started. Before that, its image may still be unpacked.
    was_started: bool,
    /// Whether Podman cannot start it again in this unit.
    is_broken: bool,
    client: Option<UnixStream>,
}

impl State {
    /// Returns whether the program must not be started now. In a stopped container, nothing may run.
    const fn is_held(&self) -> bool {
        matches!((self.phase, self.wish), (Phase::Prelaunch | Phase::Paused, PowerRequest::Run))
    }

    /// Applies the phase and the last request to a start in progress.
    fn steer_start(&self) {
        let Some(gate) = &self.starting else { return };
        gate.signal(match (self.phase, self.wish) {
            (_, PowerRequest::Quit) | (Phase::Paused, PowerRequest::PowerOff) => Signal::KILL,
            (Phase::Paused, _) => Signal::STOP,
            _ => Signal::CONT,
        });
    }
}

#[derive(Debug, Default)]
pub(crate) struct Machine {
    state: Mutex<State>,
    changed: Condvar,
}

impl Machine {
    pub(crate) fn greet(&self, client: &UnixStream) {
        self.state().client = client.try_clone().ok();
        let version = json!({ "qemu": { "major": 0, "minor": 0, "micro": 0 }, "package": "acp-container" });
        self.answer(&json!({ "QMP": { "version": version, "capabilities": [] } }));
    }

    pub(crate) fn leave(&self) {
        self.state().client = None;
    }

    /// Sends a message to the client, if there is one.
    pub(crate) fn answer(&self, message: &Value) {
        let mut state = self.state();
        if let Some(client) = &mut state.client {
            // The client may have disconnected.
            drop(client.write_all(format!("{message}\n").as_bytes()));
        }
    }

    pub(crate) fn status(&self) -> Value {
        let State { phase, is_healthy, program, ref reason, .. } = *self.state();
        let program = program.unwrap_or(ProgramPhase::Preparing);
        let word = match phase {
            Phase::Prelaunch => "prelaunch",
            Phase::Running => "running",
            Phase::Paused => "paused",
            Phase::Shutdown => "shutdown",
        };
        json!({ "status": word, "running": phase == Phase::Running, "healthy": is_healthy, "phase": program, "reason": reason })
    }

    /// Starts the container, or continues it after a pause.
    pub(crate) fn cont(&self) {
        self.enter(Phase::Running, Signal::CONT, "RESUME");
    }

    pub(crate) fn stop(&self) {
        self.enter(Phase::Paused, Signal::STOP, "STOP");
    }

    fn enter(&self, phase: Phase, signal: Signal, event: &str) {
        let first = {
            let mut state = self.state();
            state.phase = phase;
            state.steer_start();
            state.running
        };
        self.changed.notify_all();
        if let Some(RunningContainer { first, .. }) = first {
            processes::signal_all(first, signal);
        }
        self.answer(&json!({ "event": event }));
    }

    /// Asks the program to end. It is killed after its stop time.
    pub(crate) fn power_down(&self) {
        self.wish(PowerRequest::PowerOff);
    }

    pub(crate) fn reset(&self) {
        self.wish(PowerRequest::Reset);
    }

    pub(crate) fn quit(&self) {
        self.wish(PowerRequest::Quit);
    }

    /// Ends the container cleanly, and lets the hypervisor start it in a new unit. Waits for the end of a pause first,
    /// because a paused program cannot handle its stop signal.
    pub(crate) fn renew(&self) {
        drop(self.changed.wait_while(self.state(), |state| state.phase == Phase::Paused && state.is_held()));
        if !self.should_end() {
            self.state().is_renewed = true;
            self.power_down();
        }
    }

    /// Records a request for [`Self::end_on_request`].
    fn wish(&self, wish: PowerRequest) {
        let mut state = self.state();
        state.wish = wish;
        state.steer_start();
        drop(state);
        self.changed.notify_all();
    }

    pub(crate) fn should_end(&self) -> bool {
        matches!(self.state().wish, PowerRequest::PowerOff | PowerRequest::Quit)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state().phase == Phase::Paused
    }

    /// Returns the container if it runs, so that programs can be run in it. Waits for its first start.
    pub(crate) fn running(&self) -> Option<RunningContainer> {
        let is_incoming = |state: &mut State| !state.was_started && state.wish == PowerRequest::Run;
        self.wait_while(FIRST_START_MAX, is_incoming).running
    }

    pub(crate) fn wait_to_be_let_run(&self) {
        drop(self.changed.wait_while(self.state(), |state| state.is_held()));
    }

    /// Runs the container repeatedly, until it should end or its program has completed its work.
    pub(crate) fn keep(&self, prepared: &PreparedContainer, console: &Console) {
        let (mut pause, mut restarts) = (PAUSE_MIN, 0_u32);
        loop {
            let began = Instant::now();
            let ended = self.run(prepared, console);
            if self.state().is_broken {
                return;
            }
            let wish = std::mem::take(&mut self.state().wish);
            let is_well = ended.is_ok();
            let reason = ended.err().unwrap_or_else(|| FINISHED.to_owned());
            match wish {
                PowerRequest::Reset => continue,
                PowerRequest::PowerOff => return self.end(true),
                PowerRequest::Quit => return self.end(false),
                PowerRequest::Run
                    if !is_started_again(prepared.restart, is_well) || prepared.restarts_max == Some(restarts) =>
                {
                    self.explain(if is_well { ProgramPhase::Completed } else { ProgramPhase::Failed }, &reason);
                    return self.end(true);
                }
                PowerRequest::Run => restarts = restarts.saturating_add(1),
            }
            if began.elapsed() >= STEADY {
                pause = PAUSE_MIN;
            }
            let reason = format!("{reason}; restarting in {} s", pause.as_secs());
            console.say(&format!("restarting in {} s", pause.as_secs()));
            self.explain(ProgramPhase::Restarting, &reason);
            self.rest(pause);
            pause = (pause * 2).min(PAUSE_MAX);
            // QEMU reports a reset by the guest in the same way. Clients count these events.
            self.answer(&json!({ "event": "RESET", "data": { "guest": true, "reason": "guest-reset" } }));
        }
    }

    /// Runs no program, until the container should end.
    pub(crate) fn idle(&self) {
        self.state().was_started = true;
        self.changed.notify_all();
        drop(
            self.changed
                .wait_while(self.state(), |state| !matches!(state.wish, PowerRequest::PowerOff | PowerRequest::Quit)),
        );
        self.end(true);
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.state().is_broken
    }

    /// Reports why the container cannot be created, and gives the user time to see that. Returns whether it should end anyway.
    pub(crate) fn give_up(&self, reason: &str) -> bool {
        self.state().was_started = true;
        self.changed.notify_all();
        self.explain(ProgramPhase::Restarting, &format!("{reason}; restarting in {} s", GIVE_UP_PAUSE.as_secs()));
        self.answer(&json!({ "event": "RESET", "data": { "guest": true, "reason": "guest-reset" } }));
        self.rest(GIVE_UP_PAUSE);
        self.should_end()
    }

    /// Reports the phase of the program. The reason is empty if there is nothing to say.
    pub(crate) fn explain(&self, phase: ProgramPhase, reason: &str) {
        {
            let mut state = self.state();
            (state.program, state.reason) = (Some(phase), reason.to_owned());
        }
        self.answer(&json!({ "event": "PROGRAM", "data": { "phase": phase, "reason": reason } }));
    }

    /// Runs the container once. Returns an error if the program has not ended successfully.
    fn run(&self, prepared: &PreparedContainer, console: &Console) -> Result<(), String> {
        self.wait_to_be_let_run();
        if self.state().wish != PowerRequest::Run {
            return Ok(());
        }
        let oom_kills = exit::oom_kills();
        let started = Gate::open().and_then(|gate| {
            let mut state = self.state();
            state.starting = Some(gate);
            state.steer_start();
            drop(state);
            Ok((engine::open_output()?, prepared.start(console)?))
        });
        if started.is_err() {
            self.state().starting = None;
        }
        let ((output, writer), started) = match started {
            Ok(started) => started,
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {
                self.state().is_broken = true;
                return Err(error.to_string());
            }
            Err(error) => {
                self.state().was_started = true;
                self.changed.notify_all();
                let reason = format!("cannot start its program: {error}");
                console.say(&reason);
                return Err(reason);
            }
        };
        let first = ProcessHandle::new(started.first);
        {
            let mut state = self.state();
            state.running = Some(RunningContainer { first: started.first, owner: prepared.owner });
            (state.starting, state.was_started, state.is_healthy) = (None, true, prepared.is_held);
            if state.phase == Phase::Paused {
                processes::signal_all(started.first, Signal::STOP);
            }
        }
        self.changed.notify_all();
        self.explain(ProgramPhase::Running, if prepared.is_held { HELD } else { "" });
        let status = thread::scope(|scope| {
            scope.spawn(|| self.end_on_request(prepared, &first));
            if !prepared.is_held {
                scope.spawn(|| self.watch_health(prepared, console));
            }
            scope.spawn(|| console.follow(output));
            let status = children::wait(started.conmon);
            drop(writer);
            self.state().running = None;
            self.changed.notify_all();
            status
        });
        let status = if crate::system::is_marked() { self.after_shutdown(status) } else { status };
        let ended =
            exit::describe(status, exit::oom_kills() > oom_kills, &console.take_first_line(), &prepared.program);
        console.say(&ended);
        let mut state = self.state();
        state.is_healthy = false;
        state.failed_check.take().or((status != 0).then_some(ended)).map_or(Ok(()), Err)
    }

    /// Returns the exit status of a system container's init, and boots it again if it has asked for that.
    fn after_shutdown(&self, status: u8) -> u8 {
        let mut state = self.state();
        if status == crate::system::REBOOTED && state.wish == PowerRequest::Run {
            state.wish = PowerRequest::Reset;
        }
        if [crate::system::REBOOTED, crate::system::POWERED_OFF].contains(&status) { 0 } else { status }
    }

    /// Ends the running program when that is requested, or when it is to be restarted because it is unhealthy.
    fn end_on_request(&self, prepared: &PreparedContainer, first: &ProcessHandle) {
        let goes_on = |state: &mut State| {
            state.running.is_some() && state.wish == PowerRequest::Run && state.failed_check.is_none()
        };
        drop(self.changed.wait_while(self.state(), goes_on));
        let has_time = |state: &mut State| {
            state.running.is_some() && matches!(state.wish, PowerRequest::Run | PowerRequest::PowerOff)
        };
        if has_time(&mut self.state()) {
            prepared.ask_to_end(first);
            drop(self.wait_while(prepared.stop_time, has_time));
        }
        first.signal(Signal::KILL);
    }

    /// Runs the health check while the program runs.
    fn watch_health(&self, prepared: &PreparedContainer, console: &Console) {
        let goes_on = |state: &mut State| state.running.is_some() && state.wish == PowerRequest::Run;
        let rest = |pause| goes_on(&mut self.wait_while(pause, goes_on));
        let Some(check) = &prepared.check else {
            if rest(SETTLED) {
                self.set_healthy(true, "");
            }
            return;
        };
        let (began, mut history, mut before) = (Instant::now(), History::default(), Verdict::Starting);
        while rest(history.pause(check, began.elapsed())) {
            let age = began.elapsed();
            // A paused program cannot answer, and no command may run in its container.
            let result = (!self.is_paused()).then(|| check::run(check));
            let Some(result) = result.filter(|_| !self.is_paused() && goes_on(&mut self.state())) else { continue };
            let verdict = history.record(check, age, result.is_ok());
            match (std::mem::replace(&mut before, verdict) != verdict, verdict, result) {
                (true, Verdict::Healthy, _) => self.set_healthy(true, ""),
                (true, Verdict::Unhealthy, Err(failure)) => {
                    let reason = failure.reason();
                    console.say(&failure.log_line());
                    self.set_healthy(false, &reason);
                    if history.may_restart(check) {
                        self.state().failed_check = Some(reason);
                        return self.changed.notify_all();
                    }
                }
                _ => {}
            }
        }
    }

    fn set_healthy(&self, is_healthy: bool, reason: &str) {
        self.state().is_healthy = is_healthy;
        self.explain(if is_healthy { ProgramPhase::Ready } else { ProgramPhase::Unhealthy }, reason);
    }

    fn wait_while(&self, limit: Duration, is_waiting: impl FnMut(&mut State) -> bool) -> MutexGuard<'_, State> {
        self.changed.wait_timeout_while(self.state(), limit, is_waiting).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Waits before the next start. Ends early if there is a new request.
    fn rest(&self, pause: Duration) {
        drop(self.wait_while(pause, |state| state.wish == PowerRequest::Run));
    }

    pub(crate) fn end(&self, by_guest: bool) {
        let State { program, is_renewed, .. } = *self.state();
        // The last reason stays in the status, and must be that of an end which nobody has asked for.
        if !matches!(program, Some(ProgramPhase::Completed | ProgramPhase::Failed)) {
            self.explain(program.unwrap_or(ProgramPhase::Preparing), "");
        }
        self.state().phase = Phase::Shutdown;
        let reason = match (by_guest, is_renewed) {
            (true, true) => "guest-reset",
            (true, false) => "guest-shutdown",
            (false, _) => "host-qmp-quit",
        };
        self.answer(&json!({ "event": "SHUTDOWN", "data": { "guest": by_guest, "reason": reason } }));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const fn is_started_again(restart: Restart, is_well: bool) -> bool {
    match restart {
        Restart::Always => true,
        Restart::Failure => !is_well,
        Restart::Never => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_policy_decides_whether_an_exited_program_restarts() {
        let cases =
            [(Restart::Failure, [true, false]), (Restart::Always, [true, true]), (Restart::Never, [false, false])];
        for (restart, expected) in cases {
            assert_eq!([false, true].map(|is_well| is_started_again(restart, is_well)), expected, "{restart:?}");
        }
    }

    #[test]
    fn a_program_that_has_ended_is_not_started_while_the_container_is_stopped() {
        let machine = Machine::default();
        let is_held = || machine.state().is_held();
        assert!(is_held(), "nobody has let it run");
        machine.cont();
        assert!(!is_held());
        machine.stop();
        assert!(is_held());
        machine.power_down();
        assert!(!is_held(), "it ends instead");
    }

    #[test]
    fn run_state_is_reported_in_qemu_format() {
        let machine = Machine::default();
        let status = |word: &str, running: bool| json!({ "status": word, "running": running, "healthy": false, "phase": "preparing", "reason": "" });
        assert_eq!(machine.status(), status("prelaunch", false));
        machine.cont();
        assert_eq!(machine.status(), status("running", true));
        machine.stop();
        assert_eq!(machine.status(), status("paused", false));
        machine.end(true);
        assert_eq!(machine.status()["status"], "shutdown");
    }
}
