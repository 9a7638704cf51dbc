//! Covers the checkout with an overlay, whose changes are discarded afterwards.
//!
//! All paths and modification times stay the same. So cargo reuses the checkout's build, and compiles only the crates
//! between a defect and its test. No mutant makes the next one build more.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result};
use nix::sched::{CloneFlags, unshare};

use crate::command::{command, output, workspace};

/// Runs `work` in a thread with its own mounts, which the programs that it starts inherit.
pub(super) fn within<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let scratch = tempfile::tempdir()?;
    thread::scope(|scope| {
        let worker = scope.spawn(|| {
            cover_workspace(scratch.path()).context("cannot mount an overlay on the checkout")?;
            work()
        });
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn cover_workspace(scratch: &Path) -> Result<()> {
    let target = workspace().join("target");
    let cache = target.join("mutants/incremental");
    fs::create_dir_all(&cache)?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    output(&mut command("mount", &["--make-rprivate", "/"]))?;
    // The changes cannot be stored on another overlay, like the root of a container.
    mount(&["--types=tmpfs"], Path::new("tmpfs"), scratch)?;
    // `target` needs its own overlay, because it may be a link or a mount point.
    let target_overlay = overlay(&target, &scratch.join("target"))?;
    // The compiler's cache outlives the overlay, because most packages have several mutants.
    mount(&["--bind"], &cache, &target_overlay.join("debug/incremental"))?;
    mount(&["--bind"], &overlay(&workspace(), &scratch.join("sources"))?, &workspace())?;
    mount(&["--rbind"], &target_overlay, &target)
}

/// Mounts an overlay of `lower` below a new directory, and returns the mount point.
fn overlay(lower: &Path, directory: &Path) -> Result<PathBuf> {
    let [upper, work, merged] = ["upper", "work", "merged"].map(|name| directory.join(name));
    fs::create_dir_all(&upper)?;
    fs::create_dir_all(&work)?;
    let layers = format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display());
    mount(&["--types=overlay", "--options", &layers], Path::new("overlay"), &merged)?;
    Ok(merged)
}

fn mount(options: &[&str], source: &Path, point: &Path) -> Result<()> {
    fs::create_dir_all(point)?;
    output(command("mount", options).arg(source).arg(point)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; run `cargo xtask test`"]
    fn changes_are_visible_only_inside() {
        for name in ["written-in-an-overlay", "target/written-in-an-overlay"] {
            let path = workspace().join(name);
            let seen = within(|| {
                fs::write(&path, "inside")?;
                output(command("cat", &[name]).current_dir(workspace()))
            });
            assert_eq!(seen.expect("an overlay"), "inside");
            assert!(!path.exists(), "{name}");
        }
    }
}
