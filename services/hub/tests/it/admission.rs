//! Tests of joining a cluster.

use std::time::Duration;

use acp_base::{Code, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_pki::{NodeIdentity, NodeKey};
use acp_wire_api::{
    Empty,
    hub::{self as api, CreateTokenRequest, JoinPlan, JoinRequest},
};

use crate::{
    node::{LIMIT, Node, directory, secret, valid},
    peer::{Peer, certificate, joining_node, request},
};

#[tokio::test]
async fn cluster_methods_fail_on_a_standalone_node() {
    let directory = directory();
    let node = Node::founded(directory.path()).await;
    let status = node.status().await;
    assert_eq!((status.cluster, status.revision, status.nodes), (None, 0, 0));
    let told = [
        node.call::<api::ListNodes>(api::NodeFilter::default()).await.map(drop),
        node.call::<api::ListTokens>(Empty {}).await.map(drop),
        node.call::<api::Leave>(Empty {}).await.map(drop),
        node.call::<api::WatchDirectory>(api::WatchDirectoryRequest { known: None, epoch: String::new() })
            .await
            .map(drop),
        node.join("token", &Peer::new("n2", 2)).await.map(drop),
    ];
    for told in told {
        let failure = told.expect_err("there is no cluster");
        assert_eq!(failure.code, Code::FailedPrecondition);
        assert!(failure.message.starts_with("this node is in no cluster"), "{failure}");
    }
    node.stop().await;
}

#[tokio::test]
async fn repeated_creation_returns_the_same_cluster() {
    let directory = directory();
    let node = Node::founded(directory.path()).await;
    let first = Peer::new("n1", 1);
    let made = node.init(&first).await.expect("a cluster");
    let shown = certificate(&made.certificate);
    let cluster = made.directory.cluster.uid;
    assert_eq!(shown.identity, NodeIdentity { cluster, node: first.uid });
    assert_eq!(shown.key, first.key.fingerprint());
    let life = shown.not_after.as_secs() - shown.not_before.as_secs();
    assert_eq!(life, 48 * 3_600 + acp_io_pki::LEEWAY.as_secs());
    let member = &made.directory.nodes[0];
    assert_eq!((made.directory.revision, member.controller, member.address.as_str()), (2, true, "10.0.0.1:9932"));
    assert_eq!(member.fingerprint, first.key.fingerprint().to_string());
    assert_eq!(node.status().await.cluster, Some(made.directory.cluster.clone()));

    let again = node.init(&first).await.expect("the same");
    assert_eq!(again.directory, made.directory);
    let failure = node.init(&Peer::new("n2", 2)).await.expect_err("there is one");
    assert_eq!(
        (failure.code, failure.message.as_str()),
        (Code::AlreadyExists, "the cluster prod has already been created on this node")
    );
    node.stop().await;
}

#[tokio::test]
async fn single_use_token_admits_one_node_and_allows_retries() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let (reply, token) = node.token(1).await;
    assert_eq!(reply.token.uses_left, 1);
    let second = Peer { root_key_hash: Some("ab".repeat(32)), ..Peer::new("n2", 2) };
    let planned = plan(&node, &token, &second).await;
    let cluster = node.status().await.cluster.expect("there is one");
    assert_eq!(
        planned,
        JoinPlan { cluster, nodes: 1, obstacles: vec![], root_key: true, code: None, now_ms: planned.now_ms }
    );
    assert_eq!(node.nodes().await.len(), 1, "a plan changes nothing");

    let joined = node.join(&token, &second).await.expect("it joins");
    assert_eq!(certificate(&joined.certificate).identity.node, second.uid);
    assert_eq!(joined.directory.revision, 3);
    let key = &joined.directory.keys[0];
    assert_eq!((key.name.as_str(), key.hash.as_str()), ("root@n2", "ab".repeat(32).as_str()));
    assert_eq!(node.join(&token, &second).await.expect("again").directory, joined.directory);
    let failure = node.join(&token, &Peer::new("n3", 3)).await.expect_err("it is used up");
    assert_eq!(failure.code, Code::PermissionDenied);
    assert!(failure.message.contains("used for its maximum number of nodes"), "{failure}");
    node.stop().await;
}

async fn plan(node: &Node, token: &str, peer: &Peer) -> JoinPlan {
    let request = JoinRequest { token: token.to_owned(), node: peer.presents() };
    node.acting(joining_node()).await.call::<api::PlanJoin>(request).await.expect("the token is good")
}

