//! Tests of `cargo xtask up` and `cargo xtask lab up`, twice each, and of `down`, as described in the README.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use acp_dev_testkit::{process, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::world::{LIMIT, World};

pub(crate) fn xtask(arguments: &[&str], dir: &Path) -> Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["run", "--quiet", "--package", "xtask", "--"]);
    // Options of the lab come before the verb, because the words after `--` belong to a command.
    match arguments {
        ["lab", rest @ ..] => command.args(["lab", "--dir"]).arg(dir).args(rest),
        _ => command.args(arguments).arg("--dir").arg(dir),
    };
    let out = command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).output()?;
    let said = String::from_utf8_lossy(&out.stdout).into_owned();
    ensure!(
        out.status.success(),
        "xtask {} failed: {said}{}",
        arguments.join(" "),
        String::from_utf8_lossy(&out.stderr)
    );
    Ok(said)
}

/// Returns the cgroup directories of the existing nodes.
fn nodes() -> Result<BTreeSet<String>> {
    let folders = host(&BTreeSet::new())?.into_iter().filter_map(|line| node_in(&line));
    Ok(folders.collect())
}

/// Returns the directory of the node in the path of a cgroup.
fn node_in(path: &str) -> Option<String> {
    path.lines().find_map(|line| line.split(['/', ':']).find(|part| part.starts_with("acp-"))).map(str::to_owned)
}

/// Lists everything on the host that a node might leave behind, without knowledge of the node. Ignores other nodes,
/// which keep running and restart their DHCP servers.
fn host(others: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut seen = BTreeSet::new();
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    seen.extend(mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(|point| format!("mount {point}")));
    for mount in mounts.lines().filter(|line| line.contains(" - cgroup")).filter_map(|line| line.split(' ').nth(4)) {
        let folders = fs::read_dir(mount)?.filter_map(Result::ok).filter(|entry| entry.path().is_dir());
        seen.extend(folders.map(|folder| format!("cgroup {}", folder.path().display())));
    }
    let links = fs::read_dir("/sys/class/net")?.filter_map(Result::ok);
    seen.extend(links.map(|link| format!("link {}", link.file_name().display())));
    let tables = Command::new("nft").args(["list", "tables"]).output().context("cannot run nft")?;
    seen.extend(String::from_utf8_lossy(&tables.stdout).lines().map(|table| format!("nft {table}")));
    let names = process::all().into_iter().map(|pid| (pid, process::name(pid)));
    let is_others = |pid: i32| {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        node_in(&groups).is_some_and(|node| others.contains(&node))
    };
    let ours =
        names.filter(|(pid, name)| is_of_a_node(name) && !is_others(*pid) && process::Identity::of(*pid).is_some());
    seen.extend(ours.map(|(pid, name)| format!("process {pid} {name}")));
    Ok(seen)
}

fn is_of_a_node(name: &str) -> bool {
    ["acp-", "qemu-system", "dnsmasq"].iter().any(|start| name.starts_with(start))
}

