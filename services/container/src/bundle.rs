//! Creates the configuration of the container for `runc`.

use std::{
    fs, io,
    os::{
        fd::OwnedFd,
        unix::fs::{PermissionsExt as _, chown},
    },
    path::Path,
    time::Duration,
};

use acp_wire_model::{
    container::{Container, FileSpec, HealthCheck, OpenQuote, stop_signal, words},
    system::{Restart, SystemSpec},
};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    console::Console,
    disks::Disks,
    error::{ContainerError, ErrorContext as _},
    image::Image,
    scratch::{self, DIRECTORY, RESOLV_CONF, ROOT},
    users::User,
};

/// Capabilities of root in a container: those that programs of images expect, and none that affects the kernel.
const CAPABILITIES: [&str; 12] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_RAW",
    "CAP_SETFCAP",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];

/// Blocked system calls. Programs of images do not need them, and they lead to rarely reviewed parts of the kernel.
const REFUSED: [&str; 27] = [
    "add_key",
    "bpf",
    "delete_module",
    "finit_module",
    "fsconfig",
    "fsmount",
    "fsopen",
    "fspick",
    "init_module",
    "io_uring_enter",
    "io_uring_register",
    "io_uring_setup",
    "kexec_file_load",
    "kexec_load",
    "keyctl",
    "mount",
    "mount_setattr",
    "move_mount",
    "open_by_handle_at",
    "open_tree",
    "perf_event_open",
    "pivot_root",
    "request_key",
    "setns",
    "umount2",
    "unshare",
    "userfaultfd",
];

/// Flag of `clone` that creates a user namespace. Root in such a namespace has all capabilities over its own network,
/// which gives access to the parts of the kernel that are attacked most.
const NEW_USERS: u32 = 0x1000_0000;

/// Error for `clone3`, whose flags cannot be inspected: the system call does not exist. Libraries then use `clone`.
const ENOSYS: u32 = 38;

/// Value of `oom_score_adj` for a program that may use more memory than is reserved for it. It is killed first when the
/// node has none left.
const KILLED_FIRST: u32 = 500;

/// A container that is ready to be started.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// Signal that asks its program to end.
    pub(crate) stop_signal: Signal,
    pub(crate) stop_time: Duration,
    pub(crate) restart: Restart,
    pub(crate) check: Option<HealthCheck>,
    /// Whether it runs only an init process.
    pub(crate) is_held: bool,
    /// User and group of its program.
    pub(crate) owner: (u32, u32),
    _image: Image,
}

impl Bundle {
    /// Mounts the files of the container, and writes its configuration.
    pub(crate) fn prepare(
        archive: &OwnedFd,
        container: &Container,
        mut disks: Disks,
        console: &Console,
    ) -> Result<Self, ContainerError> {
        let spec = &container.spec;
        let image = Image::open(archive, console)?;
        image.mount(&disks.own, console)?;
        let (settings, description) = (image.settings()?, image.description()?);
        scratch::hide_others()?;
        disks.add_volumes(&settings, spec).trying("keep the volumes of its image")?;
        let mut config = describe(description, &settings, container, &disks).trying("parse its command")?;
        if container.is_held {
            config["process"]["args"] = json!([]);
        }
        if container.is_held || spec.container.init.unwrap_or_else(|| !is_init(&config["process"]["args"][0])) {
            start_by_init(&mut config, &find_init().trying("start its program")?, container.is_held);
        }
        if let Some(user) = &spec.container.user {
            let User { uid, gid, groups } = User::find(ROOT, user).trying("run its program as that user")?;
            config["process"]["user"] = json!({ "uid": uid, "gid": gid, "additionalGids": groups });
        }
        let id = |key: &str| config["process"]["user"][key].as_u64().and_then(|id| u32::try_from(id).ok()).unwrap_or(0);
        let owner = (id("uid"), id("gid"));
        disks.fill(ROOT, owner)?;
        for (name, file) in &spec.container.files.0 {
            write_file(name.as_str(), file, owner).trying(format!("create its file {name}"))?;
        }
        let written = fs::write(format!("{DIRECTORY}/config.json"), config.to_string());
        written.trying("write its runtime configuration")?;
        let own = format!("127.0.0.1 localhost\n::1 localhost\n127.0.1.1 {}\n", host_name(container));
        let hosts =
            spec.container.hosts.0.iter().fold(own, |hosts, (name, address)| format!("{hosts}{address} {name}\n"));
        fs::write(format!("{DIRECTORY}/hosts"), hosts).trying("write its hosts file")?;
        let signal =
            spec.container.stop_signal.as_deref().or(settings["StopSignal"].as_str()).filter(|_| !container.is_held);
        Ok(Self {
            stop_signal: signal.and_then(stop_signal).and_then(Signal::from_named_raw).unwrap_or(Signal::TERM),
            stop_time: spec.stop_time(),
            restart: spec.container.restart.unwrap_or_default(),
            check: spec.health_check(),
            is_held: container.is_held,
            owner,
            _image: image,
        })
    }
}

