//! S6: a cluster is restored from a backup: one node starts a new epoch, its guests keep running, and the other nodes
//! join it.

use std::{fs, thread};

use acp_dev_testkit::{node, process::Identity, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::{
    fixtures::{
        failpoints::{Failpoints, Mode},
        five::{Five, HOST, LIMIT, NODES, others},
    },
    membership::joins::is_whole,
};

cases! {
    slow {
        a_restored_cluster_keeps_its_guests_and_the_other_nodes_rejoin: restored;
        a_new_machine_restores_a_cluster_whose_nodes_are_all_lost: replaced;
    }
}

/// Guest that is in the backup.
const KEPT: &str = "kept";
/// Guest that was created after the backup.
const LATER: &str = "later";

fn restored(five: &Five) -> Result<()> {
    let kept = start(five, KEPT)?;
    let before = five.quorum(HOST)?.epoch;
    let file = five.member(HOST).layout.state().with_extension("backup");
    let path = file.to_str().context("a lab's path is UTF-8")?;
    five.run(HOST, &["cluster", "backup", path])?;
    let later = start(five, LATER)?;
    five.run(1, &["pool", "create", LATER, "--no-wait"])?;

    let refused = five.acpctl(HOST, &["--yes", "cluster", "restore", path])?;
    ensure!(
        refused.stderr.contains("must leave the cluster first"),
        "other voters would go on without it: {refused:?}"
    );
    five.run(HOST, &["--yes", "node", "leave", "--force"])?;
    let plan = five.run(HOST, &["cluster", "restore", path, "--plan"])?;
    ensure!(plan.contains("cluster lab restarts") && plan.contains("5 members"), "{plan}");
    five.run(HOST, &["--yes", "cluster", "restore", path])?;
    fs::remove_file(&file)?;

    let epoch = five.quorum(HOST)?.epoch;
    ensure!(epoch != before && five.status(HOST)?["epoch"] == epoch, "{epoch} after {before}");
    let systems = five.json(HOST, &["system", "list"])?;
    let names: Vec<_> = systems.as_array().into_iter().flatten().map(|one| one["name"].to_string()).collect();
    ensure!(names == ["\"kept\""], "the systems are not those of the backup: {names:?}");
    is_orphan(five, LATER)?;

    rejoin_all(five, HOST)?;
    is_whole(five)?;
    for number in others(&[]) {
        ensure!(five.status(number)?["epoch"] == epoch, "n{number} is in another epoch than {epoch}");
    }
    let asked = json!({ "kind": "pool", "name": LATER, "node": "n1" });
    let gone = five.call(2, "cluster", "acp.cluster.Get", asked);
    ensure!(gone.is_err(), "an object from after the backup still exists: {gone:?}");
    ensure!(kept.is_alive() && later.is_alive(), "a guest has ended: {}, {}", kept.is_alive(), later.is_alive());
    for name in [LATER, KEPT] {
        five.run(HOST, &["--yes", "system", "stop", "--force", name])?;
        five.run(HOST, &["--yes", "system", "delete", "--purge", name])?;
    }
    Ok(())
}

/// Node whose hardware is replaced.
const REPLACED: usize = 4;
/// Failpoint: the hub has started with the backup, and has not written an entry yet.
const BEGUN: &str = "hub.restore.begun";

fn replaced(five: &Five) -> Result<()> {
    let file = five.scratch("replaced")?.join("lab.backup");
    let path = file.to_str().context("a lab's path is UTF-8")?;
    five.run(1, &["key", "create", KEPT, "--scope", "read"])?;
    five.run(1, &["cluster", "backup", path])?;
    NODES.into_iter().try_for_each(|number| five.kill(number))?;
    let state = five.member(REPLACED).layout.state();
    fs::remove_dir_all(&state).with_context(|| format!("cannot wipe {}", state.display()))?;
    five.start_again(REPLACED)?;

    let plan = five.run(REPLACED, &["cluster", "restore", path, "--plan"])?;
    ensure!(plan.contains("with the same name is renamed to n4-lost"), "{plan}");
    let points = Failpoints::open(&five.member(REPLACED).layout)?;
    points.arm(BEGUN, Mode::Kill, 1)?;
    let first = five.acpctl(REPLACED, &["--yes", "cluster", "restore", path])?;
    let was_killed = points.has_fired(BEGUN);
    drop(points);
    ensure!(was_killed && first.status != 0, "the hub was to be killed while it restores: {first:?}");
    let again = five.acpctl(REPLACED, &["--yes", "cluster", "restore", path])?;
    ensure!(again.stderr.contains("to make the node a member again: acpctl cluster init lab"), "{again:?}");
    five.run(REPLACED, &["cluster", "init", "lab"])?;
    let keys = five.json(REPLACED, &["key", "list"])?;
    let names: Vec<&str> = keys.as_array().into_iter().flatten().filter_map(|key| key["name"].as_str()).collect();
    ensure!(names.contains(&KEPT) && names.contains(&"root@n4"), "the keys are {names:?}");
    five.equip(REPLACED)?;

    // The other nodes still exist and return. One of them alone has no quorum, and does not become ready.
    let back = others(&[REPLACED]);
    back.iter().try_for_each(|number| five.lab().turn_on(crate::fixtures::five::name(*number)?))?;
    for number in back {
        wait_for("the node to answer", LIMIT, || five.status(number).map_err(|error| format!("{error:#}")))?;
    }
    rejoin_all(five, REPLACED)?;
    five.run(REPLACED, &["--yes", "node", "remove", "n4-lost"])?;
    is_whole(five)?;
    five.run(REPLACED, &["--yes", "key", "revoke", KEPT]).map(drop)
}

/// Creates and starts a guest. Returns its QEMU process.
pub(crate) fn start(five: &Five, name: &str) -> Result<Identity> {
    five.run(HOST, &["system", "create", name, "--on", "n5", "--image", "demo", "--memory", "64MiB"])?;
    five.run(HOST, &["system", "start", name])?;
    let shown = five.json(HOST, &["system", "show", name])?;
    let uid = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
    five.unit(HOST, &format!("qemu@{uid}"))
}

/// Waits until the hypervisor reports the system as an orphan.
fn is_orphan(five: &Five, name: &str) -> Result<()> {
    wait_for(&format!("{name} to be an orphan"), LIMIT, || {
        let health = five.call(HOST, "hypervisor", "acp.daemon.GetHealth", json!({}));
        let health = health.map_err(|error| format!("{error:#}"))?;
        let reason = health["reason"].as_str().unwrap_or_default();
        if reason.contains(&format!(": {name} (")) { Ok(()) } else { Err(health.to_string()) }
    })
}

/// All other nodes join again at the same time, with one token of the restored node.
fn rejoin_all(five: &Five, restored: usize) -> Result<()> {
    let made = five.json(restored, &["node", "token", "create", "--uses", "4"])?;
    let token = made["secret"].as_str().context("a token has a secret")?;
    let address = five.member(restored).address().to_string();
    let rejoin = |number: usize| {
        let mut command = node::acpctl_command(&five.member(number).layout, &["node", "rejoin", &address]);
        let out = command.env("ACP_TOKEN", token).output()?;
        ensure!(out.status.success(), "n{number}: {}", String::from_utf8_lossy(&out.stderr).trim_end());
        Ok(())
    };
    thread::scope(|scope| {
        let coming: Vec<_> =
            others(&[restored]).into_iter().map(|number| scope.spawn(move || rejoin(number))).collect();
        let come = |one: thread::ScopedJoinHandle<'_, Result<()>>| {
            one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        coming.into_iter().try_for_each(come)
    })
}
