//! System containers, which boot a whole operating system with its own init.
//!
//! **Invariant**: their root may mount file systems, but cannot change the flags of the mounts that it was given.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::fd::AsFd as _,
    path::Path,
    process::{Command, Stdio},
};

use acp_io_supervised_process::mount_attributes::restrict;
use acp_wire_model::{
    container::{Container, Seconds},
    resource::BoundedU32,
};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags, open, openat2},
    mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};
use serde_json::{Value, json};

use crate::paths::{DIRECTORY, ROOT};

/// File that exists in the unit of a system container.
const MARK: &str = "/mnt/system";

/// List of the members of the cgroup that belongs to the guest. The limits are on its parent.
const OWN_CGROUP: &str = "/mnt/guest-cgroup";

/// Capabilities beyond Docker's. They only affect its own namespaces. Without `SYS_BOOT`, a reboot would look like a power-off.
const CAPABILITIES: [&str; 9] = [
    "DAC_READ_SEARCH",
    "IPC_LOCK",
    "IPC_OWNER",
    "NET_ADMIN",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_PTRACE",
    "SYS_RESOURCE",
];

/// Exit statuses of the first process after `reboot(2)`: SIGHUP for a restart, and SIGINT otherwise.
pub(crate) const REBOOTED: u8 = 129;
pub(crate) const POWERED_OFF: u8 = 130;

/// Runs before the init, with the container's own view of its files. Its arguments are the identity, the keys, and the init.
const FIRST_PROCESS: &str = include_str!("system/boot.sh");

/// Default health check.
const PROBE: &str = include_str!("system/probe.sh");

/// Time in which a boot is not yet a failure, in seconds. Packages may finish their setup at the first one.
const BOOT_S: u32 = 300;

/// Interval of the default check during a boot, in seconds.
const BOOT_CHECK_S: u32 = 1;

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Translates the spec of a system container into the settings of an ordinary one.
pub(crate) fn complete(container: &mut Container) {
    let (identity, own) = (container.identity.simple(), &mut container.spec.container);
    let init = own.command.as_deref().unwrap_or("/sbin/init");
    own.command = Some(format!(
        "/bin/sh -c {} boot {identity} {} {init}",
        quoted(FIRST_PROCESS),
        quoted(&own.root_keys.join("\n"))
    ));
    (own.init, own.tty) = (Some(false), true);
    own.user.get_or_insert_with(|| "0".to_owned());
    own.env.entry("container".to_owned()).or_insert_with(|| "podman".to_owned());
    let is_open =
        |name: &&str| !own.cap_drop.iter().any(|one| one == "ALL") && !own.cap_add.iter().any(|one| one == name);
    let added: Vec<String> = CAPABILITIES.into_iter().filter(is_open).map(str::to_owned).collect();
    own.cap_add.extend(added);
    let check = &mut own.health_check;
    if check.probe.is_none() {
        check.probe = Some(format!("/bin/sh -c {}", quoted(PROBE)));
        check.grace_s = check.grace_s.or(BoundedU32::new(BOOT_S));
        check.start_interval_s = check.start_interval_s.or(Seconds::new(BOOT_CHECK_S));
    }
}

/// Tells [`crate::runtime`] that this is a system container.
pub(crate) fn mark() -> io::Result<()> {
    fs::write(MARK, "")
}

pub(crate) fn is_marked() -> bool {
    Path::new(MARK).exists()
}

/// Returns the signal that shuts the init of the mounted container down: that of systemd, BusyBox, or SysVinit.
pub(crate) fn stop_signal() -> &'static str {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let init = open(ROOT, flags, Mode::empty())
        .and_then(|root| openat2(root, "/sbin/init", flags, Mode::empty(), ResolveFlags::IN_ROOT));
    let path = init
        .ok()
        .and_then(|init| fs::read_link(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&init))).ok());
    match path.as_deref().and_then(Path::file_name).and_then(|name| name.to_str()) {
        Some("busybox") => "USR2",
        Some("init") => "PWR",
        _ => "RTMIN+3",
    }
}

/// Moves this process to the cgroup of the guest.
pub(crate) fn enter_cgroup() -> io::Result<()> {
    if !Path::new(OWN_CGROUP).exists() {
        return Err(io::Error::other(
            "a system container needs cgroup v2, which this node has not mounted; use another node",
        ));
    }
    fs::write(OWN_CGROUP, "0")
}

/// Gives the container of a configuration for `runc` its tree of cgroups, and locks its mounts. This process then has a mount
/// namespace of its own.
pub(crate) fn confine(config: &mut Value) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    for (number, mount) in config["mounts"].as_array_mut().into_iter().flatten().enumerate() {
        let is_read_only = mount["options"].as_array().is_some_and(|options| options.contains(&json!("ro")));
        if mount["type"] == "cgroup" {
            (mount["type"], mount["options"]) = (json!("cgroup2"), json!(["nosuid", "noexec", "nodev"]));
        } else if let Some(source) = mount["source"].as_str().filter(|_| mount["type"] == "bind" && is_read_only) {
            let place = format!("{DIRECTORY}/read-only{number}");
            bind_read_only(source, &place)?;
            mount["source"] = json!(place);
            mount["options"] = json!(["rbind", "rprivate", "ro", "nosuid", "nodev"]);
        }
    }
    if let Some(paths) = config["linux"]["readonlyPaths"].as_array_mut() {
        // Its network's parameters are there. The kernel protects the others.
        paths.retain(|path| path != "/proc/sys");
    }
    lock_mounts()
}

fn bind_read_only(source: &str, place: &str) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    let copy = open_tree(CWD, source, flags)?;
    restrict(copy.as_fd())?;
    if Path::new(source).is_dir() { fs::create_dir_all(place) } else { fs::write(place, "") }?;
    Ok(move_mount(copy, "", CWD, place, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
}

/// The kernel locks `ro`, `nodev` and `nosuid` when it copies mounts for another user namespace. So they pass through one.
fn lock_mounts() -> io::Result<()> {
    let directory = std::env::current_dir()?;
    let mut command = Command::new("unshare");
    command.args(["--user", "--mount", "--propagation=unchanged", "sh", "-c", "echo; read -r _"]);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    holder.stdout.take().map_or(Ok(()), |mut ready| ready.read_exact(&mut [0]))?;
    let namespace = File::open(format!("/proc/{}/ns/mnt", holder.id()))?;
    holder.wait()?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    std::env::set_current_dir(directory)
}

#[cfg(test)]
mod tests {
    use acp_wire_model::container::words;

    use super::*;

    #[test]
    fn keys_reach_the_first_process_as_one_argument() {
        let own =
            json!({ "system_container": true, "root_keys": ["a AAAA it's", "b AAAA $(x)"], "cap_add": ["NET_ADMIN"] });
        let container = json!({
            "name": "web", "identity": "00000000-0000-0000-0000-000000000001", "spec": { "node": "n1", "container": own },
            "mounts": [], "is_held": false, "memory_limit": 1 << 30,
        });
        let mut container: Container = serde_json::from_value(container).expect("valid");
        complete(&mut container);
        let line = words(container.spec.container.command.as_deref().expect("set")).expect("valid");
        assert_eq!(line[2..], [FIRST_PROCESS, "boot", &format!("{:032}", 1), "a AAAA it's\nb AAAA $(x)", "/sbin/init"]);
        assert_eq!(container.spec.capabilities().iter().filter(|name| name.ends_with("_ADMIN")).count(), 2);
        assert!(container.spec.health_check().is_some());
    }
}
