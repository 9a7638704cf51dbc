//! Tests that a missing object is looked up again with a linearizable read.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use acp_base::{Code, Failure, Uid};
use acp_dev_fakes::{Nodes, only};
use acp_io_daemon::Router;
use acp_io_rpc::find_declared;
use acp_wire_api::cluster::{Get, GetReply, GetRequest};
use acp_wire_model::{Kind, Object};
use serde_json::json;

use crate::client;

/// Adds a cluster service that knows the network `old`. It finds the network `new` only with a linearizable read, and
/// fails such a read for `apart`. Returns the number of linearizable reads.
fn add(nodes: &mut Nodes) -> Arc<AtomicU32> {
    let counted = Arc::new(AtomicU32::new(0));
    let (count, mut router) = (Arc::clone(&counted), Router::new());
    router.once::<Get, _, _>(move |call| {
        let GetRequest { kind, name, linearizable, .. } = call.request;
        count.fetch_add(u32::from(linearizable), Ordering::SeqCst);
        let answer = match name.unwrap_or_default().as_str() {
            "apart" if linearizable => Err(Failure::unavailable("no controller is heard")),
            name if name == "old" || (name == "new" && linearizable) => Ok(GetReply::new(object(kind, name), 1)),
            name => Err(Failure::not_found(format!("no {kind} named {name:?}"))),
        };
        std::future::ready(answer)
    });
    nodes.add("n1", "cluster", vec![only::<Get>(acp_wire_api::cluster::interface())], router);
    counted
}

fn object(kind: Kind, name: &str) -> Object {
    let object = json!({ "kind": kind, "uid": Uid::from_u128(1), "name": name, "version": 1, "spec": {} });
    serde_json::from_value(object).expect("an object")
}

fn named(kind: Kind, name: &str) -> GetRequest {
    GetRequest::named(kind, name)
}

#[tokio::test]
async fn a_local_miss_is_retried_with_a_quorum_read() {
    let mut nodes = Nodes::start();
    let asked = add(&mut nodes);
    let cluster = client(&nodes).service("cluster");
    let find = async |name| find_declared(&cluster, named(Kind::Network, name)).await;
    assert_eq!(find("old").await.expect("it is there").object.name, "old");
    assert_eq!(asked.load(Ordering::SeqCst), 0, "what is there costs no round");
    assert_eq!(find("new").await.expect("it was acknowledged").object.name, "new");
    assert_eq!(find("none").await.expect_err("there is none").code, Code::NotFound);
    assert_eq!(asked.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_failed_quorum_read_returns_unavailable_instead_of_not_found() {
    let mut nodes = Nodes::start();
    add(&mut nodes);
    let failure = find_declared(&client(&nodes).service("cluster"), named(Kind::System, "apart")).await;
    let failure = failure.expect_err("nobody knows");
    assert_eq!(failure.code, Code::Unavailable);
    assert!(failure.message.contains("no system named \"apart\", unless it has just been created: "), "{failure}");
}

#[tokio::test]
async fn reported_kinds_are_not_retried_with_a_quorum_read() {
    let mut nodes = Nodes::start();
    let asked = add(&mut nodes);
    let missing = find_declared(&client(&nodes).service("cluster"), named(Kind::Volume, "new")).await;
    assert_eq!(missing.expect_err("it is not reported").code, Code::NotFound);
    assert_eq!(asked.load(Ordering::SeqCst), 0);
}
