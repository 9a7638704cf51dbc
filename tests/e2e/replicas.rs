//! Replicas: planned and unplanned failover, the way back, and transfers that are interrupted at every step.

mod two_nodes;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    backups::generation::generation_id,
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        random::Random,
        seed, times,
        world::{BOOT_LIMIT, LIMIT},
    },
    migration::{begin_to_count, first_line, last_tick, volume},
};

cases! {
    gate {
        a_system_runs_from_its_replica_after_its_node_is_lost: runs_from_its_replica;
    }
    slow {
        a_system_fails_over_to_its_replica_and_back: fails_over;
        a_replicated_system_never_runs_twice_or_from_other_volumes: never_twice;
        replicas_equal_their_disks_after_any_interruption: at_random;
    }
}

/// Maximum data that is sent for a few changed sectors.
const INCREMENT_BYTES_MAX: u64 = 4 << 20;

/// Failpoint that every start of a guest passes.
pub(crate) const SPAWNED: &str = "hypervisor.start.qemu-spawned";

fn runs_from_its_replica(cluster: &Cluster) -> Result<()> {
    let run = |arguments: &[&str]| cluster.run(NodeId::N2, arguments);
    begin_to_count(cluster, "twin")?;
    let counted = last_tick(cluster, NodeId::N1, "twin")?;
    run(&["replica", "sync", "n2/twin"])?;
    let before = generation_id(&cluster.json(NodeId::N1, &["system", "show", "twin"])?)?;
    let promote = ["--yes", "replica", "promote", "n2/twin", "--no-start"];
    let refused = cluster.acpctl(NodeId::N2, &promote)?;
    ensure!(refused.stderr.contains("acpctl system move twin n2"), "a system ran twice: {refused:?}");

    cluster.kill(NodeId::N1)?;
    wait_for("the replica to be promoted", BOOT_LIMIT, || run(&promote).map_err(|error| format!("{error:#}")))?;
    let kept: u64 = first_line(&file(cluster, NodeId::N2, "twin-data")?)?.parse()?;
    ensure!(kept >= counted, "the disk has {kept}, and the guest had counted to {counted}");
    run(&["system", "start", "twin"])?;
    let shown = cluster.json(NodeId::N2, &["system", "show", "twin"])?;
    ensure!(shown["status"]["state"] == "running" && shown["status"]["node"] == "n2", "{shown}");
    ensure!(generation_id(&shown)? != before, "the guest is not told that its disks are older");
    Ok(())
}

