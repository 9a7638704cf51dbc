//! Starts additional programs for benchmarks: unpacked Debian packages, and our own test servers.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command},
};

use anyhow::{Context as _, Result, ensure};

/// A process that ends with the benchmark.
#[derive(Debug)]
pub(crate) struct ChildProcess(Child);

impl ChildProcess {
    /// Starts the process.
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("cannot start {command:?}"))
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> Result<i32> {
        Ok(i32::try_from(self.0.id())?)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The directory with the unpacked packages.
#[derive(Clone, Debug)]
pub struct Peers(PathBuf);

impl Peers {
    /// Uses the packages in this directory.
    pub fn new(dir: &Path) -> Result<Self> {
        Ok(Self(std::path::absolute(dir).with_context(|| format!("cannot resolve {}", dir.display()))?))
    }

    /// Returns the path of a file in the packages, like `usr/sbin/nginx`.
    pub(crate) fn file(&self, path: &str) -> Result<PathBuf> {
        let file = self.0.join(path);
        ensure!(file.exists(), "cannot find {}: `cargo xtask bench` unpacks these packages", file.display());
        Ok(file)
    }

    /// Returns a command for an unpacked program that finds its libraries and helpers in the same directory.
    pub(crate) fn command(&self, path: &str) -> Result<Command> {
        let mut command = Command::new(self.file(path)?);
        command.env("LD_LIBRARY_PATH", self.0.join("usr/lib/x86_64-linux-gnu"));
        let search = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{search}", self.0.join("usr/bin").display()));
        Ok(command)
    }
}

/// Returns a command that runs this program in one of its hidden roles.
pub(crate) fn own(role: &str) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([role, "--bin-dir", ".", "--image", "."]);
    Ok(command)
}
