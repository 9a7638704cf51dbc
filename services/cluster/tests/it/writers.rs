//! Tests of the changes that the scope `write` must not make.

use acp_base::{Code, Failure, Uid};
use acp_io_rpc::Conversation;
use acp_io_varlink::CallContext;
use acp_wire_api::{Method, Scope, cluster as api};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{
    node::{Node, directory, system, valid},
    secrets::acting,
};

/// A connection with the permissions of an API key.
struct Key(Conversation);

impl Key {
    async fn call<M: Method>(&mut self, request: M::Request) -> Result<M::Reply, Failure> {
        self.0.call::<M>(&request, CallContext::default()).await
    }

    async fn create(&mut self, kind: Kind, name: &str, spec: Value) -> Result<api::WriteReply, Failure> {
        self.call::<api::Create>(api::CreateRequest::new(kind, valid(name), None, spec)).await
    }

    async fn update(&mut self, kind: Kind, uid: Uid, patch: Value) -> Result<api::WriteReply, Failure> {
        self.call::<api::Update>(api::UpdateRequest { kind, uid, patch, runtime: None, if_version: None }).await
    }
}

#[track_caller]
fn denied<T: std::fmt::Debug>(result: Result<T, Failure>, reason: &str) {
    let failure = result.expect_err(reason);
    assert!(failure.code == Code::PermissionDenied && failure.message.contains(reason), "{reason}: {failure}");
}

#[tokio::test]
async fn only_the_listed_kinds_are_open_to_writers() {
    let directory = directory();
    let node = Node::start(directory.path());
    let (mut writer, mut open) = (Key(acting(&node, Scope::Write).await), Vec::new());
    for kind in Kind::DECLARED.iter().copied().filter(|kind| *kind != Kind::Upgrade) {
        let failure = writer.call::<api::Delete>(api::DeleteRequest { kind, uid: Uid::from_u128(9) }).await;
        open.extend((failure.expect_err("no such object").code != Code::PermissionDenied).then_some(kind.name()));
    }
    // A writer can delete a proposal, but not write one.
    assert_eq!(open.pop(), Some("proposal"));
    let forged = json!({"key": "bot", "summary": "", "changes": "{}", "until_ms": 1});
    let failure = writer.create(Kind::Proposal, "forged", forged).await.expect_err("forged");
    assert!(failure.message.contains("cannot be written directly"), "{failure}");
    assert_eq!(open, ["firewall", "network", "share", "image", "system", "ingress", "schedule", "stack", "manifest"]);
    denied(writer.create(Kind::Pool, "etc", json!({"source": "/etc/acp"})).await, "changing a pool");
    denied(writer.create(Kind::Zone, "corp", json!({"domain": "corp.test"})).await, "changing a zone");
    let made = node.create(Kind::Zone, "corp", json!({"domain": "corp.test"})).await.expect("root may");
    denied(writer.call::<api::Undo>(api::UndoRequest { index: made.index }).await, "changing a zone");
    node.stop().await;
}

