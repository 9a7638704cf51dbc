//! S7: systems are migrated between nodes while components fail.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use acp_dev_testkit::{node::CommandOutput, objects, terminal::Terminal, wait_for};
use anyhow::{Context as _, Result, anyhow, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        world::{BOOT_LIMIT, LIMIT},
    },
    membership::{rejoin, wait_online},
};

cases! {
    gate {
        a_guest_continues_on_another_node: goes_on;
    }
    slow {
        one_node_has_the_system_and_its_disk_after_any_crash: one_has_it;
        exactly_one_guest_runs_after_any_crash: one_goes_on;
        a_failed_migration_leaves_the_guest_on_its_node: stays;
        stop_cancels_a_move: stop_cancels;
        a_system_can_be_changed_while_it_moves: changed;
        data_of_a_removed_node_is_released: inherits;
    }
}

/// Command that makes a guest count and store the number on a disk, so that its progress is visible.
const COUNT: &[u8] =
    b"\ri=0; while :; do i=$((i+1)); echo $i | dd of=/dev/vdb conv=fsync 2>&-; echo tick-$i; sleep 0.1; done\r";

/// First byte of the disks' content in these cases.
const MARK: &str = "0x5a";

fn goes_on(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("nomad", "nomad-data");
    begin_to_count(cluster, name)?;
    let early = last_tick(cluster, NodeId::N1, name)?;
    cluster.run(NodeId::N1, &["snapshot", "create", name, "early"])?;
    let planned = cluster.run(NodeId::N1, &["system", "move", name, "n2", "--plan"])?;
    ensure!(planned.contains("can go to n2 while it runs"), "unexpected plan: {planned:?}");
    let before = last_tick(cluster, NodeId::N1, name)?;
    let mut inside = open_console(cluster, name)?;
    let said = while_it_moves(cluster, name, (NodeId::N1, "hypervisor.move.begun"), || {
        // A snapshot that is deleted during the migration would still exist on the other node, so this is refused.
        let said = cluster.acpctl(NodeId::N1, &["--yes", "snapshot", "delete", &format!("{name}/early")])?;
        ensure!(said.stderr.contains("being migrated to another node with its snapshots"), "{said:?}");
        Ok(())
    })?;
    ensure!(said.status == 0, "{said:?}");
    // The system is running there now and accepts commands.
    for verb in ["pause", "resume"] {
        cluster.run(NodeId::N1, &["system", verb, name])?;
    }
    let after = wait_for("the guest to count on n2", LIMIT, || {
        let tick = last_tick(cluster, NodeId::N2, name).map_err(|error| format!("{error:#}"))?;
        if tick > before { Ok(tick) } else { Err(format!("{tick} after {before}")) }
    })?;
    // A console that was open before the migration is connected again.
    inside.wait_for_text(&format!("tick-{after}"), LIMIT)?;
    drop(inside);
    wait_for("n3 to show it as running on n2", LIMIT, || {
        let shown = cluster.json(NodeId::N3, &["system", "show", name]).map_err(|error| format!("{error:#}"))?;
        let is_there = shown["spec"]["node"] == "n2" && shown["status"]["state"] == "running";
        if is_there { Ok(()) } else { Err(shown.to_string()) }
    })?;
    ensure!(volume(cluster, NodeId::N1, data)?.is_none(), "its disk is still on n1");

    cluster.run(NodeId::N2, &["--yes", "system", "stop", "--force", name])?;
    let planned = cluster.run(NodeId::N2, &["node", "drain", "n2", "--plan"])?;
    ensure!(planned.contains("system nomad can go to n"), "unexpected plan: {planned:?}");
    cluster.run(NodeId::N3, &["node", "drain", "n2"])?;
    cluster.run(NodeId::N3, &["node", "undrain", "n2"])?;
    ensure!(volume(cluster, NodeId::N2, data)?.is_none(), "its disk is still on n2");
    let home = if volume(cluster, NodeId::N1, data)?.is_some() { NodeId::N1 } else { NodeId::N3 };
    let kept = first_line(&volume(cluster, home, data)?.context("its disk is nowhere")?)?;
    ensure!(kept.parse::<u64>()? >= after, "the disk has {kept:?}, and the guest had counted to {after}");
    cluster.run(NodeId::N1, &["--yes", "snapshot", "restore", name, "early"])?;
    let kept: u64 = first_line(&volume(cluster, home, data)?.context("its disk is there")?)?.parse()?;
    ensure!(
        (early..=before + 1).contains(&kept),
        "its snapshot has {kept}, and was taken between {early} and {before}"
    );
    // The state before the revert is migrated too, although the disks do not depend on it.
    wait_for("another migration", LIMIT, || {
        cluster.run(NodeId::N1, &["system", "move", name, "n2"]).map_err(|error| format!("{error:#}"))
    })?;
    wait_for("its snapshots to be known", LIMIT, || {
        cluster
            .run(NodeId::N2, &["--yes", "snapshot", "restore", name, "before-revert"])
            .map_err(|error| format!("{error:#}"))
    })?;
    let kept: u64 = first_line(&volume(cluster, NodeId::N2, data)?.context("its disk is there")?)?.parse()?;
    ensure!(kept >= after, "before the revert, the disk had {kept}, and the guest had counted to {after}");
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", name]).map(drop)
}

