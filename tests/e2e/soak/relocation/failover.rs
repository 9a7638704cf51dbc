//! Soak test of failover: nodes are cut off or lose power. The node may be that of the guest, that of the leader, or
//! another one.

use std::{
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result, ensure};

use super::{COUNT_LIMIT, bystander, counts_beyond, program, storage};
use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        random::Random,
        world::LIMIT,
    },
    migration::last_tick,
};

/// Number of failovers of a system within some minutes. Then another system replaces it.
const STARTS_MAX: usize = 3;

/// Maximum time from the failure of a node until its guest runs elsewhere, and additional time on a loaded machine.
const ELSEWHERE_LIMIT: Duration = Duration::from_secs(15 + 15);

/// Time for which a node without the guest is offline. It is longer than a lease.
const GONE: Duration = Duration::from_secs(10);

/// Node that fails, with the weight of each choice.
const VICTIMS: [(u64, Victim); 3] = [(3, Victim::Home), (2, Victim::Leader), (1, Victim::Any)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    /// Node of the guest.
    Home,
    Leader,
    Any,
}

/// Current guest.
struct Guest {
    name: String,
    home: NodeId,
    /// Number of failovers.
    starts: usize,
}

pub(super) fn run(cluster: &Cluster, is_block: bool, rounds: u64, random: &mut Random) -> Result<String> {
    storage::share(cluster, is_block)?;
    let mut times = Vec::new();
    let mut guest = begin(cluster, 0)?;
    for round in 1..=rounds {
        if guest.starts >= STARTS_MAX {
            end(cluster, &guest)?;
            guest = begin(cluster, round)?;
        }
        let victim = match random.weighed(&VICTIMS).unwrap_or(Victim::Home) {
            Victim::Home => guest.home,
            Victim::Leader => cluster.leader()?,
            Victim::Any => *random.pick(&NodeId::ALL).context("there are nodes")?,
        };
        let is_silent = random.below(2) == 0;
        let what = format!("{} {}", victim.name(), if is_silent { "falls silent" } else { "loses its power" });
        let old = guest.home;
        let took = strike(cluster, &mut guest, victim, is_silent).with_context(|| format!("round {round}: {what}"))?;
        let (name, home) = (&guest.name, guest.home.name());
        match took {
            Some(took) => println!("{round:>4}  {what}: {name} runs on {home} after {:.1} s", took.as_secs_f64()),
            None => println!("{round:>4}  {what}: {name} runs on, on {home}"),
        }
        times.extend(took);
        mend(cluster, &guest, victim, is_silent, old)?;
    }
    end(cluster, &guest)?;
    times.sort_unstable();
    let [median, worst] =
        [times.get(times.len() / 2), times.last()].map(|time| time.map_or(0.0, Duration::as_secs_f64));
    Ok(format!("{rounds} rounds, {} starts elsewhere, median {median:.1} s, worst {worst:.1} s", times.len()))
}

fn begin(cluster: &Cluster, number: u64) -> Result<Guest> {
    let (name, program) = (format!("phoenix-{number}"), program(cluster)?);
    let create = ["system", "create", &name, "--on", "n2", "--user-data", &program];
    cluster.run(NodeId::N1, &[&create[..], &storage::FLOATING].concat())?;
    cluster.run(NodeId::N1, &["system", "start", &name])?;
    counts_beyond(cluster, NodeId::N2, &name, 5)?;
    Ok(Guest { name, home: NodeId::N2, starts: 0 })
}

/// Makes a node fail. If it was the guest's node, returns the time until the guest ran elsewhere.
fn strike(cluster: &Cluster, guest: &mut Guest, victim: NodeId, is_silent: bool) -> Result<Option<Duration>> {
    let (name, old) = (guest.name.clone(), guest.home);
    let before = last_tick(cluster, old, &name)?;
    let since = Instant::now();
    if is_silent {
        let others: Vec<_> = NodeId::ALL.into_iter().filter(|at| *at != victim).map(NodeId::name).collect();
        cluster.cut(&format!("{}|{}", victim.name(), others.join(",")))?;
    } else {
        cluster.kill(victim)?;
    }
    if victim != old {
        thread::park_timeout(GONE);
        return counts_beyond(cluster, old, &name, before + 10).map(|_tick| None);
    }
    let witness = bystander(&[victim]);
    guest.home = wait_for("the guest to run elsewhere", ELSEWHERE_LIMIT, || {
        let shown = objects::find(cluster.layout(witness), "system", &name).map_err(|error| format!("{error:#}"))?;
        let shown = shown.unwrap_or_default();
        let node = shown["status"]["node"].as_str().unwrap_or_default();
        let home = NodeId::ALL.into_iter().find(|at| *at != old && at.name() == node && shown["spec"]["node"] == node);
        home.filter(|_home| shown["status"]["state"] == "running").ok_or_else(|| shown.to_string())
    })?;
    let took = since.elapsed();
    guest.starts += 1;
    let from = wait_for("the guest to report its start value", COUNT_LIMIT, || {
        let said = cluster.run(guest.home, &["system", "log", &name]).map_err(|error| format!("{error:#}"))?;
        // The node may have run the guest earlier, and may still have the old output.
        let from = said.lines().rev().find_map(|line| {
            let (boot, from) = line.trim().strip_prefix("boot-")?.split_once("-from-")?;
            let (boot, from): (usize, u64) = (boot.parse().ok()?, from.parse().ok()?);
            (boot > guest.starts).then_some(from)
        });
        from.ok_or(said)
    })?;
    // A node that was cut off still has the output of its guest.
    let said = if is_silent { last_tick(cluster, old, &name).unwrap_or(before) } else { before };
    ensure!(from >= said, "the guest continues from {from}, but {said} was acknowledged on {}", old.name());
    counts_beyond(cluster, guest.home, &name, from + 1)?;
    Ok(Some(took))
}

/// Restores the node. If the guest is elsewhere, the node must have no data of it.
fn mend(cluster: &Cluster, guest: &Guest, victim: NodeId, is_silent: bool, old: NodeId) -> Result<()> {
    if is_silent {
        cluster.heal()?
    } else {
        cluster.start_again(victim)?
    }
    cluster.wait_united()?;
    if old != guest.home {
        let uid = uid(cluster, guest)?;
        wait_for("the node that is back to have nothing of the guest", LIMIT, || {
            let units = cluster
                .run(old, &["--node", old.name(), "-o", "json", "service", "list"])
                .map_err(|error| format!("{error:#}"))?;
            if units.contains(&uid) { Err(format!("{} still has units of it", old.name())) } else { Ok(()) }
        })?;
    }
    let last = last_tick(cluster, guest.home, &guest.name)?;
    counts_beyond(cluster, guest.home, &guest.name, last + 5).map(drop)
}

fn uid(cluster: &Cluster, guest: &Guest) -> Result<String> {
    let shown = objects::find(cluster.layout(guest.home), "system", &guest.name)?.context("it is declared")?;
    Ok(shown["uid"].as_str().context("a system has a uid")?.replace('-', ""))
}

/// Ends the guest, and compares its disk with its output.
fn end(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let last = last_tick(cluster, guest.home, &guest.name)?;
    cluster.run(guest.home, &["--yes", "system", "stop", "--force", &guest.name])?;
    let boots = storage::check(cluster, guest.home, &guest.name, last)?;
    ensure!(
        boots <= u64::try_from(guest.starts)? + 1,
        "it has booted {boots} times, and started elsewhere {}",
        guest.starts
    );
    cluster.run(guest.home, &["--yes", "system", "delete", "--purge", &guest.name]).map(drop)
}
