//! Measures the time until a webhook receives the alarm for a lost node: for any node, and for the node whose monitor
//! sends alarms.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    Setup,
    cluster::{Cluster, number_of},
    figure::{Figure, Report, millis, percentile},
};

const NODES: usize = 5;
/// Rounds. In each one, every node is cut off once: while its alarm is active, another failure raises no new one.
const ROUNDS: usize = 2;
/// Promised times, in milliseconds.
const LIMIT: f64 = 20_000.0;
const ACTING_LIMIT: f64 = 30_000.0;
/// Time limit for an alarm.
const TOLD_MAX: Duration = Duration::from_secs(120);
/// Time limit for an alarm to end. The node must be healthy for five minutes first.
const OVER_MAX: Duration = Duration::from_secs(600);
/// Address of the webhook on each node.
const HOOK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8_099);

/// Requests that the webhooks received, with their time.
type WebhookRequests = Arc<Mutex<Vec<(Instant, Value)>>>;

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let mut cluster = Cluster::start(&setup.bin, NODES)?;
    let told = WebhookRequests::default();
    for number in 1..=NODES {
        let hook = cluster.member(number)?.layout.namespace().run(|| Ok(TcpListener::bind(HOOK)?))?;
        let told = Arc::clone(&told);
        thread::spawn(move || hook.incoming().flatten().for_each(|caller| take(caller, &told)));
    }
    cluster.run(1, &["pipeline", "create", "hook", "--inputs", "alarm", "--to", &format!("http://{HOOK}/")])?;
    let (mut others, mut acting) = (Vec::new(), Vec::new());
    let mut begun = None;
    for _ in 0..ROUNDS {
        if let Some(begun) = begun {
            (1..=NODES).try_for_each(|node| wait_told(&told, node, "over", begun, OVER_MAX).map(drop))?;
        }
        begun = Some(Instant::now());
        let mut left: Vec<usize> = (1..=NODES).collect();
        while let Some(first) = left.first().copied() {
            let primary = primary(&cluster, 1)?;
            let other = left.iter().copied().find(|node| *node != primary).unwrap_or(first);
            // Every second time, this is the node whose monitor sends alarms.
            let node = if left.len() % 2 == 1 && left.contains(&primary) { primary } else { other };
            left.retain(|one| *one != node);
            let since = Instant::now();
            cluster.silence(node)?;
            let at = wait_told(&told, node, "begun", since, TOLD_MAX)?;
            let times = if node == primary { &mut acting } else { &mut others };
            times.push(millis(at - since));
            cluster.heal()?;
            cluster.settle(node)?;
        }
    }
    let figures = vec![
        Figure::at_most("silence to webhook, p95", percentile(&mut others, 0.95), LIMIT, "ms"),
        Figure::measured("the same, p50", percentile(&mut others, 0.5), "ms"),
        Figure::at_most("for the node that sends alarms, p95", percentile(&mut acting, 0.95), ACTING_LIMIT, "ms"),
        Figure::measured("the same, p50", percentile(&mut acting, 0.5), "ms"),
    ];
    Ok(Report { bench: "alarm", figures })
}

/// Returns the node whose monitor sends alarms.
fn primary(cluster: &Cluster, asked: usize) -> Result<usize> {
    let shown: Value = serde_json::from_str(&cluster.run(asked, &["-o", "json", "primary", "show", "monitor"])?)?;
    shown["spec"]["node"].as_str().and_then(number_of).with_context(|| format!("no monitor acts: {shown}"))
}

/// Waits until a webhook is told that the alarm for a node's absence is in this state.
fn wait_told(told: &WebhookRequests, node: usize, state: &str, since: Instant, limit: Duration) -> Result<Instant> {
    wait_for(&format!("a webhook to know that n{node}'s absence has {state}"), limit, || {
        let told = told.lock();
        let is_it =
            |body: &Value| body["rule"] == "away" && body["object"] == format!("n{node}") && body["state"] == state;
        let found = told.iter().find(|(at, body)| *at >= since && is_it(body));
        found.map(|(at, _)| *at).ok_or_else(|| format!("{} messages", told.len()))
    })
}

/// Receives one request. Closes the connection if it is not valid HTTP.
fn take(mut caller: TcpStream, told: &WebhookRequests) {
    let Ok(messages) = read(&mut caller) else { return };
    let now = Instant::now();
    let mut told = told.lock();
    told.extend(messages.into_iter().map(|mut message| (now, message["body"].take())));
    drop(caller.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"));
}

fn read(caller: &mut TcpStream) -> Result<Vec<Value>> {
    let (mut reader, mut length) = (BufReader::new(caller), 0);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        match line.trim_end().split_once(": ") {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => length = value.parse()?,
            None if line.trim_end().is_empty() => break,
            _other => {}
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(serde_json::from_slice(&body)?)
}
