//! `acpctl system exec`: runs a program in a system, connected to this terminal or to the standard streams.

use std::{
    io::{IsTerminal as _, stdin, stdout},
    time::Duration,
};

use acp_base::{Code, Failure, Name};
use acp_client::UpgradedStream;
use acp_io_platform::Signals;
use acp_wire_api::{Empty, Scope, auth::GetCaller, vmm::AttachProgram};
use acp_wire_model::{
    Kind, Object,
    program::{Frame, Program, TerminalSize},
    user::AUTH,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{CHUNK_BYTES, USUAL_SIZE, keyboard_failure, monitor};
use crate::{
    console::keyboard::{InputEvent, Keyboard},
    error,
    session::Session,
    terminal::{self, RawMode},
};

/// Time limit for finding out why a connection has ended.
const REASON_LIMIT: Duration = Duration::from_secs(2);

/// Runs a program on the node of the system and returns its exit status.
pub(crate) async fn run(session: &mut Session, name: &Name, program: Program) -> Result<u8, Failure> {
    let system = session.get(Kind::System, name.as_str()).await?;
    let monitor = monitor(session, &system)?;
    let size = (stdin().is_terminal() && stdout().is_terminal()).then(size);
    let about = |failure: Failure| failure.context(format!("system {name}"));
    let (_empty, io) = monitor.upgrade::<AttachProgram>(Program { terminal: size, ..program }).await.map_err(about)?;
    let raw = size.map(|_| RawMode::enter()).transpose();
    let raw = raw.map_err(|error| Failure::internal(format!("the terminal cannot be put into raw mode: {error}")))?;
    let status = converse(session, io).await;
    drop(raw);
    match status {
        Err(failure) if failure == lost() => Err(end_of_access(session, &system).await.unwrap_or(failure)),
        status => status,
    }
}

/// Returns the reason if the caller can no longer get into a system. A node then closes the connection without one.
async fn end_of_access(session: &Session, system: &Object) -> Option<Failure> {
    let acp = session.acp().timeout(REASON_LIMIT);
    let failure = match acp.objects().get(Kind::System, &system.uid.to_string()).await {
        Err(failure) if failure.code == Code::PermissionDenied => failure.message,
        Err(failure) if failure.code == Code::NotFound => format!("system {} is no longer one of yours", system.name),
        Err(_other) => return None,
        Ok(_visible) => {
            let caller =
                acp.call::<GetCaller>(AUTH, Empty {}).await.ok().filter(|caller| caller.scope < Scope::Exec)?;
            format!("{} now has the scope {}", caller.actor, caller.scope)
        }
    };
    Some(Failure::new(Code::PermissionDenied, format!("your access has ended: {failure}")))
}

fn size() -> TerminalSize {
    let (rows, columns) = terminal::size().unwrap_or(USUAL_SIZE);
    TerminalSize { rows, columns }
}

async fn converse(session: &mut Session, io: UpgradedStream) -> Result<u8, Failure> {
    let (mut output, mut input) = tokio::io::split(io);
    let broken = |error: std::io::Error| Failure::internal(format!("cannot use the terminal: {error}"));
    let mut keyboard = Keyboard::open_whole().map_err(broken)?;
    let (mut resized, mut known) = (Signals::resize().map_err(broken)?, size());
    let (mut buffer, mut chunk, mut is_typing) = (Vec::new(), vec![0; CHUNK_BYTES], true);
    // Send input and read output at the same time: the program may stop reading until its output has been read.
    let mut outgoing = Vec::new();
    loop {
        let said = tokio::select! {
            read = output.read(&mut chunk) => match read {
                Ok(count @ 1..) => {
                    buffer.extend_from_slice(&chunk[..count]);
                    if let Some(status) = show(session, &mut buffer)? {
                        return Ok(status);
                    }
                    continue;
                }
                Ok(0) | Err(_) => return Err(lost()),
            },
            sent = input.write(&outgoing), if !outgoing.is_empty() => {
                // The program may have ended. Its exit status follows in the output.
                outgoing.drain(..sent.unwrap_or(outgoing.len()));
                continue;
            }
            typed = keyboard.read(), if is_typing && outgoing.is_empty() => match typed.map_err(|error| keyboard_failure(&error))? {
                InputEvent::Bytes(bytes) | InputEvent::Leave(bytes) => Frame::Bytes(bytes),
                InputEvent::End => {
                    is_typing = false;
                    Frame::InputEnds
                }
            },
            _hint = resized.next() => {
                if std::mem::replace(&mut known, size()) == known {
                    continue;
                }
                Frame::Size(known)
            }
        };
        outgoing.extend(said.encode());
    }
}

/// Prints the received output. Returns the exit status once the program has ended.
fn show(session: &mut Session, buffer: &mut Vec<u8>) -> Result<Option<u8>, Failure> {
    while let Some(frame) = Frame::take(buffer).map_err(|error| Failure::internal(error.to_string()))? {
        match frame {
            Frame::Bytes(bytes) => session.out.writer().bytes(&bytes)?,
            // An error is ignored, because standard error may be closed.
            Frame::Errors(bytes) => error::pass_on(&bytes),
            Frame::Ended(status) => return Ok(Some(status)),
            Frame::InputEnds | Frame::Size(_) => {}
        }
    }
    Ok(None)
}

fn lost() -> Failure {
    Failure::unavailable("the connection to the program was lost, which ends it")
}
