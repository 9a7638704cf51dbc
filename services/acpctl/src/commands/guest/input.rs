//! Runs a program through the guest agent with this process's standard input. `input.sh` does the part in the guest.
//!
//! **Invariant**: a program gets all of the input, or the command fails. It never gets only a part.

use std::{
    fs,
    io::{self, IsTerminal as _},
    path::Path,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_client::ProgramOutput;
use acp_wire_api::vmm::{TransferFile, TransferFileRequest};
use acp_wire_model::{Object, program::Frame};
use tokio::io::AsyncWriteExt as _;

use crate::{
    commands::container::copy::receive,
    console::{
        self,
        keyboard::{InputEvent, Keyboard},
    },
    interruption::interruption,
    session::Session,
};

const SCRIPT: &str = include_str!("input.sh");

/// Time for an input that a guest cannot take to turn out to be empty.
const EMPTY_INPUT_WAIT: Duration = Duration::from_secs(1);

/// A virtual machine with a guest agent.
pub(super) struct AgentGuest<'a> {
    pub(super) session: &'a Session,
    pub(super) system: &'a Object,
    pub(super) name: &'a Name,
    pub(super) is_windows: bool,
    /// Time limit for the program.
    pub(super) within: Duration,
}

impl AgentGuest<'_> {
    /// Runs a program. If the guest has no agent, this fails before it reads any input.
    pub(super) async fn run(&self, command: &[String]) -> Result<ProgramOutput, Failure> {
        let is_null = fs::canonicalize("/dev/stdin").is_ok_and(|path| path == Path::new("/dev/null"));
        if is_null || io::stdin().is_terminal() {
            return self.execute(command.to_vec()).await;
        }
        // Windows cannot run the script, so any program shows whether it has an agent.
        let begun =
            self.execute(if self.is_windows { vec!["hostname".to_owned()] } else { words("begin", "", &[]) }).await?;
        let mut input = Keyboard::open_whole().map_err(|error| unreadable(&error))?;
        if self.is_windows || begun.status != 0 {
            return match tokio::time::timeout(EMPTY_INPUT_WAIT, next(&mut input)).await {
                Ok(Ok(None)) => self.execute(command.to_vec()).await,
                _ => Err(Failure::precondition(format!(
                    "cannot pass standard input to {}: its guest has no POSIX shell, or no room for a temporary file; if the \
                     program needs no input, add </dev/null",
                    self.name
                ))),
            };
        }
        let (stage, is_sending) = (String::from_utf8_lossy(&begun.output).trim().to_owned(), AtomicBool::new(false));
        let mut program = pin!(self.execute(words("run", &stage, command)));
        let failure = tokio::select! {
            ended = &mut program => return ended,
            sent = self.send(&mut input, &stage, &is_sending) => match sent {
                Ok(()) => return tokio::select! {
                    ended = program => ended,
                    failure = interruption() => Err(failure),
                },
                Err(failure) => failure,
            },
            failure = interruption() => {
                if is_sending.load(Ordering::Relaxed) {
                    // If that fails, the program keeps waiting for its input.
                    drop(self.execute(words("abort", &stage, &[])).await);
                }
                return Err(failure);
            }
        };
        match self.execute(words("abort", &stage, &[])).await {
            Ok(aborted) if aborted.status != 0 => program.await,
            _ => Err(failure.context("cannot pass standard input to the program")),
        }
    }

    async fn execute(&self, mut words: Vec<String>) -> Result<ProgramOutput, Failure> {
        self.session.acp().systems().execute(self.name, words.remove(0), words, self.within).await
    }

    /// Copies the input to the guest, and then lets the program read it.
    async fn send(&self, input: &mut Keyboard, stage: &str, is_sending: &AtomicBool) -> Result<(), Failure> {
        if let Some(first) = next(input).await? {
            is_sending.store(true, Ordering::Relaxed);
            let request = TransferFileRequest { path: format!("{stage}/data"), is_upload: true };
            let monitor = console::monitor(self.session, self.system)?.bulk();
            let (from_guest, mut to_guest) = tokio::io::split(monitor.upgrade::<TransferFile>(request).await?.1);
            let sent = async {
                let mut frame = Frame::Bytes(first);
                while to_guest.write_all(&frame.encode()).await.and(to_guest.flush().await).is_ok()
                    && frame != Frame::InputEnds
                {
                    frame = next(input).await?.map_or(Frame::InputEnds, Frame::Bytes);
                }
                // The result arrives in the other direction.
                std::future::pending().await
            };
            tokio::select! {
                result = receive(from_guest, tokio::io::sink()) => result?,
                failure = sent => return failure,
            }
        }
        match self.execute(words("ready", stage, &[])).await?.status {
            0 => Ok(()),
            _ => Err(Failure::precondition("the guest cannot write a temporary file; its disk may be full")),
        }
    }
}

/// Returns the next bytes of the input, or `None` at its end.
async fn next(input: &mut Keyboard) -> Result<Option<Vec<u8>>, Failure> {
    match input.read().await.map_err(|error| unreadable(&error))? {
        InputEvent::Bytes(bytes) | InputEvent::Leave(bytes) => Ok(Some(bytes)),
        InputEvent::End => Ok(None),
    }
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::invalid(format!("cannot read standard input: {error}"))
}

fn words(step: &str, stage: &str, command: &[String]) -> Vec<String> {
    ["sh", "-c", SCRIPT, "sh", step, stage].into_iter().map(str::to_owned).chain(command.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Output, Stdio};

    use super::*;

    fn start(step: &str, stage: &str, command: &[&str]) -> Child {
        let words = words(step, stage, &command.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        let mut shell = Command::new(&words[0]);
        shell.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("sh")
    }

    fn end(child: Child) -> Output {
        child.wait_with_output().expect("it ends")
    }

    fn stage() -> String {
        String::from_utf8(end(start("begin", "", &[])).stdout).expect("a path").trim().to_owned()
    }

    #[test]
    fn a_program_gets_its_input_once_that_is_complete() {
        let stage = stage();
        let program = start("run", &stage, &["sh", "-c", "cat; exit 3"]);
        fs::write(format!("{stage}/data"), "hi\n").expect("written");
        assert!(end(start("ready", &stage, &[])).status.success());
        let ended = end(program);
        assert_eq!((ended.status.code(), ended.stdout.as_slice()), (Some(3), &b"hi\n"[..]));
    }

    #[test]
    fn a_program_that_reads_nothing_does_not_wait_for_the_input() {
        assert_eq!(end(start("run", &stage(), &["echo", "done"])).stdout, b"done\n");
    }

    #[test]
    fn a_program_never_gets_a_part_of_its_input() {
        let stage = stage();
        fs::write(format!("{stage}/data"), "DELETE FROM orders").expect("written");
        let mut program = start("run", &stage, &["sh", "-c", "echo; exec cat"]);
        io::Read::read_exact(program.stdout.as_mut().expect("a pipe"), &mut [0]).expect("it has started");
        assert!(end(start("abort", &stage, &[])).status.success());
        let ended = end(program);
        assert_eq!((ended.status.success(), ended.stdout.as_slice()), (false, &b""[..]));
    }
}
