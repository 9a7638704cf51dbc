//! Configures and starts `wdmd`, `sanlock` and `lvmlockd`, which systemd runs.
//!
//! **Invariant**: no lockspace is joined unless sanlock uses the watchdog. Without it, a host that has lost its locks could still write.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use crate::block_store::{entries, failure, require, run};

/// Debian's options of sanlock, and the line with which it turns the watchdog off.
const SANLOCK_DEFAULTS: &str = "/etc/default/sanlock";
const WITHOUT_WATCHDOG: &str = "sanlock_opts=\"-w 0\"";

/// Script that disables the devices of a group whose locks are about to expire, and the setting that names it.
const KILL_COMMAND: &str = "/etc/lvm/acp-disable-devices";
const KILL_SETTING: &str = "global/lvmlockctl_kill_command";

/// Identity of Intel's watchdog, which resets its host only after twice its time, and the first wdmd that is known to allow for that.
const LATE_WATCHDOG: &str = "iTCO_wdt";
const WDMD_FOR_LATE_WATCHDOG: [u32; 3] = [3, 9, 5];

/// Returns an error if this host cannot use a shared volume group. Changes nothing.
pub(super) fn check_host() -> io::Result<()> {
    require(&[("lvmlockd", "lvm2-lockd"), ("sanlock", "sanlock")])?;
    if Path::new("/dev/watchdog").exists() {
        return check_watchdogs(Path::new("/sys/class/watchdog"), &run("wdmd", &["--version"])?);
    }
    failure(
        "this node has no watchdog, which must reset it if it hangs with locks on the LUN: turn the watchdog on in its \
         firmware, or run: modprobe softdog && echo softdog >/etc/modules-load.d/softdog.conf",
    )
}

/// Returns an error if wdmd may use a watchdog that fires after other nodes have taken the locks of this one. wdmd tries several
/// devices, so each one counts. `wdmd` is the output of `wdmd --version`.
fn check_watchdogs(class: &Path, wdmd: &str) -> io::Result<()> {
    let version = wdmd.split_whitespace().last().unwrap_or_default();
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    let is_late = |device: &String| {
        fs::read_to_string(class.join(device).join("identity")).is_ok_and(|identity| identity.trim() == LATE_WATCHDOG)
    };
    if numbers[..] >= WDMD_FOR_LATE_WATCHDOG[..] || !entries(class)?.iter().any(is_late) {
        return Ok(());
    }
    failure(format!(
        "with wdmd {version}, the watchdog {LATE_WATCHDOG} resets this node a minute after another one may write to its disks; \
         replace it by softdog, or by ipmi_watchdog if the node has a BMC: echo blacklist {LATE_WATCHDOG} \
         >/etc/modprobe.d/watchdog.conf && echo softdog >/etc/modules-load.d/softdog.conf && update-initramfs -u, then reboot"
    ))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_watchdog_needs_a_wdmd_that_knows_it() {
        let class = tempfile::tempdir().expect("a directory");
        let add = |device: &str, identity: &str| {
            fs::create_dir(class.path().join(device)).expect("a directory");
            fs::write(class.path().join(device).join("identity"), identity).expect("a file");
        };
        add("watchdog0", "Software Watchdog\n");
        check_watchdogs(class.path(), "wdmd version 3.8.5\n").expect("it fires in time");
        add("watchdog1", "iTCO_wdt\n");
        for old in ["wdmd version 3.8.5\n", ""] {
            let refusal = check_watchdogs(class.path(), old).expect_err("it fires too late").to_string();
            assert!(refusal.contains("blacklist iTCO_wdt") && refusal.contains("softdog"), "{refusal}");
        }
        for new in ["wdmd version 3.9.5\n", "wdmd version 3.10.0\n", "wdmd version 4.0.0\n"] {
            check_watchdogs(class.path(), new).expect("it halves the time");
        }
    }
}
