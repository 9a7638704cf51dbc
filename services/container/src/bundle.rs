//! Creates the configuration of the container for `runc`.

use std::{fs, io, os::fd::OwnedFd, path::Path};

use acp_wire_model::container::{Container, words};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    console::Console,
    disks::Disks,
    error::{ContainerError, ErrorContext as _},
    image::Image,
    scratch::{DIRECTORY, RESOLV_CONF, ROOT},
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
const REFUSED: [&str; 24] = [
    "add_key",
    "bpf",
    "delete_module",
    "finit_module",
    "fsconfig",
    "fsmount",
    "fsopen",
    "init_module",
    "io_uring_enter",
    "io_uring_register",
    "io_uring_setup",
    "kexec_file_load",
    "kexec_load",
    "keyctl",
    "mount",
    "move_mount",
    "open_by_handle_at",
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

/// A container that is ready to be started.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// Signal that asks its program to end.
    pub(crate) stop_signal: Signal,
    _image: Image,
}

impl Bundle {
    /// Mounts the files of the container, and writes its configuration.
    pub(crate) fn prepare(
        instance: &str,
        archive: &OwnedFd,
        container: &Container,
        disks: &Disks,
        console: &Console,
    ) -> Result<Self, ContainerError> {
        let image = Image::open(archive, console)?;
        image.mount(disks.own.as_deref().unwrap_or(instance))?;
        let said = image.description()?;
        let stop_signal = stop_signal(&said["annotations"]["org.opencontainers.image.stopSignal"]);
        let mut config = describe(said, container, disks).trying("parse its command")?;
        if container.init.unwrap_or_else(|| !is_init(&config["process"]["args"][0])) {
            start_by_init(&mut config, &find_init().trying("start its program")?);
        }
        let id = |key: &str| config["process"]["user"][key].as_u64().and_then(|id| u32::try_from(id).ok()).unwrap_or(0);
        disks.fill(ROOT, (id("uid"), id("gid")))?;
        let written = fs::write(format!("{DIRECTORY}/config.json"), config.to_string());
        written.trying("write its runtime configuration")?;
        let hosts = format!("127.0.0.1 localhost\n127.0.1.1 {}\n", container.name.host_name());
        fs::write(format!("{DIRECTORY}/hosts"), hosts).trying("write its hosts file")?;
        Ok(Self { stop_signal, _image: image })
    }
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
/// that ignore signals.
fn start_by_init(config: &mut Value, init: &str) {
    if let Some(arguments) = config["process"]["args"].as_array_mut() {
        arguments.splice(0..0, [json!(INIT), json!("--")]);
    }
    if let Some(mounts) = config["mounts"].as_array_mut() {
        mounts.push(json!({
            "destination": INIT, "type": "bind", "source": init, "options": ["bind", "ro", "nosuid", "nodev"]
        }));
    }
}

/// Combines the configuration of the image with the requested settings.
fn describe(mut said: Value, container: &Container, disks: &Disks) -> io::Result<Value> {
    if let Some(command) = &container.command {
        said["process"]["args"] = json!(words(command).map_err(io::Error::other)?);
    }
    let process = &mut said["process"];
    if let Some(env) = process["env"].as_array_mut() {
        env.extend(container.env.0.iter().map(|(name, value)| json!(format!("{name}={value}"))));
    }
    process["terminal"] = json!(true);
    process["consoleSize"] = json!({ "height": 24, "width": 80 });
    process["noNewPrivileges"] = json!(true);
    process["rlimits"] = json!([]);
    process["capabilities"] = json!({
        "bounding": CAPABILITIES, "effective": CAPABILITIES, "permitted": CAPABILITIES, "inheritable": [], "ambient": [],
    });
    said["root"] = json!({ "path": ROOT });
    said["hostname"] = json!(container.name.host_name());
    if let Some(mounts) = said["mounts"].as_array_mut() {
        // `umoci` mounts a file system in memory with the source "none" for each volume of an image. Data written there
        // would be lost at each end, so these mounts are removed.
        mounts.retain(|mount| mount["type"] != "cgroup" && mount["source"] != "none");
        // Databases and browsers share more memory between their processes than the usual 64 MiB. It counts as the container's.
        let shared = mounts.iter_mut().filter(|mount| mount["destination"] == "/dev/shm");
        for options in shared.filter_map(|mount| mount["options"].as_array_mut()) {
            options.retain(|option| option.as_str().is_none_or(|option| !option.starts_with("size=")));
        }
        mounts.push(file("/etc/resolv.conf", RESOLV_CONF));
        mounts.push(file("/etc/hosts", &format!("{DIRECTORY}/hosts")));
        mounts.extend(disks.others.iter().map(|(inside, source)| {
            json!({ "destination": inside, "type": "bind", "source": source, "options": ["bind", "rw", "nosuid", "nodev"] })
        }));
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

/// Parses the stop signal of an image, for example `SIGQUIT` or `3`. Most images have none.
fn stop_signal(said: &Value) -> Signal {
    let said = said.as_str().unwrap_or_default();
    match said.strip_prefix("SIG").unwrap_or(said) {
        "HUP" | "1" => Signal::HUP,
        "INT" | "2" => Signal::INT,
        "QUIT" | "3" => Signal::QUIT,
        "KILL" | "9" => Signal::KILL,
        "USR1" | "10" => Signal::USR1,
        "USR2" | "12" => Signal::USR2,
        "WINCH" | "28" => Signal::WINCH,
        _ => Signal::TERM,
    }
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

    #[test]
    fn what_was_asked_for_goes_before_what_the_image_says() {
        let name = |text: &str| text.parse().expect("a name");
        let container = Container {
            name: name("Web.1"),
            command: Some("sh -c 'a b'".to_owned()),
            env: [(name("MODE"), "x=y".to_owned())].into_iter().collect(),
            restart: acp_wire_model::system::Restart::Failure,
            init: None,
            mounts: Vec::new(),
        };
        let mut config = describe(said(), &container, &Disks::default()).expect("understood");
        assert_eq!(config["process"]["args"], json!(["sh", "-c", "a b"]));
        assert_eq!(config["process"]["env"], json!(["PATH=/bin", "MODE=x=y"]));
        assert_eq!((&config["process"]["user"]["uid"], &config["hostname"]), (&json!(101), &json!("web-1")));
        start_by_init(&mut config, "/usr/bin/catatonit");
        assert_eq!(config["process"]["args"], json!(["/dev/init", "--", "sh", "-c", "a b"]));
        assert!(!is_init(&json!("sh")) && is_init(&json!("/init")) && is_init(&json!("/sbin/tini")));
        let bare = Container { command: None, ..container };
        assert_eq!(
            describe(said(), &bare, &Disks::default()).expect("understood")["process"]["args"],
            json!(["nginx"])
        );
    }

    #[test]
    fn it_shares_the_network_of_its_monitor_and_nothing_of_the_host() {
        let container = Container {
            name: "a".parse().expect("a name"),
            command: None,
            env: acp_wire_model::resource::Named::default(),
            restart: acp_wire_model::system::Restart::Failure,
            init: None,
            mounts: Vec::new(),
        };
        let config = describe(said(), &container, &Disks::default()).expect("understood");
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

    #[test]
    fn an_image_says_how_it_wants_to_end() {
        assert_eq!(stop_signal(&json!("SIGQUIT")), Signal::QUIT);
        assert_eq!(stop_signal(&json!("3")), Signal::QUIT);
        assert_eq!(stop_signal(&json!("")), Signal::TERM);
        assert_eq!(stop_signal(&Value::Null), Signal::TERM);
    }
}
