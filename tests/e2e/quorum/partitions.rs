//! S2: the network is split in two or three parts, interrupted in one direction, or unstable.

use std::{
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{objects, process::Identity, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::registers::Registers;
use crate::fixtures::{
    cluster::granted,
    five::{FAILOVER_LIMIT, Five, HOST, LIMIT, NODES, ask, groups, others},
};

cases! {
    alone {
        a_majority_works_and_a_minority_keeps_its_guests: cut_in_two;
        without_a_majority_no_partition_accepts_writes: three_ways;
        one_way_partitions_replace_a_leader_only_if_needed: one_way;
        the_leadership_does_not_thrash_while_a_link_flaps: flapping;
    }
}

/// Time limit of a client in the minority, and additional time on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(2);
const GRACE: Duration = Duration::from_secs(2);
/// Maximum time from the last renewal of the lease until the guest is killed, and additional time on a loaded machine.
const KILLED_LIMIT: Duration = Duration::from_millis(4_500 + 2_500);
/// Duration of an unstable connection, and the time of each interruption and of each connection.
const FLAPPING: Duration = Duration::from_secs(12);
const FLAP: Duration = Duration::from_millis(500);
/// Maximum number of new terms while connections are interrupted or unstable.
const TERMS_MAX: u64 = 3;
/// Maximum time until an isolated hub reports this, and additional time on a loaded machine.
const NOTICED_LIMIT: Duration = Duration::from_secs(6 + 3);
/// Maximum age of a node's information about the control plane before an interruption.
const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(5);
/// Guests: a pinned one, which needs no lease, and a floating one, which does.
const PINNED: &str = "pinned";
pub(crate) const FLOATING: &str = "floating";

fn cut_in_two(five: &Five) -> Result<()> {
    let guests = Guests::start(five)?;
    let leader = five.leader()?;
    let second = others(&[leader, HOST])[0];
    let minority = if leader == HOST { vec![HOST, second] } else { vec![HOST, leader] };
    let majority = others(&minority);
    five.run(1, &["pipeline", "create", TOLD, "--inputs", "alarm", "--run", "cat >&2"])?;
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        registers.wait_acknowledged(LIMIT)?;
        five.cut(&groups(&[&minority, &majority]))?;
        let at = Instant::now();
        let took = registers.wait_acknowledged(LIMIT)?;
        ensure!(took <= FAILOVER_LIMIT, "the majority went on after {took:?}");
        guests.floating_is_killed(five, at)?;
        runs_elsewhere(five, &majority)?;
        minority.iter().try_for_each(|node| says_so(five, *node))?;
        guests.pinned_is_under_control(five)?;
        people_hear(five, &minority)?;
        five.heal()?;
        minority.iter().try_for_each(|node| five.wait_degraded(*node, false))
    })?;
    registers.judge()?;
    registers.delete()?;
    five.run(1, &["--yes", "pipeline", "delete", TOLD])?;
    guests.end(five)
}

/// Pipeline that receives the alarms.
const TOLD: &str = "told";

/// Checks that one of the monitors in the minority sends a notification that nothing can be changed, although it cannot
/// write an alarm.
fn people_hear(five: &Five, minority: &[usize]) -> Result<()> {
    wait_for("the side without a quorum to report it", LIMIT, || {
        // On a node whose monitor sends nothing, the pipeline did not run.
        let logs: String =
            minority.iter().filter_map(|node| five.run(*node, &["pipeline", "log", TOLD]).ok()).collect();
        let said = logs.matches("\"minority\":true").count();
        if said == 1 { Ok(()) } else { Err(format!("{said} times: {logs}")) }
    })
}

/// Checks that the majority has started the floating guest on one of its nodes.
fn runs_elsewhere(five: &Five, majority: &[usize]) -> Result<()> {
    wait_for("the floating guest to run where the majority is", LIMIT, || {
        let shown = five.json(majority[0], &["system", "show", FLOATING]).map_err(|error| format!("{error:#}"))?;
        let node = shown["status"]["node"].as_str().unwrap_or_default();
        let is_there = majority.iter().any(|number| node == format!("n{number}"));
        if is_there && shown["status"]["state"] == "running" { Ok(()) } else { Err(shown.to_string()) }
    })
}

/// Checks that a node answers reads from its replica and refuses everything else immediately.
fn says_so(five: &Five, node: usize) -> Result<()> {
    five.wait_degraded(node, true)?;
    let mut connection = five.connect(node)?;
    let own = json!({ "kind": "node", "name": format!("n{node}") });
    granted(ask(&mut connection, PATIENCE, "acp.cluster.Get", &own)?).context("a local read")?;
    let newest = json!({ "kind": "node", "name": "n1", "linearizable": true });
    let name = format!("lost-{node}");
    let pool = json!({ "kind": "pool", "name": name, "spec": { "nodes": [format!("n{node}")] } });
    for (method, asked) in [("acp.cluster.Get", newest), ("acp.cluster.Create", pool)] {
        let started = Instant::now();
        let refused = ask(&mut connection, PATIENCE, method, &asked)?;
        let Err(refused) = refused else { anyhow::bail!("{method} was granted to n{node}, in a minority") };
        let honest = ["Unavailable", "DeadlineExceeded"].contains(&refused.code.as_str());
        ensure!(honest, "{method} on n{node} ended with {refused:?}");
        ensure!(started.elapsed() <= PATIENCE + GRACE, "{method} on n{node} took {:?}", started.elapsed());
    }
    Ok(())
}

