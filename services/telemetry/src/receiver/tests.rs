use acp_base::{BootInstant, Mutex, Uid};
use acp_io_daemon::Context;
use acp_io_rpc::Reporter;
use serde_json::{Value, json};

use super::*;
use crate::{
    config::Config,
    progress::Progress,
    queue::Queue,
    refusal::{REJECTED, WAIT},
};

/// Delivers messages with these bodies from a queue. Returns the resulting progress.
async fn hand_over(bodies: &[Value], answer: fn(&[Message]) -> Result<(), Failure>) -> Progress {
    let directory = tempfile::tempdir().expect("a directory");
    let context = Context::for_test("telemetry", directory.path(), Vec::new());
    let (mut queue, segments) = Queue::open(directory.path(), Config::default(), BootInstant::default()).expect("new");
    let r#type: acp_base::Name = "m".parse().expect("a name");
    let message = |(number, body): (u64, &Value)| {
        let (source, body) = ("s".to_owned(), body.clone());
        Message { r#type: r#type.clone(), source, sequence: Some(number), time: None, body }
    };
    let messages: Vec<Message> = (1..).zip(bodies).map(message).collect();
    queue.append(1, BootInstant::default(), &messages).expect("room");
    let (uid, name) = (Uid::from_u128(1), "p".parse().expect("a name"));
    let spec = serde_json::from_value(json!({"inputs": ["m"]})).expect("a spec");
    let pipeline = Arc::new(Pipeline { uid, name, version: 1, spec });
    let progress = Progresses::start(directory.path(), &context).expect("new");
    let (target, all) = (Target::Played(answer), progress.clone());
    let report = Report::new(Reporter::new(context.client.clone(), 1), Arc::clone(&pipeline));
    let receiver = Receiver { pipeline, target, segments, progress, report, fresh: 1, ends_idle: false };
    let mut batch = Batch { messages: Vec::new(), ahead: Cursor::at(1), missed: 0 };
    // Calls `fill` twice, as when more messages arrive while a batch is collected.
    receiver.fill(&mut batch).await;
    receiver.fill(&mut batch).await;
    receiver.hand_over(&mut batch).await;
    all.update(uid, |_| {})
}

#[tokio::test(start_paused = true)]
async fn receiver_that_recovers_between_retries_loses_no_messages() {
    static CALLS: Mutex<Vec<Vec<u64>>> = Mutex::new(Vec::new());
    /// Refuses everything until it is called with only the second message.
    fn answer(messages: &[Message]) -> Result<(), Failure> {
        let mut calls = CALLS.lock();
        calls.push(messages.iter().filter_map(|message| message.sequence).collect());
        if calls.contains(&vec![2]) { Ok(()) } else { Err(Failure::precondition("it is away")) }
    }
    let noted = hand_over(&[json!(1), json!(2)], answer).await;
    assert_eq!((noted.accepted, noted.lost), (2, 0));
    let calls = CALLS.lock();
    assert_eq!(calls[calls.len() - 3..], [[2], [1], [2]], "what came last is said last");
}

#[tokio::test(start_paused = true)]
async fn undeliverable_message_is_skipped() {
    fn answer(messages: &[Message]) -> Result<(), Failure> {
        let is_bad = messages.iter().any(|message| message.body == "bad");
        if is_bad { Err(Failure::precondition("it is bad")) } else { Ok(()) }
    }
    let noted = hand_over(&[json!(1), json!("bad"), json!(3), json!(4)], answer).await;
    assert_eq!((noted.next, noted.accepted, noted.lost), (5, 3, 1));
}

#[tokio::test]
async fn a_batch_of_large_messages_fits_into_a_call() {
    fn answer(messages: &[Message]) -> Result<(), Failure> {
        let bytes = json!(messages).to_string().len();
        assert!(bytes < 1_000_000, "{bytes}");
        Ok(())
    }
    let noted = hand_over(&vec![json!("x".repeat(8_000)); 300], answer).await;
    assert!(noted.accepted > 50 && noted.lost == 0, "{noted:?}");
}

#[tokio::test(start_paused = true)]
async fn rejected_messages_do_not_delay_the_rest_of_the_batch() {
    fn answer(messages: &[Message]) -> Result<(), Failure> {
        let is_bad = messages.iter().any(|message| message.body == "bad");
        if is_bad { Err(Failure::precondition(format!("{REJECTED} (status 422)"))) } else { Ok(()) }
    }
    let mut bodies = vec![json!(1); 500];
    (bodies[300], bodies[301]) = (json!("bad"), json!("bad"));
    let begun = tokio::time::Instant::now();
    let noted = hand_over(&bodies, answer).await;
    assert_eq!((noted.next, noted.accepted, noted.lost), (501, 498, 2));
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn retry_delay_requested_by_a_busy_receiver_is_respected() {
    static CALLS: Mutex<Vec<tokio::time::Instant>> = Mutex::new(Vec::new());
    fn answer(_messages: &[Message]) -> Result<(), Failure> {
        let mut calls = CALLS.lock();
        calls.push(tokio::time::Instant::now());
        if calls.len() > 3 { Ok(()) } else { Err(Failure::precondition(format!("n2: status 429: {WAIT}5 s"))) }
    }
    let noted = hand_over(&[json!(1), json!(2)], answer).await;
    assert_eq!((noted.accepted, noted.lost), (2, 0));
    let calls = CALLS.lock();
    let pauses: Vec<u64> = calls.windows(2).map(|two| (two[1] - two[0]).as_secs()).collect();
    assert_eq!(pauses, [5, 5, 5]);
}