fn host_name(container: &Container) -> String {
    container.spec.container.hostname.as_ref().map_or_else(|| container.name.host_name(), ToString::to_string)
}

/// Returns where a file of the spec is kept. This is in memory, so secrets reach no disk.
fn file_source(name: &str) -> String {
    format!("{DIRECTORY}/file-{name}")
}

fn write_file(name: &str, file: &FileSpec, program: (u32, u32)) -> io::Result<()> {
    let owner = file.owner.as_deref().map(|owner| User::find(ROOT, owner)).transpose()?;
    let ((uid, gid), path) = (owner.map_or(program, |owner| (owner.uid, owner.gid)), file_source(name));
    fs::write(&path, &file.content)?;
    chown(&path, Some(uid), Some(gid))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(file.permissions().unwrap_or_default()))
}

/// Programs that have to be process 1 and reap orphaned processes themselves.
const INITS: [&str; 9] =
    ["catatonit", "docker-init", "dumb-init", "init", "my_init", "runsvdir", "systemd", "tini", "tini-static"];

/// Path of the init process in the container.
const INIT: &str = "/dev/init";

fn is_init(program: &Value) -> bool {
    let name = program.as_str().and_then(|path| path.rsplit('/').next());
    name.is_some_and(|name| INITS.contains(&name))
}

/// Returns the path of an init program on this node. It does not need any files of the image.
fn find_init() -> io::Result<String> {
    let places = ["/usr/bin/catatonit", "/usr/libexec/podman/catatonit"];
    let found = places.into_iter().find(|place| Path::new(place).exists());
    found
        .map(str::to_owned)
        .ok_or_else(|| io::Error::other("catatonit is not installed on this node: apt install catatonit"))
}

/// Starts the program through an init process. This reaps orphaned processes, forwards signals, and can end programs
/// that ignore signals. If `is_held`, it only waits.
fn start_by_init(config: &mut Value, init: &str, is_held: bool) {
    if let Some(arguments) = config["process"]["args"].as_array_mut() {
        arguments.splice(0..0, [json!(INIT), json!(if is_held { "-P" } else { "--" })]);
    }
    if let Some(mounts) = config["mounts"].as_array_mut() {
        mounts.push(json!({
            "destination": INIT, "type": "bind", "source": init, "options": ["bind", "ro", "nosuid", "nodev"]
        }));
    }
}

/// Returns the program and its arguments. `settings` are those of the image.
fn command_line(spec: &SystemSpec, settings: &Value) -> Result<Vec<String>, OpenQuote> {
    let of_image = |key: &str| serde_json::from_value(settings[key].clone()).unwrap_or_default();
    let (mut line, usual) = match &spec.container.command {
        Some(command) => (words(command)?, Vec::new()),
        None => (of_image("Entrypoint"), of_image("Cmd")),
    };
    line.extend(spec.container.arguments.as_deref().map_or(Ok(usual), words)?);
    Ok(line)
}

