//! S8: after the failure of a node, its floating systems run on another one, exactly once and with all confirmed data.

mod slow_disk;
mod stacks;

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, Instant},
};

use acp_dev_testkit::{objects, process::Identity, terminal::Terminal, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        world::{BOOT_LIMIT, LIMIT, World},
    },
    migration::{last_tick, while_it_moves},
};

cases! {
    gate {
        floating_systems_fail_over_when_their_node_is_lost: |cluster: &Cluster| runs_elsewhere(cluster, false);
    }
    slow {
        a_system_that_was_being_created_fails_over_too: |cluster: &Cluster| runs_elsewhere(cluster, true);
        a_migrated_guest_without_a_lease_boots_again: arrives_without_quorum;
        a_guest_that_has_just_become_floating_survives_a_migration: moves_at_once;
        a_guest_keeps_its_lease_while_the_system_disk_hangs: slow_disk::keeps_running;
        a_guest_keeps_its_lease_while_only_the_leader_is_out_of_reach: without_path_to_leader;
    }
}

/// Maximum time until the systems of a silent node run elsewhere, and additional time on a loaded machine.
const ELSEWHERE_LIMIT: Duration = Duration::from_secs(15 + 45);

const NAME: &str = "phoenix";
const POOL: &str = "nas";

/// System whose node fails after it has created the disk and before it has reported this to the log, and the failpoint
/// for this.
const BEGUN: &str = "chick";
const MADE: &str = "hypervisor.create.volume-made";

/// Command that makes a guest count from the number on its disk, and print each number after it was stored.
const COUNT: &[u8] = b"\ri=$(head -c20 /dev/vdb | tr -dc 0-9); i=${i:-0}; echo from-$i; while :; do i=$((i+1)); \
    echo $i | dd of=/dev/vdb conv=fsync 2>&-; echo tick-$i; sleep 0.1; done\r";

fn runs_elsewhere(cluster: &Cluster, has_unfinished_system: bool) -> Result<()> {
    float(cluster, NodeId::N2)?;
    // A disk that exists on only one node prevents failover.
    let local = ["system", "create", "stuck", "--disk", "root,size=8MiB", "--floating"];
    let said = cluster.acpctl(NodeId::N1, &local)?;
    ensure!(said.status != 0 && said.stderr.contains("which is not shared"), "{said:?}");

    count(cluster, NodeId::N2)?;
    let last = last_tick(cluster, NodeId::N2, NAME)?;
    if has_unfinished_system {
        begin_another(cluster)?;
    }
    cluster.kill(NodeId::N2)?;
    let silent = Instant::now();
    let home = wait_for("the guest to run elsewhere", ELSEWHERE_LIMIT, || {
        let shown = objects::find(cluster.layout(NodeId::N1), "system", NAME).map_err(|error| format!("{error:#}"))?;
        let shown = shown.unwrap_or_default();
        let node = shown["status"]["node"].as_str().unwrap_or_default();
        let home = [NodeId::N1, NodeId::N3].into_iter().find(|at| at.name() == node && shown["spec"]["node"] == node);
        home.filter(|_home| shown["status"]["state"] == "running").ok_or_else(|| shown.to_string())
    })?;
    println_time("a guest ran elsewhere", silent.elapsed());
    if has_unfinished_system {
        is_finished_elsewhere(cluster)?;
    }
    let from = count(cluster, home)?;
    ensure!(from >= last, "the disk contains {from}, but {last} was acknowledged to the guest");

    cluster.start_again(NodeId::N2)?;
    wait_for("the node that is back to have nothing of it", LIMIT, || {
        let kept = has_something(cluster, NodeId::N2).map_err(|error| format!("{error:#}"))?;
        if kept.is_empty() { Ok(()) } else { Err(kept.join(", ")) }
    })?;
    counts_on(cluster, home, 0)?;
    clean_up(cluster)
}

fn clean_up(cluster: &Cluster) -> Result<()> {
    cluster.run(NodeId::N2, &["--yes", "system", "delete", "--purge", "--force", NAME])?;
    cluster.run(NodeId::N1, &["--yes", "image", "delete", "demo-nas"]).map(drop)
}

