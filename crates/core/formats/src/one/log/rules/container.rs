//! Rules of format 1 for containers, and for the fields that only one type of system has.

use std::{collections::BTreeSet, net::IpAddr};

use acp_wire_model::container::words;
use serde_json::Value;

use super::{MIB, are_lines, is_line};
use crate::one::log::json::{ensure, has, parts, text};

/// Fields that only containers have, and those that only virtual machines have. A dot leads to a field of each part.
const OF_CONTAINERS: &str = "command arguments env user workdir hostname hosts sysctls files tmpfs read_only check \
    check_failures check_every_s check_timeout_s check_grace_s stop_signal stop_s burst_memory burst_cpus layered_disks hold \
    previous_image restart init disks.mount shares.mount";
const OF_MACHINES: &str = "firmware os secure_boot tpm devices hotplug hugepages numa_nodes nic_queues cpu_model cpu_features \
    time_zone clock watchdog boot_from_cd disks.reserve disks.bus nics.model";

const STOP_SIGNALS: [(&str, i32); 8] =
    [("HUP", 1), ("INT", 2), ("QUIT", 3), ("KILL", 9), ("USR1", 10), ("USR2", 12), ("TERM", 15), ("WINCH", 28)];

pub(super) fn check(spec: &Value) -> Option<()> {
    let is_given = |path: &str| match path.split_once('.') {
        Some((map, field)) => parts(&spec[map]).any(|(_name, part)| has(&part[field])),
        None => has(&spec[path]),
    };
    if spec["type"] != "container" {
        return ensure(!OF_CONTAINERS.split(' ').any(is_given));
    }
    ensure(!OF_MACHINES.split(' ').any(is_given))?;
    for (_name, disk) in parts(&spec["disks"]).filter(|(name, _disk)| *name != "root") {
        ensure(!has(&disk["image"]) && disk["size_bytes"].as_u64().is_none_or(|size| size >= 16 * MIB))?;
    }
    check_program(spec)?;
    check_mounts(spec)
}

fn check_program(spec: &Value) -> Option<()> {
    let is_text = |text: &str| text != "***" && !text.contains('\0') && text.len() <= 64 << 10;
    for field in ["command", "arguments", "check"] {
        if let Some(line) = spec[field].as_str() {
            let words = words(line).ok()?;
            ensure(is_text(line) && (field == "arguments" || !words.is_empty()))?;
        }
    }
    ensure(is_probe(text(&spec["check"])) && spec["stop_signal"].as_str().is_none_or(is_stop_signal))?;
    ensure(are_lines(spec, &["user", "workdir"]) && spec["workdir"].as_str().is_none_or(|path| path.starts_with('/')))?;
    for (name, value) in parts(&spec["env"]) {
        ensure(is_line(name) && !name.is_empty() && !name.contains('=') && is_text(text(value)))?;
    }
    ensure(parts(&spec["hosts"]).all(|(_name, address)| text(address).parse::<IpAddr>().is_ok()))?;
    ensure(parts(&spec["sysctls"]).all(|(name, value)| name.starts_with("net.") && is_line(text(value))))?;
    ensure(parts(&spec["files"]).all(|(_name, file)| {
        let mode = u32::from_str_radix(file["mode"].as_str().unwrap_or("644"), 8);
        is_text(text(&file["content"])) && are_lines(file, &["owner"]) && mode.is_ok_and(|mode| mode <= 0o777)
    }))
}

/// Whether a health check is valid, if it is no command.
fn is_probe(check: &str) -> bool {
    let is_port = |digits: &str| digits.parse::<u16>().is_ok_and(|port| port > 0);
    match check.split_once(':') {
        Some(("http", rest)) => {
            let (port, path) = rest.split_once('/').unwrap_or((rest, ""));
            is_port(port) && path.chars().all(|character| character.is_ascii_graphic())
        }
        Some(("tcp", port)) => is_port(port),
        _ => true,
    }
}

fn is_stop_signal(signal: &str) -> bool {
    let signal = signal.strip_prefix("SIG").unwrap_or(signal);
    STOP_SIGNALS.iter().any(|(name, number)| *name == signal || signal.parse() == Ok(*number))
}

/// Checks that each disk except the image, each share, each tmpfs and each file has a path of its own.
fn check_mounts(spec: &Value) -> Option<()> {
    let mut taken = BTreeSet::new();
    for (map, field) in [("disks", "mount"), ("shares", "mount"), ("tmpfs", "mount"), ("files", "path")] {
        for (_name, part) in parts(&spec[map]).filter(|(name, _part)| (map, *name) != ("disks", "root")) {
            let given = part[field].as_str()?;
            let directory = if map == "files" && !given.starts_with('/') { "/run/secrets/" } else { "" };
            let path = format!("{directory}{given}");
            ensure(((map, given) == ("disks", "/") || is_mount_point(&path)) && taken.insert(path))?;
        }
    }
    Some(())
}

fn is_mount_point(path: &str) -> bool {
    let Some(relative) = path.strip_prefix('/') else { return false };
    super::is_short_line(path, 255)
        && relative.split('/').all(|part| !matches!(part, "" | "." | ".."))
        && !matches!(relative.split('/').next(), Some("proc" | "sys" | "dev"))
}
