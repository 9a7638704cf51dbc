//! A node from an operator's point of view: commands, sockets and processes.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    Layout, cgroup,
    guard::{self, Options},
    line,
    process::Identity,
    wait_for,
};

/// Time limit for a node to become ready. All daemons start within a second on an idle machine, and within one or two
/// minutes on an emulated machine next to a build.
const READY_LIMIT: Duration = Duration::from_secs(180);

/// Configuration of the monitor that shortens the time until a problem becomes an alarm.
const MONITOR: &str = "haste = 10\n";

/// Result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    /// Exit status; -1 if the command was ended by a signal.
    pub status: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Runs `acpctl` for a node.
pub fn acpctl(layout: &Layout, arguments: &[&str]) -> Result<CommandOutput> {
    let out = acpctl_command(layout, arguments).output().context("cannot run acpctl")?;
    Ok(CommandOutput {
        status: out.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&out.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&out.stderr).into_owned(),
    })
}

/// Runs `acpctl` for a node and returns its output. Fails if the command does.
pub fn run(layout: &Layout, arguments: &[&str]) -> Result<String> {
    let said = acpctl(layout, arguments)?;
    let CommandOutput { status, stdout, stderr } = said;
    ensure!(status == 0, "`acpctl {}` ended with status {status}: {stdout}{stderr}", arguments.join(" "));
    Ok(stdout)
}

/// Returns the `acpctl` command without running it, for callers that run it in the background. For a node in a virtual
/// machine, the command runs there.
pub fn acpctl_command(layout: &Layout, arguments: &[&str]) -> Command {
    let mut command = if line::socket(layout).exists() {
        line::command(layout, [&["env", "NO_COLOR=1", "acpctl"], arguments].concat())
    } else {
        let mut command = Command::new(layout.bin().join("acpctl"));
        command.args(arguments).env("ACP_RUN_DIR", layout.run()).env("NO_COLOR", "1");
        command
    };
    command.stdin(Stdio::null());
    command
}

/// Waits until all units of the node are ready.
pub fn wait_ready(layout: &Layout) -> Result<()> {
    wait_for("the node to be ready", READY_LIMIT, || {
        let said = acpctl(layout, &["status"]).map_err(|error| format!("{error:#}"))?;
        if said.status == 0 { Ok(()) } else { Err(format!("{}{}", said.stdout, said.stderr)) }
    })
}

/// Whether the node reports no problem. Failures that a test has caused count as repeated for some minutes, and are no
/// problem here.
pub fn is_recovered(layout: &Layout) -> Result<bool> {
    let said = acpctl(layout, &["-o", "json", "status"])?;
    let status: Value = serde_json::from_str(&said.stdout).unwrap_or_default();
    let is_repeated = |problem: &Value| {
        let parts = problem.as_str().and_then(|text| text.split_once("keeps failing: "));
        parts.is_some_and(|(before, _failure)| !before.contains("; "))
    };
    Ok(said.status == 0 || status["problems"].as_array().is_some_and(|problems| problems.iter().all(is_repeated)))
}

/// Waits until [`is_recovered`] holds.
pub fn wait_recovered(layout: &Layout) -> Result<()> {
    wait_for("the node to be ready", READY_LIMIT, || match is_recovered(layout) {
        Ok(true) => Ok(()),
        _ => Err(run(layout, &["status"]).unwrap_or_else(|error| format!("{error:#}"))),
    })
}

/// Returns the framework's name of a unit. That of a pool's worker contains the uid of the pool.
pub fn unit_name(layout: &Layout, unit: &str) -> Result<String> {
    let Some((template, pool)) = unit.split_once('@').filter(|(template, _)| template.starts_with("storage-")) else {
        return Ok(unit.to_owned());
    };
    let asked = serde_json::json!({ "kind": "pool", "name": pool });
    let reply = crate::varlink::call(&layout.socket("cluster"), "acp.cluster.Get", asked)?;
    let uid = reply["object"]["uid"].as_str().with_context(|| format!("no pool {pool}: {reply}"))?;
    Ok(format!("{template}@{}", uid.replace('-', "")))
}

/// Returns the main process of a unit.
pub fn unit_process(layout: &Layout, unit: &str) -> Result<Identity> {
    let asked = serde_json::json!({ "name": unit_name(layout, unit)? });
    let reply = crate::varlink::call(&layout.socket("framework"), "acp.framework.GetUnit", asked)?;
    let pid =
        reply["unit"]["status"]["pid"].as_i64().with_context(|| format!("unit {unit} has no process: {reply}"))?;
    Identity::of(i32::try_from(pid)?).with_context(|| format!("the process {pid} of unit {unit} has ended"))
}

/// Kills the guard and all other processes of a node at once, as in a power failure, and waits until they are gone. All
/// processes are stopped first, so that none can react to the end of another.
pub fn kill_everything(layout: &Layout) -> Result<()> {
    let record = crate::record::Record::load(layout)?.context("the node was never started")?;
    record.guard.signal(Signal::STOP)?;
    cgroup::processes(&layout.name()).iter().try_for_each(|process| process.signal(Signal::STOP))?;
    record.guard.signal(Signal::KILL)?;
    cgroup::kill(&layout.name())?;
    record.guard.wait_gone(READY_LIMIT)
}

