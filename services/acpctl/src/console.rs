//! `acpctl system console`: connects the terminal to the serial console of a guest.

pub(crate) mod keyboard;
pub(crate) mod program;

use std::{ops::ControlFlow, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_client::{Connection, ServiceClient, UpgradedStream};
use acp_io_platform::Signals;
use acp_wire_api::vmm::{AttachConsole, AttachConsoleRequest, ScreenRequest};
use acp_wire_model::{
    Kind, Object,
    system::{SystemState, SystemStatus},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use self::keyboard::{InputEvent, Keyboard};
use crate::{
    session::Session,
    terminal::{self, RawMode},
};

/// Pause before each attempt to reconnect.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Time after which reconnecting is given up. A restarted vmm is available again within a second.
const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// Timeout of one attempt to reconnect.
const ATTACH_LIMIT: Duration = Duration::from_secs(2);

/// Time for which output is still shown after the end of input that is not from a terminal.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// Size of the read buffer.
const CHUNK_BYTES: usize = 8192;

/// Default terminal size in lines and columns. Guests assume it for their serial console.
const USUAL_SIZE: (u16, u16) = (24, 80);

/// Escape sequences that reset the terminal modes that a guest's program may have left on: mouse reports, bracketed
/// paste, application keys, hidden cursor, colours, scroll region and alternate screen.
const AS_BEFORE: &str =
    "\x1b[?9l\x1b[?1000l\x1b[?1002l\x1b[?1003l\x1b[?2004l\x1b[?1l\x1b>\x1b[?25h\x1b[m\x1b7\x1b[r\x1b8\x1b[?47l";

/// Reason for the end of a console connection.
#[derive(Debug)]
enum DisconnectReason {
    /// The operator left the console, or the input ended.
    Left,
    /// The vmm closed the connection: it is restarting, or the guest has ended.
    Lost,
}

/// Connects the terminal until the operator leaves, the input ends, or the system stops. A terminal first shows the
/// last screen with `backlog` lines before it. If the guest is migrated, the console follows it to the new node.
pub(crate) async fn run(session: &mut Session, name: &Name, backlog: u32) -> Result<u8, Failure> {
    let asked = session.place();
    session.go_to_system(name).await?;
    let system = session.get(Kind::System, name.as_str()).await?;
    monitor(session, &system)?;
    let mut console = Console::new(name.clone(), system, asked)?;
    let is_terminal = console.keyboard.is_terminal();
    let size = if is_terminal { terminal::size().unwrap_or(USUAL_SIZE) } else { USUAL_SIZE };
    let screen = ScreenRequest { rows: size.0, columns: size.1, lines_before: backlog, is_text: false };
    let screen = (is_terminal || backlog > 0).then_some(screen);
    let request = AttachConsoleRequest { backlog_bytes: Some(0), position: None, screen };
    let (screen, mut io) = console.attach(session, request).await?;
    let raw = is_terminal.then(RawMode::enter).transpose();
    let raw = raw.map_err(|error| Failure::internal(format!("the terminal cannot be put into raw mode: {error}")))?;
    console.say(&greeting(name, size));
    session.out.writer().text(&screen)?;
    let result = console.stay(session, &mut io).await;
    if is_terminal {
        session.out.writer().text(AS_BEFORE)?;
    }
    drop(raw);
    result.map(|()| crate::DONE)
}

/// Prints the last screen.
pub(crate) async fn print(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    session.go_to_system(name).await?;
    let system = session.get(Kind::System, name.as_str()).await?;
    let (rows, columns) = terminal::size().unwrap_or(USUAL_SIZE);
    let screen = Some(ScreenRequest { rows, columns, lines_before: 0, is_text: true });
    let request = AttachConsoleRequest { backlog_bytes: Some(0), position: None, screen };
    let (reply, _io) = monitor(session, &system)?.upgrade::<AttachConsole>(request).await?;
    session.out.writer().text(&format!("{}\n", reply.screen.trim_end()))?;
    Ok(crate::DONE)
}

/// Returns the greeting. A serial line does not transmit the terminal size, so the greeting explains how to set it if
/// it is not the default.
fn greeting(name: &Name, (rows, columns): (u16, u16)) -> String {
    let greeting = format!("console of {name}; Ctrl-] leaves");
    if (rows, columns) == USUAL_SIZE {
        return greeting;
    }
    format!("{greeting}; if lines break in the wrong place, type there: stty rows {rows} cols {columns}")
}

/// Returns a client of the system's vmm, which exists while the system runs. On this node, the socket shows that. For
/// other nodes, the status from the hypervisor is used.
pub(crate) fn monitor(session: &Session, system: &Object) -> Result<ServiceClient, Failure> {
    let status = system.status_as::<SystemStatus>();
    if session.is_elsewhere() && status.is_none_or(|status| !has_console(status.state)) {
        return Err(not_running(session, system));
    }
    session.vmm(&system.uid).map_err(|_missing| not_running(session, system))
}

const fn has_console(state: SystemState) -> bool {
    match state {
        SystemState::Starting | SystemState::Running | SystemState::Paused | SystemState::Stopping => true,
        SystemState::Creating | SystemState::Stopped | SystemState::Failed | SystemState::Deleting => false,
    }
}

/// Returns the error for a system without a console.
fn not_running(session: &Session, system: &Object) -> Failure {
    let state = system.status().and_then(|slot| slot.data["state"].as_str().map(str::to_owned));
    let state = state.unwrap_or_else(|| "not running".to_owned());
    let name = &system.name;
    Failure::precondition(format!(
        "system {name} is {state}, and has a console only while it runs; start it with: {}; its last output: {}",
        session.advice(&format!("system start {name}")),
        session.advice(&format!("system log {name}"))
    ))
}

#[derive(Debug)]
struct Console {
    name: Name,
    system: Object,
    /// Connection before the session switched to the system's node.
    asked: (Connection, bool),
    keyboard: Keyboard,
    signals: Signals,
    /// Position after the last byte shown.
    position: u64,
}

impl Console {
    fn new(name: Name, system: Object, asked: (Connection, bool)) -> Result<Self, Failure> {
        let broken = |error: std::io::Error| Failure::internal(format!("cannot use the terminal: {error}"));
        let signals = Signals::ending().map_err(broken)?;
        Ok(Self { name, system, asked, keyboard: Keyboard::open().map_err(broken)?, signals, position: 0 })
    }

    /// Connects to the console. The reply also contains the data to draw the screen, if requested.
    async fn attach(
        &mut self,
        session: &Session,
        request: AttachConsoleRequest,
    ) -> Result<(String, UpgradedStream), Failure> {
        let (reply, io) = session.vmm(&self.system.uid)?.upgrade::<AttachConsole>(request).await?;
        self.position = reply.position;
        Ok((reply.screen, io))
    }

    async fn stay(&mut self, session: &mut Session, io: &mut UpgradedStream) -> Result<(), Failure> {
        let mut is_told = false;
        loop {
            let before = self.position;
            match self.converse(session, io).await? {
                DisconnectReason::Left => return Ok(()),
                DisconnectReason::Lost => is_told &= self.position == before,
            }
            if !is_told {
                self.say("connection lost; attaching again, Ctrl-] leaves");
                is_told = true;
            }
            match self.attach_again(session).await? {
                ControlFlow::Continue(again) => *io = again,
                ControlFlow::Break(()) => return Ok(()),
            }
        }
    }

    async fn converse(&mut self, session: &mut Session, io: &mut UpgradedStream) -> Result<DisconnectReason, Failure> {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            tokio::select! {
                read = io.read(&mut chunk) => match read {
                    Ok(count @ 1..) => self.show(session, &chunk[..count])?,
                    Ok(0) | Err(_) => return Ok(DisconnectReason::Lost),
                },
                typed = self.keyboard.read() => match typed.map_err(|error| keyboard_failure(&error))? {
                    InputEvent::Bytes(bytes) => if io.write_all(&bytes).await.is_err() {
                        return Ok(DisconnectReason::Lost);
                    },
                    InputEvent::Leave(bytes) => {
                        // An error is ignored, because the console is closed anyway.
                        drop(io.write_all(&bytes).await);
                        return Ok(DisconnectReason::Left);
                    }
                    InputEvent::End => {
                        self.show_rest(session, io).await?;
                        return Ok(DisconnectReason::Left);
                    }
                },
                name = self.signals.next() => return Err(Failure::new(Code::Cancelled, format!("ended by {name}"))),
            }
        }
    }

    /// Shows the guest's immediate response after the end of input that is not from a terminal.
    async fn show_rest(&mut self, session: &mut Session, io: &mut UpgradedStream) -> Result<(), Failure> {
        if io.shutdown().await.is_err() {
            return Ok(());
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(Ok(count @ 1..)) = timeout(LAST_OUTPUT, io.read(&mut chunk)).await {
            self.show(session, &chunk[..count])?;
        }
        Ok(())
    }

    fn show(&mut self, session: &mut Session, bytes: &[u8]) -> Result<(), Failure> {
        self.position += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        session.out.writer().bytes(bytes)
    }

    /// Tries to reconnect until the console is available, the system has ended, or the operator leaves.
    async fn attach_again(&mut self, session: &mut Session) -> Result<ControlFlow<(), UpgradedStream>, Failure> {
        let before = session.acp().node().cloned();
        let attempts = async {
            loop {
                sleep(RETRY_PAUSE).await;
                session.return_to(&self.asked);
                // If the present node cannot be determined, the next attempt may succeed.
                drop(session.go_to_system(&self.name).await);
                if let Some(end) = has_ended(session, &self.name, &self.system).await {
                    return Ok(Err(end));
                }
                // After a migration, the positions on the new node start at 0.
                let position = if session.acp().node() == before.as_ref() { self.position } else { 0 };
                let request = AttachConsoleRequest { position: Some(position), ..Default::default() };
                let Ok(vmm) = session.vmm(&self.system.uid) else { continue };
                match vmm.deadline(ATTACH_LIMIT).upgrade::<AttachConsole>(request).await {
                    Ok(attached) => return Ok(Ok(attached)),
                    Err(failure) if failure.code == Code::PermissionDenied => return Err(failure),
                    Err(_not_yet) => {}
                }
            }
        };
        let result = tokio::select! {
            result = timeout(RETRY_LIMIT, attempts) => result.unwrap_or_else(|_elapsed| {
                Err(Failure::unavailable(format!("the console of {} did not come back within {RETRY_LIMIT:?}", self.name)))
            })?,
            result = wait_for_leave(&mut self.keyboard) => {
                result?;
                return Ok(ControlFlow::Break(()));
            }
            name = self.signals.next() => return Err(Failure::new(Code::Cancelled, format!("ended by {name}"))),
        };
        match result {
            Ok((reply, io)) => {
                self.position = reply.position;
                if reply.lost_bytes > 0 {
                    self.say(&format!("attached again; {} bytes of output were lost", reply.lost_bytes));
                }
                Ok(ControlFlow::Continue(io))
            }
            Err(end) => {
                self.say(&end);
                Ok(ControlFlow::Break(()))
            }
        }
    }

    fn say(&self, text: &str) {
        let end = if self.keyboard.is_terminal() { "\r" } else { "" };
        crate::error::say(&format!("{end}[acp: {text}]{end}"));
    }
}

/// Returns the reason if the console will not come back.
async fn has_ended(session: &Session, name: &Name, before: &Object) -> Option<String> {
    match session.get(Kind::System, name.as_str()).await {
        Ok(now) if now.uid != before.uid => Some(format!("system {name} was deleted")),
        Ok(now) => now.status_as::<SystemStatus>().and_then(|status| end(name, &status)),
        Err(failure) if failure.code == Code::NotFound => Some(format!("system {name} was deleted")),
        // If there is no answer now, the next attempt may succeed.
        Err(_) => None,
    }
}

fn end(name: &Name, status: &SystemStatus) -> Option<String> {
    let word = match status.state {
        SystemState::Stopped => "is stopped",
        SystemState::Failed => "has failed",
        SystemState::Deleting => "is being deleted",
        SystemState::Creating
        | SystemState::Starting
        | SystemState::Running
        | SystemState::Paused
        | SystemState::Stopping => {
            return None;
        }
    };
    let reason = if status.reason.is_empty() { String::new() } else { format!(": {}", status.reason) };
    Some(format!("system {name} {word}{reason}"))
}

async fn wait_for_leave(keyboard: &mut Keyboard) -> Result<(), Failure> {
    loop {
        match keyboard.read().await.map_err(|error| keyboard_failure(&error))? {
            // Input is discarded while there is no connection.
            InputEvent::Bytes(_) => {}
            InputEvent::Leave(_) | InputEvent::End => return Ok(()),
        }
    }
}

fn keyboard_failure(error: &std::io::Error) -> Failure {
    Failure::internal(format!("the standard input cannot be read: {error}"))
}
