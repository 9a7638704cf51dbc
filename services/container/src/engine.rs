//! Creates the container with Podman, and starts its program.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{OpenOptionsExt as _, PermissionsExt as _, chown, symlink},
    },
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use acp_wire_model::{
    container::{Container, FileSpec, HealthCheck, ULIMITS, stop_signal, ulimit},
    system::{Restart, SystemSpec},
};
use rustix::{
    fs::{CWD, FileType, Mode, OFlags, fcntl_setfl, mknodat},
    mount::mount_bind,
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with},
    process::{Pid, Resource, Signal, getrlimit},
};
use serde_json::{Value, json};

use crate::{
    children::{self, OrphanGuard},
    console::Console,
    disks::Disks,
    error::{ContainerError, ErrorContext as _, or_not},
    layer, links,
    options::{self, CONMON_PID, FIRST_PID, INIT, NAME, OUTPUT, SECCOMP},
    paths::{DIRECTORY, ENGINE, HOSTNAME, HOSTS, OWN, ROOT},
    podman::{self, CALL_MAX},
    processes::ProcessHandle,
    runc, runtime, seccomp,
    store::Image,
    users::User,
};

/// Link to the directory in which Podman keeps the files of `runc` and `conmon`. Its name is the ID of the container.
const STATE: &str = "/mnt/state";

/// The resources of [`ULIMITS`].
const RESOURCES: [Resource; ULIMITS.len()] = {
    use Resource::{
        Core, Cpu, Data, Fsize, Locks, Memlock, Msgqueue, Nice, Nofile, Nproc, Rss, Rtprio, Rttime, Sigpending, Stack,
    };
    [Core, Cpu, Data, Fsize, Locks, Memlock, Msgqueue, Nice, Nofile, Nproc, Rss, Rtprio, Rttime, Sigpending, Stack]
};

/// A container that is ready to be started.
#[derive(Debug)]
pub(crate) struct PreparedContainer {
    /// Signal that asks its program to end, by name or number.
    stop_signal: String,
    pub(crate) stop_time: Duration,
    pub(crate) restart: Restart,
    pub(crate) restarts_max: Option<u32>,
    pub(crate) check: Option<HealthCheck>,
    /// Whether it runs only an init process.
    pub(crate) is_held: bool,
    /// User and group of its program.
    pub(crate) owner: (u32, u32),
    has_terminal: bool,
    /// First word of its command, for errors.
    pub(crate) program: String,
}

/// A program that runs.
#[derive(Debug)]
pub(crate) struct StartedProgram {
    /// Its first process.
    pub(crate) first: Pid,
    /// Its parent, which ends with the same status.
    pub(crate) conmon: Pid,
}

impl PreparedContainer {
    /// Creates the container, and mounts its files.
    pub(crate) fn new(
        image: &Image,
        container: &Container,
        mut disks: Disks,
        console: &Console,
    ) -> Result<Self, ContainerError> {
        let (spec, settings) = (&container.spec, &image.settings);
        let (own, id) =
            (Path::new(&disks.own), [&image.id, spec.container.revision.as_deref().unwrap_or_default()].concat());
        layer::adopt(Path::new(OWN), own, id.as_bytes(), |text| console.say(text))
            .trying("take over its files of format 1")?;
        layer::move_to_disk(Path::new(OWN), own, children::check).trying("move its files to its new disk at /")?;
        let layer = layer::select(own, id.as_bytes(), SystemTime::now(), |text| console.say(text));
        let layer = layer.trying("create the directory for its changes")?;
        disks.add_volumes(settings, spec).trying("keep the volumes of its image")?;
        let line = options::command_line(container, settings).map_err(io::Error::other).trying("parse its command")?;
        if line.is_empty() {
            return Err(io::Error::other("its image has no command; give one with --command"))
                .trying("start its program");
        }
        // A new disk has no directory yet. It is filled from the container's files, and then mounted on its stand-in.
        let stand_in = |number: usize| format!("{DIRECTORY}/volume{number}");
        let volumes =
            disks.others.iter().enumerate().map(|(number, (place, _files))| (place.clone(), stand_in(number), false));
        let mut binds: Vec<_> = volumes.chain(disks.shares.clone()).collect();
        (0..disks.others.len())
            .try_for_each(|number| fs::create_dir(stand_in(number)))
            .trying("create its mount points")?;
        if line.first().is_some_and(|program| program == INIT) {
            binds.push((INIT.to_owned(), find_init().trying("start its program")?, true));
        }
        binds.extend(options::devices(spec));
        write_settings(container, |text| console.say(text)).trying("write its settings")?;
        create(options::create(container, &binds), image, &layer).trying("create the container")?;

        let user = spec.container.user.as_deref().or(settings["User"].as_str()).filter(|user| !user.is_empty());
        let user = User::with_groups(ROOT, user.unwrap_or("0"), &spec.container.group_add);
        let User { uid, gid, groups } = user.trying("run its program as that user")?;
        let (owner, mut process) = ((uid, gid), options::process(container, settings, &line));
        process["user"] = json!({ "uid": uid, "gid": gid, "additionalGids": groups, "umask": 0o022 });
        process["rlimits"] = json!(resource_limits(spec, console));
        let completion = json!({ "process": process, "tmpfs": options::tmpfs_options(spec) });
        fs::write(runtime::SETTINGS, completion.to_string()).trying("write its settings")?;
        disks.fill(ROOT, &layer.join("written"), owner)?;
        for (number, (place, files)) in disks.others.iter().enumerate() {
            mount_bind(files, stand_in(number)).trying(format!("mount its disk {place}"))?;
        }
        for (name, file) in &spec.container.files.0 {
            own_file(name.as_str(), file, owner).trying(format!("create its file {name}"))?;
        }
        let signal =
            spec.container.stop_signal.as_deref().or(spec.container.system_container.then(crate::system::stop_signal));
        let signal = signal.or(settings["StopSignal"].as_str()).filter(|_| !container.is_held);
        Ok(Self {
            stop_signal: signal.unwrap_or("TERM").to_owned(),
            stop_time: spec.stop_time(),
            restart: spec.container.restart.unwrap_or_default(),
            restarts_max: spec.container.restarts_max,
            check: options::health_check(spec, settings),
            is_held: container.is_held,
            owner,
            has_terminal: spec.container.tty,
            program: line.iter().find(|word| ![INIT, "--"].contains(&word.as_str())).cloned().unwrap_or_default(),
        })
    }

