//! S4: nodes that no longer vote keep their guests, and their objects can be changed.

use std::time::{Duration, Instant};

use acp_dev_testkit::{http, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::{
    cli::API,
    fixtures::five::{Five, REPLACED_LIMIT, others},
};

cases! {
    slow {
        a_former_voter_keeps_its_guests_and_accepts_changes: dismissed;
    }
}

/// Time after which a guest without a renewed lease is killed, and additional time on a loaded machine.
const LEASE_END: Duration = Duration::from_secs(6 + 4);

fn dismissed(five: &Five) -> Result<()> {
    let secret = five.run(1, &["key", "create", "changes", "--scope", "write"])?;
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
    // Each node's API keeps its connection to the control plane.
    let change = |node: usize, cpus: u32| -> Result<()> {
        let (path, body) = (format!("/v1/systems/kept-{node}"), json!({ "cpus": cpus }).to_string());
        let namespace = five.member(node).layout.namespace();
        let (status, said) = namespace.run(|| http::ask(API, "PATCH", &path, &header, &body))?;
        ensure!(status == 200, "PATCH {path} on n{node}: {status} {said}");
        Ok(())
    };
    let mut guests = Vec::new();
    for node in others(&[]) {
        let name = format!("kept-{node}");
        let home = format!("n{node}");
        five.run(node, &["system", "create", &name, "--on", &home, "--memory", "64MiB", "--floating", "--start"])?;
        let uid =
            five.json(node, &["system", "show", &name])?["uid"].as_str().context("it has a uid")?.replace('-', "");
        guests.push(five.unit(node, &format!("qemu@{uid}"))?);
        wait_for("the key to arrive", REPLACED_LIMIT, || change(node, 2).map_err(|error| format!("{error:#}")))?;
    }
    five.run(1, &["cluster", "voters", "3"])?;
    five.wait_voters(3, None)?;
    let at = Instant::now();
    wait_for("leases without renewals to expire", LEASE_END * 2, || {
        if at.elapsed() > LEASE_END { Ok(()) } else { Err("they count") }
    })?;
    ensure!(guests.iter().all(|guest| guest.is_alive()), "a guest was ended with its node's vote");
    for node in others(&[]) {
        change(node, 1)?;
        five.run(node, &["--yes", "system", "delete", "--purge", "--force", &format!("kept-{node}")])?;
    }
    five.run(1, &["--yes", "key", "revoke", "changes"])?;
    five.run(1, &["cluster", "voters", "5"])?;
    five.wait_voters(5, None).map(drop)
}
