//! Tests of `cargo xtask up` and `cargo xtask lab up`, twice each, and of `down`, as described in the README.

use std::{collections::BTreeSet, fs, path::Path, process::Command, time::Duration};

use acp_dev_testkit::{Layout, objects, process, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    host::{Directory, Programs, Release, xtask},
    world::LIMIT,
};

cases! {
    gate {
        up_runs_twice_and_down_removes_the_node: beside_other_nodes;
        up_without_the_demo_creates_a_pool_and_a_network: without_demo;
    }
    alone {
        down_leaves_nothing_on_the_host: on_an_idle_host;
        lab_up_runs_twice_and_down_leaves_nothing: lab_up_and_down;
        a_lab_of_virtual_machines_works_and_leaves_nothing: machines_up_and_down;
    }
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

/// Lists the entries of [`host`] that have the ID or the directory of this node.
fn of_one_node(layout: &Layout) -> Result<BTreeSet<String>> {
    let marks = [layout.name(), layout.dir().display().to_string()];
    let is_own = |line: &String| {
        let pid = line.strip_prefix("process ").and_then(|rest| rest.split(' ').next());
        let read = |file: &str| pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/{file}")).ok());
        let texts = [Some(line.clone()), read("cgroup"), read("cmdline"), read("environ")];
        texts.iter().flatten().any(|text| marks.iter().any(|mark| text.contains(mark)))
    };
    Ok(host(&BTreeSet::new())?.into_iter().filter(is_own).collect())
}

fn beside_other_nodes(programs: &Programs) -> Result<()> {
    let dir = Directory::closed("up")?;
    let node = dir.0.join("acp");
    let layout = Layout::new(&node, &programs.bin)?;
    up_and_down(programs, &node, || of_one_node(&layout))
}

fn on_an_idle_host(programs: &Programs) -> Result<()> {
    let (dir, others) = (Directory::closed("up")?, nodes()?);
    up_and_down(programs, &dir.0.join("acp"), || host(&others))
}

fn without_demo(programs: &Programs) -> Result<()> {
    let dir = Directory::closed("up")?;
    let node = dir.0.join("acp");
    xtask(&["up", "--no-demo", "--bin-dir", &programs.bin.to_string_lossy()], &node)?;
    let layout = Layout::new(&node, &programs.bin)?;
    for kind in ["pool", "network"] {
        ensure!(objects::find(&layout, kind, "default")?.is_some(), "there is no {kind} default");
    }
    ensure!(objects::find(&layout, "system", "demo")?.is_none(), "the demo was created");
    xtask(&["down"], &node).map(drop)
}

/// `host` lists the things that must not change with the second `up`, and must be gone after `down`.
fn up_and_down(programs: &Programs, node: &Path, host: impl Fn() -> Result<BTreeSet<String>>) -> Result<()> {
    let before = host()?;
    let up = ["up", "--bin-dir", programs.bin.to_str().context("the programs' path is no UTF-8")?];
    let first = xtask(&up, node)?;
    ensure!(first.contains("Welcome to ACP: demo is up at 10.77.0."), "no greeting: {first}");
    ensure!(first.contains("<h1>demo</h1>"), "no page: {first}");
    ensure!(
        first.contains("system console demo") && first.contains("ACP_RUN_DIR="),
        "no commands to continue with: {first}"
    );
    ensure!(node.join("run/cluster.sock").exists(), "no socket where it was promised");
    let running = processes(&host()?);
    ensure!(!running.is_empty(), "no process of the node was found");
    let second = xtask(&up, node)?;
    ensure!(second.contains("<h1>demo</h1>"), "the second time there is no page: {second}");
    unchanged(&running, &processes(&host()?))?;

    let down = xtask(&["down"], node)?;
    ensure!(down.contains("in order"), "it had to be forced: {down}");
    let after = host()?;
    let left: Vec<_> = after.difference(&before).collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    Ok(())
}

/// Time limit for two nodes to form a cluster, as measured by `lab up`.
const LAB_READY: Duration = Duration::from_secs(30);

fn lab_up_and_down(programs: &Programs) -> Result<()> {
    let dir = Directory::closed("lab-up")?;
    let lab = dir.0.join("acp");
    let others = nodes()?;
    let host = || host(&others);
    let before = host()?;

    let programs = programs.bin.to_str().context("the programs' path is no UTF-8")?;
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

fn machines_up_and_down(release: &Release) -> Result<()> {
    let dir = Directory::closed("machines")?;
    let lab = dir.0.join("acp");
    let others = nodes()?;
    let host = || host(&others);
    let before = host()?;

    let programs = release.bin.to_str().context("the programs' path is no UTF-8")?;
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
