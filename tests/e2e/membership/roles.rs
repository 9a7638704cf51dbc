//! Roles and names of nodes: which units run, and what changes when a node is renamed.

use std::time::{Duration, Instant};

use acp_dev_testkit::wait_for;
use acp_wire_api::daemons::NOUNS;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::joins::is_whole;
use crate::{
    fixtures::five::{Five, HOST, LIMIT, name},
    quorum::restore::start,
};

cases! {
    slow {
        all_daemons_use_the_new_name_of_a_node: renamed;
    }
    alone {
        roles_stop_and_start_the_units_of_a_node: roles;
    }
}

/// Node whose roles change. It has no guests.
const NODE: usize = 4;
/// Daemons of the role `compute`.
const COMPUTE: [&str; 3] = ["hypervisor", "network", "storage"];
/// Time limit for `acpctl status` on a node where everything responds.
const STATUS_LIMIT: Duration = Duration::from_secs(10);

fn roles(five: &Five) -> Result<()> {
    let set = |nodes: &str| five.run(1, &["role", "set", "compute", "--nodes", nodes]);
    set("n1,n2,n3,n5")?;
    wait_for("n2 to have read of it", LIMIT, || match compute_nodes(five)? {
        nodes if nodes == r#"["n1","n2","n3","n5"]"# => Ok(()),
        others => Err(others),
    })?;
    for unit in COMPUTE {
        wait_state(five, unit, "stopped")?;
    }
    let started = Instant::now();
    let status = five.json(NODE, &["status"])?;
    ensure!(started.elapsed() <= STATUS_LIMIT, "it took {:?}", started.elapsed());
    ensure!(status["ok"] == true, "a unit that is withheld is no problem: {}", status["problems"]);
    let said = five.acpctl(NODE, &["service", "start", "storage"])?;
    ensure!(said.status != 0 && said.stderr.contains("no role of this node"), "{said:?}");
    set("n1,n2,n3,n4,n5")?;
    for unit in COMPUTE {
        wait_state(five, unit, "ready")?;
    }
    is_whole(five)
}

/// Returns the nodes with the role `compute` according to n2.
fn compute_nodes(five: &Five) -> Result<String, String> {
    let listed = five.json(2, &["role", "list"]).map_err(|error| format!("{error:#}"))?;
    let compute = listed.as_array().into_iter().flatten().find(|role| role["name"] == "compute");
    Ok(compute.ok_or("compute is always there")?["nodes"].to_string())
}

fn wait_state(five: &Five, unit: &str, wanted: &str) -> Result<()> {
    wait_for(&format!("{unit} of n{NODE} to be {wanted}"), LIMIT, || match state(five, unit) {
        Ok(state) if state == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

fn own_units(five: &Five, node: usize) -> Result<Value> {
    five.json(node, &["--node", &format!("n{node}"), "service", "list"])
}

fn state(five: &Five, unit: &str) -> Result<String> {
    let listed = own_units(five, NODE)?;
    let found = listed.as_array().into_iter().flatten().find(|one| one["name"] == unit).context("no such unit")?;
    Ok(found["status"]["state"].as_str().unwrap_or_default().to_owned())
}

/// System on the node that is renamed.
const GUEST: &str = "unmoved";

fn renamed(five: &Five) -> Result<()> {
    let guest = start(five, GUEST)?;
    let (before, bridge) = (restarts(five)?, bridge(five)?);
    // Single changes first, then two changes before the daemons have processed the first one.
    for names in [["n5", "far"].as_slice(), &["far", "near", "n5"]] {
        for step in names.windows(2) {
            five.run(1, &["node", "rename", step[0], step[1]])?;
        }
        let to = names[names.len() - 1];
        for noun in NOUNS {
            wait_for(&format!("{noun} to be called {to}"), LIMIT, || {
                let health = five.call(HOST, noun, "acp.daemon.GetHealth", json!({}));
                let health = health.map_err(|error| format!("{error:#}"))?;
                let is_told = health["node"] == to && health["ready"] == true && health["reason"] == "";
                if is_told { Ok(()) } else { Err(health.to_string()) }
            })?;
        }
        let shown = five.run(1, &["--node", to, "--trace", "service", "list"])?;
        ensure!(shown.contains("network"), "{shown}");
        wait_for(&format!("the network of {to} to be up"), LIMIT, || {
            let network = five.json(1, &["--node", to, "network", "show", "default"]);
            let network = network.map_err(|error| format!("{error:#}"))?;
            let is_up = network["status"]["state"] == "up";
            if is_up { Ok(()) } else { Err(network.to_string()) }
        })?;
        let shown = five.json(HOST, &["system", "show", GUEST])?;
        ensure!(shown["spec"]["node"] == to && shown["status"]["state"] == "running", "{shown}");
    }
    let after = restarts(five)?;
    ensure!(after == before, "a daemon has crashed: {before} before, {after} after");
    ensure!(guest.is_alive(), "the guest has ended");
    let now = self::bridge(five)?;
    ensure!(now == bridge, "the bridge was taken down in between: {bridge} before, {now} after");
    five.run(HOST, &["--yes", "system", "stop", "--force", GUEST])?;
    five.run(HOST, &["--yes", "system", "delete", "--purge", GUEST])?;
    is_whole(five)
}

/// Returns the bridge of the node's network, with its interface index.
fn bridge(five: &Five) -> Result<String> {
    let shown = five.json(HOST, &["network", "show", "default"])?;
    let link = shown["status"]["link"].as_str().context("a network that is up has a link")?;
    let words = ["ip", "-oneline", "link", "show", link].map(str::to_owned);
    let out = five.lab().command(name(HOST)?, &words)?.output()?;
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    Ok(text.split('<').next().context("no link")?.to_owned())
}

/// Returns how often each unit of the node has ended unexpectedly.
fn restarts(five: &Five) -> Result<Value> {
    let listed = own_units(five, HOST)?;
    let units = listed.as_array().into_iter().flatten();
    Ok(units
        .map(|one| (one["name"].as_str().unwrap_or_default().to_owned(), one["status"]["restarts"].clone()))
        .collect())
}