fn fails_over(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("twin", "twin-data");
    let run = |arguments: &[&str]| cluster.run(NodeId::N1, arguments);
    begin_to_count(cluster, name)?;
    let early = last_tick(cluster, NodeId::N1, name)?;
    run(&["snapshot", "create", name, "early"])?;
    let late = last_tick(cluster, NodeId::N1, name)? + 1;
    run(&["snapshot", "create", name, "deleted"])?;
    run(&["replica", "sync", "n2/twin"])?;
    let first = wait_for_replica(cluster, "n2/twin", |replica| {
        replica["stats"]["sent_bytes"].as_u64() > Some(INCREMENT_BYTES_MAX)
    })?;
    let refused = cluster.acpctl(NodeId::N1, &["--yes", "replica", "promote", "n2/twin"])?;
    ensure!(refused.stderr.contains("acpctl system move twin n2"), "a system ran twice: {refused:?}");

    // A clone of the replica keeps its data while the replica changes.
    run(&["system", "clone", name, "probe", "--from-replica", "n2"])?;
    let cloned = contents(cluster, [file(cluster, NodeId::N2, "probe-data")?])?;
    ensure!(first_line(&file(cluster, NodeId::N2, "probe-data")?)?.parse::<u64>()? >= early, "the clone lacks data");
    run(&["replica", "sync", "n2/twin"])?;
    ensure!(contents(cluster, [file(cluster, NodeId::N2, "probe-data")?])? == cloned, "the clone has changed");
    run(&["--yes", "system", "delete", "--purge", "probe"])?;

    // A planned failover keeps the files of the replica, and only the snapshots that still exist.
    run(&["--yes", "snapshot", "delete", "twin/deleted"])?;
    let before = layers(cluster, NodeId::N2, "twin-root")?;
    run(&["system", "move", name, "n2"])?;
    let chain = output(Command::new("qemu-img").args(["info", "-U", "--backing-chain"]).arg(file(
        cluster,
        NodeId::N2,
        "twin-root",
    )?))?;
    ensure!(before.iter().any(|layer| chain.contains(layer)), "none of {before:?} is in {chain}");
    wait_for_snapshots(cluster, name, &["early"])?;

    // The node that the system came from has kept a replica.
    let counted = last_tick(cluster, NodeId::N2, name).unwrap_or(late);
    run(&["system", "set", name, "--autostart"])?;
    run(&["replica", "sync", "n1/twin"])?;
    let is_newer = |replica: &Value| replica["status"]["taken_ms"].as_u64() > first["status"]["taken_ms"].as_u64();
    let back = wait_for_replica(cluster, "n1/twin", |replica| is_newer(replica) && replica["stats"].is_object())?;
    ensure!(back["stats"]["sent_bytes"].as_u64() < Some(INCREMENT_BYTES_MAX), "the way back was a full copy: {back}");
    run(&["schedule", "create", "dr", "--systems", name, "--replicate", "n2", "--every", "1m"])?;

    cluster.kill(NodeId::N2)?;
    wait_for("the replica to be promoted", BOOT_LIMIT, || {
        run(&["--yes", "replica", "promote", "n1/twin", "--no-start"]).map_err(|error| format!("{error:#}"))
    })?;
    let kept: u64 = first_line(&file(cluster, NodeId::N1, data)?)?.parse()?;
    ensure!(kept >= counted, "the disk has {kept}, and the guest had counted to {counted}");
    run(&["system", "start", name])?;
    wait_for_snapshots(cluster, name, &["early"])?;

    // The old node starts no second guest, keeps the lost changes, and gets only differences.
    let points = Failpoints::open(cluster.layout(NodeId::N2))?;
    points.arm(SPAWNED, Mode::Error, 1)?;
    cluster.start_again(NodeId::N2)?;
    let again = wait_for_replica(cluster, "n2/twin", |replica| replica["stats"]["error"] == "")?;
    ensure!(again["stats"]["sent_bytes"].as_u64() < Some(INCREMENT_BYTES_MAX), "the failback was a full copy: {again}");
    ensure!(!points.has_fired(SPAWNED), "the old node has started a second guest");
    drop(points);
    let superseded: Vec<String> =
        cluster.names(NodeId::N2, "volume")?.into_iter().filter(|name| name.contains("superseded")).collect();
    ensure!(superseded.len() == 2 && volume(cluster, NodeId::N2, data)?.is_none(), "{superseded:?}");
    run(&["--yes", "schedule", "delete", "dr"])?;
    run(&["--yes", "system", "stop", "--force", name])?;
    run(&["system", "move", name, "n2"])?;
    wait_for_snapshots(cluster, name, &["early"])?;
    run(&["--yes", "snapshot", "restore", name, "early"])?;
    let kept: u64 = first_line(&file(cluster, NodeId::N2, data)?)?.parse()?;
    ensure!((early..=late).contains(&kept), "its snapshot has {kept}, and was taken between {early} and {late}");

    superseded
        .iter()
        .try_for_each(|volume| cluster.run(NodeId::N2, &["--yes", "volume", "delete", "--purge", volume]).map(drop))?;
    run(&["--yes", "system", "delete", "--purge", name])?;
    wait_for_replica(cluster, "n1/twin", |replica| replica["status"]["reason"] == "its system was deleted")?;
    run(&["--yes", "replica", "delete", "n1/twin"])?;
    wait_until_gone(cluster, "twin-")
}

