//! Task that owns the connection to QEMU and maintains the machine's state.

use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_io_qmp::{Client, CloseReason, Events, ExecuteError, Occurrence, Session};
use acp_wire_api::vmm::{MachineState, MachineStatus};
use serde_json::{Value, json};
use tokio::{
    net::UnixStream,
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{debug, info, warn};

use crate::{
    degradations::{Degradations, Part},
    error::to_failure,
    metrics,
    run_state::{Notice, Restarts, RunState},
};

/// Pause between attempts to connect. It is short because the start of a system waits for the connection.
const CONNECT_PAUSE: Duration = Duration::from_millis(20);

/// Pause between attempts to connect after QEMU has ended, when nothing waits for it.
const GONE_PAUSE: Duration = Duration::from_secs(1);

/// Time limit for QEMU's greeting. It is long because a connection waits in the socket's queue until QEMU runs. It is
/// limited so that a connection that is never accepted does not stay open forever.
const GREETING_LIMIT: Duration = Duration::from_secs(600);

/// Time after which the machine counts as gone if the connection failed without QEMU closing it.
const LOST_LIMIT: Duration = Duration::from_secs(2);

/// Time limit for sending a key. The input of a console client waits meanwhile.
const WAKE_LIMIT: Duration = Duration::from_secs(1);

/// Maximum number of simultaneous console clients. Each has a connection and a buffer.
const READERS_MAX: u32 = 32;

/// Length of the queue of status queries. Each caller waits for its own.
const QUESTIONS_MAX: usize = 8;

type StatusQuery = oneshot::Sender<MachineStatus>;

/// Handle that reads the state and executes QMP commands.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    status: watch::Sender<MachineStatus>,
    client: watch::Sender<Option<Client>>,
    questions: mpsc::Sender<StatusQuery>,
    /// Number of events that reported progress of jobs or of the migration.
    steps: watch::Sender<u64>,
    /// Time limit of a command in place of the configured one.
    limit: Option<Duration>,
}

impl Machine {
    /// Returns a handle that waits this long for each answer. QEMU answers nothing while it flushes a disk or sends the rest
    /// of a guest.
    pub(crate) fn waiting(self, limit: Duration) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Returns a handle that waits until the deadline of the call, because only the caller knows how much data is on its way.
    pub(crate) fn patient(self) -> Self {
        self.waiting(Duration::MAX)
    }

    /// Subscribes to the state. A slow subscriber only sees the latest.
    pub(crate) fn watch(&self) -> watch::Receiver<MachineStatus> {
        self.status.subscribe()
    }

    /// Subscribes to events that report progress of a job or of the migration.
    pub(crate) fn steps(&self) -> watch::Receiver<u64> {
        self.steps.subscribe()
    }

    /// Executes a command as soon as QEMU is connected.
    pub(crate) async fn execute(&self, command: &str) -> Result<(), ExecuteOrGone> {
        info!(command, "sending a command to QEMU");
        self.run(command, Value::Null, None).await.map(drop)
    }

    /// Executes a command with arguments and a file descriptor, and returns QEMU's answer.
    pub(crate) async fn run(
        &self,
        command: &str,
        arguments: Value,
        fd: Option<OwnedFd>,
    ) -> Result<Value, ExecuteOrGone> {
        let client = self.connected().await?;
        let client = match self.limit {
            Some(limit) => client.timeout(limit),
            None => client,
        };
        client.execute_with(command, arguments, fd).await.map_err(ExecuteOrGone::Execute)
    }

    /// Presses a key that has no effect, to wake a suspended guest. QEMU does not know that such a guest is suspended:
    /// it offers guests no system sleep states, so the guest has only stopped its processors while all devices run.
    pub(crate) async fn wake(&self) {
        let keys = json!({ "keys": [{ "type": "qcode", "data": "shift" }] });
        // A container has no keyboard and is never suspended.
        drop(timeout(WAKE_LIMIT, self.run("send-key", keys, None)).await);
    }

