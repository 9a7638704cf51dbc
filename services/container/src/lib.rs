#![doc = include_str!("../README.md")]

mod bundle;
mod check;
mod children;
mod console;
mod copy;
mod disks;
mod error;
mod exec;
mod image;
mod inherited;
mod layer;
mod lifecycle;
mod links;
mod processes;
mod qmp;
mod runc;
mod scratch;
mod users;

use std::{
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::net::UnixListener},
    path::Path,
    process::ExitCode,
    sync::Arc,
    thread,
};

use acp_wire_model::container::Container;
use rustix::process::{getpid, set_child_subreaper};

use crate::{
    bundle::Bundle,
    console::Console,
    disks::Disks,
    error::{ContainerError, ErrorContext as _},
    lifecycle::Machine,
};

const USAGE: &str =
    "acp-container DIRECTORY INSTANCE IMAGE CONTAINER QMP CONSOLE LOG [DISK...]: all but the first two are descriptors";

/// Number of file descriptors before those of the disks.
const FIXED: usize = 5;

/// Runs the container that the arguments and file descriptors describe, until it has ended permanently.
pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["--version"] {
        let said = writeln!(io::stdout(), "acp-container {}", env!("CARGO_PKG_VERSION"));
        return said.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let [directory, instance, fds @ ..] = arguments.as_slice() else {
        eprintln!("usage: {USAGE}");
        return ExitCode::from(64);
    };
    match run(Path::new(directory), instance, fds) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::FAILURE
        }
    }
}

fn run(directory: &Path, instance: &str, fds: &[String]) -> Result<(), ContainerError> {
    let mut fixed = inherited::take(fds).trying("receive its descriptors")?;
    let mounts = fixed.split_off(FIXED.min(fixed.len()));
    let too_few = |_few: Vec<OwnedFd>| io::Error::other(USAGE);
    let [image, container, qmp, console, log] =
        <[OwnedFd; FIXED]>::try_from(fixed).map_err(too_few).trying("receive its descriptors")?;
    let said = inherited::rewound(&container).trying("read its configuration")?;
    let container: Container =
        serde_json::from_reader(said).map_err(io::Error::from).trying("parse its configuration")?;
    set_child_subreaper(Some(getpid())).trying("adopt orphaned processes")?;
    children::reap();
    std::env::set_current_dir(directory).trying(format!("enter {}", directory.display()))?;
    scratch::make()?;
    let disks = Disks::attach(&mounts, &container, instance)?;
    links::give_rights();
    links::set_parameters(&container.spec.container.sysctls)?;
    links::set_loopback_up()?;
    let (machine, terminal) = (Arc::new(Machine::default()), Arc::new(Console::new(log.into())));
    let (own, listener) = (Arc::clone(&terminal), UnixListener::from(console));
    thread::spawn(move || own.serve(&listener));
    let (own, listener) = (Arc::clone(&machine), UnixListener::from(qmp));
    thread::spawn(move || qmp::serve(&own, &listener));
    machine.wait_to_be_let_run();
    let prepared = Bundle::prepare(&image, &container, disks, &terminal);
    let bundle = prepared.inspect_err(|problem| terminal.say(&problem.to_string()))?;
    machine.keep(&bundle, &terminal);
    if container.spec.container.layered_disks {
        // Their server ends next, even if somebody on the host still has a directory open and so delays the unmount.
        disks::sync().trying("write its files to its disks")?;
    }
    Ok(())
}