/// The replica was made before a migration. After a revert, the disks no longer depend on the layer that it has. The old
/// node returns without a quorum.
fn never_twice(cluster: &Cluster) -> Result<()> {
    let run = |arguments: &[&str]| cluster.run(NodeId::N1, arguments);
    run(&["system", "create", "once", "--on", "n3", "--disk", "root,size=8MiB", "--autostart"])?;
    run(&["snapshot", "create", "once", "early"])?;
    run(&["replica", "sync", "n1/once"])?;
    run(&["system", "move", "once", "n2"])?;
    wait_for_snapshots(cluster, "once", &["early"])?;
    run(&["--yes", "snapshot", "restore", "once", "early"])?;
    run(&["system", "start", "once"])?;
    run(&["volume", "create", "default/once-root", "--size", "1MiB"])?;
    let (directory, mut labels) = (volumes(cluster, NodeId::N2)?, layers(cluster, NodeId::N2, "once-root")?);
    labels.retain(|name| name.ends_with(".label"));
    cluster.kill(NodeId::N2)?;
    let promote = ["--yes", "replica", "promote", "n1/once"];
    let refused = cluster.acpctl(NodeId::N1, &promote)?;
    ensure!(refused.stderr.contains("n1 has another volume default/once-root"), "{refused:?}");
    run(&["--yes", "volume", "delete", "--purge", "default/once-root"])?;
    wait_for("the replica to be promoted", BOOT_LIMIT, || run(&promote).map_err(|error| format!("{error:#}")))?;
    let points = Failpoints::open(cluster.layout(NodeId::N2))?;
    points.arm(SPAWNED, Mode::Error, 1)?;
    // A full pool gives up its restore points.
    ensure!(!labels.is_empty(), "the old node has no labels");
    labels.iter().try_for_each(|label| fs::remove_file(directory.join(label)))?;
    cluster.cut("n2|n1,n3")?;
    cluster.turn_on(NodeId::N2)?;
    wait_for("the old node to wait for a quorum", LIMIT, || {
        let log = cluster.log(NodeId::N2, "hypervisor").map_err(|error| format!("{error:#}"))?;
        (log.contains("may be running from its replica") || points.has_fired(SPAWNED)).then_some(()).ok_or(log)
    })?;
    cluster.heal()?;
    cluster.wait_united()?;
    let superseded = wait_for("the old node to keep its disk aside", LIMIT, || {
        let names = cluster.names(NodeId::N2, "volume").map_err(|error| format!("{error:#}"))?;
        names.iter().find(|name| name.contains("once-root-superseded")).cloned().ok_or_else(|| format!("{names:?}"))
    })?;
    ensure!(!points.has_fired(SPAWNED), "the old node has started a second guest");
    drop(points);
    cluster.run(NodeId::N2, &["--yes", "volume", "delete", "--purge", &superseded])?;
    run(&["--yes", "system", "delete", "--purge", "--force", "once"])?;
    wait_until_gone(cluster, "once-")
}

/// Steps at which a process dies: whether it is on the target, and the failpoint.
const DEATHS: [(bool, &str); 6] = [
    (false, "backup.replica.layer-sent"),
    (false, "backup.replica.sent"),
    (false, "backup.replica.completed"),
    (true, "storage-worker.write-layer.synced"),
    (true, "storage-worker.write-layer.put"),
    (true, "storage.replica.relabelled"),
];

