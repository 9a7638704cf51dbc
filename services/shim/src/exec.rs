//! `acp-shim exec`: prepares the process and then executes the unit's program in it.
//!
//! The process has one thread and three open file descriptors. So all changes (file descriptors, user, capabilities)
//! are safe calls in a simple order, and no other thread can interfere.

use std::{
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    process::Command,
};

use acp_io_supervised_process::{
    capability::Capability,
    launch::{JOINED, Launch},
    ungrown::UNGROWN,
};
use rustix::{
    fs::{FileType, Mode, OFlags, open},
    io::{Errno, fcntl_dupfd_cloexec},
    process::{Gid, Resource, Rlimit, Uid, setrlimit},
    stdio::{dup2_stdin, dup2_stdout, stderr, stdout},
    thread::{
        CapabilitySet, CapabilitySets, capability_is_in_bounding_set, clear_ambient_capability_set,
        configure_capability_in_ambient_set, remove_capability_from_bounding_set, set_capabilities,
        set_keep_capabilities, set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
    },
};

use crate::{joined::SharedNamespaces, namespaces, receive, sandbox, signals};

/// Reason why the program does not run: the attempted action and its error.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}: {source}")]
pub(crate) struct ExecError {
    action: String,
    source: io::Error,
}

trait ExecContext<T> {
    fn trying(self, action: impl Into<String>) -> Result<T, ExecError>;
}

impl<T, E: Into<io::Error>> ExecContext<T> for Result<T, E> {
    fn trying(self, action: impl Into<String>) -> Result<T, ExecError> {
        self.map_err(|source| ExecError { action: action.into(), source: source.into() })
    }
}

/// Executes the program. Returns only after a failure, which it has reported to the framework.
pub(crate) fn run() -> ExecError {
    let launch = match receive::launch().trying("read the launch description") {
        Ok(launch) => launch,
        Err(error) => return report_error(error, stdout()),
    };
    let mut received = match receive::descriptors(launch.descriptors).trying("receive descriptors") {
        Ok(received) => received,
        Err(error) => return report_error(error, stdout()),
    };
    // A duplicate above the program's file descriptors. It is closed when the program is executed.
    let above = receive::FIRST + i32::try_from(received.len()).unwrap_or(i32::MAX);
    let report = match fcntl_dupfd_cloexec(stdout(), above).trying("keep the report open") {
        Ok(report) => report,
        Err(error) => return report_error(error, stdout()),
    };
    let error = match execute(&launch, &mut received) {
        Ok(never) => match never {},
        Err(error) => error,
    };
    drop(received);
    report_error(error, report)
}

fn report_error(error: ExecError, socket: impl std::os::fd::AsFd) -> ExecError {
    receive::report(socket, &format!("failed {error}\n"));
    error
}

