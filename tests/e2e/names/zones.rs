//! DNS answers of nodes to queries from outside.

use std::process::Command;

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::LIMIT,
};

cases! {
    slow {
        only_public_zones_are_answered_to_outside_clients: public_zone;
    }
}

fn public_zone(cluster: &Cluster) -> Result<()> {
    let zone = ["zone", "create", "site", "--domain", "example.org", "--record", "www,to=203.0.113.7", "--public"];
    cluster.run(NodeId::N3, &zone)?;
    wait_answer(cluster, "www.example.org", &["NOERROR", "qr aa", "203.0.113.7"])?;
    wait_answer(cluster, "ns.example.org", &[&cluster.member(NodeId::N3).address().to_string()])?;
    for other in ["n1.node.acp.internal", "debian.org"] {
        let answer = ask(cluster, other)?;
        ensure!(answer.contains("REFUSED"), "external clients can resolve {other}: {answer}");
    }
    cluster.run(NodeId::N3, &["zone", "set", "site", "--public=no"])?;
    wait_answer(cluster, "www.example.org", &["no servers could be reached"])?;
    cluster.run(NodeId::N3, &["--yes", "zone", "delete", "site"]).map(drop)
}

fn wait_answer(cluster: &Cluster, name: &str, has: &[&str]) -> Result<()> {
    wait_for(&format!("{name} to be answered with {has:?}"), LIMIT, || {
        let answer = ask(cluster, name).map_err(|error| format!("{error:#}"))?;
        if has.iter().all(|text| answer.contains(text)) { Ok(()) } else { Err(answer) }
    })
}

/// Returns the answer of n1 to a query from n2 at n1's own address.
fn ask(cluster: &Cluster, name: &str) -> Result<String> {
    let at = format!("@{}", cluster.member(NodeId::N1).address());
    cluster.layout(NodeId::N2).namespace().run(|| {
        let out = Command::new("dig").args(["+time=1", "+tries=1", &at, name]).output().context("cannot run dig")?;
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    })
}