/// Writes, discards, snapshots, reverts, growth and changes of direction in random order, on real disks.
fn at_random(cluster: &Cluster) -> Result<()> {
    const ROUNDS: u64 = 36;
    let seed = seed()?;
    let (mut random, name) = (Random::stream(seed, 0), "dice");
    let (mut home, mut other, mut snapshots, mut size) = (NodeId::N1, NodeId::N2, Vec::<String>::new(), 16);
    let patiently = |arguments: &[&str]| {
        wait_for(&arguments.join(" "), BOOT_LIMIT, || {
            cluster.run(NodeId::N3, arguments).map_err(|error| format!("{error:#}"))
        })
    };
    patiently(&["system", "create", name, "--on", "n1", "--disk", "a,size=16MiB", "--disk", "b,size=16MiB"])?;
    let mut previous = None;
    for round in 0..ROUNDS * u64::from(times()?) {
        match random.below(7) {
            0 | 1 if snapshots.len() < 4 => {
                snapshots.push(format!("s{round}"));
                patiently(&["snapshot", "create", name, &format!("s{round}")])?;
            }
            2 if !snapshots.is_empty() => {
                patiently(&["--yes", "snapshot", "delete", &format!("{name}/{}", snapshots.remove(0))])?;
            }
            3 if !snapshots.is_empty() => {
                patiently(&["--yes", "snapshot", "restore", name, snapshots.last().context("there is one")?])?;
                patiently(&["--yes", "snapshot", "delete", &format!("{name}/before-revert")])?;
            }
            4 => {
                size += 4;
                patiently(&["system", "set", name, "--disk", &format!("a,size={size}MiB")])?;
            }
            5 => {
                let before = contents(cluster, [file(cluster, home, "dice-a")?, file(cluster, home, "dice-b")?])?;
                patiently(&["system", "move", name, other.name()])?;
                (home, other, previous) = (other, home, None);
                let after = contents(cluster, [file(cluster, home, "dice-a")?, file(cluster, home, "dice-b")?])?;
                ensure!(before == after, "round {round}: the migration has changed the disks");
                wait_for_snapshots(cluster, name, &snapshots.iter().map(String::as_str).collect::<Vec<_>>())?;
            }
            _ => {}
        }
        for disk in ["dice-a", "dice-b"] {
            let how = if random.below(3) == 0 { "-z -u".to_owned() } else { format!("-P {}", round + 1) };
            let write = format!("write {how} {}k {}k", random.below(12 << 10), 1 + random.below(4 << 10));
            let mut command = Command::new("qemu-io");
            command.args(["-c", &write]).arg(file(cluster, home, disk)?);
            // A merge may have the layers below open.
            wait_for("a write", LIMIT, || output(&mut command).map_err(|error| format!("{error:#}")))?;
        }
        let now = contents(cluster, [file(cluster, home, "dice-a")?, file(cluster, home, "dice-b")?])?;
        let replica = format!("{}/{name}", other.name());
        if round % 3 == 2 {
            let (is_there, point) = DEATHS[usize::try_from(round / 3)? % DEATHS.len()];
            let points = Failpoints::open(cluster.layout(if is_there { other } else { home }))?;
            points.arm(point, Mode::Kill, 1)?;
            let said = cluster.acpctl(home, &["replica", "sync", &replica])?;
            ensure!(points.has_fired(point), "round {round}: {point} was not passed: {said:?}");
            drop(points);
            if let Some(previous) = &previous {
                let state = newest(cluster, other)?;
                ensure!(state == *previous || state == now, "round {round}: after {point}, the replica is a mix");
            }
        }
        patiently(&["replica", "sync", &replica])?;
        ensure!(newest(cluster, other)? == now, "round {round}: the replica differs from the disks");
        previous = Some(now);
    }
    patiently(&["--yes", "replica", "delete", &format!("{}/{name}", other.name())])?;
    patiently(&["--yes", "system", "delete", "--purge", name])?;
    wait_until_gone(cluster, "dice-")
}

pub(crate) fn file(cluster: &Cluster, at: NodeId, name: &str) -> Result<PathBuf> {
    volume(cluster, at, name)?.with_context(|| format!("{} has no volume {name}", at.name()))
}

pub(crate) fn volumes(cluster: &Cluster, at: NodeId) -> Result<PathBuf> {
    let pool = objects::find(cluster.layout(at), "pool", "default")?.context("there is a pool")?;
    Ok(cluster
        .layout(at)
        .state()
        .join("storage/pools")
        .join(pool["uid"].as_str().context("it has an id")?)
        .join("volumes"))
}

/// Lists the files in the pool of a node whose names begin with this text.
pub(crate) fn layers(cluster: &Cluster, at: NodeId, beginning: &str) -> Result<Vec<String>> {
    let names = fs::read_dir(volumes(cluster, at)?)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(beginning)).collect())
}

