//! Tests that data arrives completely and in order, and that conversations do not affect each other.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::Code;
use acp_dev_wait::wait_for_async;
use acp_io_node_link::{Class, Link, LinkError, SpliceTotals, limits, serve};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::sync::CancellationToken;

use crate::world::{Cluster, LIMIT, Service, link, to};

const NOW: Duration = limits::OPEN_LIMIT;

#[tokio::test]
async fn a_conversation_is_full_duplex_and_closes_in_both_directions() {
    let cluster = Cluster::new(1);
    let (caller, service) = (cluster.node(2).await, Arc::new(Service::default()));
    let (open, _doors) = cluster.node(1).await.open_door(service.clone());
    let link = link(&caller, &open).await;
    let mut conversation = link.open(&to("echo"), NOW).await.expect("opened");
    assert_eq!(conversation.answer(), &serde_json::json!({ "taken": "é" }), "what the other side said of it");
    // First a round trip, to show that the stream is full duplex, then more data than all windows and buffers can hold.
    conversation.write_all(b"hello").await.expect("sent");
    let mut hello = [0; 5];
    conversation.read_exact(&mut hello).await.expect("echoed");
    assert_eq!(&hello, b"hello");
    let sent: Vec<u8> = (0..3_000_000_u32).map(|number| u8::try_from(number % 251).expect("small")).collect();
    let (mut reader, mut writer) = tokio::io::split(conversation);
    let mut back = Vec::new();
    let (written, read) = tokio::join!(
        async {
            writer.write_all(&sent).await?;
            writer.shutdown().await
        },
        reader.read_to_end(&mut back)
    );
    written.expect("sent");
    read.expect("ended in order");
    assert!(back == sent, "{} bytes came back of {}", back.len(), sent.len());
    let total = u64::try_from(sent.len() + 5).expect("fits");
    wait_for_async("the splice to end", LIMIT, async || {
        let ended = service.ended.lock().expect("no panic").clone();
        if ended == [Ok(SpliceTotals { there: total, back: total })] { Ok(()) } else { Err(format!("{ended:?}")) }
    })
    .await
    .expect("both directions ended");
}