/// Two guests on one node, observed from outside.
pub(crate) struct Guests {
    pinned: Identity,
    floating: Identity,
}

impl Guests {
    pub(crate) fn start(five: &Five) -> Result<Self> {
        let start = |name: &str, more: &[&str]| -> Result<Identity> {
            let create = ["system", "create", name, "--on", "n5", "--memory", "64MiB"];
            five.run(HOST, &[&create[..], more].concat())?;
            five.run(HOST, &["system", "start", name])?;
            qemu(five, name)
        };
        let guests = Self { pinned: start(PINNED, &["--image", "demo"])?, floating: start(FLOATING, &["--floating"])? };
        let leases = five.json(1, &["lease", "list"])?;
        ensure!(leases.to_string().contains(FLOATING), "unexpected lease: {leases}");
        ensure!(!leases.to_string().contains(PINNED), "a pinned system has a lease: {leases}");
        Ok(guests)
    }

    /// Checks that the guest is gone before its lease can be granted to another node.
    fn floating_is_killed(&self, five: &Five, cut_at: Instant) -> Result<()> {
        let left = KILLED_LIMIT.saturating_sub(cut_at.elapsed());
        wait_for("the floating guest to be ended", left, || {
            if self.floating.is_alive() { Err("it runs") } else { Ok(()) }
        })?;
        ensure!(self.pinned.is_alive(), "the pinned guest was ended on n{HOST}");
        five.status(HOST).map(drop)
    }

    fn pinned_is_under_control(&self, five: &Five) -> Result<()> {
        let shown = five.json(HOST, &["system", "show", PINNED])?;
        ensure!(shown["status"]["state"] == "running", "the pinned guest is {}", shown["status"]);
        five.run(HOST, &["--yes", "system", "stop", "--force", PINNED])?;
        ensure!(!self.pinned.is_alive(), "it was stopped and runs");
        five.run(HOST, &["system", "start", PINNED]).map(drop)
    }

    /// Checks that both guests are still running.
    pub(crate) fn run_on(&self) -> Result<()> {
        ensure!(self.pinned.is_alive() && self.floating.is_alive(), "a guest was ended");
        Ok(())
    }

    pub(crate) fn end(self, five: &Five) -> Result<()> {
        for name in [PINNED, FLOATING] {
            five.run(HOST, &["--yes", "system", "stop", "--force", name])?;
            five.run(HOST, &["--yes", "system", "delete", "--purge", name])?;
        }
        Ok(())
    }
}

/// Returns the QEMU process of a guest.
fn qemu(five: &Five, name: &str) -> Result<Identity> {
    let shown = objects::find(&five.member(HOST).layout, "system", name)?.context("the guest is declared")?;
    let uid = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
    five.unit(HOST, &format!("qemu@{uid}"))
}

