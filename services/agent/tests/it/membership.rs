//! Tests of creating, joining and leaving a cluster.

use std::path::Path;

use acp_base::Code;
use acp_dev_wait::{seen, wait_for_async};
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    Empty,
    agent::{self as api, JoinClusterRequest, LeaveClusterRequest},
};

use crate::world::{Host, LIMIT, cluster};

#[tokio::test]
async fn nodes_join_through_any_member_and_keep_their_identity_after_a_restart() {
    let (n1, mut others) = cluster(&["n2"]).await;
    let n3 = Host::started("n3").await;
    let token = n1.hub.token();
    let hash = Fingerprint::of(b"a secret").to_string();
    let asked = JoinClusterRequest { root_key_hash: Some(hash), ..n3.joining(&others[0], &token) };
    let plan = n3.agent().plan::<api::JoinCluster>(asked.clone()).await.expect("a plan");
    let plan = plan.details::<api::JoinCluster>().expect("details");
    assert!(plan.nodes == 2 && plan.obstacles.is_empty() && plan.root_key, "{plan:?}");
    assert!(n3.status().await.cluster.is_none(), "a plan changes nothing");
    let joined = n3.agent().call::<api::JoinCluster>(asked.clone()).await.expect("joined through n2");
    assert!(joined.root_key && joined.node.name.as_str() == "n3" && !joined.node.controller, "{joined:?}");
    assert_eq!(n3.agent().call::<api::JoinCluster>(asked).await.expect("the same token"), joined);
    others.push(n3);
    for host in &others {
        let uid = host.uid().await;
        let look = async || if n1.hub.is_watching(uid) { Ok(()) } else { Err("it does not watch") };
        wait_for_async("a node to be online", LIMIT, look).await.expect("it is");
        host.knows(&n1.hub).await;
        let heard = async || seen(host.status().await.hub_contact_age_ms, |heard| heard.is_some_and(|ago| ago < 6_000));
        wait_for_async("the control plane to be heard", LIMIT, heard).await.expect("it is");
        let status = host.status().await;
        assert!(status.certificate_until_ms.is_some());
        assert_eq!(status.address, Some(format!("{}:9932", host.ip)));
    }
    let before = others[1].status().await;
    others[1].kill();
    others[1].start().await;
    let after = others[1].status().await;
    assert_eq!(
        (after.node, after.cluster, after.certificate_until_ms),
        (before.node, before.cluster, before.certificate_until_ms)
    );
    let look = async || seen(n1.hub.is_watching(after.node), |is_watching| *is_watching);
    wait_for_async("it to be online again", LIMIT, look).await.expect("it is");
}

#[tokio::test]
async fn standalone_node_takes_its_name_from_its_own_log() {
    let mut host = Host::new("n1");
    host.database.lock().name = Some("west");
    host.start().await;
    let named = async || seen(host.status().await.name, |name| name.as_str() == "west");
    wait_for_async("its new name", LIMIT, named).await.expect("it is heard");
}

#[tokio::test]
async fn a_second_membership_and_bad_tokens_are_refused() {
    let (n1, others) = cluster(&["n2"]).await;
    assert_eq!(n1.init().await.expect_err("twice").code, Code::FailedPrecondition);
    let again = others[0].join(&n1, &n1.hub.token()).await.expect_err("twice");
    assert!(again.code == Code::FailedPrecondition && again.message.contains("c1"), "{again}");
    let alone = Host::started("n4").await;
    let other = Fingerprint::of(b"another").to_string();
    let (good, bad) = (n1.hub.token(), format!("acpt.{other}.{other}"));
    let secret = good.rsplit_once('.').expect("a token").1;
    let unknown = good.replace(secret, &other);
    let cases =
        [(bad.as_str(), Code::PermissionDenied), (&unknown, Code::PermissionDenied), ("acpt.x", Code::InvalidArgument)];
    for (token, code) in cases {
        let refused = alone.join(&n1, token).await.expect_err("no token");
        assert_eq!(refused.code, code, "{refused}");
        assert!(!refused.message.contains(secret), "{refused}");
    }
    let gone = alone.agent().call::<api::LeaveCluster>(LeaveClusterRequest { force: false }).await;
    assert_eq!(gone.expect_err("in none").code, Code::FailedPrecondition);
    assert!(alone.status().await.cluster.is_none());
    let named = |name: &str| JoinClusterRequest { name: name.parse().ok(), ..alone.joining(&n1, &good) };
    let taken = alone.agent().plan_with_obstacles::<api::JoinCluster>(named("n2")).await.expect("a plan").obstacles;
    assert_eq!(taken, ["there is a node n2".to_owned().into()]);
    let joined = alone.agent().call::<api::JoinCluster>(named("west")).await.expect("a refusal leaves nothing behind");
    assert_eq!((joined.node.name.as_str(), alone.status().await.name.as_str()), ("west", "west"));
}

#[tokio::test]
async fn a_node_whose_objects_the_cluster_refuses_stays_alone() {
    let (n1, _others) = cluster(&[]).await;
    let alone = Host::started("n2").await;
    alone.database.lock().refusal = Some(acp_base::Failure::new(Code::AlreadyExists, "stack shop exists"));
    let refused = alone.join(&n1, &n1.hub.token()).await.expect_err("its stack would be lost");
    assert!(refused.message.contains("has not joined") && refused.message.contains("stack shop"), "{refused}");
    assert!(alone.status().await.cluster.is_none());
    assert_eq!(n1.hub.directory().nodes.len(), 1);
    alone.database.lock().refusal = None;
    alone.join(&n1, &n1.hub.token()).await.expect("the conflict is resolved");
}

