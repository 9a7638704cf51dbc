//! Users in a cluster: they lose access on all nodes at once, and an outage locks nobody out.

use std::time::{Duration, Instant};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::laptop::{Laptop, fingerprint};
use crate::fixtures::{
    cluster::{Cluster, GUEST, NodeId, console_answers},
    world::LIMIT,
};

cases! {
    slow {
        users_and_root_sign_in_without_a_quorum: outage;
    }
    alone {
        disabled_users_lose_their_consoles_and_keys: disabled;
    }
}

/// Promised time until a user has lost access.
const REVOCATION_LIMIT: Duration = Duration::from_secs(5);

/// Returns a machine next to n3 that uses the server of this node.
fn laptop<'a>(cluster: &'a Cluster, name: &str, server: NodeId) -> Result<Laptop<'a>> {
    let status = cluster.status(server)?;
    let host = status["address"].as_str().and_then(|address| address.rsplit_once(':')).context("no address")?.0;
    Ok(Laptop::new(cluster.layout(NodeId::N3), cluster.scratch(&format!("laptop-{name}"))?, host))
}

fn disabled(cluster: &Cluster) -> Result<()> {
    cluster.guest()?;
    let tom = laptop(cluster, "tom", NodeId::N2)?;
    tom.set_up(&cluster.run(NodeId::N1, &["user", "create", "tom", "--may", "exec"])?)?;
    tom.login(&fingerprint(cluster.layout(NodeId::N2))?, "tom", "")?;
    let key = tom.run(&["key", "create", "toms", "--scope", "read"])?;
    tom.refused(&["system", "set", GUEST, "--cpus", "2"], "needs the scope write")?;
    let mut console = tom.terminal(&["system", "console", GUEST])?;
    console_answers(&mut console, "tom", 1)?;
    cluster.run(NodeId::N3, &["user", "set", "tom", "--disabled", "--no-wait"])?;
    let (since, secrets) = (Instant::now(), [tom.token()?, key.trim().to_owned()]);
    for (node, secret) in NodeId::ALL.into_iter().flat_map(|node| secrets.iter().map(move |secret| (node, secret))) {
        wait_for("tom to be refused", REVOCATION_LIMIT, || {
            match cluster.ask_to_open(node, &json!({ "service": "cluster", "key": secret })) {
                Ok(Err(refused)) if refused.message.contains("disabled") => Ok(()),
                other => Err(format!("{}: {:?}", node.name(), other.map(|opened| opened.err()))),
            }
        })?;
    }
    console.wait_exit(REVOCATION_LIMIT)?;
    eprintln!("tom was refused on all nodes, and his console had ended, after {:?}", since.elapsed());
    ensure!(console.screen().contains("disabled"), "{}", console.screen());
    cluster.run(NodeId::N1, &["--yes", "user", "delete", "tom"]).map(drop)
}

fn outage(cluster: &Cluster) -> Result<()> {
    let (before, during) = (laptop(cluster, "before", NodeId::N1)?, laptop(cluster, "during", NodeId::N3)?);
    before.set_up(&cluster.run(NodeId::N1, &["user", "create", "anna", "--may", "admin"])?)?;
    before.login(&fingerprint(cluster.layout(NodeId::N1))?, "anna", "")?;
    [NodeId::N1, NodeId::N2].into_iter().try_for_each(|node| cluster.kill(node))?;
    let signed_in = (|| {
        before.run(&["pool", "list"]).context("with a session from a node that is down")?;
        during.login(&fingerprint(cluster.layout(NodeId::N3))?, "anna", "")?;
        during.run(&["pool", "list"])?;
        root_signs_in(cluster, &during)
    })();
    [NodeId::N1, NodeId::N2].into_iter().try_for_each(|node| cluster.turn_on(node))?;
    cluster.wait_united()?;
    signed_in?;
    wait_for("the sign-in to be recorded", LIMIT, || match cluster.json(NodeId::N1, &["session", "list"]) {
        Ok(sessions) if sessions[1]["user"] == "anna" => Ok(()),
        other => Err(format!("{other:?}")),
    })?;

    // A disconnected node cannot learn that a user was removed, so it stops accepting users. Root stays.
    cluster.run(NodeId::N1, &["provider", "set", "local", "--offline-grace", "5s"])?;
    cluster.cut("n3|n1,n2")?;
    let refused = wait_for("anna to be refused", LIMIT, || {
        during.refused(&["pool", "list"], "no contact with a quorum").map_err(|error| error.to_string())
    });
    let root = root_signs_in(cluster, &during);
    cluster.heal()?;
    cluster.wait_united()?;
    refused.and(root)?;
    cluster.run(NodeId::N1, &["--yes", "provider", "delete", "local"])?;
    wait_for("anna to return", LIMIT, || during.run(&["pool", "list"]).map_err(|error| error.to_string()))?;
    cluster.run(NodeId::N1, &["--yes", "user", "delete", "anna"]).map(drop)
}

fn root_signs_in(cluster: &Cluster, browser: &Laptop<'_>) -> Result<()> {
    let url = cluster.run(NodeId::N3, &["web"])?;
    let link = url.split_once("#link=").context("no link")?.1.trim();
    browser.expect(204, "POST", "/session", &json!({ "link": link })).map(drop)
}