/// No part has a majority: there is no leader and no confirmed write. Afterwards, all data still exists.
fn three_ways(five: &Five) -> Result<()> {
    let registers = Registers::declare(five)?;
    let mut before = 0;
    registers.beside(|registers| {
        registers.wait_acknowledged(LIMIT)?;
        before = five.quorum(five.leader()?)?.term;
        five.cut("n1,n2|n3,n4|n5")?;
        let at = Instant::now();
        thread::scope(|scope| {
            let looks =
                NODES.map(|node| scope.spawn(move || says_so(five, node).and_then(|()| tells_age(five, node, at))));
            looks.into_iter().try_for_each(|look| look.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        for node in NODES {
            let term = five.quorum(node)?.term;
            ensure!(term == before, "n{node} is in term {term}, but no election was possible after {before}");
        }
        five.heal()?;
        let took = registers.wait_acknowledged(LIMIT)?;
        ensure!(took <= FAILOVER_LIMIT, "writes were out for {took:?} after the cut");
        NODES.into_iter().try_for_each(|node| five.wait_degraded(node, false))
    })?;
    let after = five.quorum(five.leader()?)?.term;
    ensure!(after <= before + TERMS_MAX, "{} terms began after the cut", after - before);
    registers.judge()?;
    registers.delete()
}

/// Checks that the replica's answers contain their age, which is the time since the interruption.
fn tells_age(five: &Five, node: usize, cut_at: Instant) -> Result<()> {
    let cut_off = cut_at.elapsed();
    let ages = [
        ("members", five.call(node, "agent", "acp.agent.ListMembers", json!({}))?["age_ms"].take()),
        ("objects", five.status(node)?["contact_age_ms"].take()),
    ];
    for (what, age) in ages {
        let age = age.as_u64().map(Duration::from_millis).with_context(|| format!("no age of {what} on n{node}"))?;
        let is_right = age + NOTICED_LIMIT >= cut_off && age <= cut_at.elapsed() + KEEP_ALIVE_PERIOD;
        ensure!(is_right, "n{node} was disconnected {cut_off:?} ago, but has {what} with an age of {age:?}");
    }
    let said = five.acpctl(node, &["cluster", "status"])?;
    let is_told = said.stdout.contains("database is degraded: ") && said.stdout.contains("last heard");
    ensure!(is_told, "unexpected output of `cluster status` on n{node}: {said:?}");
    Ok(())
}

/// Packets are dropped in one direction: those from the leader, those to the leader, and those of a follower in turn.
fn one_way(five: &Five) -> Result<()> {
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        registers.wait_acknowledged(LIMIT)?;
        for is_deaf in [false, true] {
            leader_one_way(five, registers, is_deaf).with_context(|| format!("a leader, deaf: {is_deaf}"))?;
        }
        followers_one_way(five, registers)
    })?;
    registers.judge()?;
    registers.delete()
}

/// Interrupts all packets to this node, or all packets from it.
fn cut_one_way(five: &Five, node: usize, is_deaf: bool) -> Result<()> {
    let (own, rest) = (groups(&[&[node]]), groups(&[&others(&[node])]));
    five.cut(&if is_deaf { format!("{rest}>{own}") } else { format!("{own}>{rest}") })
}

fn leader_one_way(five: &Five, registers: &Registers<'_>, is_deaf: bool) -> Result<()> {
    let leader = five.leader()?;
    let before = five.quorum(leader)?.term;
    cut_one_way(five, leader, is_deaf)?;
    let took = registers.wait_acknowledged(LIMIT)?;
    ensure!(took <= FAILOVER_LIMIT, "writes were out for {took:?}");
    let after = five.quorum(five.leader()?)?.term;
    ensure!(after > before, "n{leader} leads on in term {after}");
    ensure!(after <= before + TERMS_MAX, "{} terms began after one cut", after - before);
    five.heal()?;
    five.wait_degraded(leader, false)
}

/// One follower receives nothing, and another one cannot send.
fn followers_one_way(five: &Five, registers: &Registers<'_>) -> Result<()> {
    let leader = five.leader()?;
    let before = five.quorum(leader)?.term;
    let (deaf, mute) = (others(&[leader])[0], others(&[leader])[1]);
    cut_one_way(five, deaf, true)?;
    cut_one_way(five, mute, false)?;
    five.wait_degraded(deaf, true)?;
    five.wait_degraded(mute, true)?;
    let took = registers.wait_acknowledged(LIMIT)?;
    ensure!(took <= FAILOVER_LIMIT, "writes were out for {took:?}");
    five.heal()?;
    five.wait_degraded(deaf, false)?;
    five.wait_degraded(mute, false)?;
    // A loaded machine can cause one new term. Followers that repeatedly start elections would cause one per second.
    let now = five.quorum(five.leader()?)?;
    ensure!(now.term <= before + TERMS_MAX, "{} terms began", now.term - before);
    Ok(())
}

/// Waits until a write through this node is confirmed.
pub(crate) fn wait_writes(five: &Five, node: usize, limit: Duration) -> Result<()> {
    let uid = own_uid(five, node)?;
    wait_for(&format!("a write through n{node}"), limit, || {
        let mut connection = five.connect(node).map_err(|error| format!("{error:#}"))?;
        let patch = json!({ "notes": { "description": format!("written through n{node}") } });
        let asked = json!({ "kind": "node", "uid": uid, "patch": patch });
        match ask(&mut connection, PATIENCE, "acp.cluster.Update", &asked) {
            Ok(Ok(_done)) => Ok(()),
            Ok(Err(refused)) => Err(format!("{refused:?}")),
            Err(error) => Err(format!("{error:#}")),
        }
    })
}

/// Returns the UID of a node's own object.
fn own_uid(five: &Five, node: usize) -> Result<Value> {
    let asked = json!({ "kind": "node", "name": format!("n{node}") });
    Ok(five.call(node, "cluster", "acp.cluster.Get", asked)?["object"]["uid"].take())
}

fn flapping(five: &Five) -> Result<()> {
    let leader = five.leader()?;
    let follower = others(&[leader])[0];
    let before = five.quorum(leader)?.term;
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        let started = Instant::now();
        while started.elapsed() < FLAPPING {
            five.cut(&groups(&[&[leader], &[follower]]))?;
            thread::park_timeout(FLAP);
            five.heal()?;
            thread::park_timeout(FLAP);
            let took = registers.wait_acknowledged(FAILOVER_LIMIT)?;
            ensure!(took <= FAILOVER_LIMIT, "writes were out for {took:?}");
        }
        Ok(())
    })?;
    let after = five.quorum(five.leader()?)?.term;
    ensure!(after <= before + TERMS_MAX, "{} terms began while a link flapped", after - before);
    registers.judge()?;
    registers.delete()
}
