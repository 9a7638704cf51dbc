//! Soak test of migration: a running guest is migrated repeatedly, with a local disk or on shared block storage.

use std::{
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use super::{COUNT_LIMIT, bystander, counts_beyond, program, storage};
use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        random::Random,
    },
    migration::{last_tick, settled, volume},
    soak::records,
};

const NAME: &str = "wanderer";
const DATA: &str = "wanderer-data";

/// Failpoints of the source's hypervisor.
const LEAVING: [&str; 8] = [
    "hypervisor.move.begun",
    "hypervisor.move.copied",
    "hypervisor.move.channel",
    "hypervisor.move.standing",
    "hypervisor.move.carried",
    "hypervisor.move.offered",
    "hypervisor.move.kept",
    "hypervisor.move.given",
];

/// Failpoints of the target's hypervisor.
const COMING: [&str; 4] = [
    "hypervisor.receive.volumes-made",
    "hypervisor.receive.ready",
    "hypervisor.receive.loaded",
    "hypervisor.receive.whole",
];

/// Failures during a migration, with their weights.
const FATES: [(u64, MoveFault); 11] = [
    (1, MoveFault::None),
    (5, MoveFault::Names),
    (5, MoveFault::LeavingDaemon),
    (4, MoveFault::ComingDaemon),
    (2, MoveFault::Leader),
    (2, MoveFault::Cut),
    (2, MoveFault::Storage),
    (1, MoveFault::Monitor),
    (1, MoveFault::ComingMonitor),
    (1, MoveFault::LeavingNode),
    (1, MoveFault::ComingNode),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveFault {
    None,
    /// Objects and nodes get other names, and their previous names again.
    Names,
    /// The source's hypervisor fails or is killed at a step.
    LeavingDaemon,
    /// The target's hypervisor fails or is killed at a step.
    ComingDaemon,
    /// The leading hub is killed.
    Leader,
    /// The connection between the two nodes is interrupted for some time.
    Cut,
    /// The pool's server, or else the storage service, is killed on one of the two nodes.
    Storage,
    /// The guest's monitor on the source is killed.
    Monitor,
    /// The guest's monitor on the target is killed, if it is already running.
    ComingMonitor,
    /// All processes of the source are killed at once.
    LeavingNode,
    /// All processes of the target are killed at once.
    ComingNode,
}

/// A daemon is not restarted after eight failures within a minute.
const DEATHS_A_MINUTE_MAX: usize = 6;

/// Maximum time of a migration before a failure that is not bound to a step.
const BEFORE_DEATH_MS_MAX: u64 = 3_000;

/// Schedule that takes snapshots of the guest.
const SCHEDULE: &str = "often";

/// Objects that the guest depends on, and whose names change.
const RENAMED: [(&str, &str); 7] = [
    ("pool", "default"),
    ("network", "default"),
    ("image", "demo"),
    ("system", NAME),
    ("schedule", SCHEDULE),
    ("node", "n1"),
    ("node", "n2"),
];

/// Time that an object keeps another name.
const RENAMED_FOR: Duration = Duration::from_millis(500);

/// Number of renames in one round.
const RENAMES: u64 = 4;

/// Duration of an interruption between two nodes.
const CUT: Duration = Duration::from_secs(3);

pub(super) fn run(cluster: &Cluster, is_block: bool, rounds: u64, random: &mut Random) -> Result<String> {
    is_block.then(|| storage::share(cluster, is_block)).transpose()?;
    let disks: &[&str] = if is_block { &storage::FLOATING } else { &["--image", "demo", "--disk", "data,size=64MiB"] };
    let program = program(cluster)?;
    let create = ["system", "create", NAME, "--on", "n1", "--network", "default", "--user-data", &program];
    cluster.run(NodeId::N1, &[&create[..], disks].concat())?;
    cluster.run(NodeId::N1, &["system", "start", NAME])?;
    cluster.run(NodeId::N1, &["schedule", "create", SCHEDULE, "--systems", NAME, "--every", "1m", "--keep", "2"])?;
    let (mut home, mut deaths, mut moved, mut boots) = (NodeId::N1, Vec::new(), 0, 1);
    counts_beyond(cluster, home, NAME, 5)?;
    for round in 1..=rounds {
        let others: Vec<NodeId> = NodeId::ALL.into_iter().filter(|at| *at != home).collect();
        let to = *random.pick(&others).context("there are other nodes")?;
        deaths.retain(|(_at, since): &(NodeId, Instant)| since.elapsed() < Duration::from_secs(60));
        let drawn = random.weighed(&FATES).unwrap_or(MoveFault::None);
        let dying = match drawn {
            MoveFault::LeavingDaemon => Some(home),
            MoveFault::ComingDaemon => Some(to),
            _ => None,
        };
        let has_died = deaths.iter().filter(|(at, _since)| Some(*at) == dying).count();
        let fate = if has_died >= DEATHS_A_MINUTE_MAX { MoveFault::None } else { drawn };
        deaths.extend(dying.map(|at| (at, Instant::now())));
        boots += u64::from(fate == MoveFault::LeavingNode);
        // Without disks to copy, the guest may be on the target when that dies.
        boots += u64::from(is_block && fate == MoveFault::ComingNode);
        let begun = Instant::now();
        let before = last_tick(cluster, home, NAME)?;
        let what =
            strike(cluster, is_block, fate, (home, to), random).with_context(|| format!("round {round}: {fate:?}"))?;
        let (now, tick) =
            wait_for(&format!("exactly one guest to continue after round {round}, {what}"), COUNT_LIMIT, || {
                let now = running_on(cluster, is_block).map_err(|error| format!("{error:#}"))?;
                let tick = last_tick(cluster, now, NAME).map_err(|error| format!("{error:#}"))?;
                if tick > before + 1 { Ok((now, tick)) } else { Err(format!("{tick} after {before}")) }
            })?;
        let (from, wanted, at, took) = (home.name(), to.name(), now.name(), begun.elapsed().as_secs_f64());
        println!("{round:>4}  {from} to {wanted}, {what}: counts on {at}, {tick} after {took:.1} s");
        moved += u64::from(now != home);
        home = now;
    }
    let schedule = cluster.json(home, &["schedule", "show", SCHEDULE])?;
    ensure!(schedule["spec"]["systems"] == NAME, "the schedule has lost its system: {schedule}");
    cluster.run(home, &["--yes", "schedule", "delete", SCHEDULE])?;
    let last = last_tick(cluster, home, NAME)?;
    cluster.run(home, &["--yes", "system", "stop", "--force", NAME])?;
    let booted = match is_block {
        true => storage::check(cluster, home, NAME, last)?,
        false => records::check(&volume(cluster, home, DATA)?.context("its disk is there")?, last)?,
    };
    ensure!(booted <= boots, "it has booted {booted} times, and {boots} were to be expected");
    cluster.run(home, &["--yes", "system", "delete", "--purge", NAME])?;
    Ok(format!("{rounds} rounds, {moved} times on another node, {last} records"))
}

/// Returns the node of the guest, if no other node has its local disk or a QEMU for it.
fn running_on(cluster: &Cluster, is_block: bool) -> Result<NodeId> {
    if !is_block {
        return settled(cluster, NAME, DATA, "running");
    }
    let shown = cluster.json(NodeId::N1, &["system", "show", NAME])?;
    ensure!(shown["status"]["state"] == "running" && shown["status"]["job"].is_null(), "it is {}", shown["status"]);
    let qemu = format!("qemu@{}", shown["uid"].to_string().replace(['-', '"'], ""));
    let nodes: Vec<_> = NodeId::ALL.into_iter().filter(|at| cluster.unit(*at, &qemu).is_ok()).collect();
    ensure!(nodes.len() == 1 && shown["spec"]["node"] == nodes[0].name(), "QEMU runs on {nodes:?}");
    Ok(nodes[0])
}

/// Migrates the guest and causes a failure meanwhile. Returns its description. Afterwards, everything is repaired.
fn strike(
    cluster: &Cluster,
    is_block: bool,
    fate: MoveFault,
    (home, to): (NodeId, NodeId),
    random: &mut Random,
) -> Result<String> {
    let third = bystander(&[home, to]);
    let go = || cluster.acpctl(third, &["--timeout", "30s", "system", "move", NAME, to.name()]).map(drop);
    let delay = Duration::from_millis(random.below(BEFORE_DEATH_MS_MAX));
    let late = |strike: &dyn Fn() -> Result<()>| {
        thread::scope(|scope| {
            let going = scope.spawn(go);
            thread::park_timeout(delay);
            let struck = strike();
            going.join().expect("no thread panics").and(struck)
        })
    };
    let kill = |at, unit: &str| cluster.unit(at, unit).and_then(|process| process.signal(Signal::KILL));
    match fate {
        MoveFault::None => go().map(|()| "nothing dies".to_owned()),
        MoveFault::Names => {
            let names: Vec<_> = (0..RENAMES).filter_map(|_| random.pick(&RENAMED).copied()).collect();
            late(&|| names.iter().try_for_each(|(noun, name)| rename(cluster, third, noun, name)))?;
            let names: Vec<String> = names.iter().map(|(noun, name)| format!("{noun} {name}")).collect();
            Ok(format!("other names after {delay:?} for {}", names.join(", ")))
        }
        MoveFault::LeavingDaemon => at_step(cluster, home, random.pick(&LEAVING), random, go),
        MoveFault::ComingDaemon => at_step(cluster, to, random.pick(&COMING), random, go),
        MoveFault::Leader => {
            let leader = cluster.leader()?;
            late(&|| kill(leader, "hub"))?;
            Ok(format!("the leader's hub on {} dies after {delay:?}", leader.name()))
        }
        MoveFault::Storage => {
            let (at, unit) = (if random.below(2) == 0 { home } else { to }, storage::unit(cluster, is_block)?);
            late(&|| kill(at, &unit))?;
            Ok(format!("{unit} on {} dies after {delay:?}", at.name()))
        }
        MoveFault::Cut => {
            late(&|| {
                cluster.cut(&format!("{}|{}", home.name(), to.name()))?;
                thread::park_timeout(CUT);
                cluster.heal()
            })?;
            Ok(format!("a cut after {delay:?}"))
        }
        MoveFault::Monitor | MoveFault::ComingMonitor => {
            let shown = cluster.json(home, &["system", "show", NAME])?;
            let unit = format!("vmm@{}", shown["uid"].as_str().context("a system has a uid")?.replace('-', ""));
            if fate == MoveFault::Monitor {
                late(&|| kill(home, &unit))?;
                return Ok(format!("its monitor dies after {delay:?}"));
            }
            late(&|| kill(to, &unit).or(Ok(())))?;
            Ok(format!("its monitor on {} dies after {delay:?}", to.name()))
        }
        MoveFault::LeavingNode | MoveFault::ComingNode => {
            let dying = if fate == MoveFault::LeavingNode { home } else { to };
            late(&|| cluster.kill(dying))?;
            cluster.start_again(dying)?;
            cluster.wait_united()?;
            Ok(format!("{} dies after {delay:?}", dying.name()))
        }
    }
}

/// Gives an object another name and then its previous one.
fn rename(cluster: &Cluster, at: NodeId, noun: &str, name: &str) -> Result<()> {
    let other = format!("{name}-renamed");
    cluster.run(at, &[noun, "rename", name, &other])?;
    thread::park_timeout(RENAMED_FOR);
    cluster.run(at, &[noun, "rename", &other, name]).map(drop)
}

/// Makes a hypervisor fail or die at this step.
fn at_step(
    cluster: &Cluster,
    at: NodeId,
    point: Option<&&str>,
    random: &mut Random,
    go: impl FnOnce() -> Result<()>,
) -> Result<String> {
    let point = point.context("there are steps")?;
    let mode = if random.below(3) == 0 { Mode::Error } else { Mode::Kill };
    let points = Failpoints::open(cluster.layout(at))?;
    points.arm(point, mode, 1)?;
    go()?;
    let fired = if points.has_fired(point) { "" } else { ", which was not reached" };
    points.disarm(point)?;
    Ok(format!("{mode:?} at {point} on {}{fired}", at.name()))
}
