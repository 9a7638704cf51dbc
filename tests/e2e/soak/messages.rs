//! Soak test of messages: every component between sender and receiver fails or has a full disk. Each confirmed message
//! must be delivered or counted as lost.

use std::{collections::BTreeSet, fs, time::Duration};

use acp_dev_testkit::{Node, http, mount::Mount, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    cli::API,
    fixtures::{host::Programs, world::LIMIT},
};

cases! {
    slow {
        acknowledged_messages_are_delivered_or_counted: messages;
    }
}

/// Number of requests, and number of messages in each.
const REQUESTS: u64 = 200;
const TOGETHER: u64 = 25;

/// Time limit for the receivers to catch up. While they are not available, the pauses between attempts grow to minutes.
const CATCH_UP: Duration = Duration::from_secs(120);

fn messages(programs: &Programs) -> Result<()> {
    let node = Node::prepare(&programs.bin)?;
    let disk = Mount::small(&node.layout().state().join("telemetry"), "12m")?;
    fs::write(node.layout().etc().join("telemetry.toml"), "queue_bytes_max = 4194304\n")?;
    node.boot()?;
    node.run(&["pipeline", "create", "good", "--inputs", "m", "--run", "cat >> taken"])?;
    node.run(&["pipeline", "create", "dead", "--inputs", "m", "--to", "http://127.0.0.1:9/"])?;
    let uid = node.json(&["pipeline", "show", "good"])?["uid"].as_str().context("it has one")?.replace('-', "");
    let secret = node.run(&["key", "create", "sender", "--scope", "send"])?;
    let mut refused = 0;
    for request in 0..REQUESTS {
        match request % 50 {
            10 => node.unit_process("telemetry")?.signal(Signal::KILL)?,
            20 => drop(node.unit_process(&format!("pipeline@{uid}")).and_then(|process| process.signal(Signal::KILL))),
            30 => drop(disk.fill()?),
            35 => disk.make_room()?,
            40 => node.unit_process("api")?.signal(Signal::KILL)?,
            _ => {}
        }
        refused += send(&node, &secret, request, &disk)?;
    }
    ensure!(refused > 0, "the disk was never full");
    let sent = REQUESTS * TOGETHER;
    let taken = node.layout().state().join("pipeline").join(&uid).join("taken");
    wait_for("everything to be taken", CATCH_UP, || {
        let text = fs::read_to_string(&taken).unwrap_or_default();
        let numbers: BTreeSet<u64> = text.lines().filter_map(number).collect();
        if numbers.len() as u64 == sent { Ok(()) } else { Err(format!("{} of {sent}", numbers.len())) }
    })?;
    wait_for("the dead receiver's messages to be counted", LIMIT, || {
        let stats = node.json(&["pipeline", "show", "dead"]).map_err(|error| error.to_string())?["stats"].clone();
        let count = |field: &str| stats[field].as_u64().unwrap_or(0);
        let all = count("lost_total") + count("waiting");
        if count("received_total") == 0 && all == sent { Ok(()) } else { Err(format!("{stats} of {sent}")) }
    })?;
    node.run(&["--yes", "service", "stop", "telemetry"])?;
    disk.end()?;
    node.shut_down()
}

/// Repeats a request until it is confirmed, as a reliable sender does. Returns how often the disk was full.
fn send(node: &Node, secret: &str, request: u64, disk: &Mount) -> Result<u64> {
    let message = |number: u64| json!({"type": "m", "sequence": number, "time": 5, "body": {"text": "x".repeat(200)}});
    let first = request * TOGETHER;
    let body = json!((first..first + TOGETHER).map(message).collect::<Vec<Value>>()).to_string();
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
    let mut refused = 0;
    wait_for("messages to be acknowledged", LIMIT, || {
        let answer = node.layout().namespace().run(|| http::ask(API, "POST", "/v1/messages", &header, &body));
        match answer {
            Ok((200, _)) => Ok(()),
            Ok((429, said)) if said.contains("make room") => {
                refused += 1;
                disk.make_room().map_err(|error| error.to_string())?;
                Err(said)
            }
            other => Err(format!("{other:?}")),
        }
    })?;
    Ok(refused)
}

fn number(line: &str) -> Option<u64> {
    serde_json::from_str::<Value>(line).ok()?["sequence"].as_u64()
}
