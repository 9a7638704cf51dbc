//! Five nodes in two domains with a router between them: each domain receives the states of the other one, even if
//! relays fail.

use std::time::{Duration, Instant};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{GRACE, IN_STEP_MAX, seen, wait_measured, way};
use crate::fixtures::{
    five::{HOST, LIMIT, NODES},
    routed::{FAR, FAR_HOST, NEAR, RoutedLab},
};

cases! {
    slow {
        relays_forward_the_measurements_of_another_domain: |routed: &RoutedLab| wait_measured(&routed.five);
    }
    alone {
        two_domains_are_ready_within_a_minute: ready;
        one_monitor_acts_for_all_domains: one_acts;
        relays_forward_the_status_of_another_domain: told;
        relays_can_fail_one_by_one: one_lost;
        relays_lost_together_are_replaced: both_lost;
        relays_synchronise_a_disconnected_domain: cut;
        relays_follow_a_node_to_another_domain: moved;
    }
}

/// Maximum time until five nodes form a cluster and receive each other's states. The figure is 20 s on a machine
/// without other load.
const READY_MAX: Duration = Duration::from_secs(20);

/// Time during which the same monitor must stay primary. If the others did not receive its heartbeat, they would
/// replace it within seconds.
const ACTS_FOR: Duration = Duration::from_secs(12);

impl RoutedLab {
    /// Returns the relays of a domain, as seen by one of its nodes.
    fn relays(&self, node: usize) -> Result<Vec<usize>> {
        let domain = self.five.json(node, &["domain", "show"])?;
        let named = |name: &Value| NODES.into_iter().find(|number| *name == format!("n{number}"));
        Ok(domain["relays"].as_array().context("relays")?.iter().filter_map(named).collect())
    }

    /// Returns the time from `since` until the last of these nodes has received this state of the system from its host.
    fn in_step(&self, since: Instant, nodes: &[usize], system: &str, host: usize, state: &str) -> Result<Duration> {
        for node in nodes {
            wait_for(&format!("{system} to be {state} on n{node}"), LIMIT, || {
                let system = seen(&self.five, *node, system).map_err(|error| format!("{error:#}"))?.unwrap_or_default();
                let is_so = system["status"]["state"] == state && system["reporter"] == format!("hypervisor@n{host}");
                if is_so { Ok(()) } else { Err(system.to_string()) }
            })?;
        }
        Ok(since.elapsed())
    }

    fn create(&self, host: usize, system: &str, everywhere: &[usize]) -> Result<()> {
        let create = ["system", "create", system, "--on", &format!("n{host}"), "--image", "demo", "--memory", "64MiB"];
        self.five.run(host, &create)?;
        self.in_step(Instant::now(), everywhere, system, host, "stopped").map(drop)
    }

    fn switch(&self, host: usize, system: &str, verb: &str) -> Result<()> {
        super::switch(&self.five, host, system, verb)
    }

    fn delete(&self, host: usize, system: &str) -> Result<()> {
        self.five.run(host, &["--yes", "system", "delete", "--purge", system]).map(drop)
    }
}

fn within(what: &str, took: Duration) -> Result<()> {
    println!("    {what}: synchronised after {} ms", took.as_millis());
    ensure!(took <= IN_STEP_MAX + GRACE, "{what}: synchronised after {took:?}, the limit is {IN_STEP_MAX:?}");
    Ok(())
}

fn ready(routed: &RoutedLab) -> Result<()> {
    let ready = *routed.ready.get().context("the lab is not ready")?;
    println!("    ready after {} ms; the figure is {READY_MAX:?}", ready.as_millis());
    ensure!(ready <= READY_MAX * 3, "even a busy machine takes less than {ready:?}");
    Ok(())
}

fn told(routed: &RoutedLab) -> Result<()> {
    routed.create(HOST, "near", &NODES)?;
    routed.create(FAR_HOST, "far", &NODES)?;
    for (host, system) in [(HOST, "near"), (FAR_HOST, "far")] {
        routed.switch(host, system, "start")?;
        let took = routed.in_step(Instant::now(), &NODES, system, host, "running")?;
        within(&format!("{system} started"), took)?;
        routed.switch(host, system, "stop")?;
        routed.in_step(Instant::now(), &NODES, system, host, "stopped")?;
    }
    let listed = routed.five.json(1, &["domain", "list"])?;
    let names: Vec<&str> =
        listed.as_array().context("domains")?.iter().filter_map(|row| row["name"].as_str()).collect();
    ensure!(names == ["default", "domain2"], "{listed}");
    for node in NODES {
        let domain = routed.five.json(node, &["domain", "show"])?;
        let is_relay = routed.relays(node)?.contains(&node);
        let hears = domain["links"].as_array().is_some_and(|links| links.iter().any(|link| link["node"].is_string()));
        ensure!(hears || !is_relay, "only relays may receive another domain directly: {domain}");
    }
    routed.delete(HOST, "near")?;
    routed.delete(FAR_HOST, "far")
}

