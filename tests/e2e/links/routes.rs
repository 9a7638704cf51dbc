//! Routes of calls: `--node`, `--trace`, and through the control plane to a node that accepts no connections.

use std::{net::TcpListener, process::Command, time::Duration};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::view;
use crate::fixtures::{
    cluster::{AGENT_PORT, Cluster, GUEST, NodeId, answer, console_answers, denied},
    world::LIMIT,
};

cases! {
    gate {
        a_trace_names_each_hop_with_its_time: trace;
    }
    slow {
        every_command_reaches_every_node: every_node;
        lists_and_jobs_cover_all_nodes: one_view;
        an_unreachable_node_is_called_over_its_own_link: relayed;
    }
}

fn every_node(cluster: &Cluster) -> Result<()> {
    let guest = cluster.guest()?;
    for from in NodeId::ALL {
        for to in NodeId::ALL {
            let units = cluster.json(from, &["--node", to.name(), "service", "list"])?;
            let own = cluster.json(to, &["--node", to.name(), "service", "list"])?;
            let pid = |units: &Value| unit_pid(units, "hypervisor");
            ensure!(pid(&units)? == pid(&own)?, "{from:?} lists other units than {to:?} has");
        }
    }
    let shown = cluster.json(NodeId::N3, &["--node", "n1", "system", "show", GUEST])?;
    ensure!(shown["status"]["state"] == "running", "n3 sees {shown}");
    let create = ["--node", "n1", "network", "create", "remote", "--address", "10.99.0.1/24", "--nodes", "n1"];
    cluster.run(NodeId::N3, &create)?;
    let has = |at: NodeId| Ok::<bool, anyhow::Error>(cluster.names(at, "network")?.contains(&"remote".to_owned()));
    ensure!(has(NodeId::N1)? && !has(NodeId::N3)?, "the network is not on n1, or on n3 as well");
    cluster.run(NodeId::N3, &["--node", "n1", "--yes", "network", "delete", "remote"])?;
    let said = cluster.acpctl(NodeId::N2, &["--node", "n7", "pool", "list"])?;
    ensure!(said.status == 2 && said.stderr.contains("n7"), "an unknown node: {said:?}");
    let mut console = cluster.console(NodeId::N3)?;
    console_answers(&mut console, "far", 20)?;
    guest.is_unaffected(cluster)
}

/// n3 sees a stopped unit of n1, and cancels a job there, without naming the node.
fn one_view(cluster: &Cluster) -> Result<()> {
    let on_n3 = |words: &[&str]| cluster.json(NodeId::N3, words);
    let listed = |words: &[&str], expected: &[&str]| {
        wait_for(&format!("{words:?} to list {expected:?}"), LIMIT, || {
            let rows = on_n3(words).map_err(|error| format!("{error:#}"))?;
            let nodes: Vec<&Value> = rows.as_array().into_iter().flatten().map(|row| &row["node"]).collect();
            if nodes == expected { Ok(()) } else { Err(rows.to_string()) }
        })
    };
    listed(&["service", "list", "--where", "storage-worker@default"], &["n1", "n2", "n3"])?;
    let all = on_n3(&["service", "list"])?;
    let storage = all.as_array().into_iter().flatten().filter(|unit| unit["name"] == "storage-worker@default");
    ensure!(storage.count() == 3, "{all}");
    cluster.run(NodeId::N1, &["service", "stop", "ingress"])?;
    listed(&["service", "list", "--where", "ingress state=stopped"], &["n1"])?;
    cluster.run(NodeId::N1, &["service", "start", "ingress"])?;

    // This server never answers, so the job lasts.
    let server = cluster.layout(NodeId::N1).namespace().run(|| Ok(TcpListener::bind("127.0.0.1:0")?))?;
    let url = format!("http://{}/slow.img", server.local_addr()?);
    let started = cluster.json(NodeId::N1, &["image", "import", "slow", &url, "--allow-local", "--no-wait"])?;
    let job = started["job"].as_str().with_context(|| format!("no job in {started}"))?;
    listed(&["job", "list", "--where", &format!("{job} node=n1 state=running")], &["n1"])?;
    ensure!(on_n3(&["job", "show", job])?["node"] == "n1", "n3 does not show the job");
    on_n3(&["job", "cancel", &job[job.len() - 8..]])?;
    listed(&["job", "list", "--where", &format!("{job} state=cancelled")], &["n1"])?;

    let pool = cluster.run(NodeId::N3, &["pool", "show", "default"])?;
    let has_row = |name: &str| pool.lines().any(|line| line.starts_with(name));
    ensure!(["n1 ", "n2 ", "n3 ", "total "].into_iter().all(has_row), "{pool}");
    wait_for("the measurements of n1's host", LIMIT, || {
        let node = on_n3(&["node", "show", "n1"]).map_err(|error| format!("{error:#}"))?;
        if node["stats"]["load_15"].is_number() { Ok(()) } else { Err(node.to_string()) }
    })
}

fn unit_pid(units: &Value, name: &str) -> Result<Value> {
    let units = units.as_array().context("no list of units")?;
    let found = units.iter().find(|unit| unit["name"] == name).with_context(|| format!("no unit {name}"))?;
    ensure!(found["status"]["pid"].is_u64(), "no pid in {found}");
    Ok(found["status"]["pid"].clone())
}

