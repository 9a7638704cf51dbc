//! Reboots and drains. The nodes of a lab share one host, so a script takes its place: it notes the request, and the case
//! stops and starts the node.

use crate::fixtures::run_in;
use crate::placement::balance::says;
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    thread::{self, ScopedJoinHandle},
};

use acp_dev_testkit::{guard, objects, wait_for};
use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::{Value, json};

use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::{BOOT_LIMIT, LIMIT},
};

cases! {
    gate {
        a_node_reboots_and_its_systems_run_again: reboots_once;
    }
    slow {
        a_reboot_is_refused_or_undone_if_a_system_cannot_stop: reboots;
        several_nodes_reboot_without_their_command: rolling_reboot;
        two_nodes_get_advice_on_voters_and_a_plan_of_an_upgrade: || run_in(Cluster::with_nodes(2)?, two_nodes);
    }
}

/// Pool that exists only on n3.
const POOL: &str = "only-n3";

/// A guest that can be migrated, and one that cannot.
const GUESTS: [&str; 2] = ["mobile", "bound"];

fn two_nodes(cluster: &Cluster) -> Result<()> {
    says(cluster, "cluster voters 3", "needs 3 nodes, and it has 2")?;
    let said = |words: &[&str]| cluster.acpctl(NodeId::N1, words).map(|output| output.stdout + &output.stderr);
    ensure!(said(&["upgrade", "start", "--plan"])? == said(&["upgrade", "plan"])?, "the two plans differ");
    says(cluster, "upgrade status", "no upgrade has been started")
}

fn start_guests(cluster: &Cluster) -> Result<()> {
    cluster.run(NodeId::N1, &["pool", "create", POOL, "--nodes", "n3"])?;
    cluster.run(NodeId::N1, &["system", "create", "mobile", "--on", "n3", "--disk", "root,size=8MiB"])?;
    let disk = format!("root,size=8MiB,pool={POOL}");
    cluster.run(NodeId::N1, &["system", "create", "bound", "--on", "n3", "--disk", &disk])?;
    cluster.run(NodeId::N1, &["system", "start", "mobile", "bound"]).map(drop)
}

fn reboots_once(cluster: &Cluster) -> Result<()> {
    install_host(cluster)?;
    start_guests(cluster)?;
    // A machine without an operating system ignores its power button.
    cluster.run(NodeId::N1, &["system", "set", "bound", "--stop-timeout", "1s"])?;
    let said = rebooted(cluster, &["--move-all", "--stop", "--force"], || Ok(()))?;
    ensure!(said.contains("n3 has rebooted"), "unexpected output: {said:?}");
    all_run_on_n3(cluster)
}