/// Migrates a system from n1 to n2, and runs this while a hypervisor is stopped at a step. Returns the output of the
/// migration command.
pub(crate) fn while_it_moves(
    cluster: &Cluster,
    name: &str,
    (at, point): (NodeId, &str),
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<CommandOutput> {
    let points = Failpoints::open(cluster.layout(at))?;
    points.arm(point, Mode::Stop, 1)?;
    thread::scope(|scope| {
        let going = scope.spawn(|| cluster.acpctl(NodeId::N1, &["system", "move", name, "n2"]));
        let reached = wait_for(point, LIMIT, || match (points.has_fired(point), going.is_finished()) {
            (true, _) => Ok(Ok(())),
            (false, true) => Ok(Err(anyhow!("{point} was not passed"))),
            (false, false) => Err("not passed yet"),
        });
        let done = reached.and_then(|reached| reached.and_then(|()| meanwhile()));
        let goes_on = cluster.unit(at, "hypervisor").and_then(|hypervisor| hypervisor.signal(Signal::CONT));
        let said = going.join().expect("no thread panics")?;
        done.and(goes_on).with_context(|| format!("{said:?}")).map(|()| said)
    })
}

/// Starts a counting guest on n1.
pub(crate) fn begin_to_count(cluster: &Cluster, name: &str) -> Result<()> {
    let disk = ["--image", "demo", "--network", "default", "--disk", "data,size=64MiB"];
    cluster.run(NodeId::N1, &[&["system", "create", name, "--on", "n1"], &disk[..]].concat())?;
    cluster.run(NodeId::N1, &["system", "start", name])?;
    wait_for("the guest to greet", BOOT_LIMIT, || {
        let said = cluster.run(NodeId::N1, &["system", "log", name]).map_err(|error| format!("{error:#}"))?;
        if said.contains("Welcome to ACP") { Ok(()) } else { Err(said) }
    })?;
    let mut inside = open_console(cluster, name)?;
    inside.write(COUNT)?;
    inside.wait_for_text("tick-5", LIMIT)
}

/// Opens the console of a system in a terminal on n1.
fn open_console(cluster: &Cluster, name: &str) -> Result<Terminal> {
    let run_dir = cluster.layout(NodeId::N1).run();
    let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
    Terminal::run(&cluster.bin().join("acpctl"), &["system", "console", name], &environment)
}

/// Returns the last number that a guest has printed on this node.
pub(crate) fn last_tick(cluster: &Cluster, at: NodeId, name: &str) -> Result<u64> {
    let said = cluster.run(at, &["system", "log", name])?;
    let whole = said.rsplit_once('\n').map_or("", |(whole, _last)| whole);
    let last = whole.lines().rev().find_map(|line| line.trim().strip_prefix("tick-")?.parse().ok());
    last.with_context(|| format!("no number in {said:?}"))
}

/// Returns the file of a volume in the pool `default`, if the node has it.
pub(crate) fn volume(cluster: &Cluster, at: NodeId, name: &str) -> Result<Option<PathBuf>> {
    let pools = cluster.layout(at).state().join("storage/pools");
    for pool in fs::read_dir(&pools).with_context(|| format!("cannot read {}", pools.display()))? {
        let file = pool?.path().join("volumes").join(format!("{name}.qcow2"));
        if file.exists() {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

pub(crate) fn first_line(file: &Path) -> Result<String> {
    let plain = file.with_extension("plain");
    let mut command = Command::new("qemu-img");
    command.args(["dd", "-f", "qcow2", "-O", "raw", "bs=512", "count=1"]);
    let status = command.arg(format!("if={}", file.display())).arg(format!("of={}", plain.display())).status()?;
    ensure!(status.success(), "qemu-img cannot read {}", file.display());
    let bytes = fs::read(&plain)?;
    fs::remove_file(&plain)?;
    Ok(String::from_utf8_lossy(&bytes).lines().next().unwrap_or_default().to_owned())
}

/// Hypervisor to kill (on the source or the target node), and the step at which it dies. A unit is not restarted after
/// eight failures within a minute, but no node reaches this number. After the first of these failures, the guest is on
/// the other node.
const DEATHS: [(Side, &str); 10] = [
    (Side::Leaves, "hypervisor.move.given"),
    (Side::Leaves, "hypervisor.move.begun"),
    (Side::Comes, "hypervisor.receive.ready"),
    (Side::Leaves, "hypervisor.move.channel"),
    (Side::Leaves, "hypervisor.move.standing"),
    (Side::Comes, "hypervisor.receive.loaded"),
    (Side::Leaves, "hypervisor.move.carried"),
    (Side::Comes, "hypervisor.receive.whole"),
    (Side::Leaves, "hypervisor.move.offered"),
    (Side::Leaves, "hypervisor.move.kept"),
];

/// The same for a system that is off, whose disks are copied in another way.
const DEATHS_WHILE_OFF: [(Side, &str); 3] = [
    (Side::Leaves, "hypervisor.move.carried"),
    (Side::Comes, "hypervisor.receive.whole"),
    (Side::Leaves, "hypervisor.move.given"),
];

#[derive(Clone, Copy, Debug)]
enum Side {
    Leaves,
    Comes,
}

fn one_goes_on(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("pilgrim", "pilgrim-data");
    begin_to_count(cluster, name)?;
    let mut home = NodeId::N1;
    for death in DEATHS {
        let before = last_tick(cluster, home, name)?;
        move_with(death, cluster, name, home)?;
        home = wait_for(&format!("one guest to count on after {death:?}"), LIMIT, || {
            let home = settled(cluster, name, data, "running").map_err(|error| format!("{error:#}"))?;
            let tick = last_tick(cluster, home, name).map_err(|error| format!("{error:#}"))?;
            if tick > before + 1 { Ok(home) } else { Err(format!("{tick} after {before}")) }
        })?;
    }
    let last = last_tick(cluster, home, name)?;
    cluster.run(home, &["--yes", "system", "stop", "--force", name])?;
    let kept = first_line(&volume(cluster, home, data)?.context("its disk is there")?)?;
    ensure!(kept.parse::<u64>()? >= last, "the disk has {kept:?}, and the guest had counted to {last}");
    cluster.run(home, &["--yes", "system", "delete", "--purge", name]).map(drop)
}

/// Failure during the migration of a guest from n1 to n2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// The receiving QEMU is killed.
    Qemu,
    /// The target has no space for the disks.
    FullDisk,
    /// A user cancels the job.
    Cancel,
    /// The connection between the two nodes is interrupted.
    Cut,
    /// The target's agent is killed, and with it all connections to that node.
    Agent,
    /// The same when the main connection for the memory is open, but not its channels.
    Channels,
    /// Most voters are frozen, so the log accepts no entries.
    ControlPlane,
}

impl Failure {
    const ALL: [Self; 7] =
        [Self::Qemu, Self::FullDisk, Self::Cancel, Self::Cut, Self::Agent, Self::Channels, Self::ControlPlane];

    /// Returns the time of the failure: before anything is copied, or between the disks and the memory.
    const fn step(self) -> (NodeId, &'static str) {
        match self {
            Self::Qemu | Self::FullDisk | Self::Cancel => (NodeId::N2, "hypervisor.receive.ready"),
            Self::Cut | Self::Agent | Self::ControlPlane => (NodeId::N1, "hypervisor.move.copied"),
            Self::Channels => (NodeId::N1, "hypervisor.move.channel"),
        }
    }

    /// Returns the expected error message of the migration command.
    const fn sentence(self) -> &'static str {
        match self {
            Self::Cancel => "was cancelled",
            Self::FullDisk => "n2 has no space left for its disks; homebody still runs on n1",
            Self::Qemu | Self::Cut | Self::Agent | Self::Channels | Self::ControlPlane => "homebody still runs on n1",
        }
    }

    fn strike(self, cluster: &Cluster, name: &str, qemu: &str) -> Result<()> {
        match self {
            Self::Qemu => cluster.unit(NodeId::N2, qemu)?.signal(Signal::KILL),
            Self::FullDisk => cluster.fill_disk(NodeId::N2),
            Self::Cancel => {
                let shown = cluster.json(NodeId::N1, &["system", "show", name])?;
                let job = shown["status"]["job"].as_str().context("it is on its way")?;
                cluster.run(NodeId::N1, &["job", "cancel", job]).map(drop)
            }
            Self::Cut => cluster.cut("n1|n2"),
            Self::Agent | Self::Channels => cluster.unit(NodeId::N2, "agent")?.signal(Signal::KILL),
            Self::ControlPlane => silence(cluster, Signal::STOP),
        }
    }
}

/// Freezes or continues the hubs of the other nodes.
fn silence(cluster: &Cluster, signal: Signal) -> Result<()> {
    [NodeId::N2, NodeId::N3].into_iter().try_for_each(|at| cluster.unit(at, "hub")?.signal(signal))
}

fn stays(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("homebody", "homebody-data");
    cluster.give_disk(NodeId::N2)?;
    cluster.wait_united()?;
    begin_to_count(cluster, name)?;
    let shown = cluster.json(NodeId::N1, &["system", "show", name])?;
    let qemu = format!("qemu@{}", shown["uid"].as_str().context("a system has a uid")?.replace('-', ""));
    let counts_on = |what: &str, before: u64| {
        wait_for(&format!("the guest to continue after {what}, without remains on other nodes"), LIMIT, || {
            let home = settled(cluster, name, data, "running").map_err(|error| format!("{error:#}"))?;
            let tick = last_tick(cluster, home, name).map_err(|error| format!("{error:#}"))?;
            let elsewhere = NodeId::ALL.into_iter().filter(|at| *at != home);
            let units = elsewhere.filter(|at| cluster.unit(*at, &qemu).is_ok()).count();
            if tick > before + 1 && units == 0 { Ok(home) } else { Err(format!("{tick} after {before}")) }
        })
    };
    for failure in Failure::ALL {
        let before = last_tick(cluster, NodeId::N1, name)?;
        let said = while_it_moves(cluster, name, failure.step(), || failure.strike(cluster, name, &qemu));
        silence(cluster, Signal::CONT)?;
        cluster.heal()?;
        let said = said.with_context(|| format!("{failure:?}"))?;
        ensure!(said.status != 0 && said.stderr.contains(failure.sentence()), "{failure:?}: {said:?}");
        let home = counts_on(&format!("{failure:?}"), before)?;
        ensure!(home == NodeId::N1, "after {failure:?} it is on {}", home.name());
        // A system cannot be migrated to a node that is offline.
        wait_online(cluster, &["n1", "n2", "n3"])?;
    }
    undecided(cluster, name, counts_on)?;
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", "--force", name]).map(drop)
}

/// A guest can be powered off while its disks and memory are copied, regardless of how long that takes.
fn stop_cancels(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("hasty", "hasty-data");
    begin_to_count(cluster, name)?;
    let said = while_it_moves(cluster, name, (NodeId::N2, "hypervisor.receive.ready"), || {
        cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", name]).map(drop)
    })?;
    ensure!(said.status != 0 && said.stderr.contains("cancelled"), "{said:?}");
    let home = wait_for("nothing of it to be left on n2", LIMIT, || {
        settled(cluster, name, data, "stopped").map_err(|error| format!("{error:#}"))
    })?;
    ensure!(home == NodeId::N1, "it is on {}", home.name());

    // After the handover, the migration cannot be cancelled. Then the system is stopped on its new node.
    cluster.run(NodeId::N1, &["system", "start", name])?;
    let (said, stopped) = thread::scope(|scope| {
        let mut stopping = None;
        let said = while_it_moves(cluster, name, (NodeId::N1, "hypervisor.move.kept"), || {
            stopping = Some(scope.spawn(|| cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", name])));
            Ok(())
        });
        (said, stopping.map(|stopping| stopping.join().expect("no thread panics")))
    });
    ensure!(said?.status == 0, "it does not get to n2");
    stopped.context("the hypervisor of n1 has not reached this step")??;
    let home = wait_for("it to be off", LIMIT, || {
        settled(cluster, name, data, "stopped").map_err(|error| format!("{error:#}"))
    })?;
    ensure!(home == NodeId::N2, "it is on {}", home.name());
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", name]).map(drop)
}

/// The log assigns a system to another node for one version of its spec. If the spec changes at the last moment, the
/// handover is repeated.
fn changed(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("student", "student-data");
    begin_to_count(cluster, name)?;
    let before = last_tick(cluster, NodeId::N1, name)?;
    let said = while_it_moves(cluster, name, (NodeId::N1, "hypervisor.move.carried"), || {
        cluster.run(NodeId::N3, &["system", "set", name, "--cpus", "2", "--no-wait"]).map(drop)
    })?;
    ensure!(said.status == 0, "{said:?}");
    wait_for("the guest to count on n2", LIMIT, || {
        let home = settled(cluster, name, data, "running").map_err(|error| format!("{error:#}"))?;
        let tick = last_tick(cluster, home, name).map_err(|error| format!("{error:#}"))?;
        if home == NodeId::N2 && tick > before { Ok(()) } else { Err(format!("{tick} on {}", home.name())) }
    })?;
    let shown = cluster.json(NodeId::N2, &["system", "show", name])?;
    let pending = &shown["status"]["pending"];
    ensure!(shown["spec"]["cpus"] == 2 && *pending == json!(["cpus"]), "it is {shown}");
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", "--force", name]).map(drop)
}

/// Most voters are frozen after everything was copied to n2. Only the log can decide which node has the guest, so it is
/// paused on both nodes, and continues where the log has it.
fn undecided(cluster: &Cluster, name: &str, counts_on: impl Fn(&str, u64) -> Result<NodeId>) -> Result<()> {
    let before = last_tick(cluster, NodeId::N1, name)?;
    let waits = thread::scope(|scope| {
        let waits = scope.spawn(|| {
            let waits = wait_for("n1 to ask the log whose the guest is", LIMIT, || {
                let jobs = cluster.run(NodeId::N1, &["job", "list"]).map_err(|error| format!("{error:#}"))?;
                if jobs.contains("waiting for the control plane") { Ok(()) } else { Err(jobs) }
            });
            silence(cluster, Signal::CONT).and(waits)
        });
        let said =
            while_it_moves(cluster, name, (NodeId::N1, "hypervisor.move.kept"), || silence(cluster, Signal::STOP));
        said.and(waits.join().expect("no thread panics"))
    });
    silence(cluster, Signal::CONT)?;
    waits?;
    counts_on("a silence of the log", before).map(drop)
}

fn one_has_it(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("orphan", "orphan-data");
    for death in DEATHS_WHILE_OFF {
        cluster.run(NodeId::N1, &["system", "create", name, "--on", "n1", "--disk", "data,size=8MiB"])?;
        mark(&volume(cluster, NodeId::N1, data)?.context("its disk was made")?, &["write", "-P", MARK])?;
        move_with(death, cluster, name, NodeId::N1)?;
        let home = wait_for(&format!("one node to have the system after {death:?}"), LIMIT, || {
            settled(cluster, name, data, "stopped").map_err(|error| format!("{error:#}"))
        })?;
        let file = volume(cluster, home, data)?.context("its disk is there")?;
        mark(&file, &["read", "-P", MARK]).with_context(|| format!("after {death:?}"))?;
        cluster.run(home, &["--yes", "system", "delete", "--purge", name])?;
    }
    Ok(())
}

/// The source node is lost before the log has assigned the system to the target.
fn inherits(cluster: &Cluster) -> Result<()> {
    let (name, data) = ("heir", "heir-data");
    cluster.run(NodeId::N3, &["system", "create", name, "--on", "n3", "--disk", "data,size=8MiB"])?;
    // Wait until a new system is complete before it is migrated.
    wait_for("its disk to be made", LIMIT, || {
        settled(cluster, name, data, "stopped").map_err(|error| format!("{error:#}"))
    })?;
    mark(&volume(cluster, NodeId::N3, data)?.context("its disk was made")?, &["write", "-P", MARK])?;
    let (points, kept) = (Failpoints::open(cluster.layout(NodeId::N3))?, "hypervisor.move.kept");
    points.arm(kept, Mode::Stop, 1)?;
    cluster.run(NodeId::N1, &["system", "move", name, "n2", "--no-wait"])?;
    wait_for("everything to be on n2", LIMIT, || if points.has_fired(kept) { Ok(()) } else { Err("not yet") })?;
    cluster.kill(NodeId::N3)?;
    let planned = cluster.run(NodeId::N1, &["node", "remove", "n3", "--force", "--plan"])?;
    ensure!(planned.contains(name), "unexpected plan: {planned:?}");
    cluster.run(NodeId::N1, &["--yes", "node", "remove", "n3", "--force"])?;
    let disk = format!("data,volume={data}");
    wait_for("its disk to be free on n2", LIMIT, || {
        let create = ["system", "create", name, "--on", "n2", "--disk", &disk];
        cluster.run(NodeId::N1, &create).map(drop).map_err(|error| format!("{error:#}"))
    })?;
    mark(&volume(cluster, NodeId::N2, data)?.context("its disk is on n2")?, &["read", "-P", MARK])?;
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", name])?;
    cluster.turn_on(NodeId::N3)?;
    rejoin(cluster, NodeId::N3)
}

/// Migrates a system between the first two nodes, and kills a hypervisor during the migration.
fn move_with((side, point): (Side, &str), cluster: &Cluster, name: &str, home: NodeId) -> Result<()> {
    let other = if home == NodeId::N1 { NodeId::N2 } else { NodeId::N1 };
    let dying = match side {
        Side::Leaves => home,
        Side::Comes => other,
    };
    let points = Failpoints::open(cluster.layout(dying))?;
    points.arm(point, Mode::Kill, 1)?;
    let said = cluster.acpctl(NodeId::N3, &["--timeout", "20s", "system", "move", name, other.name()])?;
    ensure!(points.has_fired(point), "{point} was not passed: {said:?}");
    points.disarm(point)
}

/// Writes or compares the first MiB of a disk.
fn mark(file: &Path, how: &[&str]) -> Result<()> {
    let command = format!("{} 0 1M", how.join(" "));
    let output = Command::new("qemu-io").args(["-f", "qcow2", "-c", &command]).arg(file).output()?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success() && !said.contains("failed"), "unexpected output of {command}: {said:?}");
    Ok(())
}

/// Returns the node of a system when the other nodes have no data of it and no operation is active.
pub(crate) fn settled(cluster: &Cluster, name: &str, data: &str, state: &str) -> Result<NodeId> {
    let shown: Value = objects::find(cluster.layout(NodeId::N3), "system", name)?.context("it is declared")?;
    let home = NodeId::ALL.into_iter().find(|at| shown["spec"]["node"] == at.name()).context("it is on a node")?;
    ensure!(volume(cluster, home, data)?.is_some(), "{} has no disk", home.name());
    for other in NodeId::ALL.into_iter().filter(|at| *at != home) {
        ensure!(volume(cluster, other, data)?.is_none(), "{} still has its disk", other.name());
    }
    let shown = cluster.json(home, &["system", "show", name])?;
    ensure!(shown["status"]["state"] == state && shown["status"]["job"].is_null(), "it is {}", shown["status"]);
    Ok(home)
}