    /// Sends the stop signal.
    pub(crate) fn ask_to_end(&self, first: &ProcessHandle) {
        if let Some(signal) = stop_signal(&self.stop_signal).and_then(Signal::from_named_raw) {
            return first.signal(signal);
        }
        // The C library's first real-time signal is 34.
        let real_time = self
            .stop_signal
            .trim_start_matches("SIG")
            .strip_prefix("RTMIN")
            .and_then(|rest| format!("0{}", rest.trim_start_matches('+')).parse::<u8>().ok());
        let mut kill = runc::command();
        kill.args([
            "kill",
            "--",
            &id(),
            &real_time.map_or_else(|| self.stop_signal.clone(), |number| (34 + u32::from(number)).to_string()),
        ]);
        children::check(kill).unwrap_or_else(|_unknown| first.signal(Signal::TERM));
    }

    /// Starts the program. With a terminal, the input of the console goes there.
    pub(crate) fn start(&self, console: &Console) -> io::Result<StartedProgram> {
        // Podman ends, and leaves `conmon` to this process.
        let leaving = OrphanGuard::begin();
        or_not(fs::remove_file(CONMON_PID));
        // The program may have replaced them by pipes.
        User::find(ROOT, "0")?;
        podman::run(&["start", NAME], CALL_MAX)?;
        if !Path::new(CONMON_PID).exists() {
            // Podman believes that the program still runs. The hypervisor starts a new unit.
            console.say("conmon was killed; starting the container anew");
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let started = StartedProgram { first: read_pid(FIRST_PID)?, conmon: read_pid(CONMON_PID)? };
        leaving.name(started.conmon);
        if self.has_terminal && crate::disks::writes_to_host() {
            console.say(
                "its console takes no input, because it writes to a path of its node; an admin can use: acpctl shell NAME",
            );
        } else if self.has_terminal {
            // The program may have ended already.
            or_not(attach().map(|input| console.attach(input)));
        }
        Ok(started)
    }
}

pub(crate) fn read_pid(path: &str) -> io::Result<Pid> {
    let pid = fs::read_to_string(path)?.trim().parse().ok().and_then(Pid::from_raw);
    pid.ok_or_else(|| io::Error::other("Podman has named no process"))
}

/// Opens both ends of the pipe for the program's output. The reader sees its end when the second one is dropped.
pub(crate) fn open_output() -> io::Result<(File, File)> {
    let reader = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(OUTPUT)?;
    fcntl_setfl(&reader, OFlags::empty())?;
    Ok((reader, File::options().write(true).open(OUTPUT)?))
}

/// Returns the ID under which `runc` knows the container.
pub(crate) fn id() -> String {
    let directory = fs::read_link(STATE).unwrap_or_default();
    directory.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the description of the container's program for `runc`.
pub(crate) fn process() -> io::Result<Value> {
    Ok(serde_json::from_slice::<Value>(&fs::read(format!("{STATE}/userdata/config.json"))?)?["process"].take())
}

/// Connects to the terminal in `conmon`.
fn attach() -> io::Result<File> {
    // The whole path is too long for a socket.
    let directory = File::open(format!("{STATE}/userdata"))?;
    let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    connect(&socket, &SocketAddrUnix::new(format!("/proc/self/fd/{}/attach", directory.as_raw_fd()))?)?;
    Ok(socket.into())
}

/// Creates the container, with the upper layer on its disk, and mounts it at [`ROOT`].
fn create(mut arguments: Vec<String>, image: &Image, layer: &Path) -> io::Result<()> {
    arguments.push(image.id.clone());
    let id = podman::run(&arguments, CALL_MAX)?;
    symlink(format!("{ENGINE}/overlay-containers/{id}"), STATE)?;
    let layers = fs::read_dir(format!("{ENGINE}/overlay"))?.flatten().map(|entry| entry.path());
    let own: Vec<PathBuf> = layers.filter(|directory| directory.join("diff").exists()).collect();
    let [own] = own.as_slice() else { return Err(io::Error::other("Podman has not created exactly one layer")) };
    for (podmans, ours) in [("diff", "written"), ("work", "work")] {
        fs::remove_dir_all(own.join(podmans))?;
        symlink(layer.join(ours), own.join(podmans))?;
    }
    // Programs look for this file. The disk may be full.
    or_not(File::create_new(layer.join("written/.dockerenv")));
    symlink(podman::run(&["mount", NAME], CALL_MAX)?, ROOT)
}

/// Writes the files that Podman, `runc` and the container read.
pub(crate) fn write_settings(container: &Container, say: impl Fn(&str)) -> io::Result<()> {
    let (spec, host_name) = (&container.spec, options::host_name(container));
    podman::configure(ENGINE, &spec.capabilities())?;
    let profile = fs::read(seccomp::PROFILE)
        .map_err(|error| io::Error::other(format!("{}: {error}; apt install podman", seccomp::PROFILE)));
    let mut profile: Value = serde_json::from_slice(&profile?)?;
    seccomp::tighten(&mut profile, spec.container.system_container);
    fs::write(SECCOMP, profile.to_string())?;
    mknodat(CWD, OUTPUT, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    let hosts = crate::names::hosts_file(&spec.container, &host_name, &links::addresses(), &links::known().hosts, say);
    let files =
        spec.container.files.0.iter().map(|(name, file)| (options::file_source(name.as_str()), file.content.clone()));
    let own = [(HOSTS.to_owned(), hosts), (HOSTNAME.to_owned(), host_name + "\n")];
    files.chain(own).try_for_each(|(path, text)| fs::write(path, text))
}

/// Returns the limits of the spec for `runc`. Only root of the host could raise a hard limit.
fn resource_limits(spec: &SystemSpec, console: &Console) -> Vec<Value> {
    let limit = |(name, resource): (&str, Resource)| {
        let most = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let given = spec
            .container
            .ulimits
            .0
            .iter()
            .find(|(key, _value)| key.as_str() == name)
            .and_then(|(_key, value)| ulimit(value));
        let (soft, hard) = given.or_else(|| (name == "nofile").then_some((most, most)))?;
        if hard > most {
            console.say(&format!("its limit {name} is {most}, the highest that this node allows"));
        }
        Some(
            json!({ "type": format!("RLIMIT_{}", name.to_uppercase()), "soft": soft.min(most), "hard": hard.min(most) }),
        )
    };
    ULIMITS.into_iter().zip(RESOURCES).filter_map(limit).collect()
}

/// Gives a file of the spec its owner and its permissions.
fn own_file(name: &str, file: &FileSpec, program: (u32, u32)) -> io::Result<()> {
    let owner = file.owner.as_deref().map(|owner| User::find(ROOT, owner)).transpose()?;
    let ((uid, gid), path) = (owner.map_or(program, |owner| (owner.uid, owner.gid)), options::file_source(name));
    chown(&path, Some(uid), Some(gid))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(file.permissions().unwrap_or_default()))
}

/// Returns the path of an init program on this node. It does not need any files of the image.
fn find_init() -> io::Result<String> {
    let found =
        ["/usr/bin/catatonit", "/usr/libexec/podman/catatonit"].into_iter().find(|place| Path::new(place).exists());
    found
        .map(str::to_owned)
        .ok_or_else(|| io::Error::other("catatonit is not installed on this node: apt install catatonit"))
}
