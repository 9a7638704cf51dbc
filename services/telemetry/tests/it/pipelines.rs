//! Tests of the path of messages from their senders to their receivers.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::mpsc,
};

use acp_base::Code;
use acp_wire_api::telemetry::{Deliver, DeliverRequest};
use acp_wire_model::{message::Message, object::Facet};
use serde_json::{Value, json};

use crate::world::World;

fn message(r#type: &str, sequence: u64, body: Value) -> Message {
    let r#type = r#type.parse().expect("a name");
    Message { r#type, source: "miner/7".to_owned(), sequence: Some(sequence), time: Some(5), body }
}

#[tokio::test]
async fn messages_are_delivered_once_and_in_order_across_a_restart() {
    let mut world = World::new();
    let file = world.directory.path().join("taken");
    let refused = world.send(vec![message("metrics", 1, json!({}))]).await.expect_err("nobody takes it");
    assert!(refused.code == Code::InvalidArgument && refused.message.contains("there are none yet"), "{refused}");
    // The program fails at first, so everything has to be sent again.
    let program = format!("test -e {0}.ready && cat >> {0}", file.display());
    world.declare("sink", json!({"inputs": ["metrics"], "filter": "hashrate>=2", "run": program}));
    world.until("sink", Facet::Status, |said| said["state"] == "idle").await;
    let all: Vec<Message> = (1..=4).map(|number| message("metrics", number, json!({ "hashrate": number }))).collect();
    let reply = world.send(all.clone()).await.expect("taken");
    assert_eq!((reply.accepted, reply.repeated), (4, 0));
    let reason = world.until("sink", Facet::Status, |said| said["state"] == "failed").await["reason"].to_string();
    assert!(reason.contains("its program ended with exit status: 1"), "{reason}");
    world.restart().await;
    assert_eq!(world.send(all).await.expect("known").repeated, 4, "also after a restart");
    std::fs::write(file.with_extension("ready"), "").expect("room");
    let stats = world.until("sink", Facet::Stats, |said| said["received_total"] == 3).await;
    assert_eq!((&stats["lost_total"], &stats["waiting"]), (&json!(0), &json!(0)));
    let taken = std::fs::read_to_string(&file).expect("written");
    let taken: Vec<u64> = taken
        .lines()
        .map(|line| serde_json::from_str::<Message>(line).expect("a message").sequence.expect("one"))
        .collect();
    assert_eq!(taken, [2, 3, 4]);
    world.stop().await;
}

#[tokio::test]
async fn programs_produce_messages_and_dashboards_show_the_latest() {
    let world = World::new();
    world.declare("board", json!({"inputs": ["heat"], "to": "dashboard"}));
    world.declare(
        "probe",
        json!({"run": "echo '{\"celsius\": 41}'; echo no-json", "every_s": 1, "output_type": "heat"}),
    );
    let status = world.until("probe", Facet::Status, |said| said["reason"] != "" && !said.is_null()).await;
    assert!(status["reason"].to_string().contains("its output is not JSON"), "{status}");
    world.until("board", Facet::Stats, |said| said["received_total"].as_u64() > Some(1)).await;
    let slots = world.until_slots(|slots| slots.contains(&json!({"celsius": 41}))).await;
    assert!(slots.iter().any(|said| said["type"] == "heat" && said["reason"] == ""), "{slots:?}");
    // A message is accepted even if the sender's clock is wrong by years.
    world.send(vec![message("heat", 1, json!({"celsius": 7}))]).await.expect("taken");
    let slots = world.until_slots(|slots| slots.contains(&json!({"celsius": 7}))).await;
    assert!(slots.iter().filter(|said| said["type"] == "heat").all(|said| said["reason"] == ""), "{slots:?}");
    world.declare("probe", json!({"run": "exit 64", "output_type": "heat"}));
    let is_given_up = |said: &Value| said["reason"].to_string().contains("it is not run again");
    let status = world.until("probe", Facet::Status, is_given_up).await;
    assert_eq!(status["observed"], 5, "the fifth entry of the log changed it: {status}");
    world.stop().await;
}

#[tokio::test]
async fn silent_source_is_reported_once_per_outage() {
    let mut world = World::new();
    let file = world.directory.path().join("taken");
    world.declare("board", json!({"inputs": ["heat"], "to": "dashboard", "stale_after_s": 1}));
    world.declare("sink", json!({"inputs": ["heat"], "run": format!("cat >> {}", file.display())}));
    world.until("sink", Facet::Status, |said| said["state"] == "idle").await;
    world.send(vec![message("heat", 1, json!({"celsius": 41}))]).await.expect("taken");
    world.until("sink", Facet::Stats, |said| said["received_total"] == 2).await;
    let is_missed = |slots: &[Value]| slots.iter().any(|said| said["reason"].to_string().contains("has not reported"));
    world.until_slots(is_missed).await;
    // The restarted dashboard begins with the last values, and knows that the notification was sent.
    world.restart().await;
    world.until_slots(is_missed).await;
    world.send(vec![message("heat", 2, json!({"celsius": 42}))]).await.expect("taken");
    world.until("sink", Facet::Stats, |said| said["received_total"].as_u64() >= Some(4)).await;
    let taken = std::fs::read_to_string(&file).expect("written");
    let bodies = taken.lines().map(|line| serde_json::from_str::<Message>(line).expect("a message").body);
    let silent = json!({"silent": true});
    let expected = [json!({"celsius": 41}), silent.clone(), json!({"celsius": 42}), silent];
    assert_eq!(bodies.collect::<Vec<_>>(), expected, "missed, heard again, missed again");
    world.stop().await;
}

/// Starts a web server that answers requests with these statuses. Returns its address and the received requests.
fn webhook(statuses: Vec<u16>) -> (String, mpsc::Receiver<(String, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let (told, heard) = mpsc::channel();
    std::thread::spawn(move || {
        for status in statuses {
            let (stream, _) = listener.accept().expect("a caller");
            let mut lines = BufReader::new(stream);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                lines.read_line(&mut head).expect("a head");
            }
            let length = head.to_ascii_lowercase();
            let length =
                length.split("content-length: ").nth(1).and_then(|rest| rest.split("\r\n").next()?.parse().ok());
            let mut body = vec![0; length.expect("a length")];
            lines.read_exact(&mut body).expect("a body");
            let answer = format!("HTTP/1.1 {status} x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            lines.get_mut().write_all(answer.as_bytes()).expect("it listens");
            told.send((head, String::from_utf8(body).expect("text"))).expect("the test listens");
        }
    });
    (format!("http://{address}/hooks/hush"), heard)
}

#[tokio::test]
#[ignore = "needs curl; run `cargo xtask test`"]
async fn alarms_are_delivered_immediately_with_a_result_per_receiver() {
    let world = World::new();
    let (good, heard) = webhook(vec![200]);
    let (bad, _) = webhook(vec![500]);
    world.declare("chat", json!({"inputs": ["alarm"], "filter": "severity=error", "as": "text", "to": good}));
    world.declare("ops", json!({"inputs": ["alarm"], "to": bad}));
    world.declare("other", json!({"inputs": ["alarm"], "filter": "severity=note", "to": "http://127.0.0.1:9/"}));
    for name in ["chat", "ops", "other"] {
        world.until(name, Facet::Status, |said| said["state"] == "idle").await;
    }
    let alarm = message("alarm", 1, json!({"severity": "error", "text": "node n3 is down"}));
    let refused = world.send(vec![alarm.clone()]).await.expect_err("that is the monitor's to say");
    assert!(refused.message.contains("alarm comes from the monitor alone"), "{refused}");
    let request = DeliverRequest { messages: vec![alarm], pipelines: None };
    let mut reply = world.telemetry.client.service("telemetry").call::<Deliver>(request).await.expect("delivered");
    reply.deliveries.sort_by(|one, other| one.pipeline.cmp(&other.pipeline));
    let said: Vec<_> = reply.deliveries.iter().map(|one| (one.pipeline.as_str(), one.is_accepted)).collect();
    assert_eq!(said, [("chat", true), ("ops", false)], "none that wants no such alarm");
    let reason = &reply.deliveries[1].reason;
    assert!(reason.contains("500") && !reason.contains("hush"), "{reason}");
    let (head, body) = heard.recv().expect("it was called");
    assert!(head.contains("Idempotency-Key: "), "{head}");
    assert_eq!(serde_json::from_str::<Value>(&body).expect("JSON"), json!({"text": "node n3 is down"}));
    world.stop().await;
}