fn execute(launch: &Launch, received: &mut [OwnedFd]) -> Result<!, ExecError> {
    enter_cgroups(launch)?;
    limit_resources(launch)?;
    let null = open("/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()).trying("open /dev/null")?;
    let is_sandboxed = launch.namespaced_ids.is_some() && !launch.binds.is_empty();
    let mut command = Command::new(if is_sandboxed { sandbox::program(launch) } else { launch.program.clone().into() });
    command.args(&launch.arguments).env_clear().envs(launch.environment.iter().cloned());
    if launch.listeners > 0 {
        command.env("LISTEN_PID", std::process::id().to_string());
        command.env("LISTEN_FDS", launch.listeners.to_string());
    }
    match launch.namespaced_ids {
        Some(assigned) => {
            let joined = launch.joins.map(|pid| SharedNamespaces::open(pid, assigned)).transpose();
            let joined = joined.trying("find the network of the other container")?;
            let assigned = joined.as_ref().map_or(assigned, |joined| joined.first);
            command.envs(launch.joins.map(|pid| (JOINED, pid.to_string())));
            let ids = sandbox::Ids::choose(launch, assigned, received).trying("choose its user IDs")?;
            let ungrown = mount_disks(&launch.disks, received, &ids)?;
            command.envs((!ungrown.is_empty()).then(|| (UNGROWN, ungrown.join("\n"))));
            if is_sandboxed {
                sandbox::enter_root(launch, &ids).trying("create its root directory")?;
            }
            let directory = launch.mount.and_then(|number| received.get_mut(number));
            let of_host = || {
                launch
                    .host_binds
                    .first()
                    .filter(|_| !is_sandboxed)
                    .map(|bind| crate::host_paths::detach_directory(bind, ids.first))
            };
            let mount = directory.map(|directory| namespaces::copy_mount(directory).map(|(mount, _failed)| mount));
            let mount = mount.or_else(of_host).transpose();
            let mount = mount.trying("mount the directory it was given")?;
            match joined {
                Some(joined) => joined.enter(ids.first).trying("share the network of the other container")?,
                None => {
                    namespaces::enter(ids.first, mount, launch.mount_read_only).trying("enter namespaces of its own")?
                }
            }
        }
        None => drop_privileges(launch)?,
    }
    // Setuid programs of an image must work. They only reach IDs of the unit's own namespace.
    if !is_sandboxed {
        set_no_new_privs(true).trying("forbid new privileges")?;
    }
    signals::unblock().trying("unblock signals")?;
    dup2_stdin(&null).trying("redirect the input")?;
    dup2_stdout(stderr()).trying("redirect the output")?;
    Err(command.exec()).trying(format!("run {}", launch.program))
}

/// Replaces the descriptors with these numbers by mounts. Each is a directory, a file with a file system, or a connection to an
/// NBD server. The server names its disks after the order of their connections: `0`, `1` and so on. Returns the lines of
/// [`UNGROWN`].
fn mount_disks(numbers: &[usize], received: &mut [OwnedFd], ids: &sandbox::Ids) -> Result<Vec<String>, ExecError> {
    let (mut disks, mut served, mut ungrown) = (Vec::new(), 0.., Vec::new());
    for (_number, disk) in received.iter_mut().enumerate().filter(|(number, _disk)| numbers.contains(number)) {
        // All disks are attached before one is mounted, because the server waits only some seconds for a handshake.
        let number = namespaces::has_type(disk, FileType::Socket).then(|| served.next()).flatten();
        let device = number.map(|number| namespaces::attach_served(disk, number)).transpose();
        disks.push((disks.len(), disk, device.trying("attach a disk")?));
    }
    // Directories come first. Mounting a file system leaves the mount namespace in which they can be copied.
    disks.sort_by_key(|(_position, disk, _device)| !namespaces::has_type(disk, FileType::Directory));
    for (position, disk, device) in disks {
        let mount = match &device {
            Some((path, _device)) => namespaces::mount_served(path),
            None => namespaces::copy_mount(disk),
        };
        let (mount, failed) = mount.trying("mount a disk")?;
        ids.apply(&mount).trying("mount a disk")?;
        rustix::io::dup2(mount, disk).trying("pass a disk on")?;
        ungrown.extend(failed.map(|failed| format!("{position} {} {}", failed.size_bytes, failed.reason)));
    }
    Ok(ungrown)
}

fn enter_cgroups(launch: &Launch) -> Result<(), ExecError> {
    for folder in &launch.cgroups {
        let file = folder.join("cgroup.procs");
        let entered = std::fs::File::options().write(true).open(&file).and_then(|mut file| file.write_all(b"0"));
        entered.trying(format!("enter {}", file.display()))?;
    }
    Ok(())
}

fn limit_resources(launch: &Launch) -> Result<(), ExecError> {
    if let Some(files) = launch.open_files_max {
        let limit = Rlimit { current: Some(files), maximum: Some(files) };
        setrlimit(Resource::Nofile, limit).trying("limit open files")?;
    }
    if let Some(bytes) = launch.locked_bytes_max {
        let limit = Rlimit { current: Some(bytes), maximum: Some(bytes) };
        setrlimit(Resource::Memlock, limit).trying("limit locked memory")?;
    }
    if let Some(score) = launch.oom_score {
        std::fs::write("/proc/self/oom_score_adj", score.to_string()).trying("set its OOM score")?;
    }
    Ok(())
}

/// Keeps the listed capabilities when the user changes, and drops all others, also for programs that it executes.
fn drop_privileges(launch: &Launch) -> Result<(), ExecError> {
    let kept = launch.capabilities.iter().fold(CapabilitySet::empty(), |set, capability| set | capability.as_set());
    let groups: Vec<Gid> = launch.groups.iter().map(|gid| Gid::from_raw(*gid)).collect();
    let (uid, gid) = (Uid::from_raw(launch.uid), Gid::from_raw(launch.gid));
    for capability in Capability::numbers().filter(|capability| !kept.contains(*capability)) {
        match capability_is_in_bounding_set(capability) {
            Ok(true) => remove_capability_from_bounding_set(capability).trying("bound capabilities")?,
            Ok(false) | Err(Errno::INVAL) => {}
            Err(error) => return Err(error).trying("read capabilities"),
        }
    }
    set_keep_capabilities(true).trying("keep capabilities")?;
    set_thread_groups(&groups).trying("set supplementary groups")?;
    set_thread_res_gid(gid, gid, gid).trying(format!("become group {}", launch.gid))?;
    set_thread_res_uid(uid, uid, uid).trying(format!("become user {}", launch.uid))?;
    let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: kept };
    set_capabilities(None, sets).trying("set capabilities")?;
    clear_ambient_capability_set().trying("clear ambient capabilities")?;
    for capability in kept.iter() {
        configure_capability_in_ambient_set(capability, true).trying("raise ambient capabilities")?;
    }
    Ok(())
}
