//! Tests of alarms by mail.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener},
    sync::mpsc,
};

use acp_wire_api::telemetry::{Deliver, DeliverRequest};
use acp_wire_model::{message::Message, object::Facet};
use serde_json::json;

use crate::world::World;

/// Starts a mail server that refuses the mailbox `gone` during its first connection. Returns its address, and the number of
/// recipients of each mail.
fn mail_server() -> (SocketAddr, mpsc::Receiver<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, (sender, mails)) = (listener.local_addr().expect("bound"), mpsc::channel());
    std::thread::spawn(move || {
        for is_first in [true, false] {
            let (stream, _from) = listener.accept().expect("a client");
            let reply = |text: &str| write!(&stream, "{text}\r\n").expect("it listens");
            let (mut lines, mut recipients) = (BufReader::new(&stream).lines().map_while(Result::ok), 0);
            reply("220 ready");
            while let Some(line) = lines.next() {
                match line.as_str() {
                    "RCPT TO:<gone@example.org>" if is_first => reply("550-no such\r\n550 mailbox"),
                    "DATA" => {
                        reply("354 go on");
                        lines.find(|line| line == ".").expect("the end of the mail");
                        sender.send(recipients).expect("the test listens");
                        reply("250 queued");
                    }
                    other => {
                        recipients += usize::from(other.starts_with("RCPT"));
                        reply("250 ok");
                    }
                }
            }
        }
    });
    (address, mails)
}

#[tokio::test]
#[ignore = "needs curl; run `cargo xtask test`"]
async fn a_refused_recipient_is_reported_and_the_others_get_the_alarm() {
    let (world, (server, mails)) = (World::new(), mail_server());
    let to = format!("smtp://{server}/anna@example.org,gone@example.org,tom@example.org");
    world.declare("ops", json!({ "inputs": ["alarm"], "to": to }));
    world.until("ops", Facet::Status, |status| status["state"] == "idle").await;
    let deliver = async || {
        let (r#type, body) = ("alarm".parse().expect("a name"), json!({ "text": "node n3 is down" }));
        let messages = vec![Message { r#type, source: "a-1".to_owned(), sequence: None, time: None, body }];
        let request = DeliverRequest { messages, pipelines: None };
        let reply = world.telemetry.client.service("telemetry").call::<Deliver>(request).await.expect("a reply");
        assert!(reply.deliveries[0].is_accepted, "{reply:?}");
        mails.try_recv().expect("a mail")
    };
    assert_eq!(deliver().await, 2);
    let status = world.until("ops", Facet::Status, |status| status["state"] == "failed").await;
    assert!(status["reason"].to_string().contains("refuses gone@example.org (status 550), so"), "{status}");
    assert_eq!(deliver().await, 3);
    world.until("ops", Facet::Status, |status| status["state"] == "idle").await;
    world.stop().await;
}
