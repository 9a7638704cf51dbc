#![doc = include_str!("../README.md")]

mod build;
mod check;
mod children;
mod console;
mod copy;
mod dhcp;
mod disks;
mod engine;
mod error;
mod exec;
mod exit;
mod gate;
mod growth;
mod inherited;
mod layer;
mod lifecycle;
mod links;
mod log;
mod names;
mod options;
mod paths;
mod podman;
mod processes;
mod qmp;
mod resolver;
mod runc;
mod runtime;
mod seccomp;
mod store;
mod system;
mod users;

use std::{
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::net::UnixListener},
    process::ExitCode,
    sync::Arc,
    thread,
};

use acp_wire_model::{container::Container, output, system::Phase};
use rustix::process::{getpid, set_child_subreaper};

use crate::{
    console::Console,
    disks::Disks,
    engine::PreparedContainer,
    error::{ContainerError, ErrorContext as _},
    lifecycle::Machine,
};

const USAGE: &str = "acp-container monitor IMAGE CONTAINER QMP CONSOLE LOG [DISK...] | pull ARCHIVE ANSWER OWNER, which are \
    descriptors; forget OWNER RECORD; or runtime ARGUMENT...";

/// Others than root must be able to read the files that a container gets.
const UMASK: rustix::fs::Mode = rustix::fs::Mode::WGRP.union(rustix::fs::Mode::WOTH);

/// Number of file descriptors before those of the disks.
const FIXED: usize = 5;

/// Runs a container until it has ended permanently, or one of the helpers for that.
pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["--version"] {
        let said = writeln!(io::stdout(), "acp-container {}", env!("CARGO_PKG_VERSION"));
        return said.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let result = match arguments.split_first().map(|(mode, rest)| (mode.as_str(), rest)) {
        Some(("monitor", fds)) => monitor(fds),
        Some(("pull", fds)) => pull(fds),
        // The descriptor stays open, so the owner of the unit sees its end.
        Some(("forget", [_owner, record])) => store::forget(record).trying("remove an image"),
        Some(("runtime", rest)) => runtime::run(rest).map(|never| match never {}).trying("run runc"),
        _ => {
            eprintln!("usage: {USAGE}");
            return ExitCode::from(64);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::FAILURE
        }
    }
}

fn pull(fds: &[String]) -> Result<(), ContainerError> {
    let fds =
        inherited::take(fds).and_then(|fds| <[OwnedFd; 3]>::try_from(fds).map_err(|_other| io::Error::other(USAGE)));
    // The owner of the unit sees its end on the last one.
    let [archive, answer, _owner] = fds.trying("receive its descriptors")?;
    rustix::process::umask(UMASK);
    children::reap();
    store::pull(&archive, answer);
    Ok(())
}

/// Sets up the network namespace, unless it is that of another container. In that case, this one ends with the other.
fn prepare_network(container: &Container, machine: &Arc<Machine>) -> Result<(), ContainerError> {
    let spec = &container.spec.container;
    links::prepare(spec)?;
    if spec.network_of.is_some() {
        let (other, machine) =
            (processes::joined().trying("find the container whose network it uses")?, Arc::clone(machine));
        thread::spawn(move || {
            processes::wait_for_end(&other);
            machine.renew();
        });
        links::set_parameters(&spec.sysctls)?;
        return links::use_resolver();
    }
    links::give_rights();
    links::set_parameters(&spec.sysctls)?;
    links::set_loopback_up()?;
    // Its own firewall would replace the rules that lead to the resolver.
    if spec.system_container && spec.dns.is_empty() {
        return Ok(());
    }
    match resolver::start().trying("start its name server") {
        Ok(()) => links::use_resolver(),
        Err(problem) if spec.dns.is_empty() => {
            eprintln!("{problem}");
            Ok(())
        }
        failed => failed,
    }
}

/// Prepares a builder or a system container, and the DHCP clients of any container.
fn prepare_kind(container: &mut Container, disks: &Disks, fds: Vec<OwnedFd>) -> Result<(), ContainerError> {
    dhcp::set_host_name(options::host_name(container));
    if container.spec.container.builder {
        build::prepare(container, &disks.own, fds);
    } else if container.spec.container.system_container {
        system::complete(container);
        system::mark().trying("write its settings")?;
    }
    Ok(())
}

fn monitor(fds: &[String]) -> Result<(), ContainerError> {
    rustix::process::umask(UMASK);
    let mut fixed = inherited::take(fds).trying("receive its descriptors")?;
    let mounts = fixed.split_off(FIXED.min(fixed.len()));
    let too_few = |_few: Vec<OwnedFd>| io::Error::other(USAGE);
    let [image, container, qmp, console, log] =
        <[OwnedFd; FIXED]>::try_from(fixed).map_err(too_few).trying("receive its descriptors")?;
    let said = inherited::rewound(&container).trying("read its configuration")?;
    let mut container: Container =
        serde_json::from_reader(said).map_err(io::Error::from).trying("parse its configuration")?;
    set_child_subreaper(Some(getpid())).trying("adopt orphaned processes")?;
    children::reap();
    let disks = Disks::attach(&mounts, &container)?;
    growth::note(&container);
    prepare_kind(&mut container, &disks, mounts)?;
    let machine = Arc::new(Machine::default());
    prepare_network(&container, &machine)?;
    let log_size = container.spec.container.log_size_bytes.unwrap_or(output::SIZE_DEFAULT);
    let records = log::Log::new(paths::OWN.as_ref(), log_size.bytes());
    let terminal = Arc::new(Console::new(log.into(), records, container.spec.container.tty));
    let (own, listener) = (Arc::clone(&terminal), UnixListener::from(console));
    thread::spawn(move || own.serve(&listener));
    let (own, listener) = (Arc::clone(&machine), UnixListener::from(qmp));
    thread::spawn(move || qmp::serve(&own, &listener));
    machine.wait_to_be_let_run();
    for link in dhcp::wait() {
        terminal.say(&format!("no DHCP server has answered on {link} yet; starting without that address"));
    }
    if container.spec.container.builder {
        machine.idle();
        return Ok(());
    }
    let mut is_said = false;
    let goes_on = || {
        if !std::mem::replace(&mut is_said, true) {
            terminal.say("unpacking its image");
            machine.explain(Phase::Preparing, "unpacking its image");
        }
        !machine.should_end()
    };
    let image = store::receive(image, goes_on).trying("unpack its image").transpose();
    let prepared = image.map(|image| {
        image.and_then(|(image, in_use)| Ok((PreparedContainer::new(&image, &container, disks, &terminal)?, in_use)))
    });
    match prepared {
        Some(Ok((prepared, _in_use))) => machine.keep(&prepared, &terminal),
        Some(Err(problem)) => {
            terminal.say(&problem.to_string());
            if !machine.give_up(&problem.to_string()) {
                return Err(problem);
            }
            machine.end(true);
        }
        None => machine.end(true),
    }
    if container.spec.container.layered_disks {
        // Their server ends next, even if somebody on the host still has a directory open and so delays the unmount.
        disks::sync().trying("write its files to its disks")?;
    }
    if machine.is_broken() {
        Err(io::Error::other("conmon was killed")).trying("start its program again")
    } else {
        Ok(())
    }
}
