//! State of the container, in the role of QEMU's machine: whether it runs, what was requested, and when its program is
//! restarted.

use std::{
    io::Write as _,
    os::unix::net::UnixStream,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use acp_wire_model::system::Restart;
use rustix::process::{Pid, Signal};
use serde_json::{Value, json};

use crate::{bundle::Bundle, children, console::Console, processes, runc};

/// First pause before an ended program is restarted. Each further failure doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum pause. There is no limit for the number of attempts, because the condition that the program waits for may be
/// fulfilled later.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Runtime after which the next pause is the shortest again.
const STEADY: Duration = Duration::from_secs(60);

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
    /// First process of the container, and the signal that asks it to end.
    first: Option<(Pid, Signal)>,
    /// Whether it was ever started. Before that, its image may still be unpacked.
    was_started: bool,
    client: Option<UnixStream>,
}

impl State {
    /// Returns whether the program must not be started now. In a stopped container, nothing may run.
    const fn is_held(&self) -> bool {
        matches!((self.phase, self.wish), (Phase::Prelaunch | Phase::Paused, PowerRequest::Run))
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
        let phase = self.state().phase;
        let word = match phase {
            Phase::Prelaunch => "prelaunch",
            Phase::Running => "running",
            Phase::Paused => "paused",
            Phase::Shutdown => "shutdown",
        };
        json!({ "status": word, "running": phase == Phase::Running })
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
            state.first
        };
        self.changed.notify_all();
        if let Some((first, _end)) = first {
            processes::signal_all(first, signal);
        }
        self.answer(&json!({ "event": event }));
    }

    /// Asks the program to end, and kills it at the second call. Many programs ignore signals when they are process 1
    /// in a container, and the power button is pressed again after 10 s.
    pub(crate) fn power_down(&self) {
        let was_told = self.state().wish == PowerRequest::PowerOff;
        self.wish(PowerRequest::PowerOff, was_told);
    }

    pub(crate) fn reset(&self) {
        self.wish(PowerRequest::Reset, true);
    }

    pub(crate) fn quit(&self) {
        self.wish(PowerRequest::Quit, true);
    }

    /// Records a request, and sends the signal to the program, or kills it if `at_once` is set.
    fn wish(&self, wish: PowerRequest, at_once: bool) {
        let first = {
            let mut state = self.state();
            state.wish = wish;
            state.first
        };
        self.changed.notify_all();
        if let Some((first, end)) = first {
            processes::signal(first, if at_once { Signal::KILL } else { end });
        }
    }

    /// Returns whether the container runs, so that programs can be run in it. Waits for its first start.
    pub(crate) fn is_up(&self) -> bool {
        let is_coming = |state: &mut State| !state.was_started && state.wish == PowerRequest::Run;
        let waited = self.changed.wait_timeout_while(self.state(), FIRST_START_MAX, is_coming);
        waited.unwrap_or_else(PoisonError::into_inner).0.first.is_some()
    }

    pub(crate) fn wait_to_be_let_run(&self) {
        drop(self.changed.wait_while(self.state(), |state| state.is_held()));
    }

    /// Runs the container repeatedly, until it should end or its program has completed its work.
    pub(crate) fn keep(&self, bundle: &Bundle, restart: Restart, console: &Console) {
        let mut pause = PAUSE_MIN;
        loop {
            let began = Instant::now();
            let ended = self.run(bundle, console);
            let wish = std::mem::take(&mut self.state().wish);
            let is_well = ended.is_ok();
            let why = ended.err().unwrap_or_else(|| "its program has done its work".to_owned());
            match wish {
                PowerRequest::Reset => continue,
                PowerRequest::PowerOff => return self.end(true),
                PowerRequest::Quit => return self.end(false),
                PowerRequest::Run if !is_started_again(restart, is_well) => {
                    self.explain(&why);
                    return self.end(true);
                }
                PowerRequest::Run => {}
            }
            if began.elapsed() >= STEADY {
                pause = PAUSE_MIN;
            }
            let why = format!("{why}; restarting in {} s", pause.as_secs());
            console.say(&why);
            self.explain(&why);
            self.rest(pause);
            pause = (pause * 2).min(PAUSE_MAX);
            // QEMU reports a reset by the guest in the same way. Clients count these events.
            self.answer(&json!({ "event": "RESET", "data": { "guest": true, "reason": "guest-reset" } }));
        }
    }

    /// Reports why the program does not run. An empty text means that it runs.
    fn explain(&self, reason: &str) {
        self.answer(&json!({ "event": "PROGRAM", "data": { "reason": reason } }));
    }

    /// Runs the container once. Returns an error if the program has not ended successfully.
    fn run(&self, bundle: &Bundle, console: &Console) -> Result<(), String> {
        self.wait_to_be_let_run();
        if self.state().wish != PowerRequest::Run {
            return Ok(());
        }
        let started = match runc::start("run", &[runc::NAME.to_owned()]) {
            Ok(started) => started,
            Err(error) => {
                self.state().was_started = true;
                self.changed.notify_all();
                console.say(&error.to_string());
                runc::forget();
                return Err(error.to_string());
            }
        };
        let wish = {
            let mut state = self.state();
            (state.first, state.was_started) = (Some((started.pid, bundle.stop_signal)), true);
            if state.phase == Phase::Paused {
                processes::signal_all(started.pid, Signal::STOP);
            }
            state.wish
        };
        self.changed.notify_all();
        if wish != PowerRequest::Run {
            // The request arrived while there was no process to signal.
            self.wish(wish, wish != PowerRequest::PowerOff);
        }
        self.explain("");
        console.follow(started.terminal);
        let status = children::wait(started.pid);
        self.state().first = None;
        runc::forget();
        let ended = format!("its program has ended with status {status}");
        console.say(&ended);
        if status == 0 { Ok(()) } else { Err(ended) }
    }

    /// Waits before the next start. Ends early if there is a new request.
    fn rest(&self, pause: Duration) {
        drop(self.changed.wait_timeout_while(self.state(), pause, |state| state.wish == PowerRequest::Run));
    }

    fn end(&self, by_guest: bool) {
        self.state().phase = Phase::Shutdown;
        let reason = if by_guest { "guest-shutdown" } else { "host-qmp-quit" };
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
    fn a_program_that_has_done_its_work_is_left_alone_unless_it_is_to_run_always() {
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
    fn its_run_state_is_said_as_qemu_would() {
        let machine = Machine::default();
        assert_eq!(machine.status(), json!({ "status": "prelaunch", "running": false }));
        machine.cont();
        assert_eq!(machine.status(), json!({ "status": "running", "running": true }));
        machine.stop();
        assert_eq!(machine.status(), json!({ "status": "paused", "running": false }));
        machine.end(true);
        assert_eq!(machine.status()["status"], "shutdown");
    }
}
