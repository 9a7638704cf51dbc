//! Named network namespaces. Each is kept by a bind mount on a file: `/run/<name>.net`.
//!
//! The directory of `ip netns` is not used: on its first call, that command mounts the directory over itself and hides
//! existing files. Namespaces are entered with setns(2) on a thread or with `nsenter`. `ip netns exec` is not suitable,
//! because it mounts another /sys and so hides the cgroups.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context as _, Result, bail};
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
};

/// Directory with the files.
const DIRECTORY: &str = "/run";

/// A named network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    path: PathBuf,
}

impl Namespace {
    /// Returns the namespace with this name, which may not exist.
    pub fn named(name: &str) -> Self {
        Self { path: Path::new(DIRECTORY).join(format!("{name}.net")) }
    }

    /// Returns the file for entering the namespace, for `nsenter --net=FILE`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the namespace exists, that is, whether anything is mounted on its file.
    pub fn exists(&self) -> bool {
        crate::mount::is_mounted(&self.path).unwrap_or(false)
    }

    /// Creates the namespace with an active loopback link, if it does not exist.
    pub fn ensure(&self) -> Result<()> {
        if self.exists() {
            return Ok(());
        }
        File::create(&self.path).with_context(|| format!("cannot make {}", self.path.display()))?;
        on_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).context("cannot make a network namespace")?;
            let own = Some("/proc/thread-self/ns/net");
            mount(own, &self.path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
                .with_context(|| format!("cannot mount {}", self.path.display()))?;
            let status = Command::new("ip").args(["link", "set", "lo", "up"]).status().context("cannot run ip")?;
            if status.success() { Ok(()) } else { bail!("`ip link set lo up` ended with {status}") }
        })
    }

    /// Removes the namespace, if it exists. The kernel deletes its links as well.
    pub fn remove(&self) -> Result<()> {
        while self.exists() {
            umount2(&self.path, MntFlags::MNT_DETACH)
                .with_context(|| format!("cannot unmount {}", self.path.display()))?;
        }
        if self.path.exists() {
            fs::remove_file(&self.path).with_context(|| format!("cannot remove {}", self.path.display()))?;
        }
        Ok(())
    }

    /// Runs `work` inside the namespace, on a separate thread. Processes that it starts are inside as well.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let file = File::open(&self.path).with_context(|| format!("there is no namespace {}", self.path.display()))?;
        on_thread(|| {
            setns(&file, CloneFlags::CLONE_NEWNET).with_context(|| format!("cannot enter {}", self.path.display()))?;
            work()
        })
    }

    /// Returns the names of the links in the namespace, without the loopback link.
    pub fn links(&self) -> Result<Vec<String>> {
        self.run(links_here)
    }
}

/// Returns the names of the links in the namespace of this thread, without the loopback link.
pub fn links_here() -> Result<Vec<String>> {
    let text = fs::read_to_string("/proc/thread-self/net/dev").context("cannot list links")?;
    let names = text.lines().skip(2).filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned()));
    Ok(names.filter(|name| name != "lo").collect())
}

/// Runs `work` on a separate thread, so that changes of namespaces do not affect the caller.
pub(crate) fn on_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| match scope.spawn(work).join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; run `cargo xtask test`"]
    fn a_namespace_has_a_working_loopback_and_is_removed_cleanly() {
        let namespace = Namespace::named(&format!("acp-test-{}", std::process::id()));
        namespace.ensure().expect("made");
        namespace.ensure().expect("there");
        let answered = namespace.run(|| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
            std::net::TcpStream::connect(listener.local_addr()?)?;
            links_here()
        });
        assert_eq!(answered.expect("its loopback is up"), Vec::<String>::new());
        namespace.remove().expect("removed");
        assert!(!namespace.exists() && !namespace.path().exists());
        namespace.remove().expect("removing nothing is no error");
    }
}
