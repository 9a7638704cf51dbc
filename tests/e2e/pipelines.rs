//! Messages from other programs, from the API to their receivers.

mod events;

use acp_dev_testkit::{http, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::{
    cli::API,
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        messages_reach_their_receivers: messages_arrive;
    }
}

/// A program produces messages and a client with a key sends some. Only a dashboard and a program receive them.
fn messages_arrive(world: &World) -> Result<()> {
    let run = |arguments: &[&str]| world.node.run(arguments);
    run(&[
        "pipeline",
        "create",
        "blocks",
        "--run",
        "echo '{\"height\": 7}'",
        "--every",
        "1s",
        "--output-type",
        "blocks",
    ])?;
    run(&["pipeline", "create", "board", "--inputs", "blocks,heat", "--to", "dashboard"])?;
    run(&["pipeline", "create", "sink", "--inputs", "heat", "--filter", "celsius>=40", "--run", "cat >&2"])?;
    let failed = world.refused(&["pipeline", "create", "broken", "--run", "/no/such/program"], 4)?;
    ensure!(failed.contains("its program ended with exit status: 127"), "it cannot be started: {failed}");

    let secret = run(&["key", "create", "miner", "--scope", "send"])?;
    let ask = |method: &str, path: &str, body: &Value| -> Result<(u16, String)> {
        let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = world.node.layout().namespace().run(|| http::ask(API, method, path, &header, &body));
        answer.with_context(|| format!("{method} {path}"))
    };
    let heat = |celsius: u32, sequence: u32| json!({"type": "heat", "source": "miner/7", "sequence": sequence, "time": 5, "body": {"celsius": celsius}});
    let taken = ask("POST", "/v1/messages", &json!([heat(30, 1), heat(45, 2)]))?;
    ensure!(taken.0 == 200 && taken.1.contains("\"accepted\":2"), "{taken:?}");
    let again = ask("POST", "/v1/messages", &heat(45, 2))?;
    ensure!(again.1.contains("\"repeated\":1"), "it was sent before: {again:?}");
    for (method, path, body, status, fragment) in [
        ("POST", "/v1/messages", json!({"type": "cold"}), 400, "there are blocks, heat"),
        ("POST", "/v1/messages", json!({"type": "heat", "source": "other"}), 403, "speaks for"),
        ("GET", "/v1/systems", Value::Null, 403, "scope"),
    ] {
        let refused = ask(method, path, &body)?;
        ensure!(refused.0 == status && refused.1.contains(fragment), "{method} {path} {body}: {refused:?}");
    }
    wait_for("the receiver to get its messages", LIMIT, || {
        let log = run(&["pipeline", "log", "sink"]).map_err(|error| error.to_string())?;
        if log.contains("\"celsius\":45") && !log.contains("\"celsius\":30") { Ok(()) } else { Err(log) }
    })?;
    wait_for("the dashboard to show both sources", LIMIT, || {
        let list = world.node.json(&["object", "list", "source"]).map_err(|error| error.to_string())?;
        let shows = |name: &str, body: Value| {
            list.as_array().into_iter().flatten().any(|source| source["name"] == name && source["stats"] == body)
        };
        let is_there = shows("miner/7", json!({"celsius": 45})) && shows("blocks@n1", json!({"height": 7}));
        if is_there { Ok(()) } else { Err(list.to_string()) }
    })?;
    wait_for("the runs of both programs to end", LIMIT, || {
        let runs = |name| world.node.json(&["pipeline", "runs", name]).map_err(|error| error.to_string());
        let results = [runs("sink")?[0]["result"].clone(), runs("broken")?[0]["result"].clone()];
        if results == ["exit status: 0", "exit status: 127"] { Ok(()) } else { Err(format!("{results:?}")) }
    })?;
    let last = run(&["pipeline", "log", "sink", "--run", "last"])?;
    ensure!(last.lines().count() == 1 && last.contains("\"celsius\":45"), "{last}");
    let other = ask("POST", "/v1/messages", &json!({"type": "blocks", "source": "blocks@n1", "body": {"bye": true}}))?;
    ensure!(other.0 == 403, "a sender has signed off another source: {other:?}");
    run(&["source", "bye", "miner/7"])?;
    world.refused(&["source", "show", "miner/7"], 2)?;
    run(&["service", "log-level", "telemetry", "debug", "--for", "1s"])?;
    wait_for("the log level to return", LIMIT, || {
        let log = run(&["service", "log", "telemetry"]).map_err(|error| error.to_string())?;
        if log.contains("the configured log level is restored") { Ok(()) } else { Err(log) }
    })?;
    run(&["pipeline", "stop", "blocks"])?;
    let stopped = world.node.json(&["pipeline", "show", "blocks"])?;
    ensure!(stopped["status"]["state"] == "off", "{stopped}");
    run(&["--yes", "pipeline", "delete", "blocks", "board", "sink", "broken"])?;
    run(&["--yes", "key", "revoke", "miner"]).map(drop)
}
