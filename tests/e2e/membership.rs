//! Changes of the members: the control plane fails and returns, a member leaves and joins again, all nodes lose power.

pub(crate) mod joins;
mod roles;
mod succession;

use std::time::{Duration, Instant};

use acp_dev_testkit::{node, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::json;

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        run_in,
        world::LIMIT,
    },
    links::traffic::Traffic,
};

cases! {
    gate {
        a_node_that_left_loses_access_and_can_rejoin: |cluster: &Cluster| leave_and_join(cluster, LIMIT);
    }
    slow {
        a_joining_node_keeps_its_guests_and_disks: bring_guest;
        nodes_are_one_cluster_after_a_power_failure: power;
        mixed_versions_keep_their_guests_when_they_join: || run_in(Cluster::mixed()?, bring_guest);
        mixed_versions_are_one_cluster_after_a_power_failure: || run_in(Cluster::mixed()?, power);
    }
    alone {
        nodes_call_each_other_without_a_control_plane: hub_killed;
        a_node_that_rejoins_immediately_votes_again: leave_and_vote;
        a_node_rejoins_within_seconds: |cluster: &Cluster| leave_and_join(cluster, BACK_LIMIT);
        mixed_versions_call_each_other_without_a_control_plane: || run_in(Cluster::mixed()?, hub_killed);
        mixed_versions_leave_and_rejoin: || run_in(Cluster::mixed()?, |cluster| leave_and_join(cluster, BACK_LIMIT));
        mixed_versions_vote_again_after_rejoining: || run_in(Cluster::mixed()?, leave_and_vote);
    }
}

/// Time limit for a killed hub to return, and for a member to be listed as online again, under other load.
const BACK_LIMIT: Duration = Duration::from_secs(30);

/// Time during which a voter that has left and joined again may not vote. It is still in the list of voters, but
/// without a log.
const VOTE_LIMIT: Duration = Duration::from_secs(6);

