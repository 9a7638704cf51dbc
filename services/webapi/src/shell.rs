//! Shells in containers, for browsers. A shell has a terminal of its own, and ends when the browser closes it.

use acp_base::{Failure, Name};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::vmm::AttachProgram;
use acp_wire_model::program::{Frame, Program, TerminalSize};
use axum::{body::Bytes, extract::ws::Message};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
};

use crate::{
    app::App,
    console::{CHUNK_BYTES, monitor},
    session::Key,
    socket::{TaskMessage, TaskSender, text_of},
};

/// Starts Bash if the container has it, otherwise its default shell.
const COMMAND: [&str; 3] = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

/// A running shell.
#[derive(Debug)]
pub(crate) struct Shell {
    system: Name,
    io: UpgradedStream,
}

impl Shell {
    /// Starts a shell in a container.
    pub(crate) async fn new(app: &App, key: &Key, system: &Name, size: TerminalSize) -> Result<Self, Failure> {
        let program =
            Program { command: COMMAND.map(str::to_owned).to_vec(), terminal: Some(size), ..Program::default() };
        let (_empty, io) = monitor(app, key, system).await?.upgrade::<AttachProgram>(program).await?;
        Ok(Self { system: system.clone(), io })
    }

    /// Forwards output to the browser, and encoded frames from it, until either side ends the shell.
    pub(crate) async fn forward(
        self,
        id: u32,
        mut typed: mpsc::Receiver<Bytes>,
        tell: &TaskSender,
    ) -> Result<(), Failure> {
        let lost = || Failure::unavailable("the connection to the shell was lost, which ends it");
        let (mut output, mut input) = tokio::io::split(self.io);
        let (mut buffer, mut chunk, mut unsent) = (Vec::new(), vec![0; CHUNK_BYTES], Bytes::new());
        let mut reason = String::new();
        let mut frame = text_of(&json!({ "id": id, "open": true }));
        loop {
            if tell.send(TaskMessage::Frame(frame)).await.is_err() {
                return Ok(());
            }
            frame = loop {
                match Frame::take(&mut buffer).map_err(|error| Failure::internal(error.to_string()))? {
                    Some(Frame::Bytes(bytes)) => {
                        break Message::Binary([&id.to_be_bytes()[..], &bytes].concat().into());
                    }
                    Some(Frame::Errors(bytes)) => reason.push_str(&String::from_utf8_lossy(&bytes)),
                    Some(Frame::Ended(_)) if reason.is_empty() => return Ok(()),
                    Some(Frame::Ended(_)) => return Err(not_started(&self.system, reason.trim())),
                    Some(Frame::InputEnds | Frame::Size(_)) => {}
                    // Input is sent while output is read: the shell may stop reading until its output is taken.
                    None => tokio::select! {
                        read = output.read(&mut chunk) => match read {
                            Ok(count @ 1..) => buffer.extend_from_slice(&chunk[..count]),
                            Ok(0) | Err(_) => return Err(lost()),
                        },
                        // After an error, the reason follows in the output.
                        sent = input.write(&unsent), if !unsent.is_empty() => {
                            unsent = unsent.slice(sent.unwrap_or(unsent.len())..);
                        }
                        next = typed.recv(), if unsent.is_empty() => match next {
                            Some(next) => unsent = next,
                            None => return Ok(()),
                        },
                    },
                }
            };
        }
    }
}

/// Explains why there is no shell. Images that only contain one program have none.
fn not_started(system: &Name, reason: &str) -> Failure {
    let is_missing = reason.contains("not found") || reason.contains("no such file");
    Failure::precondition(if is_missing {
        format!("the image of {system} contains no shell, only its own program")
    } else {
        format!("no shell in {system}: {reason}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_without_a_shell_is_named_as_the_reason() {
        let system: Name = "proxy".parse().expect("a name");
        let missing = not_started(&system, r#"exec failed: exec: "sh": executable file not found in $PATH"#);
        assert_eq!(missing.message, "the image of proxy contains no shell, only its own program");
        assert!(not_started(&system, "runc is not installed on this node").message.contains("runc is not installed"));
    }
}