    /// Queries QEMU for the current state.
    pub(crate) async fn ask(&self) -> Result<MachineStatus, Failure> {
        let ended = || Failure::unavailable("the vmm is stopping");
        let (question, answer) = oneshot::channel();
        self.questions.send(question).await.map_err(|_unsent| ended())?;
        answer.await.map_err(|_dropped| ended())
    }

    /// Sets the reason for the machine's state, in addition to the state that QEMU reports.
    pub(crate) fn set_reason(&self, reason: &str) {
        self.status.send_if_modified(|status| {
            let is_new = status.reason != reason;
            if is_new {
                reason.clone_into(&mut status.reason);
            }
            is_new
        });
    }

    /// Sets a remark about the guest's clock as the reason, unless a disk error has occurred since the guest was resumed.
    pub(crate) fn set_clock_reason(&self, reason: &str) {
        if !self.has_disk_error() {
            self.set_reason(reason);
        }
    }

    /// Returns whether the reason is an I/O error of a disk.
    pub(crate) fn has_disk_error(&self) -> bool {
        self.status.borrow().reason.starts_with("disk ")
    }

    async fn connected(&self) -> Result<Client, ExecuteOrGone> {
        let mut clients = self.client.subscribe();
        loop {
            let client = clients.borrow_and_update().clone();
            if let Some(client) = client {
                return Ok(client);
            }
            if self.status.borrow().state == MachineState::Gone || clients.changed().await.is_err() {
                return Err(ExecuteOrGone::Gone);
            }
        }
    }

    /// Reserves one of the places for console clients, until the result is dropped.
    pub(crate) fn add_reader(&self) -> Result<ReaderSlot, Failure> {
        let mut is_free = false;
        self.status.send_if_modified(|status| {
            is_free = status.console_readers < READERS_MAX;
            status.console_readers += u32::from(is_free);
            is_free
        });
        if !is_free {
            let message = format!("the console has {READERS_MAX} readers, the most there can be: let one detach");
            return Err(Failure::new(Code::ResourceExhausted, message));
        }
        Ok(ReaderSlot { status: self.status.clone() })
    }
}

/// Reason why a command was not executed.
#[derive(Debug)]
pub(crate) enum ExecuteOrGone {
    /// QEMU refused the command or did not answer.
    Execute(ExecuteError),
    /// QEMU is gone.
    Gone,
}

impl From<ExecuteOrGone> for Failure {
    fn from(error: ExecuteOrGone) -> Self {
        match error {
            ExecuteOrGone::Execute(error) => to_failure(&error),
            ExecuteOrGone::Gone => Self::precondition("QEMU has ended: the system must be started first"),
        }
    }
}

/// Reserved place of a console client.
#[derive(Debug)]
pub(crate) struct ReaderSlot {
    status: watch::Sender<MachineStatus>,
}

impl Drop for ReaderSlot {
    fn drop(&mut self) {
        self.status.send_modify(|status| status.console_readers -= 1);
    }
}

/// Task that keeps the connection to QEMU and updates the machine's state.
#[derive(Debug)]
pub(crate) struct Monitor {
    socket: PathBuf,
    timeout: Duration,
    degradations: Degradations,
    status: watch::Sender<MachineStatus>,
    client: watch::Sender<Option<Client>>,
    questions: mpsc::Receiver<StatusQuery>,
    /// When a machine whose connection failed will count as gone.
    gone_at: Option<Instant>,
    restarts: Restarts,
    steps: watch::Sender<u64>,
}

impl Monitor {
    /// Creates the monitor for QEMU behind this socket. It does nothing before [`Self::run`].
    pub(crate) fn new(socket: PathBuf, timeout: Duration, degradations: Degradations) -> (Self, Machine) {
        let first = MachineStatus {
            state: MachineState::Connecting,
            run_state: String::new(),
            guest_shutdown: false,
            is_reset: false,
            is_looping: false,
            is_healthy: None,
            phase: None,
            ungrown_disks: Vec::new(),
            restarts: 0,
            watchdog_resets: 0,
            reason: String::new(),
            console_readers: 0,
        };
        let (status, client) = (watch::Sender::new(first), watch::Sender::new(None));
        let (sender, questions) = mpsc::channel(QUESTIONS_MAX);
        let machine = Machine {
            status: status.clone(),
            client: client.clone(),
            questions: sender,
            steps: watch::Sender::new(0),
            limit: None,
        };
        let (restarts, steps) = (Restarts::default(), machine.steps.clone());
        (Self { socket, timeout, degradations, status, client, questions, gone_at: None, restarts, steps }, machine)
    }

