//! Calls of Podman, which runs as root of this unit's namespaces. It has no daemon, and reads no settings of the host.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::Pid,
};
use serde_json::json;

use crate::{children, inherited::rewound, paths::IMAGES};

/// Time limit for everything except unpacking. A start that is killed begins anew, so on an overloaded node a short limit would let no
/// container start at all.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(300);

/// Maximum size of the output of a call.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// Exit status of `timeout` if it has killed the program.
const KILLED: u8 = 137;

/// Script by which Podman reaches [`crate::runtime`].
const RUNTIME: &str = "/mnt/runtime";

/// Writes the settings. `store` is the one that Podman writes to. Any other than the node's gets that for reading.
pub(crate) fn configure(store: &str, capabilities: &[&str]) -> io::Result<()> {
    let others: Vec<&str> = [IMAGES].into_iter().filter(|images| *images != store).collect();
    let storage = format!(
        "[storage]\ndriver = 'overlay'\ngraphroot = '{store}'\nrunroot = '/run/storage'\n\
         [storage.options]\nadditionalimagestores = {}\n[storage.options.overlay]\nskip_mount_home = 'true'\n",
        json!(others)
    );
    // With `--cap-add`, Podman would also give them to other users than root.
    let engine = format!(
        "[containers]\ndefault_sysctls = []\ndefault_ulimits = []\nkeyring = false\napparmor_profile = 'unconfined'\n\
         default_capabilities = {}\n[network]\nnetwork_config_dir = '/run/networks'\n\
         [engine]\ncgroup_manager = 'cgroupfs'\nevents_logger = 'none'\nlock_type = 'file'\nstatic_dir = '/run/database'\n\
         tmp_dir = '/run/libpod'\nvolume_path = '/run/volumes'\nhooks_dir = []\nruntime = 'runc'\n\
         runtime_supports_nocgroup = ['runc']\n[engine.runtimes]\nrunc = ['{RUNTIME}']\n",
        json!(capabilities)
    );
    let policy = json!({ "default": [{ "type": "insecureAcceptAnything" }] }).to_string();
    fs::create_dir_all("/etc/containers")?;
    for (path, text) in [
        ("/etc/containers/storage.conf", storage.as_str()),
        ("/etc/containers/containers.conf", &engine),
        ("/etc/containers/policy.json", &policy),
        // Otherwise Podman would mount the secrets of a subscription.
        ("/etc/containers/mounts.conf", ""),
        ("/etc/passwd", "root:x:0:0::/run:/bin/sh\n"),
        ("/etc/group", "root:x:0:\n"),
        (RUNTIME, "#!/bin/sh\nexec /acp-container runtime \"$@\"\n"),
    ] {
        fs::write(path, text)?;
    }
    fs::set_permissions(RUNTIME, fs::Permissions::from_mode(0o755))
}

fn set_environment(command: &mut Command) {
    command.env("HOME", "/run").env("CONTAINERS_CONF", "/etc/containers/containers.conf").stdin(Stdio::null());
    command.env("CONTAINERS_STORAGE_CONF", "/etc/containers/storage.conf").env("PODMAN_IGNORE_CGROUPSV1_WARNING", "1");
}

/// Returns a call of Podman without a time limit.
pub(crate) fn command() -> Command {
    let mut command = Command::new("podman");
    set_environment(&mut command);
    command
}

/// Runs Podman, and returns its output.
pub(crate) fn run<S: AsRef<str>>(arguments: &[S], limit: Duration) -> io::Result<String> {
    // A pipe would stay open in the processes that Podman leaves behind.
    let (output, errors) = (memfd_create("output", MemfdFlags::CLOEXEC)?, memfd_create("errors", MemfdFlags::CLOEXEC)?);
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", &limit.as_secs().to_string(), "podman"]).args(arguments.iter().map(AsRef::as_ref));
    set_environment(&mut command);
    command.stdout(File::from(output.try_clone()?)).stderr(File::from(errors.try_clone()?));
    match children::wait(Pid::from_child(&children::spawn(&mut command)?)) {
        0 => read(&output),
        KILLED => Err(io::Error::other(format!("Podman was killed, or has not finished within {} s", limit.as_secs()))),
        _ if !Path::new("/usr/bin/podman").exists() => {
            Err(io::Error::other("Podman is not installed on this node: apt install podman"))
        }
        _ => Err(io::Error::other(message(&read(&errors)?))),
    }
}

fn read(file: &OwnedFd) -> io::Result<String> {
    let mut bytes = Vec::new();
    rewound(file)?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

/// Returns the cause in Podman's last error.
fn message(errors: &str) -> String {
    let last = errors.rsplit_once("Error: ").map_or(errors, |(_earlier, last)| last);
    if last.contains("insufficient UIDs or GIDs") {
        return "a file in it has an owner above 1,048,575; build it with smaller IDs".to_owned();
    }
    let cause = last.rsplit_once("unable to start container process: ").map_or(last, |(_context, cause)| cause);
    cause.split(": OCI ").next().unwrap_or_default().replace(char::is_control, " ")
}
