//! Programs that users run in the container, each with its own connection.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::{fd::AsRawFd as _, unix::net::UnixStream},
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
};

use acp_wire_model::program::{Frame, Program, TerminalSize};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal},
    termios::{Winsize, tcsetwinsize},
};
use serde_json::{Value, json};

use crate::{
    children, copy, engine,
    error::or_not,
    lifecycle::Machine,
    paths::ROOT,
    processes::ProcessHandle,
    runc::{self, StartedProcess},
    users::User,
};

/// Maximum number of programs at the same time: enough for some users and their scripts. Each needs several threads
/// here.
const PROGRAMS_MAX: usize = 32;

/// Number of output bytes that are forwarded at once.
pub(crate) const CHUNK_BYTES: usize = 8192;

/// Exit status if a program could not be started, the same as in a shell.
const NOT_STARTED: u8 = 127;

/// Reason why no program can be run.
const NOT_UP: &str = "the container's main program is not running; to see its output: acpctl logs NAME; to start \
     the container without it: acpctl system start NAME --hold";

/// A container whose program runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningContainer {
    /// Its first process.
    pub(crate) first: Pid,
    /// User and group of its program.
    pub(crate) owner: (u32, u32),
}

static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// Counts a running program. Ends when it is dropped.
struct ExecSlot;

impl Drop for ExecSlot {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Starts a program for the client at the other end of `way`.
pub(crate) fn begin(machine: &Arc<Machine>, program: Program, way: UnixStream) -> Result<(), String> {
    if program.command.is_empty() && program.copy.is_none() && program.build.is_none() {
        return Err("the command is empty".to_owned());
    }
    if machine.is_paused() {
        return Err("the container is paused; wait until its snapshot or backup is taken, or continue it: acpctl system resume NAME".to_owned());
    }
    let place = ExecSlot;
    if RUNNING.fetch_add(1, Ordering::Relaxed) >= PROGRAMS_MAX {
        return Err(format!(
            "{PROGRAMS_MAX} programs are already running in the container, which is the limit; wait until one has \
             ended"
        ));
    }
    way.set_nonblocking(false).map_err(|error| error.to_string())?;
    let machine = Arc::clone(machine);
    let begun = in_thread(move || {
        let (_place, is_copy) = (place, program.copy.is_some() || program.build.is_some());
        let container = || machine.running().ok_or_else(|| io::Error::other(NOT_UP));
        let status = match (&program.build, &program.copy) {
            (Some(order), _) => crate::build::run(order, &way),
            (None, Some(files)) => container().and_then(|container| copy::run(&container, files, &way)).map(|()| 0),
            (None, None) => container().and_then(|_container| run(program, &way)),
        };
        let status = status.unwrap_or_else(|error| {
            send_frame(&way, &Frame::Errors(format!("{error}\n").into_bytes()));
            NOT_STARTED
        });
        send_frame(&way, &Frame::Ended(status));
        if is_copy {
            copy::discard_rest(&way);
        }
    });
    begun.map(drop).map_err(|error| format!("cannot start another program in the container: {error}"))
}

/// Starts a thread. This fails if the container has reached its maximum number of processes, but must not end the
/// monitor.
fn in_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    thread::Builder::new().spawn(work)
}