    /// Connects, processes events, and connects again after a failure. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            let session = self.establish().await;
            let reason = self.attend(session).await;
            self.lost(&reason);
        }
    }

    /// Tries to connect until QEMU greets. Answers status queries meanwhile.
    async fn establish(&mut self) -> Session {
        let (socket, timeout) = (self.socket.clone(), GREETING_LIMIT);
        let mut attempt = Box::pin(greet(socket.clone(), timeout, Duration::ZERO));
        loop {
            let gone_at = self.gone_at;
            tokio::select! {
                result = &mut attempt => match result {
                    Ok(session) => return session,
                    Err(error) => {
                        debug!(%error, "cannot connect to QMP yet");
                        attempt = Box::pin(greet(socket.clone(), timeout, self.pause()));
                    }
                },
                () = sleep_until(gone_at.unwrap_or_else(Instant::now)), if gone_at.is_some() => self.gone(),
                Some(question) = self.questions.recv() => self.reply(question),
            }
        }
    }

    fn pause(&self) -> Duration {
        if self.status.borrow().state == MachineState::Gone { GONE_PAUSE } else { CONNECT_PAUSE }
    }

    async fn attend(&mut self, session: Session) -> CloseReason {
        let Session { greeting, client, mut events, driver } = session;
        let client = client.timeout(self.timeout);
        metrics::connected();
        info!(qemu = greeting.version, "QMP connected");
        self.gone_at = None;
        self.status.send_modify(|status| status.reason.clear());
        let reason = tokio::select! {
            reason = driver.run() => reason,
            () = self.listen(&client, &mut events) => CloseReason::ByUs,
        };
        // QEMU sends the shutdown event and closes the connection immediately afterwards.
        while let Some(occurrence) = events.next().await {
            self.take(occurrence, &client).await;
        }
        reason
    }

    async fn listen(&mut self, client: &Client, events: &mut Events) {
        self.refresh(client).await;
        self.client.send_replace(Some(client.clone()));
        loop {
            let look_at = self.restarts.next_look();
            tokio::select! {
                () = sleep_until(look_at.unwrap_or_else(Instant::now)), if look_at.is_some() => self.judge_restarts(),
                occurrence = events.next() => match occurrence {
                    Some(occurrence) => self.take(occurrence, client).await,
                    None => return,
                },
                Some(question) = self.questions.recv() => {
                    self.refresh(client).await;
                    self.reply(question);
                }
            }
        }
    }

    async fn take(&mut self, occurrence: Occurrence, client: &Client) {
        match occurrence {
            Occurrence::Event(event) => {
                // The monitor of a container may end before it can be asked.
                self.status.send_if_modified(|status| take_program(status, &event.data));
                self.handle_notice(Notice::read(&event), client).await;
            }
            Occurrence::Missed(count) => {
                warn!(count, "missed events of QEMU");
                self.refresh(client).await;
            }
        }
    }

    async fn handle_notice(&mut self, notice: Notice, client: &Client) {
        metrics::event();
        match notice {
            Notice::Nothing => {}
            Notice::Step => self.steps.send_modify(|steps| *steps = steps.wrapping_add(1)),
            Notice::WatchdogExpired => {
                warn!("the guest's watchdog has expired");
                self.status.send_modify(|status| status.watchdog_resets += 1);
            }
            Notice::Restarted => {
                self.status.send_if_modified(|status| {
                    (status.reason == acp_wire_api::vmm::PANICKED).then(|| status.reason.clear()).is_some()
                });
                self.restarts.add(Instant::now());
                self.status.send_modify(|status| status.restarts += 1);
                self.judge_restarts();
                self.refresh(client).await;
            }
            Notice::Changed { problem } => {
                if let Some(problem) = problem {
                    if !problem.is_empty() {
                        // The status of the system shows it. A repeated warning would be a second problem.
                        info!(problem, "the guest has a problem");
                    }
                    self.status.send_modify(|status| status.reason = problem);
                }
                self.refresh(client).await;
            }
            Notice::Shutdown { guest, reset, problem } => {
                info!(guest, reset, problem, "the machine is shutting down");
                self.status.send_modify(|status| {
                    status.state = MachineState::Shutdown;
                    (status.guest_shutdown, status.is_reset) = (guest, reset);
                    status.reason = problem.unwrap_or_else(|| std::mem::take(&mut status.reason));
                });
            }
        }
    }

    fn judge_restarts(&mut self) {
        let is_looping = self.restarts.are_many(Instant::now());
        self.status.send_if_modified(|status| std::mem::replace(&mut status.is_looping, is_looping) != is_looping);
    }

    async fn refresh(&self, client: &Client) {
        match client.execute("query-status", Value::Null).await {
            Ok(answer) => {
                let RunState { state, word } = RunState::read(&answer);
                self.degradations.set(Part::Machine, None);
                self.status.send_if_modified(|status| {
                    let is_new = (status.state, status.run_state.as_str()) != (state, word.as_str());
                    if is_new {
                        info!(?state, run_state = word, "the machine's state has changed");
                        status.guest_shutdown &= state == MachineState::Shutdown;
                        status.is_reset &= state == MachineState::Shutdown;
                        (status.state, status.run_state) = (state, word);
                    }
                    let is_healthy = answer["healthy"].as_bool();
                    let is_program_new = take_program(status, &answer);
                    std::mem::replace(&mut status.is_healthy, is_healthy) != is_healthy || is_new || is_program_new
                });
            }
            Err(ExecuteError::Closed { .. }) => debug!("the connection to QEMU ended during a query"),
            Err(error) => {
                warn!(%error, "cannot read the state from QEMU");
                self.degradations.set(Part::Machine, Some(format!("QEMU does not say how it stands: {error}")));
                self.status.send_modify(|status| status.reason = error.to_string());
            }
        }
    }

    fn reply(&self, question: StatusQuery) {
        // The caller may have disconnected.
        drop(question.send(self.status.borrow().clone()));
    }

    fn lost(&mut self, reason: &CloseReason) {
        warn!(%reason, "QMP connection ended");
        match reason {
            CloseReason::ByPeer => self.gone(),
            CloseReason::ByUs | CloseReason::Io(_) | CloseReason::Decode(_) => {
                self.gone_at = Some(Instant::now() + LOST_LIMIT);
                self.status.send_modify(|status| {
                    status.state = MachineState::Connecting;
                    status.reason = format!("{reason}; connecting again");
                });
                self.client.send_replace(None);
            }
        }
    }

    fn gone(&mut self) {
        self.gone_at = None;
        self.status.send_modify(|status| status.state = MachineState::Gone);
        // The state is set first, so that a caller that waits for a client sees why there is none.
        self.client.send_replace(None);
    }
}

/// Copies the phase of a container's program and its reason from a message, if it has them. Returns whether they are new.
fn take_program(status: &mut MachineStatus, message: &Value) -> bool {
    let Ok(phase @ Some(_)) = serde_json::from_value(message["phase"].clone()) else { return false };
    let reason = message["reason"].as_str().unwrap_or_default();
    let mut is_new = (status.phase, status.reason.as_str()) != (phase, reason);
    // Only the answer to a query lists them.
    if let Ok(ungrown_disks) = serde_json::from_value::<Vec<_>>(message["ungrown_disks"].clone()) {
        is_new |= status.ungrown_disks != ungrown_disks;
        status.ungrown_disks = ungrown_disks;
    }
    (status.phase, status.reason) = (phase, reason.to_owned());
    is_new
}

async fn greet(socket: PathBuf, timeout: Duration, pause: Duration) -> Result<Session, String> {
    sleep(pause).await;
    let stream = open(&socket).await?;
    acp_io_qmp::connect(stream, timeout).await.map_err(|error| error.to_string())
}

async fn open(socket: &Path) -> Result<UnixStream, String> {
    UnixStream::connect(socket).await.map_err(|error| format!("{}: {error}", socket.display()))
}
