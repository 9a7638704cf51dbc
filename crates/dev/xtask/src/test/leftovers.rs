//! Takes down the nodes of tests that were killed, for example by Ctrl-C or by a time limit. Nodes outlive the process
//! that has started them, and would slow down all later tests.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use acp_dev_lab::Lab;
use acp_dev_testkit::{Layout, guard};
use anyhow::Result;
use nix::sys::signal::{SigSet, Signal};

use crate::{
    command::{command, output},
    out,
};

/// Waits for a test runner that has been started, and removes what it has left behind. Ctrl-C ends the runner at once,
/// and this program after that.
pub(super) fn remove_after<T>(wait: impl FnOnce() -> Result<T>) -> Result<T> {
    let interrupt = SigSet::from(Signal::SIGINT);
    interrupt.thread_block()?;
    let result = wait();
    // The results of the tests must not be lost.
    if let Err(error) = remove() {
        out::line(format_args!("cannot remove what a test has left behind: {error:#}"));
    }
    interrupt.thread_unblock()?;
    result
}

/// Removes every directory `/tmp/acp-t-[PURPOSE-]PID-NUMBER` of root whose process has ended, with its node or lab.
pub(super) fn remove() -> Result<()> {
    for entry in fs::read_dir("/tmp")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(owner) else { continue };
        let is_roots = entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == 0);
        if is_roots && !Path::new(&format!("/proc/{pid}")).exists() {
            let dir = entry.path();
            take_down(&dir)?;
            take_down(&dir.join("acp"))?;
            unmount_below(&dir)?;
            output(command("rm", &["-rf", "--one-file-system"]).arg(&dir))?;
            out::line(format_args!("removed {}, which a test has left behind", dir.display()));
        }
    }
    Ok(())
}

/// Returns the process ID in the name of a test's directory.
fn owner(name: &str) -> Option<u32> {
    let mut parts = name.strip_prefix("acp-t-")?.rsplit('-').map(str::parse::<u32>);
    parts.next()?.ok()?;
    parts.next()?.ok()
}

fn take_down(dir: &Path) -> Result<()> {
    // In a copy of the programs, `acp` is a file.
    if !dir.is_dir() {
        return Ok(());
    }
    if let Some(lab) = Lab::find(dir)? {
        lab.down(false)?;
    } else if dir.join("node.json").exists() {
        guard::take_down(&Layout::new(dir, dir)?)?;
    }
    Ok(())
}

/// Detaches the file systems that a test has mounted in its directory, the newest first.
fn unmount_below(dir: &Path) -> Result<()> {
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let points = mounts.lines().rev().filter_map(|line| line.split(' ').nth(4));
    for point in points.filter(|point| Path::new(point).starts_with(dir)) {
        output(&mut command("umount", &["--lazy", point]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_down_ignores_a_path_that_is_not_a_lab() {
        take_down(&std::env::current_exe().unwrap()).unwrap();
    }

    #[test]
    fn only_directories_of_tests_have_an_owner() {
        assert_eq!(["acp-t-71-0", "acp-t-lab-up-71-3"].map(owner), [Some(71); 2]);
        assert_eq!(["acp-t-71", "acp-t-lab-3", "acp-2026-12", "other-71-0"].map(owner), [None; 4]);
    }
}