fn run(Program { command, terminal, user, workdir, .. }: Program, way: &UnixStream) -> io::Result<u8> {
    let heard = way.try_clone()?;
    let mut process = engine::process()?;
    if let Some(User { uid, gid, groups }) = user.map(|user| User::with_groups(ROOT, &user, &[])).transpose()? {
        process["user"] = json!({ "uid": uid, "gid": gid, "additionalGids": groups });
    }
    workdir.into_iter().for_each(|path| process["cwd"] = json!(path));
    (process["args"], process["terminal"]) = (json!(command), json!(terminal.is_some()));
    let has_term =
        |env: &&mut Vec<Value>| env.iter().any(|entry| entry.as_str().is_some_and(|entry| entry.starts_with("TERM=")));
    process["env"]
        .as_array_mut()
        .filter(|env| terminal.is_some() && !has_term(env))
        .into_iter()
        .for_each(|env| env.push(json!("TERM=xterm")));
    let mut file = File::from(memfd_create("process", MemfdFlags::CLOEXEC)?);
    file.write_all(process.to_string().as_bytes())?;
    let rest = [format!("--process=/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()), engine::id()];
    let Some(size) = terminal else { return run_plain(&rest, way, heard) };
    let StartedProcess { pid, terminal } = runc::start(&rest)?;
    resize(&terminal, size);
    let (typed, program) = (terminal.try_clone()?, ProcessHandle::new(pid));
    in_thread(move || {
        let mut keys = File::from(typed);
        listen(heard, |frame| match frame {
            Frame::Bytes(bytes) => keys.write_all(&bytes),
            Frame::Size(size) => {
                resize(&keys, size);
                Ok(())
            }
            _ => Ok(()),
        });
        program.signal(Signal::HUP);
    })?;
    forward_output(File::from(terminal), way, Frame::Bytes);
    Ok(children::wait(pid))
}

/// Runs a program without a terminal. `runc` continues to run between the program and its streams, and ends with the
/// same status.
fn run_plain(rest: &[String], way: &UnixStream, heard: UnixStream) -> io::Result<u8> {
    let (mut command, note) = (runc::command(), runc::PidFile::new());
    command.args(["exec", "--pid-file", note.name()]).args(rest);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = children::spawn(&mut command)?;
    let pid = Pid::from_child(&child);
    let program = ProcessHandle::new(pid);
    let mut keys = child.stdin.take();
    in_thread(move || {
        listen(heard, |frame| match (frame, &mut keys) {
            (Frame::Bytes(bytes), Some(keys)) => keys.write_all(&bytes),
            (Frame::InputEnds, keys) => {
                *keys = None;
                Ok(())
            }
            _ => Ok(()),
        });
        program.signal(Signal::TERM);
    })?;
    pass_on(&mut child, way)?;
    let status = children::wait(pid);
    // The status is then that of `runc`.
    Ok(if note.take().is_some() { status } else { NOT_STARTED })
}

pub(crate) fn pass_on(child: &mut Child, way: &UnixStream) -> io::Result<()> {
    let (output, errors, other) = (child.stdout.take(), child.stderr.take(), way.try_clone()?);
    let errors = in_thread(move || errors.map(|errors| forward_output(errors, &other, Frame::Errors)))?;
    if let Some(output) = output {
        forward_output(output, way, Frame::Bytes);
    }
    errors.join().map(drop).map_err(|_panic| io::Error::other("its output was not forwarded"))
}

/// Receives frames until the client disconnects or sends invalid data.
fn listen(mut heard: UnixStream, mut take: impl FnMut(Frame) -> io::Result<()>) {
    let (mut buffer, mut chunk) = (Vec::new(), [0; CHUNK_BYTES]);
    while let Ok(count @ 1..) = heard.read(&mut chunk) {
        buffer.extend_from_slice(&chunk[..count]);
        loop {
            match Frame::take(&mut buffer) {
                // The program may not read its input.
                Ok(Some(frame)) => drop(take(frame)),
                Ok(None) => break,
                // The data is invalid, and more of it would not help.
                Err(_no_frame) => return,
            }
        }
    }
}

/// Forwards the output of a program until its end.
pub(crate) fn forward_output(mut source: impl Read, way: &UnixStream, frame: fn(Vec<u8>) -> Frame) {
    let mut chunk = [0; CHUNK_BYTES];
    while let Ok(count @ 1..) = source.read(&mut chunk) {
        send_frame(way, &frame(chunk[..count].to_vec()));
    }
}

/// Sends a frame. Frames are smaller than what a socket accepts at once, so frames of different threads do not mix.
fn send_frame(mut way: &UnixStream, frame: &Frame) {
    // The client may have disconnected.
    drop(way.write_all(&frame.encode()));
}

fn resize(terminal: &impl std::os::fd::AsFd, TerminalSize { rows, columns }: TerminalSize) {
    let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    or_not(tcsetwinsize(terminal, size));
}