/// Returns the mounts of the spec. Each comes after those that contain it.
fn mounts_of(spec: &SystemSpec, disks: &Disks) -> Vec<Value> {
    let bind = |inside: &str, source: &str, is_read_only: bool| {
        let options = ["bind", if is_read_only { "ro" } else { "rw" }, "nosuid", "nodev"];
        json!({ "destination": inside, "type": "bind", "source": source, "options": options })
    };
    let mut mounts: Vec<Value> = disks.others.iter().map(|(inside, source)| bind(inside, source, false)).collect();
    mounts.extend(disks.shares.iter().map(|(inside, source, is_read_only)| bind(inside, source, *is_read_only)));
    mounts.extend(
        spec.container
            .files
            .0
            .iter()
            .map(|(name, file)| bind(&file.absolute_path(), &file_source(name.as_str()), true)),
    );
    mounts.extend(spec.container.tmpfs.0.values().map(|tmpfs| {
        let size = tmpfs.size_bytes.map(|size| format!("size={}", size.bytes()));
        let options: Vec<String> =
            ["nosuid", "nodev", "mode=1777"].map(str::to_owned).into_iter().chain(size).collect();
        json!({ "destination": tmpfs.mount, "type": "tmpfs", "source": "tmpfs", "options": options })
    }));
    mounts.sort_by(|one, other| one["destination"].as_str().cmp(&other["destination"].as_str()));
    mounts
}

/// Combines the configuration of the image with the requested settings.
fn describe(mut said: Value, settings: &Value, container: &Container, disks: &Disks) -> io::Result<Value> {
    let (spec, process) = (&container.spec, &mut said["process"]);
    process["args"] = json!(command_line(spec, settings).map_err(io::Error::other)?);
    if let Some(env) = process["env"].as_array_mut() {
        // `umoci` adds the home directory of the image's user. Without one, `runc` finds that of the actual user.
        let is_of_image = |entry: &Value| settings["Env"].as_array().is_some_and(|all| all.contains(entry));
        env.retain(|entry| {
            let name = entry.as_str().and_then(|entry| entry.split('=').next()).unwrap_or_default();
            !spec.container.env.contains_key(name) && (name != "HOME" || is_of_image(entry))
        });
        env.insert(0, json!(format!("HOSTNAME={}", host_name(container))));
        env.extend(spec.container.env.iter().map(|(name, value)| json!(format!("{name}={value}"))));
    }
    if let Some(workdir) = &spec.container.workdir {
        process["cwd"] = json!(workdir);
    }
    if spec.container.burst_memory {
        process["oomScoreAdj"] = json!(KILLED_FIRST);
    }
    process["terminal"] = json!(true);
    process["consoleSize"] = json!({ "height": 24, "width": 80 });
    process["noNewPrivileges"] = json!(true);
    process["rlimits"] = json!([]);
    process["capabilities"] = json!({
        "bounding": CAPABILITIES, "effective": CAPABILITIES, "permitted": CAPABILITIES, "inheritable": [], "ambient": [],
    });
    said["root"] = json!({ "path": ROOT, "readonly": spec.container.read_only });
    said["hostname"] = json!(host_name(container));
    if let Some(mounts) = said["mounts"].as_array_mut() {
        // `umoci` mounts a file system in memory with the source "none" for each volume of an image. Data written there
        // would be lost at each end, so directories on the container's own disk replace these mounts.
        mounts.retain(|mount| mount["type"] != "cgroup" && mount["source"] != "none");
        // Databases and browsers share more memory between their processes than the usual 64 MiB. It counts as the container's.
        let shared = mounts.iter_mut().filter(|mount| mount["destination"] == "/dev/shm");
        for options in shared.filter_map(|mount| mount["options"].as_array_mut()) {
            options.retain(|option| option.as_str().is_none_or(|option| !option.starts_with("size=")));
        }
        mounts.extend(mounts_of(spec, disks));
        for (inside, source) in [("/etc/resolv.conf", RESOLV_CONF), ("/etc/hosts", &format!("{DIRECTORY}/hosts"))] {
            if !mounts.iter().any(|mount| mount["destination"] == inside) {
                mounts.push(file(inside, source));
            }
        }
    }
    // The container uses the network and the control groups of this process.
    said["linux"]["namespaces"] = json!(["pid", "ipc", "uts", "mount"].map(|kind| json!({ "type": kind })));
    said["linux"]["resources"] = json!({});
    said["linux"]["seccomp"] = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"],
        "syscalls": [
            { "names": REFUSED, "action": "SCMP_ACT_ERRNO" },
            {
                "names": ["clone"],
                "action": "SCMP_ACT_ERRNO",
                "args": [{ "index": 0, "value": NEW_USERS, "valueTwo": NEW_USERS, "op": "SCMP_CMP_MASKED_EQ" }],
            },
            { "names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": ENOSYS },
        ],
    });
    Ok(said)
}