/// Directory that is removed when dropped, so that a failure does not affect the next run.
pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    /// Creates a directory that only its owner can access, like `mktemp -d`.
    pub(crate) fn closed(name: &str) -> Result<Self> {
        let dir = Self(PathBuf::from(format!("/tmp/acp-{name}-{}", std::process::id())));
        fs::create_dir_all(&dir.0)?;
        fs::set_permissions(&dir.0, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
        Ok(dir)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let inner = self.0.join("acp");
        if inner.join("node.json").exists() {
            drop(xtask(&["down"], &inner));
        }
        if inner.join("lab.json").exists() {
            drop(xtask(&["lab", "down"], &inner));
        }
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Returns the permanent processes. A QEMU that only checks whether KVM works ends within seconds.
fn processes(seen: &BTreeSet<String>) -> BTreeSet<String> {
    let stays = |line: &&String| {
        let pid = line.strip_prefix("process ").and_then(|rest| rest.split(' ').next());
        let command = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
        command.is_some_and(|command| !command.contains("acp-probe"))
    };
    seen.iter().filter(stays).cloned().collect()
}

/// Fails if processes have appeared or disappeared, and lists them.
fn unchanged(before: &BTreeSet<String>, after: &BTreeSet<String>) -> Result<()> {
    let changed: Vec<_> = before.symmetric_difference(after).collect();
    ensure!(changed.is_empty(), "the second time processes changed: {changed:?}");
    Ok(())
}

/// Creates a directory with the programs in their released form, with all daemons in one file. Other cases run separate
/// programs.
fn shipped(world: &World) -> Result<Directory> {
    let dir = Directory(PathBuf::from(format!("/tmp/acp-shipped-{}", std::process::id())));
    fs::create_dir_all(&dir.0)?;
    for name in ["acp", "acp-shim", "acpctl"] {
        fs::copy(world.bin.join(name), dir.0.join(name)).with_context(|| format!("cannot copy {name}"))?;
    }
    let linked = Command::new(dir.0.join("acp")).arg("link").output()?;
    ensure!(linked.status.success(), "acp link failed: {}", String::from_utf8_lossy(&linked.stderr));
    Ok(dir)
}

pub(crate) fn up_and_down(world: &World) -> Result<()> {
    let dir = Directory::closed("up")?;
    let node = dir.0.join("acp");
    let others = nodes()?;
    let host = || host(&others);
    let before = host()?;

    let programs = shipped(world)?;
    let up = ["up", "--bin-dir", programs.0.to_str().context("the programs' path is no UTF-8")?];
    let first = xtask(&up, &node)?;
    ensure!(first.contains("Welcome to ACP: demo is up at 10.77.0."), "no greeting: {first}");
    ensure!(first.contains("<h1>demo</h1>"), "no page: {first}");
    ensure!(
        first.contains("system console demo") && first.contains("ACP_RUN_DIR="),
        "no commands to continue with: {first}"
    );
    ensure!(node.join("run/cluster.sock").exists(), "no socket where it was promised");
    let running = processes(&host()?);
    let second = xtask(&up, &node)?;
    ensure!(second.contains("<h1>demo</h1>"), "the second time there is no page: {second}");
    unchanged(&running, &processes(&host()?))?;

    let down = xtask(&["down"], &node)?;
    ensure!(down.contains("in order"), "it had to be forced: {down}");
    let after = host()?;
    let left: Vec<_> = after.difference(&before).collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    Ok(())
}

/// Time limit for two nodes to form a cluster, as measured by `lab up`, with the nodes of other cases running.
const LAB_READY: Duration = Duration::from_secs(30);

pub(crate) fn lab_up_and_down(world: &World) -> Result<()> {
    let dir = Directory::closed("lab-up")?;
    let lab = dir.0.join("acp");
    let others = nodes()?;
    let host = || host(&others);
    let before = host()?;

    let programs = world.bin.to_str().context("the programs' path is no UTF-8")?;
    let up = ["lab", "up", "--nodes", "2", "--bin-dir", programs];
    let first = xtask(&up, &lab)?;
    let took =
        first.lines().find_map(|line| line.strip_prefix("ready after ")?.strip_suffix(" s")?.parse::<f64>().ok());
    let took = took.with_context(|| format!("the output does not contain the duration: {first}"))?;
    ensure!(took <= LAB_READY.as_secs_f64(), "it took {took} s: {first}");
    let listed = xtask(&["lab", "exec", "n2", "--", "acpctl", "--node", "n1", "node", "list"], &lab)?;
    ensure!(listed.contains("n1") && listed.contains("n2"), "n1 does not list both: {listed}");
    // The DHCP servers are replaced when the node's DNS server responds. Then guests get its address.
    wait_for("every DHCP server to know the domain", LIMIT, || {
        let own = format!("--dhcp-hostsdir={}", lab.display());
        let servers = process::all().into_iter().map(process::command_line).filter(|line| line.contains(&own));
        let servers: Vec<_> = servers.collect();
        let knowing = servers.iter().filter(|line| line.contains("domain-name")).count();
        if knowing == 2 && servers.len() == 2 { Ok(()) } else { Err(servers.join("\n")) }
    })?;
    let running = processes(&host()?);
    let second = xtask(&up, &lab)?;
    ensure!(second.contains("the lab stands: n1 to n2"), "unexpected output of the second run: {second}");
    unchanged(&running, &processes(&host()?))?;
    xtask(&["lab", "kill", "n2", "--unit", "agent"], &lab)?;
    xtask(&["lab", "kill", "n2"], &lab)?;
    let back = xtask(&["lab", "start", "n2"], &lab)?;
    ensure!(back.contains("rejoined its cluster"), "n2 was started: {back}");
    xtask(&["lab", "exec", "n1", "--", "acpctl", "--node", "n2", "status"], &lab)?;

    let down = xtask(&["lab", "down", "--purge"], &lab)?;
    ensure!(down.contains("in order"), "it had to be forced: {down}");
    let after = host()?;
    let left: Vec<_> = after.difference(&before).collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    ensure!(!lab.exists(), "{} is left", lab.display());
    Ok(())
}

/// Output of the demo guest after it has booted.
const GREETING: &str = "Welcome to ACP: web is up at 10.77.0.";
/// Time limit for the guest to boot in an emulated machine.
const GUEST_LIMIT: Duration = Duration::from_secs(180);

pub(crate) fn machines_up_and_down(world: &World) -> Result<()> {
    let dir = Directory::closed("machines")?;
    let lab = dir.0.join("acp");
    let others = nodes()?;
    let host = || host(&others);
    let before = host()?;

    let programs = world.bin.to_str().context("the programs' path is no UTF-8")?;
    let up = ["lab", "up", "--vm", "--nodes", "2", "--bin-dir", programs];
    let first = xtask(&up, &lab)?;
    ensure!(first.contains("ready after "), "the output does not contain the ready time: {first}");
    ensure!(xtask(&up, &lab)?.contains("the lab stands: n1 to n2"), "the second time it does something");
    let exec = |node: &str, words: &[&str]| xtask(&[&["lab", "exec", node, "--"], words].concat(), &lab);
    // Modules that this host's kernel does not have, and traffic control for the links of the lab.
    exec("n1", &["modprobe", "--all", "dm_thin_pool", "8021q", "nbd"])?;
    exec("n1", &["tc", "qdisc", "add", "dev", "lab0", "root", "netem", "delay", "5ms"])?;
    exec("n1", &["tc", "qdisc", "del", "dev", "lab0", "root"])?;
    let written = dir.0.join("written-in-a-machine");
    exec("n1", &["touch", written.to_str().context("the path is no UTF-8")?])?;
    ensure!(!written.exists(), "a machine has written to the host's files");

    let make = ["acpctl", "--node", "n1", "system", "create", "web", "--image", "demo", "--network", "default"];
    exec("n2", &make)?;
    exec("n2", &["acpctl", "--node", "n1", "system", "start", "web"])?;
    wait_for("the guest's greeting", GUEST_LIMIT, || {
        let said =
            exec("n2", &["acpctl", "--node", "n1", "system", "log", "web"]).map_err(|error| format!("{error:#}"))?;
        if said.contains(GREETING) { Ok(()) } else { Err(said) }
    })?;

    xtask(&["lab", "cut", "n1|n2"], &lab)?;
    let call = ["acpctl", "--timeout", "3s", "--node", "n1", "status"];
    ensure!(exec("n2", &call).is_err(), "a node that is cut off answers");
    xtask(&["lab", "heal"], &lab)?;
    xtask(&["lab", "kill", "n1", "--unit", "cluster"], &lab)?;
    xtask(&["lab", "kill", "n1"], &lab)?;
    ensure!(exec("n1", &["true"]).is_err(), "a machine that is off takes commands");
    let back = xtask(&["lab", "start", "n1"], &lab)?;
    ensure!(back.contains("rejoined its cluster"), "n1 was started: {back}");
    let kept = exec("n2", &["acpctl", "system", "list"])?;
    ensure!(kept.contains("web"), "its system is missing: {kept}");

    let down = xtask(&["lab", "down", "--purge"], &lab)?;
    ensure!(down.contains("in order"), "it had to be forced: {down}");
    let left: Vec<_> = host()?.difference(&before).cloned().collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    ensure!(!lab.exists(), "{} is left", lab.display());
    Ok(())
}
