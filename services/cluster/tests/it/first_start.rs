//! Tests of the settings that a guest applies at its first start.

use acp_base::{Code, Uid};
use acp_wire_api::cluster::{self as api, PublishRequest, Report};
use acp_wire_model::{Kind, object::Facet};
use serde_json::{Value, json};

use crate::node::{Node, directory, valid};

/// Reports a system as its hypervisor does before the first start, or after it.
pub(crate) async fn report(node: &Node, uid: Uid, is_new: bool) {
    let exit = (!is_new).then_some("stopped");
    let status = json!({"state": "stopped", "intent": "off", "node": "test", "since_ms": 1, "has_new_boot_disk": is_new, "exit": exit});
    let reports = vec![Report { kind: Kind::System, uid, name: None, facet: Facet::Status, data: Some(status) }];
    let request = PublishRequest { incarnation: 1, sequence: if is_new { 1 } else { 2 }, reports, replace: false };
    node.service().call::<api::Publish>(request).await.expect("taken");
}

fn key(comment: &str) -> String {
    format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{} {comment}", "A".repeat(43))
}

fn with_key(key: &str) -> Value {
    json!({"vm": {"cloud_init": {"keys": [key]}}})
}

#[tokio::test]
async fn keys_are_stored_in_their_plain_form_or_refused() {
    let directory = directory();
    let node = Node::start(directory.path());
    let file = format!("\u{feff}{}\r\n{}\r\n", key("a"), key("b"));
    let written = node.create(Kind::System, "web", with_key(&file)).await.expect("it has two keys");
    assert_eq!(written.spec["vm"]["cloud_init"]["keys"], json!([key("a"), key("b")]));
    for text in ["\u{feff}", &key("a")[..40]] {
        let refused = node.create(Kind::System, "db", with_key(text)).await.expect_err(text);
        assert!(refused.message.starts_with("vm.cloud_init.keys[0]: "), "{refused}");
    }
    node.stop().await;
}

#[tokio::test]
async fn keys_change_only_before_the_first_start() {
    let directory = directory();
    let (node, kind) = (Node::start(directory.path()), Kind::System);
    let uid = node.create(kind, "web", with_key(&key("a"))).await.expect("valid").uid;
    let update = |key: &str| api::UpdateRequest { kind, uid, patch: with_key(key), runtime: None, if_version: None };
    report(&node, uid, true).await;
    node.service().call::<api::Update>(update(&key("b"))).await.expect("it has not run");
    report(&node, uid, false).await;
    let marked = format!("\u{feff}{}", key("b"));
    node.service().call::<api::Update>(update(&marked)).await.expect("that is no change");
    let replace = api::ReplaceRequest { kind, uid, spec: json!({}), if_version: None };
    let step = api::PlanStep::new(api::PlanAction::Update, kind, valid("web"));
    let steps = vec![api::PlanStep { spec: Some(with_key(&key("c"))), ..step }];
    for refused in [
        node.service().call::<api::Update>(update(&key("c"))).await.expect_err("an update"),
        node.service().call::<api::Replace>(replace).await.expect_err("a spec without keys"),
        node.service().call::<api::Plan>(api::PlanRequest { steps }).await.expect_err("a plan"),
    ] {
        assert!(refused.code == Code::FailedPrecondition && refused.message.contains("web has run"), "{refused}");
    }
    node.stop().await;
}