fn reboots(cluster: &Cluster) -> Result<()> {
    let refused = |words: &[&str], reason: &str| {
        let said = cluster.acpctl(NodeId::N1, words)?.stderr;
        ensure!(said.contains(reason), "{words:?} printed {said:?} instead of {reason:?}");
        Ok(())
    };
    refused(&["--yes", "node", "reboot", "n3"], "installed as a package")?;
    let program = install_host(cluster)?;
    start_guests(cluster)?;

    refused(&["node", "reboot", "n3"], "shut down bound, mobile meanwhile")?;
    refused(&["--yes", "node", "reboot", "n3", "--move-all"], "system bound stays")?;
    let patch = json!({ "maintenance": { "by": "x", "action": "reboot", "step": "down", "since_ms": 0 } });
    let direct = json!({ "kind": "node", "uid": shown(cluster, "node", "n3")?["uid"], "patch": patch });
    let direct = format!("{:?}", cluster.call(NodeId::N1, "cluster", "acp.cluster.Update", direct));
    ensure!(direct.contains("cannot be changed directly"), "a patch of the maintenance: {direct}");

    // A machine without an operating system ignores its power button.
    cluster.run(NodeId::N1, &["system", "set", "bound", "--stop-timeout", "1s"])?;
    cluster.run(NodeId::N1, &["system", "set", "mobile", "--stop-timeout", "2s"])?;

    // If a guest does not power off, the node gives up by itself, and takes back the guest that has left.
    cluster.call(
        NodeId::N1,
        "cluster",
        "acp.cluster.RebootNode",
        json!({ "node": "n3", "move_all": true, "stop": true }),
    )?;
    let failure = wait_for("the reboot to fail", BOOT_LIMIT, || {
        let node = shown(cluster, "node", "n3").map_err(|error| format!("{error:#}"))?;
        if node["spec"]["maintenance"].is_null() {
            Ok(node["runtime"]["maintenance_failure"].to_string())
        } else {
            Err(node.to_string())
        }
    })?;
    ensure!(
        failure.contains("system bound did not power off") && !request(cluster).exists(),
        "the failure is {failure}"
    );
    all_run_on_n3(cluster)?;

    let pid = shown(cluster, "system", "bound")?["status"]["pid"].take();
    refused(&["--yes", "node", "reboot", "n3"], "system bound did not power off within 1 s")?;
    all_run_on_n3(cluster)?;
    let is_untouched = shown(cluster, "system", "bound")?["status"]["pid"] == pid && !request(cluster).exists();
    ensure!(is_untouched, "the failed reboot has restarted the guest or the host");

    let said = rebooted(cluster, &["--move-all", "--stop", "--force"], || {
        let mobile = shown(cluster, "system", "mobile")?;
        ensure!(mobile["spec"]["node"] != "n3" && mobile["status"]["state"] == "running", "meanwhile: {mobile}");
        refused(&["--yes", "node", "reboot", "n2"], "no quorum, because it is also without n3")?;
        refused(&["node", "drain", "n3"], "has started is in progress")
    })?;
    ensure!(said.contains("n3 has rebooted"), "unexpected output: {said:?}");
    all_run_on_n3(cluster)?;

    wait_for("the power cut to be a problem", LIMIT, || {
        let said = cluster.acpctl(NodeId::N1, &["health"]).map_err(|error| format!("{error:#}"))?.stdout;
        if said.contains("its power was cut") { Ok(()) } else { Err(said) }
    })?;

    stays_drained(cluster)?;
    cluster.run(NodeId::N1, &[&["--yes", "system", "delete", "--purge", "--force"], &GUESTS[..]].concat())?;
    cluster.run(NodeId::N1, &["--yes", "pool", "delete", POOL])?;
    Ok(fs::remove_file(program)?)
}

/// A drained node stays drained through a reboot, and its guests stay off, even with autostart.
fn stays_drained(cluster: &Cluster) -> Result<()> {
    cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", "bound"])?;
    cluster.run(NodeId::N1, &["system", "set", "bound", "--autostart"])?;
    cluster.run(NodeId::N1, &["node", "drain", "n3", "--stop"])?;
    let said = rebooted(cluster, &[], || Ok(()))?;
    ensure!(said.contains("is still drained"), "unexpected output: {said:?}");
    let bound = shown(cluster, "system", "bound")?;
    ensure!(bound["status"]["intent"] == "off", "on a drained node: {bound}");
    cluster.run(NodeId::N1, &["node", "undrain", "n3"]).map(drop)
}

/// Runs `node reboot n3` with these options, and reboots the node when it asks for that. Returns the output.
fn rebooted(cluster: &Cluster, options: &[&str], while_down: impl FnOnce() -> Result<()>) -> Result<String> {
    let words = [&["--yes", "node", "reboot", "n3"], options].concat();
    let join =
        |command: ScopedJoinHandle<'_, _>| command.join().map_err(|_panic| anyhow!("the command has panicked"))?;
    thread::scope(|scope| {
        let command = scope.spawn(|| cluster.run(NodeId::N1, &words));
        let is_asked = || request(cluster).exists() || command.is_finished();
        wait_for("the request to reboot", BOOT_LIMIT, || if is_asked() { Ok(()) } else { Err("there is none") })?;
        if command.is_finished() {
            return join(command);
        }
        let meanwhile = reboot_host(cluster, NodeId::N3, while_down);
        meanwhile.and(join(command))
    })
}