/// The quorum is lost between the handover and the first lease, for longer than the target waits.
fn arrives_without_quorum(cluster: &Cluster) -> Result<()> {
    float(cluster, NodeId::N1)?;
    count(cluster, NodeId::N1)?;
    let last = last_tick(cluster, NodeId::N1, NAME)?;
    let shown = cluster.json(NodeId::N1, &["system", "show", NAME])?;
    let qemu = format!("qemu@{}", shown["uid"].as_str().context("a system has a uid")?.replace('-', ""));
    let moved = while_it_moves(cluster, NAME, (NodeId::N2, "hypervisor.receive.given"), || {
        wait_for("the guest to leave n1", LIMIT, || has_ended(cluster, NodeId::N1, &qemu))?;
        cluster.cut("n1|n2|n3")
    });
    let ended = moved.and_then(|_output| {
        let resumed = cluster.acpctl(NodeId::N2, &["system", "resume", NAME])?;
        ensure!(resumed.stderr.contains("has just been migrated"), "{resumed:?}");
        wait_for("the guest without a lease to end", ELSEWHERE_LIMIT * 2, || has_ended(cluster, NodeId::N2, &qemu))
    });
    cluster.heal().and(ended)?;
    let from = count(cluster, NodeId::N2)?;
    ensure!(from >= last, "the disk contains {from}, but {last} was acknowledged to the guest");
    clean_up(cluster)
}

/// The third voter reaches both, so there is no election.
fn without_path_to_leader(cluster: &Cluster) -> Result<()> {
    float(cluster, NodeId::N2)?;
    count(cluster, NodeId::N2)?;
    hand_over(cluster, NodeId::N1)?;
    let process = qemu_of(cluster, NodeId::N2)?;
    cluster.cut("n1|n2")?;
    // They take at least 10 s, twice as long as a lease.
    let counted = counts_on(cluster, NodeId::N2, 100);
    cluster.heal().and(counted)?;
    ensure!(process.is_alive(), "the guest was killed");
    cluster.wait_united()?;
    clean_up(cluster)
}

fn hand_over(cluster: &Cluster, to: NodeId) -> Result<()> {
    wait_for("the leadership to move", LIMIT, || {
        drop(cluster.acpctl(NodeId::N1, &["hub", "transfer", to.name()]));
        if cluster.leader().is_ok_and(|leader| leader == to) { Ok(()) } else { Err("another node leads") }
    })
}

fn qemu_of(cluster: &Cluster, at: NodeId) -> Result<Identity> {
    let shown = cluster.json(at, &["system", "show", NAME])?;
    cluster.unit(at, &format!("qemu@{}", shown["uid"].as_str().context("a system has a uid")?.replace('-', "")))
}

/// Waits for more than this number of ticks.
fn counts_on(cluster: &Cluster, at: NodeId, ticks: u64) -> Result<()> {
    let before = last_tick(cluster, at, NAME)?;
    wait_for("the guest to count on", ELSEWHERE_LIMIT, || {
        let tick = last_tick(cluster, at, NAME).map_err(|error| format!("{error:#}"))?;
        if tick > before + ticks { Ok(()) } else { Err(format!("{tick} after {before}")) }
    })
}

/// The migration begins before the log knows that the guest runs.
fn moves_at_once(cluster: &Cluster) -> Result<()> {
    float(cluster, NodeId::N1)?;
    restart_pinned(cluster)?;
    count(cluster, NodeId::N1)?;
    let (points, started) = (Failpoints::open(cluster.layout(NodeId::N1))?, "hypervisor.floating.started");
    points.arm(started, Mode::Errors, 1)?;
    cluster.run(NodeId::N1, &["system", "set", NAME, "--floating", "--no-wait"])?;
    wait_for(started, LIMIT, || if points.has_fired(started) { Ok(()) } else { Err("not yet") })?;
    cluster.run(NodeId::N1, &["system", "move", NAME, "n2"])?;
    wait_for("the guest to count on n2, and the log to know that it runs", LIMIT, || {
        let shown =
            last_tick(cluster, NodeId::N2, NAME).and_then(|_tick| cluster.json(NodeId::N2, &["system", "show", NAME]));
        let shown = shown.map_err(|error| format!("{error:#}"))?;
        if shown["runtime"]["power"]["intent"] == "on" { Ok(()) } else { Err(shown.to_string()) }
    })?;
    drop(points);
    // The same while that update is on its way.
    for to in ["n1", "n2", "n1", "n2"] {
        restart_pinned(cluster)?;
        cluster.run(NodeId::N1, &["system", "set", NAME, "--floating"])?;
        cluster.run(NodeId::N1, &["system", "move", NAME, to])?;
    }
    let shown = cluster.json(NodeId::N2, &["system", "show", NAME])?;
    ensure!(shown["status"]["state"] == "running", "it is {shown}");
    clean_up(cluster)
}

fn restart_pinned(cluster: &Cluster) -> Result<()> {
    cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", NAME])?;
    wait_for("its lease to be released", LIMIT, || {
        cluster.run(NodeId::N1, &["system", "set", NAME, "--unset", "floating"]).map_err(|error| format!("{error:#}"))
    })?;
    cluster.run(NodeId::N1, &["system", "start", NAME]).map(drop)
}

fn has_ended(cluster: &Cluster, at: NodeId, unit: &str) -> Result<(), &'static str> {
    if cluster.layout(at).run().join("units").join(unit).exists() { Err("its unit exists") } else { Ok(()) }
}

