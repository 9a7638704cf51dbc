//! `acp-container runtime`, which stands between Podman and `runc`.
//!
//! This step moves the container into the cgroup with its limits, and adds the settings that Podman takes only on its command line,
//! where secrets must not be, or treats differently from Docker.

use std::{fs, io, os::unix::process::CommandExt as _, path::Path, process::Command};

use serde_json::{Value, json};

use crate::{gate, options::DECOYS, paths::CGROUPS, system};

/// File with fields of `process` that replace Podman's, and the options of each `tmpfs`.
pub(crate) const SETTINGS: &str = "/mnt/runtime.json";

/// Runs `runc` with these arguments.
pub(crate) fn run(arguments: &[String]) -> io::Result<!> {
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let options = arguments.iter().position(|word| ["create", "exec"].contains(word));
    if let Some(verb) = options {
        // What follows `exec` comes from users and images.
        if let ["create", "--bundle", bundle, ..] = arguments[verb..] {
            complete(&Path::new(bundle).join("config.json"))?;
        }
        // Only crun knows this option.
        if let Some(at) = arguments[..verb].iter().position(|word| *word == "--cgroup-manager") {
            arguments.drain(at..at + 2);
        }
        fs::read_dir(CGROUPS)?.try_for_each(|members| fs::write(members?.path(), "0"))?;
        if system::is_marked() {
            system::enter_cgroup()?;
        }
    } else if arguments.contains(&"start") {
        gate::pass()?;
    }
    Err(Command::new("runc").args(["--root", "/run/runc"]).args(arguments).exec())
}

fn complete(path: &Path) -> io::Result<()> {
    let mut config: Value = serde_json::from_slice(&fs::read(path)?)?;
    let own: Value = serde_json::from_slice(&fs::read(SETTINGS)?)?;
    own["process"].as_object().into_iter().flatten().for_each(|(key, value)| config["process"][key] = value.clone());
    if let Some(mounts) = config["mounts"].as_array_mut() {
        mounts.retain(|mount| {
            mount["destination"] != "/run/.containerenv" && !DECOYS.iter().any(|path| mount["source"] == *path)
        });
        if own["is_build"] == true {
            // Podman would show the steps of a build the host's `/sys`, with all its cgroups.
            mounts
                .retain(|mount| !mount["destination"].as_str().is_some_and(|path| Path::new(path).starts_with("/sys")));
            let options = ["ro", "nosuid", "nodev", "noexec"];
            mounts.push(json!({ "destination": "/sys", "type": "sysfs", "source": "sysfs", "options": options }));
        }
        for mount in mounts {
            if let Some(options) = mount["destination"].as_str().and_then(|path| own["tmpfs"].get(path)) {
                mount["options"] = options.clone();
            }
        }
    }
    config["linux"]["resources"] = json!({});
    if system::is_marked() {
        system::confine(&mut config)?;
    }
    fs::write(path, config.to_string())
}
