//! Starts the guard of a node, and takes nodes down.
//!
//! The guard keeps the framework running and replaces the init system of a distribution. It runs in the node's network
//! namespace, and continues after the process that started it has ended.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

use crate::{
    Layout, cgroup, devices, leftovers,
    namespace::on_thread,
    process::{self, Identity},
    record::Record,
    view, wait_for,
};

/// Time limit for a node to stop. Guests have their stop times, and systemd would not wait longer either.
const STOP_LIMIT: Duration = Duration::from_secs(30 * 60);
/// Time limit for a killed process to end.
const KILL_LIMIT: Duration = Duration::from_secs(10);

/// Options for starting a node.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Name of the node.
    pub node: String,
    /// Whether the node uses the host's network instead of its own namespace.
    pub host_network: bool,
}

/// Starts the guard of a node, if it is not running. Returns whether it was started. If a guard was killed, its units
/// continue to run, and the framework of the new guard adopts them. An init system does the same when it restarts a
/// failed service.
pub fn ensure(layout: &Layout, options: &Options) -> Result<bool> {
    if let Some(record) = Record::load(layout)? {
        let is_guarded = record.guard.is_alive();
        let runs = is_guarded || !cgroup::processes(&layout.name()).is_empty();
        if runs && record.host_network != options.host_network {
            let present = if record.host_network { "the host's network" } else { "a network namespace of its own" };
            bail!("the node in {} runs in {present}; take it down first", layout.dir().display());
        }
        if is_guarded {
            return Ok(false);
        }
    }
    layout.prepare()?;
    configure(layout, options)?;
    if !options.host_network {
        layout.namespace().ensure()?;
    }
    let guard = spawn(layout, options)?;
    Record { guard, host_network: options.host_network }.save(layout)?;
    Ok(true)
}

/// Symbolic link in the directory of a node to unpacked packages, whose files replace those of the host.
const OTHER_PROGRAMS: &str = "packages";

/// Gives a node the programs of unpacked Debian packages, from its next start on.
pub fn use_packages(layout: &Layout, tree: &Path) -> Result<()> {
    let link = layout.dir().join(OTHER_PROGRAMS);
    fs::create_dir_all(layout.dir())?;
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    std::os::unix::fs::symlink(tree, &link).with_context(|| format!("cannot create {}", link.display()))
}

/// Returns the directory that a node sees as `/srv`, if it exists. Stored sites have their pools and repositories there.
pub fn site_dir(layout: &Layout) -> PathBuf {
    layout.dir().join("site")
}

/// Template that gives a node a systemd-networkd of its own.
const HOST_NETWORK: &str = r#"
[template.host-network]
program = "unshare"
arguments = [
    "--mount", "bash", "-c", 'exec <&{fd:channel} {fd:channel}<&-; . "SCRIPT"',
    "{bin}/acp-host-network", "{state}/host-network", "{run}/host-network",
]
accepts_fds = true
user = "root"
capabilities = [
    "CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_NET_BIND_SERVICE", "CAP_NET_BROADCAST", "CAP_SYS_ADMIN", "CAP_KILL", "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH", "CAP_CHOWN", "CAP_FOWNER", "CAP_MKNOD", "CAP_SETUID", "CAP_SETGID", "CAP_SETPCAP", "CAP_AUDIT_WRITE",
]
owners = ["network"]
readiness = "exec"
restart = "never"
"#;