/// Stops and starts a node that has asked for its reboot.
fn reboot_host(cluster: &Cluster, node: NodeId, while_down: impl FnOnce() -> Result<()>) -> Result<()> {
    guard::take_down(cluster.layout(node))?;
    let meanwhile = while_down();
    fs::rename(request(cluster), request(cluster).with_extension("boot"))?;
    // The hypervisor reads the ID of the boot from the kernel, which has not changed.
    fs::remove_file(cluster.layout(node).state().join("hypervisor/boot"))?;
    cluster.begin()?;
    meanwhile
}

/// The command ends at once. The nodes reboot one after the other, and the third one is left alone.
fn rolling_reboot(cluster: &Cluster) -> Result<()> {
    let program = install_host(cluster)?;
    cluster.run(NodeId::N1, &["node", "drain", "n2"])?;
    let said = cluster.acpctl(NodeId::N1, &["--yes", "node", "reboot", "n3", "n2"])?.stderr;
    ensure!(said.contains("n2 is drained; reboot it alone"), "unexpected output: {said:?}");
    cluster.run(NodeId::N1, &["node", "undrain", "n2"])?;
    cluster.run(NodeId::N1, &["--yes", "node", "reboot", "n3", "n2", "--no-wait"])?;
    for (node, name) in [(NodeId::N3, "n3"), (NodeId::N2, "n2")] {
        wait_for("the request to reboot", BOOT_LIMIT, || if request(cluster).exists() { Ok(()) } else { Err(name) })?;
        for other in ["n1", "n2", "n3"] {
            let maintenance = shown(cluster, "node", other)?["spec"]["maintenance"].take();
            ensure!(maintenance.is_null() == (other != name), "in the turn of {name}, {other} has {maintenance}");
        }
        reboot_host(cluster, node, || Ok(()))?;
    }
    wait_for("the end of the rolling reboot", BOOT_LIMIT, || {
        let upgrade = cluster.json(NodeId::N1, &["upgrade", "show"]).map_err(|error| format!("{error:#}"))?;
        let is_done = upgrade["state"] == "done" && upgrade["nodes"]["n1"]["state"] == "skipped";
        if is_done { Ok(()) } else { Err(upgrade.to_string()) }
    })?;
    Ok(fs::remove_file(program)?)
}

/// Installs the script for the host. The time of the last request is the ID of the next boot.
fn install_host(cluster: &Cluster) -> Result<PathBuf> {
    let (program, dir) = (cluster.bin().join("host"), cluster.scratch("host")?);
    let script = format!(
        "#!/bin/sh\ncd {}\ncase $1 in boot-id) echo boot $(cat request.boot) ;; version) echo 1.0 ;; *) date +%s%N >request ;; esac\n",
        dir.display()
    );
    fs::write(&program, script)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    Ok(program)
}

fn request(cluster: &Cluster) -> PathBuf {
    cluster.bin().with_file_name("scratch/host/request")
}

fn all_run_on_n3(cluster: &Cluster) -> Result<()> {
    wait_for("all guests to run on n3", LIMIT, || {
        GUESTS.into_iter().try_for_each(|name| {
            let system = shown(cluster, "system", name).map_err(|error| format!("{error:#}"))?;
            let is_back = system["spec"]["node"] == "n3" && system["status"]["state"] == "running";
            if is_back { Ok(()) } else { Err(system.to_string()) }
        })
    })
}

fn shown(cluster: &Cluster, kind: &str, name: &str) -> Result<Value> {
    objects::find(cluster.layout(NodeId::N1), kind, name)?.with_context(|| format!("there is no {kind} {name}"))
}
