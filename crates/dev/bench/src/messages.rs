//! Measures the throughput of external messages from the request to the disk and the receiver. Also checks that no
//! acknowledged message is lost when the telemetry service is killed.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{Node, http, wait_for};
use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    API, Setup,
    figure::{Figure, Report},
    node,
};

/// Number of concurrent senders, requests per sender, and messages per request.
const SENDERS: u32 = 4;
const REQUESTS: u32 = 50;
const TOGETHER: u32 = 1_000;
/// For the test with kills: number of requests, and of the first sender's requests between two kills.
const KILLED_REQUESTS: u32 = 10;
const KILLED_EVERY: u32 = 3;
/// Promised rate, in messages per second.
const LIMIT: f64 = 10_000.0;
/// Time limit for repeating a request, and for the receiver to process the remaining messages.
const TAKEN_MAX: Duration = Duration::from_secs(120);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let node = node(&setup.bin)?;
    let secret = node.run(&["key", "create", "sender", "--scope", "send"])?;
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
    let fast = receiver(&node, "fast")?;
    let begun = Instant::now();
    send(&node, &header, "fast", REQUESTS, false)?;
    let acknowledged = begun.elapsed();
    let (mut file, mut lines, sent) = (None, 0, SENDERS * REQUESTS * TOGETHER);
    wait_for("every message to be taken", TAKEN_MAX, || {
        lines += new_lines(&mut file, &fast).map_err(|error| format!("{error:#}"))?;
        if lines >= sent { Ok(()) } else { Err(format!("{lines} of {sent}")) }
    })?;
    let taken = begun.elapsed();
    let safe = receiver(&node, "safe")?;
    send(&node, &header, "safe", KILLED_REQUESTS, true)?;
    let sent_safe = SENDERS * KILLED_REQUESTS * TOGETHER;
    let lost = wait_for("the receiver to have every acknowledged message", TAKEN_MAX, || {
        let text = fs::read_to_string(&safe).unwrap_or_default();
        let known: BTreeSet<(String, u64)> = text.lines().filter_map(identity).collect();
        let lost = sent_safe - u32::try_from(known.len()).unwrap_or(sent_safe);
        if lost == 0 { Ok(lost) } else { Err(format!("{lost} of {sent_safe} are missing")) }
    })?;
    let rate = |time: Duration| f64::from(sent) / time.as_secs_f64();
    let figures = vec![
        Figure {
            holds: rate(taken) >= LIMIT,
            limit: Some(LIMIT),
            ..Figure::measured("request to receiver", rate(taken), "1/s")
        },
        Figure::measured("request to disk", rate(acknowledged), "1/s"),
        Figure::at_most("lost while the service was killed", f64::from(lost), 0.0, ""),
    ];
    Ok(Report { bench: "messages", figures })
}

/// Creates a pipeline that appends the messages of a type to a file.
fn receiver(node: &Node, r#type: &str) -> Result<std::path::PathBuf> {
    node.run(&["pipeline", "create", r#type, "--inputs", r#type, "--run", "cat >> taken"])?;
    let uid =
        node.json(&["pipeline", "show", r#type])?["uid"].as_str().context("a pipeline has a uid")?.replace('-', "");
    Ok(node.layout().state().join("pipeline").join(uid).join("taken"))
}

/// Sends messages from several concurrent sources. Each request is repeated until it is acknowledged.
fn send(node: &Node, header: &str, r#type: &str, requests: u32, is_killed: bool) -> Result<()> {
    let one = |sender: u32| {
        for request in 0..requests {
            if is_killed && sender == 0 && request % KILLED_EVERY == 1 {
                node.unit_process("telemetry")?.signal(Signal::KILL)?;
            }
            let first = request * TOGETHER;
            let message = |number: u32| json!({"type": r#type, "source": format!("sender/{sender}"), "sequence": number, "time": 5, "body": {"text": "x".repeat(100)}});
            let body = json!((first..first + TOGETHER).map(message).collect::<Vec<Value>>()).to_string();
            wait_for("messages to be acknowledged", TAKEN_MAX, || {
                match node.layout().namespace().run(|| http::ask(API, "POST", "/v1/messages", header, &body)) {
                    Ok((200, _)) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })?;
        }
        anyhow::Ok(())
    };
    thread::scope(|scope| {
        let senders: Vec<_> = (0..SENDERS).map(|sender| scope.spawn(move || one(sender))).collect();
        senders.into_iter().try_for_each(|sender| match sender.join() {
            Ok(result) => result,
            Err(_panicked) => bail!("a sender panicked"),
        })
    })
}

/// Returns the number of new lines since the last call.
fn new_lines(file: &mut Option<File>, path: &Path) -> Result<u32> {
    if file.is_none() {
        *file = File::open(path).ok();
    }
    let mut text = Vec::new();
    file.as_mut().map_or(Ok(0), |file| file.read_to_end(&mut text))?;
    Ok(u32::try_from(text.iter().filter(|byte| **byte == b'\n').count())?)
}

/// Returns the source and sequence number, which identify a message.
fn identity(line: &str) -> Option<(String, u64)> {
    let message: Value = serde_json::from_str(line).ok()?;
    Some((message["source"].as_str()?.to_owned(), message["sequence"].as_u64()?))
}