#[tokio::test]
async fn a_node_that_left_rejoins_with_a_new_id() {
    let (mut n1, others) = cluster(&["n2", "n3"]).await;
    let leave = |force| LeaveClusterRequest { force };
    let last = n1.agent().call::<api::LeaveCluster>(leave(false)).await.expect_err("the last controller");
    assert_eq!(last.code, Code::FailedPrecondition);
    let uid = others[0].uid().await;
    others[0].agent().call::<api::LeaveCluster>(leave(false)).await.expect("left");
    let status = others[0].status().await;
    assert!(status.cluster.is_none() && status.node != uid && status.links.is_empty(), "{status:?}");
    assert!(n1.hub.directory().removed.contains(&uid));
    tokio::net::TcpStream::connect((others[0].ip, 9932)).await.expect_err("the door is closed");
    let joined = others[0].join(&n1, &n1.hub.token()).await.expect("back");
    assert_eq!(
        (joined.node.uid, joined.node.uid != uid),
        (status.node, true),
        "an id that has left is refused for good"
    );
    let uid = joined.node.uid;

    // After an operator has removed the node, leaving succeeds as well.
    others[0].knows(&n1.hub).await;
    n1.hub.remove(uid);
    n1.knows(&n1.hub).await;
    others[0].agent().call::<api::LeaveCluster>(leave(false)).await.expect("out already");
    // Without the control plane, leaving needs `force`.
    n1.kill();
    let brief = others[1].agent();
    let away = brief.call::<api::LeaveCluster>(leave(false)).await.expect_err("nobody was told");
    assert_eq!(away.code, Code::Unavailable, "{away}");
    brief.call::<api::LeaveCluster>(leave(true)).await.expect("forced");
    assert!(others[1].status().await.cluster.is_none());
    assert_eq!(others[1].agent().call::<api::ListMembers>(Empty {}).await.expect("itself").nodes.len(), 1);
}

#[tokio::test]
async fn an_unrecorded_cluster_is_found_again() {
    let mut n1 = Host::started("n1").await;
    let made = n1.init().await.expect("made");
    // This simulates a crash between the hub's answer and the agent's record of it.
    n1.kill();
    std::fs::remove_file(n1.directory.path().join("state/agent/member.json")).expect("it was kept");
    n1.start().await;
    assert!(n1.status().await.cluster.is_none());
    assert_eq!(n1.init().await.expect("found").cluster, made.cluster);
}

/// Waits until a client that watches the node receives this name and these excluded units.
async fn wait_told(told: &mut acp_io_rpc::Replies<api::WatchNode>, name: &str, withheld: &[&str]) {
    let waiting = async {
        loop {
            let reply = told.next().await.expect("it goes on").expect("it answers");
            let units: Vec<&str> = reply.disabled_units.iter().map(|unit| unit.as_str()).collect();
            if (reply.name.as_str(), units.as_slice()) == (name, withheld) {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, waiting).await.expect("it is told");
}

#[tokio::test]
async fn watchers_of_a_node_get_its_name_and_disabled_units() {
    let (n1, others) = cluster(&["n2"]).await;
    let mut told = others[0].agent().stream::<api::WatchNode>(Empty {}).await.expect("it answers");
    wait_told(&mut told, "n2", &[]).await;
    n1.hub.assign("compute", &["hypervisor", "storage"], &["n1"]);
    wait_told(&mut told, "n2", &["hypervisor", "storage"]).await;
    n1.hub.assign("edge", &["storage", "relay"], &["n2"]);
    wait_told(&mut told, "n2", &["hypervisor"]).await;
    n1.hub.rename("n2", "a2");
    wait_told(&mut told, "a2", &["hypervisor"]).await;
    let uid = others[0].uid().await;
    others[0].agent().call::<api::LeaveCluster>(LeaveClusterRequest { force: false }).await.expect("left");
    wait_told(&mut told, "n2", &[]).await;
    assert!(n1.hub.directory().removed.contains(&uid), "on its own no role counts");
}

#[tokio::test]
async fn a_copy_of_a_node_does_not_start() {
    let (_n1, mut others) = cluster(&["n2"]).await;
    let first = others.pop().expect("n2");
    let mut copy = Host::new("n2");
    copy_directory(&first.directory.path().join("state"), &copy.directory.path().join("state"));
    copy.begin();
    let refused = copy.agent().call::<api::GetStatus>(Empty {}).await.expect_err("it is n2 on another host");
    let says = |text: &str| refused.message.contains(text);
    assert!(
        refused.code == Code::FailedPrecondition && says("copy of node n2") && says(&first.ip.to_string()),
        "{refused}"
    );
    let force = LeaveClusterRequest { force: true };
    assert_eq!(copy.agent().call::<api::LeaveCluster>(force).await.expect_err("of n2"), refused);
    copy.kill();
    drop(first);
    copy.begin();
    assert_eq!(copy.agent().call::<api::GetStatus>(Empty {}).await.expect_err("n2 may come back"), refused);
    std::fs::remove_file(copy.directory.path().join("state/agent/copied")).expect("marked");
    copy.kill();
    copy.start().await;
    assert!(copy.status().await.cluster.is_some(), "n2 is given up, and this is it");
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("a directory") {
        let path = entry.expect("an entry").path();
        let copy = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy_directory(&path, &copy);
        } else {
            std::fs::copy(&path, &copy).expect("copied");
        }
    }
}