/// Makes n2 create the disk of another system and then stop.
fn begin_another(cluster: &Cluster) -> Result<()> {
    let points = Failpoints::open(cluster.layout(NodeId::N2))?;
    points.arm(MADE, Mode::Error, 1)?;
    let how = ["--on", "n2", "--floating", "--firmware", "uefi", "--no-wait"];
    let disk = ["--disk", "root,size=8MiB,pool=nas"];
    cluster.run(NodeId::N1, &[&["system", "create", BEGUN], &how[..], &disk].concat())?;
    wait_for("its disk to be made", LIMIT, || if points.has_fired(MADE) { Ok(()) } else { Err("not yet") })?;
    cluster
        .call(NodeId::N1, "cluster", "acp.cluster.RequestPower", serde_json::json!({ "name": BEGUN, "intent": "on" }))
        .map(drop)
}

/// Checks that another node has finished the system of [`begin_another`], and deletes it.
fn is_finished_elsewhere(cluster: &Cluster) -> Result<()> {
    wait_for("remains of the interrupted failover", LIMIT, || {
        let shown = objects::find(cluster.layout(NodeId::N1), "system", BEGUN).map_err(|error| format!("{error:#}"))?;
        let shown = shown.unwrap_or_default();
        let is_elsewhere = shown["spec"]["node"] != "n2" && shown["status"]["state"] == "running";
        if is_elsewhere { Ok(()) } else { Err(shown.to_string()) }
    })?;
    let kept = cluster.scratch(POOL)?.join("volumes").join(format!("{BEGUN}-root.uefi"));
    ensure!(kept.exists(), "the firmware's settings stay behind at the next failover");
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", "--force", BEGUN]).map(drop)
}

/// Creates a system whose disks are in a shared pool.
fn float(cluster: &Cluster, at: NodeId) -> Result<()> {
    let directory = cluster.scratch(POOL)?;
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o777))?;
    let directory = directory.to_str().context("a path of this test is UTF-8")?;
    if objects::find(cluster.layout(NodeId::N1), "pool", POOL)?.is_none() {
        cluster.run(NodeId::N1, &["pool", "create", POOL, "--source", directory, "--shared"])?;
    }
    let image = fs::canonicalize(World::image_path())?;
    let image = image.to_str().context("the image's path is no UTF-8")?;
    cluster.run(NodeId::N1, &["image", "import", "demo-nas", image, "--pool", POOL])?;
    let disks = ["--disk", "root,image=demo-nas,pool=nas", "--disk", "data,size=8MiB,pool=nas"];
    cluster.run(at, &[&["system", "create", NAME, "--on", at.name(), "--floating"], &disks[..]].concat())?;
    cluster.run(NodeId::N1, &["system", "start", NAME]).map(drop)
}

/// Starts to count when the guest has booted on this node. Returns the first number.
fn count(cluster: &Cluster, at: NodeId) -> Result<u64> {
    wait_for("the guest to greet", BOOT_LIMIT, || {
        let said = cluster.run(at, &["system", "log", NAME]).map_err(|error| format!("{error:#}"))?;
        if said.contains("Welcome to ACP") { Ok(()) } else { Err(said) }
    })?;
    let run_dir = cluster.layout(at).run();
    let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
    let mut inside = Terminal::run(&cluster.bin().join("acpctl"), &["system", "console", NAME], &environment)?;
    inside.write(COUNT)?;
    // The echo of the command contains the same words and comes first.
    wait_for("the guest to report its start value and to count", LIMIT, || {
        last_tick(cluster, at, NAME).map_err(|error| format!("{error:#}"))?;
        let said = cluster.run(at, &["system", "log", NAME]).map_err(|error| format!("{error:#}"))?;
        let from = said.lines().rev().find_map(|line| line.trim().strip_prefix("from-")?.parse().ok());
        from.ok_or(said)
    })
}

/// Lists what a node has of the system.
fn has_something(cluster: &Cluster, at: NodeId) -> Result<Vec<String>> {
    let shown = objects::find(cluster.layout(at), "system", NAME)?.context("it is declared")?;
    let uid = shown["uid"].as_str().context("a system has a uid")?.to_owned();
    let units = cluster.json(at, &["--node", at.name(), "service", "list"])?.to_string();
    let record = cluster.layout(at).state().join("hypervisor/systems").join(format!("{uid}.json"));
    let unit = units.contains(&uid.replace('-', "")).then(|| "a unit".to_owned());
    Ok(unit.into_iter().chain(record.exists().then(|| record.display().to_string())).collect())
}

pub(crate) fn println_time(what: &str, took: Duration) {
    println!("    {what} after {:.1} s", took.as_secs_f64());
}
