//! The part of the QEMU machine protocol (QMP) that a monitor needs for a container: JSON objects, one per line, and
//! one client at a time.

use std::{
    collections::VecDeque,
    io::{self, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::OwnedFd,
        unix::net::{UnixListener, UnixStream},
    },
    sync::Arc,
};

use acp_wire_model::{container::Link, program::Program};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{disks, exec, lifecycle::Machine, links};

/// Maximum length of a command in bytes, the same as in QEMU's clients.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Maximum number of file descriptors in one read.
const FDS_MAX: usize = 4;

/// Reason why a command was rejected.
struct Refusal {
    class: &'static str,
    text: String,
}

impl<E: std::fmt::Display> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self { class: "Container", text: error.to_string() }
    }
}

/// Serves one client after the other.
pub(crate) fn serve(machine: &Arc<Machine>, listener: &UnixListener) {
    for client in listener.incoming().flatten() {
        machine.greet(&client);
        let mut conversation = QmpSession { client, buffer: Vec::new(), fds: VecDeque::new() };
        while let Ok(Some(line)) = conversation.line() {
            machine.answer(&reply(machine, &line, &mut conversation.fds));
        }
        machine.leave();
    }
}

struct QmpSession {
    client: UnixStream,
    buffer: Vec<u8>,
    fds: VecDeque<OwnedFd>,
}

impl QmpSession {
    /// Returns the next line, or `None` if the client has disconnected.
    fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.drain(..=end).collect()));
            }
            if self.buffer.len() > LINE_BYTES_MAX || self.receive()? == 0 {
                return Ok(None);
            }
        }
    }

    fn receive(&mut self) -> io::Result<usize> {
        let mut chunk = [0; 4096];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_MAX))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let slices = &mut [IoSliceMut::new(&mut chunk)];
        let count = recvmsg(&self.client, slices, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(fds) = message {
                self.fds.extend(fds);
            }
        }
        self.buffer.extend_from_slice(&chunk[..count]);
        Ok(count)
    }
}

fn reply(machine: &Arc<Machine>, line: &[u8], fds: &mut VecDeque<OwnedFd>) -> Value {
    let request: Value = serde_json::from_slice(line).unwrap_or_default();
    let command = request["execute"].as_str().unwrap_or_default();
    match carry_out(machine, command, &request["arguments"], fds) {
        Ok(result) => json!({ "return": result, "id": request["id"] }),
        Err(Refusal { class, text }) => json!({ "error": { "class": class, "desc": text }, "id": request["id"] }),
    }
}

fn carry_out(
    machine: &Arc<Machine>,
    command: &str,
    arguments: &Value,
    fds: &mut VecDeque<OwnedFd>,
) -> Result<Value, Refusal> {
    match command {
        "qmp_capabilities" => {}
        "query-status" => {
            let mut status = machine.status();
            status["ungrown_disks"] = json!(crate::growth::ungrown_disks());
            return Ok(status);
        }
        "cont" => machine.cont(),
        "stop" => machine.stop(),
        "sync" => disks::sync()?,
        "system_powerdown" => machine.power_down(),
        "system_reset" => machine.reset(),
        "quit" => machine.quit(),
        "set-link" => links::set(&read::<Link>(arguments)?)?,
        "exec" => {
            let way = fds.pop_front().ok_or("the file descriptor for the program's input and output is missing")?;
            if disks::writes_to_host() && arguments["is_admin"] != true {
                return Err(Refusal::from("it writes to a path of its node, so this needs the scope admin"));
            }
            let mut program = arguments.clone();
            program.as_object_mut().map(|fields| fields.remove("is_admin"));
            exec::begin(machine, read::<Program>(&program)?, way.into())?;
        }
        // The file descriptor of a screen must not be used for the next program.
        "add-fd" | "getfd" => {
            drop(fds.pop_front());
            return Err(Refusal::from("a container has no screen"));
        }
        _ => return Err(Refusal { class: "CommandNotFound", text: format!("containers do not support {command:?}") }),
    }
    Ok(json!({}))
}

fn read<T: DeserializeOwned>(arguments: &Value) -> Result<T, Refusal> {
    Ok(T::deserialize(arguments)?)
}
