//! Tests of members that come online, leave, and are removed.

use acp_base::Code;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Empty, Scope,
    hub::{self as api},
    principal::PrincipalKind,
};

use crate::{
    node::{LIMIT, Node, directory, valid},
    peer::{Peer, joining_node, key},
};

/// Returns which nodes are online, sorted by name.
async fn online(node: &Node) -> Vec<bool> {
    node.nodes().await.iter().map(|node| node.online).collect()
}

#[tokio::test]
async fn a_member_is_online_while_it_watches() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    assert_eq!(online(&node).await, [false, false]);
    let mut watch = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
    watch.next_directory().await.expect("it comes first");
    let nodes = node.nodes().await;
    assert_eq!((nodes[1].online, nodes[1].node.uid, node.status().await.online), (true, second.uid, 1));
    assert!(nodes[1].for_ms.is_some_and(|for_ms| for_ms < 20_000), "since it watches");
    assert_eq!(nodes[0].for_ms, None, "it was not seen");
    drop(watch);
    let gone = wait_for_async("n2 to be offline", LIMIT, async || seen(online(&node).await, |online| !online[1]));
    gone.await.expect("its connection is closed");
    assert!(node.nodes().await[1].for_ms.is_some(), "it was seen");
    node.stop().await;
}

#[tokio::test]
async fn a_node_with_a_system_is_only_removed_by_force() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[&Peer::new("n2", 2)]).await;
    let spec = serde_json::json!({"node": "n2", "cpus": 1, "memory_bytes": 1 << 26});
    let uid = acp_base::Uid::from_u128(1 << 64);
    let action = serde_json::json!({"type": "create", "kind": "system", "name": "db", "uid": uid, "spec": spec});
    let entries = vec![api::Proposal { actor: "root".to_owned(), request: String::new(), action }];
    let created = node.call::<api::Propose>(api::ProposeRequest { entries }).await.expect("answered");
    assert_eq!(created.outcomes[0].refused, None);
    let remove = async |force| node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n2"), force }).await;
    let refused = remove(false).await.expect_err("db would go with it");
    assert!(refused.code == Code::FailedPrecondition && refused.message.contains("db would be removed"), "{refused}");
    assert_eq!(node.nodes().await.len(), 2);
    remove(true).await.expect("db is given up");
    assert_eq!(node.nodes().await.len(), 1);
    node.stop().await;
}

#[tokio::test]
async fn a_node_in_no_cluster_can_be_renamed() {
    let directory = directory();
    let node = Node::founded(directory.path()).await;
    let rename = |to: &str| api::RenameRequest { name: valid("n1"), to: valid(to) };
    node.call::<api::Rename>(rename("west")).await.expect("it is alone");
    let gone = node.call::<api::Rename>(rename("east")).await.expect_err("nobody is called so any more");
    assert_eq!(gone.code, Code::NotFound, "{gone}");
    node.stop().await;
}

#[tokio::test]
async fn a_member_leaves_or_is_removed_with_its_roots_key() {
    let directory = directory();
    let second = Peer { root_key_hash: Some("ab".repeat(32)), ..Peer::new("n2", 2) };
    let third = Peer { root_key_hash: Some("cd".repeat(32)), ..Peer::new("n3", 3) };
    let (node, _first) = Node::with_members(directory.path(), &[&second, &third]).await;
    assert_eq!(node.directory().await.keys.len(), 2);
    let leave = node.acting(second.principal(PrincipalKind::Node)).await.call::<api::Leave>(Empty {}).await;
    leave.expect("it may leave");
    node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n3"), force: false }).await.expect("root may");
    let told = node.directory().await;
    assert_eq!((told.nodes.len(), told.keys.len(), told.removed), (1, 0, vec![second.uid, third.uid]));
    let missing = node
        .call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n3"), force: false })
        .await
        .expect_err("it is gone");
    assert_eq!((missing.code, missing.message.as_str()), (Code::NotFound, "there is no member named n3"));

    let (_reply, token) = node.token(1).await;
    let failure = node.join(&token, &Peer { uid: second.uid, ..Peer::new("n4", 4) }).await.expect_err("its id is gone");
    assert_eq!(failure.code, Code::FailedPrecondition);
    assert!(failure.message.contains("key"), "{failure}");
    let back = node.join(&token, &second).await.expect("with its own key and a token it may come back");
    assert_eq!((back.directory.nodes.len(), back.directory.removed), (2, vec![third.uid]));
    node.stop().await;
}

#[tokio::test]
async fn the_last_controller_cannot_leave_before_other_members() {
    let directory = directory();
    let (node, first) = Node::with_members(directory.path(), &[&Peer::new("n2", 2)]).await;
    let refused = [
        node.call::<api::Leave>(Empty {}).await,
        node.acting(first.principal(PrincipalKind::Node)).await.call::<api::Leave>(Empty {}).await,
        node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n1"), force: false }).await,
    ];
    for refused in refused {
        let failure = refused.expect_err("nobody else signs");
        assert_eq!(failure.code, Code::FailedPrecondition);
        assert!(failure.message.starts_with("n1 is the only controller"), "{failure}");
    }
    node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n2"), force: false })
        .await
        .expect("n1 goes on alone");
    node.call::<api::Leave>(Empty {}).await.expect("the cluster ends with it");
    node.stop().await;
}

#[tokio::test]
async fn removing_nodes_and_managing_tokens_require_an_admin() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let remove = || api::RemoveNodeRequest { name: valid("n2"), force: false };
    let token = || api::CreateTokenRequest { lifetime_ms: None, uses: None, no_root_key: false };
    let writer = key("ci", Scope::Write);
    for principal in
        [second.principal(PrincipalKind::Node), second.principal(PrincipalKind::Renewal), joining_node(), writer]
    {
        let mut acting = node.acting(principal.clone()).await;
        let refused = [
            acting.call::<api::RemoveNode>(remove()).await.map(drop),
            acting.call::<api::CreateToken>(token()).await.map(drop),
            acting.call::<api::ListTokens>(Empty {}).await.map(drop),
        ];
        for refused in refused {
            assert_eq!(refused.expect_err("it is admin's").code, Code::PermissionDenied, "{principal:?}");
        }
    }
    let mut admin = node.acting(key("boss", Scope::Admin)).await;
    let failure = admin.call::<api::Leave>(Empty {}).await.expect_err("a key is no node");
    assert_eq!(failure.code, Code::PermissionDenied);
    admin.call::<api::RemoveNode>(remove()).await.expect("an admin may");
    node.stop().await;
}