fn hub_killed(cluster: &Cluster) -> Result<()> {
    let traffic = Traffic::new(cluster, NodeId::N2, NodeId::N3);
    let ((), tally) = traffic.beside(|| {
        let hub = cluster.unit(NodeId::N1, "hub")?;
        let at = Instant::now();
        hub.signal(Signal::KILL)?;
        // The command waits for the hub, within its time limit.
        cluster.run(NodeId::N2, &["node", "list"])?;
        wait_for("another process to be the hub", LIMIT, || match cluster.unit(NodeId::N1, "hub") {
            Ok(new) if new != hub => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        wait_online(cluster, &["n1", "n2", "n3"])?;
        ensure!(at.elapsed() <= BACK_LIMIT * 2, "members were online again after {:?}", at.elapsed());
        traffic.wait_answers(10)
    })?;
    tally.is_unharmed()
}

/// Waits until the control plane lists exactly these nodes, all of them online.
pub(crate) fn wait_online(cluster: &Cluster, names: &[&str]) -> Result<()> {
    wait_for(&format!("{names:?} to be online"), LIMIT, || {
        let listed =
            cluster.call(NodeId::N1, "hub", "acp.hub.ListNodes", json!({})).map_err(|error| format!("{error:#}"))?;
        let nodes = listed["nodes"].as_array().cloned().unwrap_or_default();
        let online =
            nodes.iter().filter(|node| node["online"] == true).filter_map(|node| node["node"]["name"].as_str());
        if online.eq(names.iter().copied()) && nodes.len() == names.len() { Ok(()) } else { Err(listed.to_string()) }
    })
}

/// The node must be a member again within `limit`.
fn leave_and_join(cluster: &Cluster, limit: Duration) -> Result<()> {
    let node = cluster.status(NodeId::N3)?["node"].clone();
    let key = cluster.root_key(NodeId::N3)?;
    let before = cluster.names(NodeId::N3, "network")?;
    leave(cluster, NodeId::N3)?;
    wait_online(cluster, &["n1", "n2"])?;
    for (at, words) in [(NodeId::N3, ["--node", "n1", "pool", "list"]), (NodeId::N1, ["--node", "n3", "pool", "list"])]
    {
        let said = cluster.acpctl(at, &words)?;
        ensure!([2, 4].contains(&said.status), "{words:?} on {at:?} ended with {}: {}", said.status, said.stderr);
    }
    let asked = json!({ "service": "cluster", "node": "n1", "key": key });
    wait_for("the key of the root that left to be refused", LIMIT, || match cluster.ask_to_open(NodeId::N2, &asked) {
        Ok(Err(refused)) if refused.code == "PermissionDenied" => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    cluster.run(NodeId::N3, &["status"])?;
    ensure!(cluster.names(NodeId::N3, "network")? == before, "the objects on the node have changed");
    let started = Instant::now();
    join(cluster, NodeId::N3)?;
    wait_online(cluster, &["n1", "n2", "n3"])?;
    ensure!(started.elapsed() <= limit, "from token to member took {:?}", started.elapsed());
    ensure!(cluster.status(NodeId::N3)?["node"] == node, "the node has a new id, although it kept its key");
    ensure!(cluster.root_key(NodeId::N3)? != key, "its root has the same key as before");
    cluster.run(NodeId::N3, &["--node", "n2", "pool", "list"])?;
    cluster.run(NodeId::N2, &["--node", "n3", "pool", "list"])?;
    // It also leaves on request of another node, although its connections end before its answer was sent.
    cluster.run(NodeId::N1, &["--node", "n3", "--yes", "node", "leave"])?;
    wait_online(cluster, &["n1", "n2"])?;
    // The result cannot be reported, because there is no connection to it any more.
    wait_for("n3 to be on its own", LIMIT, || {
        let look = || -> Result<_> {
            let listed = cluster.call(NodeId::N3, "cluster", "acp.cluster.List", json!({ "kind": "node" }))?;
            Ok((cluster.status(NodeId::N3)?["cluster"].clone(), listed["objects"].as_array().map_or(0, Vec::len)))
        };
        match look() {
            Ok((of, 1)) if of.is_null() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    join(cluster, NodeId::N3)?;
    wait_online(cluster, &["n1", "n2", "n3"])
}

fn leave_and_vote(cluster: &Cluster) -> Result<()> {
    wait_votes(cluster, LIMIT)?;
    for _ in 0..3 {
        leave(cluster, NodeId::N3)?;
        join(cluster, NodeId::N3)?;
        wait_votes(cluster, VOTE_LIMIT)?;
    }
    Ok(())
}

/// The pool of the joining node is renamed, because the cluster already has one with this name.
fn bring_guest(cluster: &Cluster) -> Result<()> {
    const POOL: &str = "spare";
    const GUEST: &str = "brought";
    leave(cluster, NodeId::N3)?;
    for at in [NodeId::N1, NodeId::N3] {
        cluster.run(at, &["pool", "create", POOL])?;
    }
    cluster
        .run(NodeId::N3, &["system", "create", GUEST, "--memory", "64MiB", "--disk", "data,size=8MiB,pool=spare"])?;
    cluster.run(NodeId::N3, &["system", "start", GUEST])?;
    join(cluster, NodeId::N3)?;
    let shown = cluster.json(NodeId::N3, &["system", "show", GUEST])?;
    ensure!(shown["spec"]["disks"]["data"]["pool"] == "spare-n3", "its disk is elsewhere: {shown}");
    let guest =
        cluster.unit(NodeId::N3, &format!("qemu@{}", shown["uid"].as_str().context("a uid")?.replace('-', "")))?;
    // The restarted hypervisor finds the guest's disk again.
    let hypervisor = cluster.unit(NodeId::N3, "hypervisor")?;
    hypervisor.signal(Signal::KILL)?;
    wait_for("another process to be the hypervisor", LIMIT, || match cluster.unit(NodeId::N3, "hypervisor") {
        Ok(new) if new != hypervisor => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    cluster.run(NodeId::N3, &["system", "set", GUEST, "--disk", "more,size=8MiB,pool=spare-n3"])?;
    ensure!(guest.is_alive(), "its guest was ended");
    for words in [["system", "stop", "--force", GUEST], ["--yes", "system", "start", GUEST]] {
        cluster.run(NodeId::N3, &words)?;
    }
    cluster.run(NodeId::N3, &["--yes", "system", "stop", "--force", GUEST])?;
    cluster.run(NodeId::N3, &["--yes", "system", "delete", "--purge", GUEST])?;
    for pool in [POOL, "spare-n3"] {
        cluster.run(NodeId::N1, &["--yes", "pool", "delete", pool])?;
    }
    Ok(())
}

/// Waits until the leader lists n3 as a voter with a complete log.
fn wait_votes(cluster: &Cluster, limit: Duration) -> Result<()> {
    wait_for("n3 to vote", limit, || {
        let asked = NodeId::ALL.iter().filter_map(|at| cluster.call(*at, "hub", "acp.hub.GetQuorum", json!({})).ok());
        let voters: Vec<_> =
            asked.flat_map(|quorum| quorum["voters"].as_array().cloned().unwrap_or_default()).collect();
        let votes = voters.iter().any(|voter| {
            let is_voter = voter["name"] == "n3" && voter["role"] != "learner";
            is_voter && voter["lag_entries"] == 0 && voter["contact_age_ms"].as_u64().is_some_and(|ms| ms < 1_000)
                || voter["name"] == "n3" && voter["role"] == "leader"
        });
        if votes { Ok(()) } else { Err(format!("{voters:?}")) }
    })
}

/// Removes a node from the cluster.
pub(crate) fn leave(cluster: &Cluster, at: NodeId) -> Result<()> {
    cluster.run(at, &["--yes", "node", "leave"])?;
    let status = cluster.status(at)?;
    ensure!(status["cluster"].is_null(), "it left and is still a member: {status}");
    Ok(())
}

/// Adds a node to the cluster with a new token.
pub(crate) fn join(cluster: &Cluster, at: NodeId) -> Result<()> {
    let token = cluster.json(NodeId::N1, &["node", "token", "create"])?;
    let text = token["secret"].as_str().context("a token has a secret")?;
    let address = cluster.member(NodeId::N1).address().to_string();
    let join = |more: &[&str]| -> Result<String> {
        let mut command = node::acpctl_command(cluster.layout(at), &[&["node", "join", &address], more].concat());
        let out = command.env("ACP_TOKEN", text).output()?;
        ensure!(out.status.success(), "node join {more:?}: {out:?}");
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    };
    join(&["--plan"])?;
    ensure!(cluster.status(at)?["cluster"].is_null(), "a plan was carried out");
    join(&[])?;
    let again = cluster.json(NodeId::N1, &["node", "token", "list"])?;
    ensure!(again.as_array().is_some_and(Vec::is_empty), "a token that was used up is still listed: {again}");
    cluster.wait_united()
}

/// Adds a removed node again, with its objects.
pub(crate) fn rejoin(cluster: &Cluster, at: NodeId) -> Result<()> {
    let token = cluster.json(NodeId::N1, &["node", "token", "create"])?;
    let text = token["secret"].as_str().context("a token has a secret")?;
    let address = cluster.member(NodeId::N1).address().to_string();
    let mut command = node::acpctl_command(cluster.layout(at), &["node", "rejoin", &address]);
    let out = command.env("ACP_TOKEN", text).output()?;
    ensure!(out.status.success(), "node rejoin: {out:?}");
    cluster.wait_united()
}

/// After a power failure, everything that was confirmed still exists: members, keys, and calls between any two nodes.
fn power(cluster: &Cluster) -> Result<()> {
    let made = cluster.json(NodeId::N2, &["key", "create", "lasting", "--scope", "read"])?;
    let key = made["secret"].as_str().context("a key has a secret")?.to_owned();
    let nodes = cluster.json(NodeId::N1, &["node", "list"])?.as_array().map(Vec::len);
    let revision = cluster.status(NodeId::N1)?["revision"].as_u64();
    cluster.lose_power()?;
    cluster.wait_united()?;
    wait_online(cluster, &["n1", "n2", "n3"])?;
    ensure!(
        cluster.json(NodeId::N1, &["node", "list"])?.as_array().map(Vec::len) == nodes,
        "other members than before"
    );
    ensure!(cluster.status(NodeId::N3)?["revision"].as_u64() >= revision, "n3 has an older directory than before");
    for from in NodeId::ALL {
        for to in NodeId::ALL.into_iter().filter(|to| *to != from) {
            let asked = json!({ "service": "cluster", "node": to.name(), "key": key });
            let opened = cluster.ask_to_open(from, &asked)?;
            ensure!(opened.is_ok(), "from {from:?} to {to:?}: {:?}", opened.err());
            cluster.run(from, &["--node", to.name(), "status"])?;
        }
    }
    cluster.run(NodeId::N1, &["--yes", "key", "revoke", "lasting"]).map(drop)
}
