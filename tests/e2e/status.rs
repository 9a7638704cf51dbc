//! Distribution of node states: each node knows the state of all others, even if datagrams are lost. The numbers refer
//! to docs/internals/drills.md.

mod flood;
mod foreign;
mod loss;
mod relays;

use std::{
    net::{SocketAddr, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use self::loss::DetectionCounts;
use crate::fixtures::{
    five::{Five, HOST, LIMIT, NODES},
    times,
};

cases! {
    gate {
        every_node_knows_each_status_with_reporter_and_age: known_everywhere;
    }
    slow {
        a_cluster_service_resynchronises_after_a_crash: killed;
        datagrams_of_non_members_are_rejected: strangers;
        a_node_stays_synchronised_through_a_few_silences: |five: &Five| bursts(five, loss::SHORT);
        a_repeatedly_silent_node_stays_synchronised: |five: &Five| bursts(five, loss::LONG);
    }
    alone {
        unicast_replaces_blocked_multicast: deaf;
        partitions_synchronise_after_they_heal: halves;
    }
}

/// Maximum time until a node uses unicast for one that its multicast does not reach.
const FALL_BACK_MAX: Duration = Duration::from_secs(5);
/// Maximum time until all nodes have the same state after a network interruption.
const IN_STEP_MAX: Duration = Duration::from_secs(5);
/// Duration of a node's silence, and the interval of its repetitions.
const SILENCE: Duration = Duration::from_millis(1_900);
const BURST_EVERY: Duration = Duration::from_secs(10);
/// Longest silence that must never count as a failure.
const TOLERATED: Duration = Duration::from_millis(2_200);
/// Additional time on a loaded machine.
const GRACE: Duration = Duration::from_secs(5);

/// Returns a system as a node sees it.
fn seen(five: &Five, node: usize, name: &str) -> Result<Option<Value>> {
    let systems = five.json(node, &["system", "list"])?;
    Ok(systems.as_array().context("a list")?.iter().find(|system| system["name"] == name).cloned())
}

/// Waits until each of these nodes has received this state of the system from its host, recently.
fn wait_state(five: &Five, nodes: &[usize], name: &str, state: &str, limit: Duration) -> Result<()> {
    let started = Instant::now();
    for node in nodes {
        wait_for(&format!("{name} to be {state} on n{node}"), limit.saturating_sub(started.elapsed()), || {
            let system = seen(five, *node, name).map_err(|error| format!("{error:#}"))?.unwrap_or_default();
            let is_so = system["status"]["state"] == state && system["reporter"] == format!("hypervisor@n{HOST}");
            if is_so { Ok(()) } else { Err(system.to_string()) }
        })?;
    }
    Ok(())
}

fn create(five: &Five, name: &str) -> Result<()> {
    five.run(HOST, &["system", "create", name, "--on", "n5", "--image", "demo", "--memory", "64MiB"]).map(drop)
}

/// Starts a system, or cuts its power. The guests of these tests have too little memory to boot, and cannot shut down.
fn switch(five: &Five, host: usize, name: &str, verb: &str) -> Result<()> {
    let options: &[&str] = if verb == "stop" { &["--force"] } else { &[] };
    five.run(host, &[&["--yes", "system", verb, name], options].concat()).map(drop)
}

fn delete(five: &Five, name: &str) -> Result<()> {
    five.run(HOST, &["--yes", "system", "delete", "--purge", name])?;
    for node in NODES {
        wait_for(&format!("{name} to be deleted on n{node}"), LIMIT, || match seen(five, node, name) {
            Ok(None) => Ok(()),
            Ok(Some(system)) => Err(system.to_string()),
            Err(error) => Err(format!("{error:#}")),
        })?;
    }
    Ok(())
}

/// Waits until each node has measurements of all nodes.
fn wait_measured(five: &Five) -> Result<()> {
    for node in NODES {
        wait_for(&format!("n{node} to have measurements of all nodes"), LIMIT, || {
            let top = five.json(node, &["top"]).map_err(|error| format!("{error:#}"))?;
            let rows = top["nodes"].as_array().cloned().unwrap_or_default();
            let is_known = |number: &usize| {
                rows.iter().any(|row| {
                    row["name"] == format!("n{number}")
                        && row["reporter"] == format!("hypervisor@n{number}")
                        && row["stats"]["memory_available_bytes"].as_u64().is_some_and(|bytes| bytes > 0)
                        && row["age_ms"].as_u64().is_some_and(|age| age < 30_000)
                })
            };
            if rows.len() == NODES.len() && NODES.iter().all(is_known) { Ok(()) } else { Err(top.to_string()) }
        })?;
    }
    Ok(())
}

fn known_everywhere(five: &Five) -> Result<()> {
    create(five, "told")?;
    wait_state(five, &NODES, "told", "stopped", LIMIT)?;
    five.run(HOST, &["system", "start", "told"])?;
    wait_state(five, &NODES, "told", "running", LIMIT)?;
    wait_measured(five)?;
    five.run(HOST, &["--yes", "system", "stop", "--force", "told"])?;
    wait_state(five, &NODES, "told", "stopped", LIMIT)?;
    delete(five, "told")
}

fn killed(five: &Five) -> Result<()> {
    create(five, "kept")?;
    wait_state(five, &NODES, "kept", "stopped", LIMIT)?;
    // First restart the reporter's cluster service, then that of a listener.
    for node in [HOST, 2] {
        five.lab().kill(crate::fixtures::five::name(node)?, Some("cluster"))?;
        wait_state(five, &NODES, "kept", "stopped", LIMIT)?;
    }
    five.run(HOST, &["system", "start", "kept"])?;
    wait_state(five, &NODES, "kept", "running", LIMIT)?;
    five.run(HOST, &["--yes", "system", "stop", "--force", "kept"])?;
    delete(five, "kept")
}

/// Returns how a node receives datagrams from another one.
pub(crate) fn way(five: &Five, from: usize, to: usize) -> Result<Value> {
    let domain = five.json(from, &["domain", "show"])?;
    let peers = domain["peers"].as_array().context("peers")?;
    let name = format!("n{to}");
    peers.iter().find(|peer| peer["node"] == name.as_str()).cloned().with_context(|| format!("n{from} knows no {name}"))
}

fn wait_way(five: &Five, (from, to): (usize, usize), expected: &str, limit: Duration) -> Result<()> {
    wait_for(&format!("n{from} to send to n{to} by {expected}"), limit, || {
        let way = way(five, from, to).map_err(|error| format!("{error:#}"))?;
        if way["route"] == expected { Ok(()) } else { Err(way.to_string()) }
    })
}

fn wait_multicast(five: &Five) -> Result<()> {
    for from in NODES {
        for to in NODES.into_iter().filter(|to| *to != from) {
            // A path that has failed is used again after 5 s, and after twice as long each further time.
            wait_way(five, (from, to), "multicast", LIMIT)?;
        }
    }
    Ok(())
}

fn deaf(five: &Five) -> Result<()> {
    wait_multicast(five)?;
    five.lab().deafen("n5>n2,n3")?;
    wait_way(five, (HOST, 2), "unicast", FALL_BACK_MAX + GRACE)?;
    wait_way(five, (HOST, 3), "unicast", FALL_BACK_MAX + GRACE)?;
    ensure!(way(five, HOST, 4)?["route"] == "multicast", "n4 still uses multicast");
    ensure!(way(five, 2, HOST)?["route"] == "multicast", "the other way works still");
    let said = five.acpctl(1, &["network", "doctor"])?;
    ensure!(
        said.stdout.contains("one direction") || said.stdout.contains("copies"),
        "the network doctor found no problem: {said:?}"
    );
    create(five, "copied")?;
    wait_state(five, &NODES, "copied", "stopped", LIMIT)?;
    five.heal()?;
    wait_multicast(five)?;
    delete(five, "copied")
}

fn bursts(five: &Five, length: Duration) -> Result<()> {
    create(five, "burst")?;
    let before = DetectionCounts::so_far(five)?;
    let (started, length, mut longest) = (Instant::now(), length * times()?, Duration::ZERO);
    while started.elapsed() < length {
        let silent = Instant::now();
        five.lab().silence(crate::fixtures::five::name(HOST)?)?;
        // The total silence includes the time to begin and end the interruption.
        thread::park_timeout(SILENCE);
        five.heal()?;
        longest = longest.max(silent.elapsed());
        let (verb, state) = match seen(five, HOST, "burst")?.context("it is there")?["status"]["state"].as_str() {
            Some("running") => ("stop", "stopped"),
            _ => ("start", "running"),
        };
        switch(five, HOST, "burst", verb)?;
        wait_state(five, &NODES, "burst", state, IN_STEP_MAX + GRACE)?;
        thread::park_timeout(BURST_EVERY.saturating_sub(silent.elapsed()));
    }
    let concluded = DetectionCounts::so_far(five)?.since(before);
    ensure!(concluded.down == 0.0 || longest > TOLERATED, "silences of at most {longest:?}, and {concluded:?}");
    five.run(HOST, &["--yes", "system", "stop", "--force", "burst"])?;
    delete(five, "burst")
}

fn halves(five: &Five) -> Result<()> {
    create(five, "halved")?;
    wait_state(five, &NODES, "halved", "stopped", LIMIT)?;
    five.cut("n1,n2|n3,n4,n5")?;
    five.run(HOST, &["system", "start", "halved"])?;
    wait_state(five, &[3, 4, 5], "halved", "running", LIMIT)?;
    let old = seen(five, 1, "halved")?.context("it was known")?;
    ensure!(old["status"]["state"] != "running", "n1 is cut off and knows: {old}");
    wait_for("n1 to report the age of its data", LIMIT, || {
        let age = seen(five, 1, "halved").map_err(|error| format!("{error:#}"))?.unwrap_or_default()["age_ms"].clone();
        if age.as_u64().is_some_and(|age| age > 5_000) { Ok(()) } else { Err(age.to_string()) }
    })?;
    five.heal()?;
    wait_state(five, &NODES, "halved", "running", IN_STEP_MAX + GRACE)?;
    five.run(HOST, &["--yes", "system", "stop", "--force", "halved"])?;
    delete(five, "halved")
}

/// Returns the number of datagrams that a node has refused for this reason.
fn refused(five: &Five, node: usize, reason: &str) -> Result<u64> {
    let domain = five.json(node, &["domain", "show"])?;
    let found = domain["refused"].as_array().context("refused")?.iter().find(|one| one["reason"] == reason).cloned();
    Ok(found.and_then(|one| one["count"].as_u64()).unwrap_or(0))
}

fn strangers(five: &Five) -> Result<()> {
    let address = five.call(2, "cluster", "acp.cluster.GetDomain", json!({}))?["address"]
        .as_str()
        .context("an address")?
        .to_owned();
    let to: SocketAddr = address.parse()?;
    let reasons = ["truncated", "oversized", "version", "cluster"];
    let before: Vec<u64> = reasons.iter().map(|reason| refused(five, 2, reason)).collect::<Result<_>>()?;
    let other_cluster: Vec<u8> = [&[1_u8][..], &[7; 80]].concat();
    five.member(1).layout.namespace().run(|| {
        let socket = UdpSocket::bind(("0.0.0.0", 0)).context("a socket")?;
        for datagram in [&[1_u8; 20][..], &[1; 1_450], &[9; 100], &other_cluster] {
            socket.send_to(datagram, to)?;
        }
        anyhow::Ok(())
    })?;
    for (reason, before) in reasons.iter().zip(before) {
        wait_for(&format!("a datagram to be refused as {reason}"), LIMIT, || {
            let now = refused(five, 2, reason).map_err(|error| format!("{error:#}"))?;
            if now > before { Ok(()) } else { Err(now.to_string()) }
        })?;
    }
    create(five, "stranger")?;
    wait_state(five, &NODES, "stranger", "stopped", LIMIT)?;
    delete(five, "stranger")
}