fn file(inside: &str, source: &str) -> Value {
    json!({ "destination": inside, "type": "bind", "source": source, "options": ["bind", "ro", "nosuid", "nodev", "noexec"] })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said() -> Value {
        json!({
            "process": { "args": ["nginx"], "env": ["PATH=/bin"], "user": { "uid": 101, "gid": 101 } },
            "mounts": [
                { "destination": "/proc", "type": "proc" },
                { "destination": "/sys/fs/cgroup", "type": "cgroup" },
                { "destination": "/data", "type": "tmpfs", "source": "none" },
                { "destination": "/dev/shm", "type": "tmpfs", "source": "shm", "options": ["nosuid", "size=65536k"] },
            ],
            "linux": { "namespaces": [{ "type": "network" }], "resources": { "devices": [] } },
        })
    }

    fn described(mut spec: Value) -> Value {
        spec["node"] = json!("n1");
        let spec = serde_json::from_value(spec).expect("a spec");
        let container = Container { name: "Web.1".parse().expect("a name"), spec, mounts: Vec::new(), is_held: false };
        let settings = json!({ "Entrypoint": ["start"], "Cmd": ["nginx"] });
        describe(said(), &settings, &container, &Disks::default()).expect("understood")
    }

    #[test]
    fn the_spec_overrides_the_image() {
        for (spec, line) in [
            (json!({}), json!(["start", "nginx"])),
            (json!({ "container": { "arguments": "-t" } }), json!(["start", "-t"])),
            (json!({ "container": { "arguments": "" } }), json!(["start"])),
            (json!({ "container": { "command": "sh -c 'a b'" } }), json!(["sh", "-c", "a b"])),
            (json!({ "container": { "command": "sh", "arguments": "a" } }), json!(["sh", "a"])),
        ] {
            assert_eq!(described(spec)["process"]["args"], line);
        }
        let mut config = described(json!({ "container": { "env": { "PATH": "/x", "_A": "b=c" } } }));
        assert_eq!(config["process"]["env"], json!(["HOSTNAME=web-1", "PATH=/x", "_A=b=c"]));
        start_by_init(&mut config, "/usr/bin/catatonit", false);
        assert_eq!(config["process"]["args"], json!(["/dev/init", "--", "start", "nginx"]));
        assert!(!is_init(&json!("sh")) && is_init(&json!("/init")) && is_init(&json!("/sbin/tini")));
    }

    #[test]
    fn container_shares_its_monitors_network_and_mounts_no_host_paths() {
        let config = described(json!({}));
        let mounts = config["mounts"].as_array().expect("mounts");
        assert!(mounts.iter().all(|mount| mount["type"] != "cgroup"), "{mounts:?}");
        let shared = mounts.iter().find(|mount| mount["source"] == "shm").expect("shared memory");
        assert_eq!(shared["options"], json!(["nosuid"]), "it may be as much as the container has");
        let sources = mounts.iter().filter_map(|mount| mount["source"].as_str()).filter(|source| *source != "shm");
        let sources: Vec<&str> = sources.collect();
        assert!(sources.iter().all(|source| source.starts_with(DIRECTORY)), "{sources:?}");
        assert!(!config["linux"]["namespaces"].to_string().contains("network"));
        assert_eq!(config["process"]["noNewPrivileges"], true);
    }
}
