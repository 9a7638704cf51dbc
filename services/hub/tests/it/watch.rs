//! Tests of watching the directory.

use std::time::{Duration, Instant};

use acp_base::Code;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Scope,
    hub::{self as api, CreateKeyRequest, KeyRequest, WatchDirectory},
    principal::PrincipalKind,
};

use crate::{
    node::{LIMIT, Node, directory, valid},
    peer::Peer,
};

/// Maximum silence that the interface promises.
const SILENCE_MAX: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_state_watch_sends_the_state_then_changes_and_heartbeats() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let mut watch = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
    let (told, continues) = watch.next_directory().await.expect("it comes first");
    assert_eq!((told.revision, told.nodes.len(), continues), (3, 2, true));

    let request = CreateKeyRequest {
        name: valid("ci"),
        scope: Scope::Read,
        lifetime_ms: None,
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    let made = node.call::<api::CreateKey>(request).await.expect("a key");
    let (told, _continues) = watch.next_directory().await.expect("it is newer");
    assert_eq!((told.revision, told.keys), (4, vec![made.key]));
    let key = KeyRequest { name: "ci".to_owned() };
    node.call::<api::RevokeKey>(key).await.expect("it is there");
    assert_eq!(watch.next_directory().await.expect("it is newer").0.keys, []);

    // Tokens are not sent to members, and do not delay the next heartbeat.
    let mut heard = Instant::now();
    let heartbeat = async || {
        node.token(1).await;
        let (reply, _continues) = watch.next::<WatchDirectory>().await.expect("a sign of life");
        assert_eq!(reply.directory, None);
        seen(std::mem::replace(&mut heard, Instant::now()).elapsed(), |silence| *silence < SILENCE_MAX)
    };
    wait_for_async("a heartbeat that the machine does not delay", LIMIT, heartbeat).await.expect("it is in time");
    node.stop().await;
}

#[tokio::test]
async fn a_watch_sends_only_new_data() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let principal = || second.principal(PrincipalKind::Node);
    let first_reply = async || {
        let asked = Instant::now();
        let mut watch = node.acting(principal()).await.watch(Some(3)).await;
        let (reply, _continues) = watch.next::<WatchDirectory>().await.expect("a sign of life");
        assert_eq!(reply.directory, None);
        seen(asked.elapsed(), |waited| *waited < Duration::from_secs(1))
    };
    wait_for_async("a reply that the machine does not delay", LIMIT, first_reply).await.expect("it comes at once");
    for other in [2, 4] {
        let mut watch = node.acting(principal()).await.watch(Some(other)).await;
        let (reply, _continues) = watch.next::<WatchDirectory>().await.expect("the directory");
        assert_eq!(reply.directory.map(|directory| directory.revision), Some(3), "whoever knows {other}");
    }
    node.stop().await;
}

#[tokio::test]
async fn removed_member_is_notified_and_its_watch_ends() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let mut watch = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
    watch.next_directory().await.expect("it comes first");
    node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n2"), force: false })
        .await
        .expect("it is a member");
    let (last, continues) = watch.next_directory().await.expect("the last one");
    assert_eq!((last.removed, continues), (vec![second.uid], false));
    let mut again = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
    let failure = again.next_directory().await.expect_err("it is gone");
    assert_eq!(failure.code, Code::PermissionDenied);
    assert_eq!(node.status().await.online, 0);
    node.stop().await;
}

#[tokio::test]
async fn a_third_watch_replaces_the_oldest_one_of_the_member() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let mut watches = Vec::new();
    for _watch in 0..3 {
        let mut watch = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
        watch.next_directory().await.expect("it comes first");
        watches.push(watch);
    }
    let ended = watches[0].next_directory().await.expect_err("it has made room");
    assert_eq!(ended.code, Code::Cancelled);
    for watch in &mut watches[1..] {
        watch.next::<WatchDirectory>().await.expect("it goes on");
    }
    assert_eq!(node.status().await.online, 1);
    node.stop().await;
}
