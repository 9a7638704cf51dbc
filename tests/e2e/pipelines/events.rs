//! Messages of the type `event`: a role on some nodes, and a receiver that gets each event once.

use std::time::{Duration, Instant};

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};
use serde_json::Value;

use crate::{
    failover::println_time,
    fixtures::{
        cluster::{Cluster, NodeId},
        world::BOOT_LIMIT,
    },
};

cases! {
    alone {
        events_reach_their_pipelines_although_nodes_fail: events;
    }
}

/// Time in which a role has to be up to date after its node is back, on a loaded machine. The target is 2 s.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(15);

fn events(cluster: &Cluster) -> Result<()> {
    let primary = wait_for("a primary monitor", BOOT_LIMIT, || {
        let all = cluster.json(NodeId::N1, &["object", "list", "primary"]).map_err(|error| format!("{error:#}"))?;
        NodeId::ALL.into_iter().find(|at| all[0]["spec"]["node"] == at.name()).ok_or_else(|| all.to_string())
    })?;
    let others: Vec<NodeId> = NodeId::ALL.into_iter().filter(|at| *at != primary).collect();
    let run = |words: &[&str]| cluster.run(others[0], words).map(drop);
    let declare = |name: &str| run(&["element", "create", name, "--type", "ups"]);
    let takes = ["--inputs", "event", "--run", "cat >&2"];
    run(&[&["pipeline", "create", "once"], &takes[..]].concat())?;
    run(&[&["pipeline", "create", "role", "--nodes", "n1,n2,n3", "--filter", "kind=element"], &takes[..]].concat())?;
    for at in NodeId::ALL {
        wait_until_got(cluster, &[at], "role", &["begin"])?;
    }
    run(&["pipeline", "create", "hook", "--inputs", "other", "--to", "http://127.0.0.1:1/hidden"])?;
    run(&["pipeline", "set", "hook", "--to", "http://127.0.0.1:2/hidden"])?;
    declare("a")?;
    wait_until_got(cluster, &[primary], "once", &["begin", "create a"])?;
    let log = cluster.run(primary, &["pipeline", "log", "once"])?;
    ensure!(log.contains("changed pipeline hook") && !log.contains("/hidden"), "a secret is in an event: {log}");
    ensure!(got(cluster, &others, "once")?.is_empty(), "several nodes send the events");

    // The events of the time without a primary are sent by its successor.
    cluster.kill(primary)?;
    wait_for("a new leader", BOOT_LIMIT, || cluster.leader().map_err(|error| format!("{error:#}")))?;
    declare("b")?;
    run(&["element", "rename", "a", "c"])?;
    wait_for("the successor to send", BOOT_LIMIT, || {
        let got = got(cluster, &others, "once").map_err(|error| format!("{error:#}"))?;
        if got.ends_with(&["create b".to_owned(), "rename c".to_owned()]) { Ok(()) } else { Err(format!("{got:?}")) }
    })?;
    cluster.start_again(primary)?;
    let all = ["begin", "create a", "create b", "rename c", "delete b"];
    catches_up(cluster, primary, &all[..4])?;

    cluster.cut(&format!("{}|{},{}", primary.name(), others[0].name(), others[1].name()))?;
    run(&["--yes", "element", "delete", "b"])?;
    cluster.heal()?;
    cluster.wait_united()?;
    catches_up(cluster, primary, &all)?;
    ensure!(!got(cluster, &[primary], "once")?.contains(&"create b".to_owned()), "the old primary has sent again");
    Ok(())
}

fn catches_up(cluster: &Cluster, at: NodeId, wanted: &[&str]) -> Result<()> {
    let back = Instant::now();
    wait_until_got(cluster, &[at], "role", wanted)?;
    ensure!(back.elapsed() < CATCH_UP_LIMIT, "the role needed {:?}", back.elapsed());
    println_time("a role was up to date", back.elapsed());
    Ok(())
}

fn wait_until_got(cluster: &Cluster, nodes: &[NodeId], pipeline: &str, wanted: &[&str]) -> Result<()> {
    wait_for(&format!("{pipeline} to get {wanted:?}"), BOOT_LIMIT, || {
        let mut got = got(cluster, nodes, pipeline).map_err(|error| format!("{error:#}"))?;
        // An event may be repeated after a crash.
        got.dedup();
        if got == wanted { Ok(()) } else { Err(format!("{got:?}")) }
    })
}

/// Returns the beginnings and the events about elements that the program of a pipeline has printed on these nodes.
fn got(cluster: &Cluster, nodes: &[NodeId], pipeline: &str) -> Result<Vec<String>> {
    let mut got = Vec::new();
    for at in nodes {
        let log = cluster.acpctl(*at, &["pipeline", "log", pipeline])?.stdout;
        let messages = log.lines().filter_map(|line| serde_json::from_str::<Value>(&line[line.find('{')?..]).ok());
        got.extend(messages.filter_map(|message| {
            let (body, verb) = (&message["body"], message["body"]["verb"].as_str()?);
            let name = body["name"].as_str().filter(|_| body["kind"] == "element");
            name.map(|name| format!("{verb} {name}")).or_else(|| (verb == "begin").then(|| verb.to_owned()))
        }));
    }
    Ok(got)
}