#[tokio::test]
async fn the_plan_and_the_error_list_every_conflict() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let (_reply, token) = node.token(10).await;
    let cases = [
        (Peer { name: "n2".to_owned(), ..Peer::new("", 3) }, "there is already a member named n2"),
        (
            Peer { address: second.address.clone(), ..Peer::new("n3", 3) },
            "member n2 already has the address 10.0.0.2:9932",
        ),
        (Peer { uid: second.uid, ..Peer::new("n3", 3) }, "member n2 already has the ID"),
    ];
    for (peer, told) in cases {
        let failure = node.join(&token, &peer).await.expect_err("it clashes");
        assert_eq!(failure.code, Code::AlreadyExists);
        assert!(failure.message.starts_with(told), "{failure}");
        assert_eq!(plan(&node, &token, &peer).await.obstacles, [failure.message]);
    }
    assert_eq!(node.nodes().await.len(), 2);
    node.stop().await;
}

#[tokio::test]
async fn an_invalid_token_is_rejected_without_details() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let second = Peer::new("n2", 2);
    let failure = node.join("wrong", &second).await.expect_err("nobody made it");
    assert!(failure.code == Code::PermissionDenied && failure.message.contains("the token is unknown"), "{failure}");
    let short = CreateTokenRequest { lifetime_ms: Some(1), uses: None, no_root_key: false };
    let token = secret(&node.call::<api::CreateToken>(short).await.expect("a token").secret);
    let expired = wait_for_async("the token's end", LIMIT, async || {
        let request = JoinRequest { token: token.clone(), node: second.presents() };
        let planned = node.acting(joining_node()).await.call::<api::PlanJoin>(request).await;
        seen(planned, Result::is_err)
    });
    let planned = expired.await.expect("a millisecond passes").expect_err("it has expired");
    let failure = node.join(&token, &second).await.expect_err("it has expired");
    assert_eq!(failure, planned);
    assert!(failure.code == Code::PermissionDenied && failure.message.contains("has expired"), "{failure}");
    node.stop().await;
}

#[tokio::test]
async fn the_data_of_a_new_node_is_validated_first() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let (_reply, token) = node.token(1).await;
    let good = Peer::new("n2", 2).presents();
    let mut other_signature = request(&NodeKey::generate().expect("a key"));
    let last = if other_signature.ends_with('0') { "1" } else { "0" };
    other_signature.replace_range(other_signature.len() - 1.., last);
    let cases = [
        (api::Newcomer { signing_request: "xyz".to_owned(), ..good.clone() }, "signing_request"),
        (api::Newcomer { signing_request: "00".to_owned(), ..good.clone() }, "signing_request"),
        (api::Newcomer { signing_request: other_signature, ..good.clone() }, "signing_request"),
        (api::Newcomer { signing_request: "0".repeat(100_000), ..good.clone() }, "signing_request"),
        (api::Newcomer { address: "n2.example:9932".to_owned(), ..good.clone() }, "node.address"),
        (api::Newcomer { address: "10.0.0.2".to_owned(), ..good.clone() }, "node.address"),
        (
            api::Newcomer { address: "0.0.0.0:9932".to_owned(), ..good.clone() },
            "other nodes cannot connect to this node at 0.0.0.0:9932",
        ),
        (api::Newcomer { root_key_hash: Some("12".to_owned()), ..good.clone() }, "node.root_key_hash"),
    ];
    for (newcomer_says, told) in cases {
        let request = JoinRequest { token: token.clone(), node: newcomer_says };
        let failure = node.acting(joining_node()).await.call::<api::Join>(request).await.expect_err("it is wrong");
        assert_eq!(failure.code, Code::InvalidArgument, "{failure}");
        assert!(failure.message.starts_with(told), "{failure}");
    }
    let request = JoinRequest { token, node: good };
    node.acting(joining_node()).await.call::<api::Join>(request).await.expect("the token was not used up");
    node.stop().await;
}

#[tokio::test]
async fn concurrent_joins_all_succeed() {
    /// As many nodes as a rack has.
    const NODES: u8 = 40;
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let (_reply, token) = node.token(u32::from(NODES)).await;
    let peers: Vec<Peer> = (2..2 + NODES).map(|number| Peer::new(&format!("n{number}"), number)).collect();
    let mut tasks = tokio::task::JoinSet::new();
    for peer in &peers {
        let (service, request) = (node.service(), JoinRequest { token: token.clone(), node: peer.presents() });
        tasks.spawn(async move { service.call::<api::Join>(request).await.expect("it joins") });
    }
    let joined = tokio::time::timeout(Duration::from_secs(60), tasks.join_all()).await.expect("in time");
    let revisions: std::collections::BTreeSet<u64> = joined.iter().map(|joined| joined.directory.revision).collect();
    assert!(revisions.iter().all(|revision| (3..=u64::from(NODES) + 2).contains(revision)), "{revisions:?}");
    let directory = node.directory().await;
    assert_eq!((directory.nodes.len(), directory.revision), (usize::from(NODES) + 1, u64::from(NODES) + 2));
    assert!(
        node.call::<api::ListTokens>(Empty {}).await.expect("a list").tokens.iter().all(|token| token.uses_left == 100)
    );
    let absent = Uid::from_u128(250);
    assert!(directory.nodes.iter().all(|member| member.uid != absent && member.name != valid("n250")));
    node.stop().await;
}