fn trace(cluster: &Cluster) -> Result<()> {
    let said = cluster.acpctl(NodeId::N3, &["--node", "n1", "--trace", "pool", "list"])?;
    ensure!(said.status == 0, "it failed: {}", said.stderr);
    for word in ["n3", "n1", "agent", "cluster"] {
        ensure!(said.stderr.contains(word), "the trace does not name {word}: {}", said.stderr);
    }
    ensure!(said.stderr.contains("ms") || said.stderr.contains("µs") || said.stderr.contains("us"), "{}", said.stderr);
    ensure!(!said.stdout.contains("agent"), "the trace is among the results: {}", said.stdout);
    let mut conversation = cluster.open(NodeId::N3, NodeId::N1, "cluster")?;
    conversation.send(&json!({ "method": "acp.cluster.GetStatus", "parameters": {}, "acp.ctx": { "trace": true } }))?;
    let reply = conversation.receive()?.context("no answer")?;
    let traced = &reply["acp.trace"];
    ensure!(traced["node"] == "n1" && traced["service"] == "cluster" && traced["took_us"].is_u64(), "{reply}");
    Ok(())
}

/// n3 accepts no connections on its port. It can still be called over its own links to the control plane: directly by a
/// controller, and through a controller by other nodes.
fn relayed(cluster: &Cluster) -> Result<()> {
    block(cluster, true)?;
    let called = over_its_own_link(cluster);
    block(cluster, false)?;
    called?;
    cluster.wait_united()?;
    wait_for("n1 to be asked to lead", LIMIT, || {
        cluster.run(NodeId::N1, &["hub", "transfer", "n1"]).map_err(|error| format!("{error:#}"))
    })?;
    cluster.run(NodeId::N1, &["cluster", "voters", "1"])?;
    let called = wait_controllers(cluster, &["n1"]).and_then(|()| {
        view::seen_from_everywhere(cluster)?;
        block(cluster, true)?;
        let called = through_the_relay(cluster);
        block(cluster, false)?;
        called
    });
    cluster.run(NodeId::N1, &["cluster", "voters", "3"])?;
    called?;
    cluster.wait_united()
}

/// Waits until every node lists these controllers.
fn wait_controllers(cluster: &Cluster, names: &[&str]) -> Result<()> {
    wait_for(&format!("{names:?} to be the controllers"), LIMIT, || {
        NodeId::ALL.into_iter().try_for_each(|at| {
            let listed = cluster.call(at, "agent", "acp.agent.ListMembers", json!({}));
            let listed = listed.map_err(|error| format!("{error:#}"))?;
            let nodes = listed["nodes"].as_array().cloned().unwrap_or_default();
            let controllers =
                nodes.iter().filter(|node| node["controller"] == true).filter_map(|node| node["name"].as_str());
            if controllers.eq(names.iter().copied()) { Ok(()) } else { Err(format!("{}: {listed}", at.name())) }
        })
    })
}

/// All three nodes are controllers, and n3 keeps voting although nobody can connect to it.
fn over_its_own_link(cluster: &Cluster) -> Result<()> {
    wait_for("n2 to reach n3 over the link of n3, which is ready", LIMIT, || {
        let said = cluster.acpctl(NodeId::N2, &["--node", "n3", "--trace", "--timeout", "8s", "status"]);
        let said = said.map_err(|error| format!("{error:#}"))?;
        if said.status == 0 && said.stderr.contains("relayed") { Ok(()) } else { Err(format!("{said:?}")) }
    })
}

/// Drops packets to n3's port, with a table of this case.
fn block(cluster: &Cluster, is_blocked: bool) -> Result<()> {
    let rule = format!(
        "add table inet blocked; add chain inet blocked input {{ type filter hook input priority -290; }}; \
         add rule inet blocked input tcp dport {AGENT_PORT} drop"
    );
    let rule = if is_blocked { rule.as_str() } else { "delete table inet blocked" };
    cluster.layout(NodeId::N3).namespace().run(|| {
        let out = Command::new("nft").arg(rule).output().context("cannot run nft")?;
        ensure!(out.status.success(), "nft: {}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    })
}

fn through_the_relay(cluster: &Cluster) -> Result<()> {
    // It takes a moment to detect that existing links to n3 are dead. Until then, a call may time out.
    wait_for("n2 to reach n3 through n1", LIMIT, || {
        let said = cluster.acpctl(NodeId::N2, &["--node", "n3", "--trace", "--timeout", "8s", "status"]);
        let said = said.map_err(|error| format!("{error:#}"))?;
        let is_relayed = said.status == 0 && said.stderr.contains("relayed") && said.stderr.contains("n1");
        if is_relayed { Ok(()) } else { Err(format!("{said:?}")) }
    })?;
    let asked = json!({ "service": "cluster", "node": "n3", "key": cluster.root_key(NodeId::N2)? });
    let mut conversation =
        cluster.ask_to_open(NodeId::N2, &asked)?.map_err(|refused| anyhow::anyhow!("{refused:?}"))?;
    for _call in 0..20 {
        let reply = conversation.call("acp.cluster.GetStatus", json!({}))?;
        ensure!(reply["error"].is_null(), "a relayed call: {reply}");
    }
    // n1 must not act for others: without a key, nothing is forwarded, not even calls that any node may make.
    let asked = json!({ "service": "agent", "node": "n3" });
    match cluster.ask_to_open(NodeId::N2, &asked)? {
        Err(_turned_away) => {}
        Ok(mut conversation) => {
            let answered = answer(conversation.call("acp.daemon.GetHealth", json!({}))?);
            denied(answered, "PermissionDenied").context("a relayed call without a key")?;
        }
    }
    // n1 itself reaches n3 over the same link, with the permissions of a node.
    let said = cluster.acpctl(
        NodeId::N1,
        &["--node", "n3", "--timeout", &format!("{}s", Duration::from_secs(8).as_secs()), "status"],
    )?;
    ensure!(said.status == 0, "n1 does not reach n3: {}", said.stderr);
    Ok(())
}