/// Reads the state with which the system `dice` would start from the replica on this node.
fn newest(cluster: &Cluster, at: NodeId) -> Result<Vec<Vec<u8>>> {
    let read = || {
        let (directory, mut labels) = (volumes(cluster, at)?, Vec::new());
        for name in layers(cluster, at, "dice-")?.into_iter().filter(|name| name.ends_with(".label")) {
            let label: Value = serde_json::from_slice(&fs::read(directory.join(&name))?)?;
            labels.push((directory.join(name).with_extension("qcow2"), label));
        }
        let marked = labels.iter().filter(|(_file, label)| label["replica"] == "newest");
        let (_file, state) =
            marked.max_by_key(|(_file, label)| label["taken_ms"].as_u64()).context("it has no state")?;
        let files = labels.iter().filter(|(_file, label)| label["restore_point"] == state["restore_point"]);
        contents(cluster, files.map(|(file, _label)| file.clone()).collect::<BTreeSet<_>>())
    };
    wait_for("the replica to be readable", LIMIT, || read().map_err(|error| format!("{error:#}")))
}

/// Reads disks. A read takes no locks, so it counts only if no merge has changed a layer meanwhile.
pub(crate) fn contents(cluster: &Cluster, files: impl IntoIterator<Item = PathBuf>) -> Result<Vec<Vec<u8>>> {
    let raw = cluster.scratch("replicas")?.join("disk.raw");
    let read = |file: PathBuf| {
        let data = wait_for("a read without a merge", LIMIT, || {
            let before = layer_changes(&file);
            let converted = crate::backups::convert(&file, &raw);
            if layer_changes(&file) == before { Ok(converted) } else { Err("a layer has changed") }
        });
        data?.and_then(|()| Ok(fs::read(&raw)?))
    };
    files.into_iter().map(read).collect()
}

/// Returns the files of the volume that a layer belongs to, with the times of their last changes.
fn layer_changes(layer: &Path) -> BTreeSet<(PathBuf, i64, i64)> {
    let volume = |path: &Path| Some(path.file_name()?.to_str()?.split(['.', '@']).next()?.to_owned());
    let paths = fs::read_dir(layer.with_file_name("")).into_iter().flatten().flatten().map(|entry| entry.path());
    let change = |path: PathBuf| {
        let found = path.metadata().ok()?;
        Some((path, found.ctime(), found.ctime_nsec()))
    };
    paths.filter(|path| volume(path) == volume(layer)).filter_map(change).collect()
}

fn output(command: &mut Command) -> Result<String> {
    let out = command.output()?;
    ensure!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

fn wait_for_replica(cluster: &Cluster, name: &str, is_so: impl Fn(&Value) -> bool) -> Result<Value> {
    wait_for(&format!("replica {name}"), LIMIT, || {
        let shown = cluster.json(NodeId::N3, &["replica", "show", name]).map_err(|error| format!("{error:#}"))?;
        if is_so(&shown) { Ok(shown) } else { Err(shown.to_string()) }
    })
}

fn wait_for_snapshots(cluster: &Cluster, system: &str, wanted: &[&str]) -> Result<()> {
    wait_for("the snapshots of the system", LIMIT, || {
        let all = cluster.json(NodeId::N3, &["snapshot", "list"]).map_err(|error| format!("{error:#}"))?;
        let own = all.as_array().into_iter().flatten().filter(|snapshot| snapshot["status"]["system"] == system);
        let found: BTreeSet<&str> = own.filter_map(|snapshot| snapshot["status"]["snapshot"].as_str()).collect();
        if found == wanted.iter().copied().collect() { Ok(()) } else { Err(format!("{found:?}")) }
    })
}

fn wait_until_gone(cluster: &Cluster, beginning: &str) -> Result<()> {
    wait_for("all layers to be deleted", LIMIT, || {
        let left =
            [NodeId::N1, NodeId::N2].map(|at| layers(cluster, at, beginning).map_err(|error| format!("{error:#}")));
        if left.iter().all(|left| left.as_ref().is_ok_and(Vec::is_empty)) { Ok(()) } else { Err(format!("{left:?}")) }
    })
}
