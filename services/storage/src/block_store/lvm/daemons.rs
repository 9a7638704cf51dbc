//! Configures and starts `wdmd`, `sanlock` and `lvmlockd`, which systemd runs.
//!
//! **Invariant**: no lockspace is joined unless sanlock uses the watchdog. Without it, a host that has lost its locks could still write.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use crate::block_store::{failure, require, run};

/// Debian's options of sanlock, and the line with which it turns the watchdog off.
const SANLOCK_DEFAULTS: &str = "/etc/default/sanlock";
const WITHOUT_WATCHDOG: &str = "sanlock_opts=\"-w 0\"";

/// Script that disables the devices of a group whose locks are about to expire, and the setting that names it.
const KILL_COMMAND: &str = "/etc/lvm/acp-disable-devices";
const KILL_SETTING: &str = "global/lvmlockctl_kill_command";

/// Returns an error if this host cannot use a shared volume group. Changes nothing.
pub(super) fn check_host() -> io::Result<()> {
    require(&[("lvmlockd", "lvm2-lockd"), ("sanlock", "sanlock")])?;
    if Path::new("/dev/watchdog").exists() {
        return Ok(());
    }
    failure(
        "this node has no watchdog, which must reset it if it hangs with locks on the LUN: turn the watchdog on in its \
         firmware, or run: modprobe softdog && echo softdog >/etc/modules-load.d/softdog.conf",
    )
}

/// Starts the daemons, unless they run.
pub(super) fn start() -> io::Result<()> {
    let defaults = fs::read_to_string(SANLOCK_DEFAULTS).unwrap_or_default();
    if defaults.contains(WITHOUT_WATCHDOG) {
        fs::write(SANLOCK_DEFAULTS, defaults.replace(WITHOUT_WATCHDOG, "sanlock_opts=\"-w 1\""))?;
    }
    set_kill_command()?;
    run("modprobe", &["dm_mod"])?;
    // The daemons ignore systemd while they have locks. After an upgrade of their packages they work, but their units cannot start.
    if !uses_watchdog().unwrap_or(false) || run("lvmlockctl", &["--info"]).is_err() {
        run("systemctl", &["start", "wdmd", "sanlock", "lvmlockd"])?;
    }
    if !uses_watchdog()? && run("sanlock", &["client", "gets"])?.trim().is_empty() {
        run("systemctl", &["restart", "sanlock", "lvmlockd"])?;
    }
    if uses_watchdog()? {
        return Ok(());
    }
    failure(format!(
        "sanlock runs without the watchdog: remove that option from {SANLOCK_DEFAULTS}, and reboot this node"
    ))
}

/// Returns whether sanlock has joined the lockspace of a group, or `None` if it is neither joining nor leaving it.
pub(super) fn lockspace(group: &str) -> io::Result<Option<bool>> {
    let (spaces, start) = (run("sanlock", &["client", "gets"])?, format!("s lvm_{group}:"));
    Ok(spaces.lines().find(|line| line.starts_with(&start)).map(|line| line.split_whitespace().count() == 2))
}

fn uses_watchdog() -> io::Result<bool> {
    Ok(run("sanlock", &["client", "status", "-D"])?.split_whitespace().any(|word| word == "use_watchdog=1"))
}

/// Installs the script. A command of the operator stays.
fn set_kill_command() -> io::Result<()> {
    let script = include_str!("disable-devices.sh");
    if !fs::read_to_string(KILL_COMMAND).is_ok_and(|present| present == script) {
        fs::write(KILL_COMMAND, script)?;
    }
    fs::set_permissions(KILL_COMMAND, fs::Permissions::from_mode(0o755))?;
    if !run("lvm", &["config", "--typeconfig=full", KILL_SETTING])?.trim().ends_with("=\"\"") {
        return Ok(());
    }
    let mut file = fs::File::options().append(true).create(true).open("/etc/lvm/lvmlocal.conf")?;
    file.write_all(format!("\n# Added by ACP.\n{KILL_SETTING} = \"{KILL_COMMAND}\"\n").as_bytes())
}