#[tokio::test]
async fn nodes_cannot_be_created_or_deleted_without_a_cluster() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::Firewall, "first", json!({})).await.expect("the log has begun");
    let own = node.list(crate::node::all(Kind::Node)).await.expect("listed").remove(0);
    for (scope, code) in [(Scope::Write, Code::PermissionDenied), (Scope::Admin, Code::FailedPrecondition)] {
        let mut key = Key(acting(&node, scope).await);
        let steps = vec![api::PlanStep::new(api::PlanAction::Create, Kind::Node, valid("second"))];
        let failures = [
            key.call::<api::Plan>(api::PlanRequest { steps }).await.expect_err("planned"),
            key.create(Kind::Node, "second", json!({})).await.expect_err("created"),
            key.call::<api::Delete>(api::DeleteRequest { kind: Kind::Node, uid: own.uid }).await.expect_err("deleted"),
            key.create(Kind::Node, &own.name, json!({})).await.expect_err("replaced"),
        ];
        assert_eq!(failures.map(|failure| failure.code), [code; 4], "{scope}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_writer_cannot_choose_the_host_or_the_certificate_of_an_ingress() {
    let directory = directory();
    let node = Node::start(directory.path());
    let (kind, at) = (Kind::Ingress, |host: &str, path: &str| json!({"host": host, "path": path, "systems": ["mine"]}));
    node.create(Kind::System, "mine", system()).await.expect("valid");
    let shop = node.create(kind, "shop", at("shop.corp.test", "/")).await.expect("root may").uid;
    let mut writer = Key(acting(&node, Scope::Write).await);
    let own = writer.create(kind, "own", at("shop.corp.test", "/own")).await.expect("an admin has chosen the host").uid;
    denied(writer.create(kind, "second", at("id.corp.test", "/")).await, "has no ingress yet");
    denied(writer.update(kind, own, json!({"host": "id.corp.test"})).await, "has no ingress yet");
    let step = api::PlanStep::new(api::PlanAction::Create, kind, valid("second"));
    let steps = vec![api::PlanStep { spec: Some(at("id.corp.test", "/")), ..step }];
    denied(writer.call::<api::Plan>(api::PlanRequest { steps }).await, "has no ingress yet");

    denied(writer.update(kind, own, json!({"tls": "/etc/tls"})).await, "directory");
    let mut admin = Key(acting(&node, Scope::Admin).await);
    admin.update(kind, shop, json!({"tls": "/etc/tls"})).await.expect("admins may");
    denied(writer.update(kind, shop, json!({"tls": null})).await, "directory");
    let index = admin.update(kind, shop, json!({"tls": null})).await.expect("admins may").index;
    denied(writer.call::<api::Undo>(api::UndoRequest { index }).await, "directory");

    for (of, spec) in [
        (Kind::Provider, json!({"issuer": "https://Shop.corp.test./realm", "client_id": "acp"})),
        (Kind::Registry, json!({"host": "shop.corp.test:443"})),
        (Kind::Issuer, json!({"url": "https://shop.corp.test/acme"})),
        (Kind::Repository, json!({"location": "rest:http://shop.corp.test/backups"})),
        (Kind::Pool, json!({"driver": "nfs", "source": "shop.corp.test:/vms"})),
        (Kind::Pipeline, json!({"inputs": ["alarm"], "to": "http://me:hush@shop.corp.test/hook"})),
    ] {
        let (uid, reason) = (node.create(of, "x", spec).await.expect("valid").uid, format!("the server of {of}"));
        denied(writer.create(kind, "ear", at("shop.corp.test", "/v2")).await, &reason);
        denied(writer.update(kind, shop, json!({"port": 8080})).await, &reason);
        denied(writer.call::<api::Delete>(api::DeleteRequest { kind, uid: shop }).await, &reason);
        admin.call::<api::Delete>(api::DeleteRequest { kind: of, uid }).await.expect("unused");
    }
    writer.update(kind, shop, json!({"port": 8080})).await.expect("no server has the host");
    node.stop().await;
}

#[tokio::test]
async fn manifest_that_lists_an_admin_only_object_requires_an_admin() {
    let directory = directory();
    let node = Node::start(directory.path());
    let local = node.create(Kind::Provider, "local", json!({"second_factor": "required"})).await.expect("valid").uid;
    let wall = node.create(Kind::Firewall, "wall", json!({})).await.expect("valid").uid;
    let lan = node.create(Kind::Network, "lan", json!({"uplink": "eth1"})).await.expect("valid").uid;
    let listing = |uid: Uid, kind: &str| json!({"objects": {uid.to_string(): {"kind": kind, "name": "x"}}});
    let (kind, mut writer) = (Kind::Manifest, Key(acting(&node, Scope::Write).await));
    let uid = writer.create(kind, "infra", listing(wall, "firewall")).await.expect("a writer's object").uid;
    for (object, claimed) in
        [(local, "provider"), (local, "firewall"), (Uid::from_u128(9), "grant"), (uid, "system"), (lan, "network")]
    {
        denied(writer.update(kind, uid, listing(object, claimed)).await, "only admins may change");
        denied(writer.create(kind, "other", listing(object, claimed)).await, "only admins may change");
    }
    Key(acting(&node, Scope::Admin).await).update(kind, uid, listing(local, "provider")).await.expect("admins may");
    let emptied = api::ReplaceRequest { kind, uid, spec: json!({}), if_version: None };
    denied(writer.call::<api::Replace>(emptied).await, "provider");
    denied(writer.call::<api::Rename>(api::RenameRequest { kind, uid, name: valid("next") }).await, "provider");
    denied(writer.call::<api::Delete>(api::DeleteRequest { kind, uid }).await, "provider");
    node.stop().await;
}

#[tokio::test]
async fn a_project_member_gets_no_lower_scope_on_the_cluster_by_mistake() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::Project, "shop", json!({})).await.expect("valid");
    let tom = node.create(Kind::User, "tom", json!({})).await.expect("valid").uid;
    let grant = json!({ "users": ["tom"], "may": "write", "projects": ["shop"] });
    let grant = node.create(Kind::Grant, "tom-shop", grant).await.expect("valid").uid;
    let lower = async |kind, uid| {
        let request =
            api::UpdateRequest { kind, uid, patch: json!({ "may": "read" }), runtime: None, if_version: None };
        node.service().call::<api::Update>(request).await
    };
    let refusal = lower(Kind::User, tom).await.expect_err("he would keep write, and see the cluster");
    assert!(refusal.message.ends_with("acpctl grant set tom-shop --may read"), "{refusal}");
    lower(Kind::Grant, grant).await.expect("that is the remedy");
    lower(Kind::User, tom).await.expect("now it is plainly an addition");
    node.stop().await;
}