fn one_acts(routed: &RoutedLab) -> Result<()> {
    let (mut version, mut since) = (Value::Null, Instant::now());
    wait_for("one monitor to act for both domains", LIMIT, || {
        let primary = routed.five.json(1, &["primary", "show", "monitor"]).map_err(|error| format!("{error:#}"))?;
        if primary["version"] != version {
            (version, since) = (primary["version"].clone(), Instant::now());
        }
        if since.elapsed() >= ACTS_FOR { Ok(()) } else { Err(primary.to_string()) }
    })
}

fn one_lost(routed: &RoutedLab) -> Result<()> {
    routed.create(FAR_HOST, "one", &NODES)?;
    let relays = routed.relays(1)?;
    ensure!(relays.len() == 2, "{relays:?}");
    for (relay, (verb, state)) in relays.into_iter().zip([("start", "running"), ("stop", "stopped")]) {
        let rest: Vec<usize> = NODES.into_iter().filter(|node| *node != relay).collect();
        routed.five.kill(relay)?;
        let killed = Instant::now();
        routed.switch(FAR_HOST, "one", verb)?;
        let said = Instant::now();
        let took = routed.in_step(said, &rest, "one", FAR_HOST, state)?;
        println!("    {} ms after the kill", killed.elapsed().as_millis());
        within(&format!("relay n{relay} killed"), took)?;
        routed.five.start_again(relay)?;
        routed.in_step(Instant::now(), &NODES, "one", FAR_HOST, state)?;
        routed.wait_joined()?;
    }
    routed.delete(FAR_HOST, "one")
}

fn both_lost(routed: &RoutedLab) -> Result<()> {
    routed.create(FAR_HOST, "both", &NODES)?;
    let relays = routed.relays(1)?;
    let rest: Vec<usize> = NODES.into_iter().filter(|node| !relays.contains(node)).collect();
    for relay in &relays {
        routed.five.kill(*relay)?;
    }
    let killed = Instant::now();
    routed.switch(FAR_HOST, "both", "start")?;
    let said = Instant::now();
    let took = routed.in_step(said, &rest, "both", FAR_HOST, "running")?;
    println!("    reported {} ms after the kill", said.duration_since(killed).as_millis());
    within(&format!("relays n{} and n{} killed", relays[0], relays[1]), took)?;
    for relay in &relays {
        routed.five.start_again(*relay)?;
    }
    routed.in_step(Instant::now(), &NODES, "both", FAR_HOST, "running")?;
    routed.switch(FAR_HOST, "both", "stop")?;
    routed.delete(FAR_HOST, "both")
}

fn cut(routed: &RoutedLab) -> Result<()> {
    routed.create(HOST, "kept", &NODES)?;
    routed.five.cut("n1,n3,n5|n2,n4")?;
    routed.switch(HOST, "kept", "start")?;
    routed.in_step(Instant::now(), &NEAR, "kept", HOST, "running")?;
    for node in FAR {
        wait_for(&format!("n{node} to report that its data is old"), LIMIT, || {
            let system = seen(&routed.five, node, "kept").map_err(|error| format!("{error:#}"))?.unwrap_or_default();
            let is_old = system["age_ms"].as_u64().is_some_and(|age| age > 8_000);
            if is_old && system["status"]["state"] == "stopped" { Ok(()) } else { Err(system.to_string()) }
        })?;
    }
    let said = routed.five.acpctl(HOST, &["network", "doctor"])?;
    ensure!(said.stdout.contains("its domain is not reachable"), "the network doctor found no problem: {said:?}");
    routed.five.heal()?;
    let took = routed.in_step(Instant::now(), &FAR, "kept", HOST, "running")?;
    within("a domain cut off and healed", took)?;
    routed.switch(HOST, "kept", "stop")?;
    routed.delete(HOST, "kept")
}

fn moved(routed: &RoutedLab) -> Result<()> {
    routed.create(HOST, "still", &NODES)?;
    routed.five.run(1, &["domain", "assign", "n3", "domain2"])?;
    // Multicast does not cross the router. Within a domain, relays forward copies.
    for (from, to, expected) in [(3, 1, "relay"), (1, 3, "relay"), (3, 2, "unicast"), (4, 3, "unicast")] {
        wait_for(&format!("n{from} to receive n{to} over the expected path"), LIMIT, || {
            let way = way(&routed.five, from, to).map_err(|error| format!("{error:#}"))?;
            if way["route"] == expected && way["is_synced"] == true { Ok(()) } else { Err(way.to_string()) }
        })?;
    }
    routed.switch(HOST, "still", "start")?;
    routed.in_step(Instant::now(), &NODES, "still", HOST, "running")?;
    routed.five.run(1, &["domain", "assign", "n3", "default"])?;
    routed.switch(HOST, "still", "stop")?;
    routed.in_step(Instant::now(), &NODES, "still", HOST, "stopped")?;
    routed.delete(HOST, "still")
}