#[tokio::test]
async fn a_reset_is_distinguished_from_a_clean_close() {
    let cluster = Cluster::new(1);
    let (caller, service) = (cluster.node(2).await, Arc::new(Service::default()));
    let (open, _doors) = cluster.node(1).await.open_door(service.clone());
    let link = link(&caller, &open).await;
    // The service ends first. This is a normal end, even though the caller has not ended its direction.
    let mut conversation = link.open(&to("brief"), NOW).await.expect("opened");
    let mut word = String::new();
    conversation.read_to_string(&mut word).await.expect("an end");
    assert_eq!(word, "bye");
    drop(conversation);
    // The caller disconnects in the middle. The service sees an error, and its resources are released.
    let mut conversation = link.open(&to("echo"), NOW).await.expect("opened");
    conversation.write_all(b"half a mess").await.expect("sent");
    drop(conversation);
    wait_for_async("the cut to arrive", LIMIT, async || {
        let ended = service.ended.lock().expect("no panic").clone();
        match ended.as_slice() {
            [Ok(_), Err(std::io::ErrorKind::ConnectionReset)] => Ok(()),
            _ => Err(format!("{ended:?}")),
        }
    })
    .await
    .expect("cut off");
    assert_eq!(service.running.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_rejected_conversation_reports_the_reason() {
    let cluster = Cluster::new(1);
    let caller = cluster.node(2).await;
    let (open, _doors) = cluster.node(1).await.open_door(Arc::default());
    let link = link(&caller, &open).await;
    let failure = link.open(&to("nobody"), NOW).await.expect_err("there is none").failure("n1");
    assert_eq!((failure.code, failure.message.as_str()), (Code::NotFound, "there is no service nobody — none"));
    let mut long = to("echo");
    long.context = "x".repeat(limits::OPENING_BYTES_MAX).into();
    let error = link.open(&long, NOW).await.expect_err("too long");
    assert!(matches!(error, LinkError::Oversized(_)), "{error:?}");
    link.open(&to("echo"), NOW).await.expect("the link goes on");
}

#[tokio::test]
async fn a_full_link_rejects_conversations_until_one_closes() {
    let cluster = Cluster::new(1);
    let (caller, service) = (cluster.node(2).await, Arc::new(Service::default()));
    let (open, _doors) = cluster.node(1).await.open_door(service.clone());
    let link = link(&caller, &open).await;
    let mut held = Vec::new();
    for _ in 0..limits::CONVERSATIONS_MAX {
        held.push(link.open(&to("silent"), NOW).await.expect("room"));
    }
    let error = link.open(&to("echo"), NOW).await.expect_err("full");
    assert!(matches!(error, LinkError::Full(limits::CONVERSATIONS_MAX)), "{error:?}");
    held.pop();
    link.open(&to("echo"), NOW).await.expect("room again");
}

/// Conversations whose peers do not read fill their windows. Others on the same link continue.
#[tokio::test]
async fn a_stalled_reader_does_not_block_other_conversations() {
    const STUCK: usize = 32;
    let cluster = Cluster::new(1);
    let caller = cluster.node(2).await;
    let (open, _doors) = cluster.node(1).await.open_door(Arc::default());
    let link = link(&caller, &open).await;
    let mut held = Vec::new();
    for _conversation in 0..STUCK {
        let mut stuck = link.open(&to("silent"), NOW).await.expect("opened");
        let sent = fill(&mut stuck).await;
        let window = usize::try_from(limits::STREAM_WINDOW_BYTES).expect("fits");
        assert!(sent >= window && sent <= window * 4, "{sent} bytes were taken for somebody who reads none");
        held.push(stuck);
    }
    let mut other = link.open(&to("echo"), NOW).await.expect("opened");
    other.write_all(b"still there?").await.expect("sent");
    let mut back = [0; 12];
    tokio::time::timeout(LIMIT, other.read_exact(&mut back)).await.expect("in time").expect("echoed");
}

/// Sends data until the buffers are full, and returns the number of bytes.
async fn fill(stuck: &mut acp_io_node_link::Conversation) -> usize {
    let bytes = vec![0; 8 << 20];
    let mut sent = 0;
    while let Ok(written) = tokio::time::timeout(Duration::from_millis(50), stuck.write(&bytes[sent..])).await {
        sent += written.expect("nothing is cut off");
        assert!(sent < bytes.len(), "nothing ever pushed back");
    }
    sent
}

#[tokio::test]
async fn the_accepting_side_opens_conversations_on_a_reverse_link() {
    let cluster = Cluster::new(1);
    let (hub, hidden) = (cluster.node(1).await, cluster.node(2).await);
    let dialing = async {
        let stream = hidden.dialer().dial(hub.address, hub.uid, Class::Reverse).await.expect("dialled");
        let (service, drain) = (Arc::new(Service::default()), CancellationToken::new());
        let tasks = hidden.tasks.clone();
        hidden.tasks.spawn("reverse", async move { drop(serve(stream, service, tasks, drain).await) });
    };
    let (accepted, ()) = tokio::join!(hub.admit(), dialing);
    let accepted = accepted.expect("admitted");
    assert_eq!((accepted.class, accepted.peer.expect("shown").identity.node), (Class::Reverse, hidden.uid));
    let link = Link::over(accepted.stream, &hub.tasks).await.expect("linked");
    let mut conversation = link.open(&to("echo"), NOW).await.expect("opened by the side that was dialled");
    conversation.write_all(b"hi").await.expect("sent");
    let mut back = [0; 2];
    conversation.read_exact(&mut back).await.expect("echoed");
}

#[tokio::test]
async fn drain_lets_open_conversations_finish_and_rejects_new_ones() {
    let cluster = Cluster::new(1);
    let caller = cluster.node(2).await;
    let (open, _doors) = cluster.node(1).await.open_door(Arc::default());
    let link = link(&caller, &open).await;
    let mut conversation = link.open(&to("echo"), NOW).await.expect("opened");
    open.drain.cancel();
    conversation.write_all(b"last words").await.expect("sent");
    let mut back = [0; 10];
    conversation.read_exact(&mut back).await.expect("echoed");
    drop(conversation);
    wait_for_async("the link to close", LIMIT, async || if link.is_open() { Err("open") } else { Ok(()) })
        .await
        .expect("closed");
    let error = link.open(&to("echo"), NOW).await.expect_err("closed");
    assert!(matches!(error, LinkError::Closed), "{error:?}");
}