/// Writes the configuration of the framework, with the settings that have no default.
fn configure(layout: &Layout, options: &Options) -> Result<()> {
    let path = layout.etc().join("framework.toml");
    let (node, root) = (&options.node, layout.name());
    let mut text =
        format!("# Written anew whenever the node is started.\nnode_name = \"{node}\"\ncgroup_root = \"{root}\"\n");
    // A node in the network of a host with systemd must not start a second networkd there.
    if !options.host_network || !Path::new("/run/systemd/system").exists() {
        let script = layout.etc().join("host-network.sh");
        fs::write(&script, include_str!("host_network.sh"))
            .with_context(|| format!("cannot write {}", script.display()))?;
        text += &HOST_NETWORK.replace("SCRIPT", &script.to_string_lossy());
    }
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    let path = layout.etc().join("webapi.toml");
    if let Some(book) = book(layout).filter(|_book| !path.exists()) {
        fs::write(&path, format!("docs_dir = {book:?}\n"))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    let path = layout.etc().join("hypervisor.toml");
    if options.host_network || path.exists() {
        return Ok(());
    }
    // Do not wait for the shutdown of unused guests. Most guests in tests have not even finished booting.
    fs::write(&path, "shutdown_ms = 0\n").with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the directory in which `cargo xtask docs` builds the manual. It is created empty, so that a node also sees a
/// later build. Only the programs of this checkout get it: those of earlier versions reject the setting.
fn book(layout: &Layout) -> Option<PathBuf> {
    let target = fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target")).ok()?;
    let is_own = fs::canonicalize(layout.bin()).ok()?.parent() == Some(target.as_path());
    let book = target.join("book");
    (is_own && fs::create_dir_all(&book).is_ok()).then_some(book)
}

fn spawn(layout: &Layout, options: &Options) -> Result<Identity> {
    let start = || {
        if let Ok(tree) = fs::read_link(layout.dir().join(OTHER_PROGRAMS)) {
            view::replace_programs(&tree)?;
        }
        if site_dir(layout).exists() {
            view::show_site(&site_dir(layout))?;
        }
        let book = book(layout);
        let paths: Vec<&Path> = [layout.dir(), layout.bin()].into_iter().chain(book.as_deref()).collect();
        view::open_for_all(&paths)?;
        let mut command = command(layout, options)?;
        let child = command.spawn().context("cannot start the guard")?;
        let pid = i32::try_from(child.id()).context("a process id fits")?;
        Identity::of(pid).context("the guard ended at once; see its log")
    };
    if options.host_network { on_thread(start) } else { layout.namespace().run(start) }
}

/// Returns the command for the guard: `acp-shim` in the mode that restarts its program whenever it ends.
fn command(layout: &Layout, options: &Options) -> Result<Command> {
    let log = fs::File::options().create(true).append(true).open(layout.log().join("guard.log"))?;
    let mut command = Command::new("setsid");
    command.arg(layout.bin().join("acp-shim")).arg("respawn").arg("--log").arg(layout.log().join("framework.log"));
    command.arg("--notify").arg(layout.run().join("guard-notify"));
    command.arg("--").arg(layout.bin().join("acp-framework"));
    command.arg("--run-dir").arg(layout.run()).arg("--state-dir").arg(layout.state());
    command.arg("--log-dir").arg(layout.log()).arg("--config-dir").arg(layout.etc());
    command.arg("--bin-dir").arg(layout.bin()).arg("--node").arg(&options.node);
    command.env_clear().env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    command.env("ACP_RUN_DIR", layout.run()).current_dir("/");
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

/// Takes the node down. Returns what had to be done by force. Its state directory is kept. Does nothing if there is no
/// node.
pub fn take_down(layout: &Layout) -> Result<Vec<String>> {
    let record = Record::load(layout)?;
    let mut forced = Vec::new();
    if let Some(record) = record.as_ref().filter(|record| record.guard.is_alive()) {
        record.guard.signal(Signal::TERM)?;
        if record.guard.wait_gone(STOP_LIMIT).is_err() {
            forced.push(format!("the guard {} did not end within {} s", record.guard.pid, STOP_LIMIT.as_secs()));
            record.guard.signal(Signal::KILL)?;
            record.guard.wait_gone(KILL_LIMIT)?;
        }
    }
    for process in cgroup::processes(&layout.name()) {
        forced.push(format!("killed {} {}", process.pid, process::command_line(process.pid)));
    }
    cgroup::kill(&layout.name())?;
    cgroup::remove(&layout.name())?;
    devices::restore(layout)?;
    layout.namespace().remove()?;
    if record.is_some_and(|record| record.host_network) {
        clean_host_network()?;
    }
    layout.remove_run()?;
    Record::remove(layout)?;
    Ok(forced)
}

/// Takes the node down, and fails if anything is left of it.
pub fn take_down_and_verify(layout: &Layout) -> Result<Vec<String>> {
    let host_network = Record::load(layout)?.is_some_and(|record| record.host_network);
    let forced = take_down(layout)?;
    verify_gone(layout, host_network)?;
    Ok(forced)
}

/// Fails if anything is left of a node that was taken down.
pub fn verify_gone(layout: &Layout, host_network: bool) -> Result<()> {
    wait_for("the node to be gone", KILL_LIMIT, || {
        let left = leftovers::find(layout, host_network).map_err(|error| format!("{error:#}"))?;
        if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
    })
}

/// Removes ACP's links and tables from the host's network, if the node has left any.
fn clean_host_network() -> Result<()> {
    let run = |program: &str, arguments: &[&str]| -> Result<()> {
        let out = Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
        if out.status.success() {
            Ok(())
        } else {
            bail!("{program}: {}", String::from_utf8_lossy(&out.stderr).trim_end())
        }
    };
    for link in leftovers::links()? {
        run("ip", &["link", "delete", &link])?;
    }
    for family in leftovers::tables() {
        run("nft", &["delete", "table", family, "acp"])?;
    }
    Ok(())
}