/// Freezes the guard and all other processes of a node, like the suspension of a machine, or lets them continue.
pub fn freeze(layout: &Layout, is_frozen: bool) -> Result<()> {
    let record = crate::record::Record::load(layout)?.context("the node was never started")?;
    let signal = if is_frozen { Signal::STOP } else { Signal::CONT };
    record.guard.signal(signal)?;
    cgroup::processes(&layout.name()).iter().try_for_each(|process| process.signal(signal))
}

/// A node for tests and benchmarks, which is taken down when it is dropped.
#[derive(Debug)]
pub struct Node {
    layout: Layout,
    options: Options,
}

impl Node {
    /// Starts a node in a temporary directory and waits until it is ready. It gets its own copy of the programs in
    /// `bin`, so that a build does not affect it, and an upgrade of the node affects nothing else.
    pub fn start(bin: &Path) -> Result<Self> {
        let node = Self::prepare(bin)?;
        node.boot()?;
        Ok(node)
    }

    /// Creates a node without starting it, for callers that first need to put files into its directory.
    pub fn prepare(bin: &Path) -> Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = PathBuf::from(format!("/tmp/acp-t-{}-{number}", std::process::id()));
        let own = dir.join("bin");
        install(bin, &own)?;
        let layout = Layout::new(&dir, &own)?;
        std::fs::create_dir_all(layout.etc()).context("cannot make the configuration directory")?;
        std::fs::write(layout.etc().join("monitor.toml"), MONITOR).context("cannot configure the monitor")?;
        Ok(Self { layout, options: Options { node: "n1".to_owned(), host_network: false } })
    }

    /// Starts the node and waits until it is ready. Also works after [`Node::kill_everything`] or [`Node::shut_down`].
    pub fn boot(&self) -> Result<()> {
        guard::ensure(&self.layout, &self.options)?;
        wait_ready(&self.layout)
    }

    /// Returns the paths of the node.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the socket of a daemon.
    pub fn socket(&self, noun: &str) -> PathBuf {
        self.layout.socket(noun)
    }

    /// Runs `acpctl` and returns its result.
    pub fn acpctl(&self, arguments: &[&str]) -> Result<CommandOutput> {
        acpctl(&self.layout, arguments)
    }

    /// Runs `acpctl` and returns its output. Fails if the command does.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        run(&self.layout, arguments)
    }

    /// Runs `acpctl -o json` and returns its output as a value. Fails if the command does.
    pub fn json(&self, arguments: &[&str]) -> Result<Value> {
        let text = self.run(&[&["-o", "json", "--secrets"], arguments].concat())?;
        serde_json::from_str(&text).with_context(|| format!("acpctl -o json {} printed {text:?}", arguments.join(" ")))
    }

    /// Returns all processes of the node.
    pub fn processes(&self) -> Vec<Identity> {
        cgroup::processes(&self.layout.name())
    }

    /// Returns the main process of a unit.
    pub fn unit_process(&self, unit: &str) -> Result<Identity> {
        unit_process(&self.layout, unit)
    }

    /// Kills the guard and all other processes of the node at once, as in a power failure, and waits until they are
    /// gone. All processes are stopped first, so that none can react to the end of another.
    pub fn kill_everything(&self) -> Result<()> {
        kill_everything(&self.layout)
    }

    /// Takes the node down normally, and checks that only its directory is left.
    pub fn shut_down(&self) -> Result<()> {
        let forced = guard::take_down_and_verify(&self.layout)?;
        if forced.is_empty() { Ok(()) } else { bail!("the node did not stop by itself: {}", forced.join("; ")) }
    }
}

/// Programs of a node: all daemons in one program, their shim, the command line, and the worker for backups.
pub const PROGRAMS: [&str; 4] = ["acp", "acp-shim", "acpctl", "acp-backup-worker"];

/// Installs ACP's programs from one directory into another, and links the names of the daemons. Existing programs are
/// replaced by renaming, as by a package manager.
pub fn install(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to).with_context(|| format!("cannot make {}", to.display()))?;
    for name in PROGRAMS.into_iter().chain(["docker-compose"]).filter(|name| *name == "acp" || from.join(name).exists())
    {
        let (path, aside) = (from.join(name), to.join(format!("{name}.new")));
        // A rename between two links to the same file leaves both.
        drop(std::fs::remove_file(&aside));
        std::fs::hard_link(&path, &aside)
            .or_else(|_other_file_system| std::fs::copy(&path, &aside).map(drop))
            .with_context(|| format!("cannot install {}", path.display()))?;
        std::fs::rename(&aside, to.join(name)).with_context(|| format!("cannot install {name}"))?;
    }
    link(to)
}

/// Links the names of the daemons to the program `acp` in a directory.
pub fn link(dir: &Path) -> Result<()> {
    let out = Command::new(dir.join("acp")).arg("link").output().context("cannot run acp")?;
    ensure!(out.status.success(), "`acp link` has failed: {}", String::from_utf8_lossy(&out.stderr));
    Ok(())
}

impl Drop for Node {
    fn drop(&mut self) {
        let down = guard::take_down_and_verify(&self.layout);
        let removed = std::fs::remove_dir_all(self.layout.dir());
        if let Err(error) = down.and_then(|_forced| removed.context("cannot remove the node's directory")) {
            let said = format!("{}: {error:#}", self.layout.dir().display());
            assert!(std::thread::panicking(), "a node was not taken down cleanly: {said}");
            eprintln!("a node was not taken down cleanly: {said}");
        }
    }
}
