//! Tests of secrets in specs.

use acp_base::{Code, Uid};
use acp_io_rpc::Conversation;
use acp_io_varlink::CallContext;
use acp_wire_api::{
    Method, Scope, cluster as api,
    daemon::{ActFor, ActForRequest},
    principal::{Principal, PrincipalKind},
};
use acp_wire_model::Kind;
use serde_json::json;

use crate::node::{Node, all, directory, valid};

/// Opens a connection with the permissions of an API key.
pub(crate) async fn acting(node: &Node, scope: Scope) -> Conversation {
    let mut conversation = node.service().conversation().await.expect("it listens");
    let principal = Principal {
        kind: PrincipalKind::Key,
        uid: Some(Uid::from_u128(7)),
        name: Some("ci".to_owned()),
        scope: Some(scope),
        via: None,
        daemon: None,
        fingerprint: None,
        user: None,
        session: None,
        from: None,
        handle: None,
        rights: None,
        is_delegated: false,
        job: None,
    };
    conversation.call::<ActFor>(&ActForRequest { principal }, CallContext::default()).await.expect("root may");
    conversation
}

/// Returns the answer or the error as text.
pub(crate) async fn said<M: Method>(conversation: &mut Conversation, request: M::Request) -> String {
    match conversation.call::<M>(&request, CallContext::default()).await {
        Ok(reply) => serde_json::to_string(&reply).expect("JSON"),
        Err(failure) => failure.to_string(),
    }
}

#[tokio::test]
async fn only_admins_can_read_secrets_and_declare_programs() {
    let directory = directory();
    let node = Node::start(directory.path());
    let spec = json!({"inputs": ["alarm"], "to": "https://chat.example.org/hush", "environment": {"TOKEN": "hush"}});
    let written = node.create(Kind::Pipeline, "ops", spec.clone()).await.expect("root may");
    for (scope, is_shown) in [(Scope::Read, false), (Scope::Write, false), (Scope::Admin, true)] {
        let mut key = acting(&node, scope).await;
        let get = api::GetRequest { min_index: Some(written.index), ..api::GetRequest::named(Kind::Pipeline, "ops") };
        let at = api::GetAtRequest {
            kind: Kind::Pipeline,
            name: None,
            uid: Some(written.uid),
            node: None,
            index: written.index,
        };
        let list_at = api::ListAtRequest { kind: Some(Kind::Pipeline), selectors: Vec::new(), index: written.index };
        let watch = api::WatchRequest {
            object: None,
            kinds: vec![Kind::Pipeline],
            cursor: None,
            without_stats: false,
            local: None,
            on_node: false,
            uids: false,
        };
        let log = api::ReadLogRequest { from: written.index, follow: false, cursor: None, describe: false };
        let answers = [
            said::<api::Get>(&mut key, get).await,
            said::<api::List>(&mut key, all(Kind::Pipeline)).await,
            said::<api::GetAt>(&mut key, at).await,
            said::<api::ListAt>(&mut key, list_at).await,
            said::<api::ReadLog>(&mut key, log).await,
            said::<api::Watch>(&mut key, watch).await,
        ];
        for answer in answers {
            let (is_there, is_concealed) = (answer.contains("hush"), answer.contains("***"));
            assert_eq!((is_there, is_concealed), (is_shown, !is_shown), "{scope:?}: {answer}");
        }
    }
    let mut writer = acting(&node, Scope::Write).await;
    let create = |name: &str| api::CreateRequest::new(Kind::Pipeline, valid(name), None, spec.clone());
    let refused =
        writer.call::<api::Create>(&create("own"), CallContext::default()).await.expect_err("it runs programs");
    assert_eq!(refused.code, Code::PermissionDenied, "{refused}");
    let refused = node.create(Kind::Pipeline, "copy", json!({"inputs": ["alarm"], "to": "***"})).await;
    assert!(refused.expect_err("no secret").message.contains("shown in place of a secret"));
    node.stop().await;
}

#[tokio::test]
async fn changes_and_plans_keep_a_secret_without_showing_it() {
    let directory = directory();
    let node = Node::start(directory.path());
    let (kind, cloud) = (Kind::System, |password: &str| json!({"vm": {"cloud_init": {"password": password}}}));
    let written = node.create(kind, "web", cloud("$6$salt$hush")).await.expect("root may");
    let (uid, mut writer) = (written.uid, acting(&node, Scope::Write).await);
    let update = api::UpdateRequest { kind, uid, patch: cloud("***"), runtime: None, if_version: None };
    let replace = api::ReplaceRequest { kind, uid, spec: cloud("***"), if_version: None };
    for answer in [said::<api::Update>(&mut writer, update).await, said::<api::Replace>(&mut writer, replace).await] {
        let reply: api::WriteReply = serde_json::from_str(&answer).expect(&answer);
        assert_eq!((reply.index, &reply.spec["vm"]["cloud_init"]["password"]), (written.index, &json!("***")));
    }
    let more = api::UpdateRequest { kind, uid, patch: json!({"cpus": 2}), runtime: None, if_version: None };
    let index = writer.call::<api::Update>(&more, CallContext::default()).await.expect("valid").index;
    let rename = api::RenameRequest { kind, uid, name: valid("web") };
    let undone = said::<api::Undo>(&mut writer, api::UndoRequest { index }).await;
    for answer in [undone, said::<api::Rename>(&mut writer, rename).await] {
        assert!(answer.contains(r#""password":"***""#), "{answer}");
    }
    crate::first_start::report(&node, uid, true).await;
    let step = api::PlanStep::new(api::PlanAction::Replace, kind, valid("web"));
    let steps = vec![api::PlanStep { spec: Some(cloud("$6$other$hush")), ..step }];
    let plan = said::<api::Plan>(&mut acting(&node, Scope::Admin).await, api::PlanRequest { steps }).await;
    assert!(
        plan.contains(r#"{"path":"vm.cloud_init.password","old":"***","new":"***"}"#) && !plan.contains("hush"),
        "{plan}"
    );
    let steps = vec![api::PlanStep::new(api::PlanAction::Delete, Kind::Pipeline, valid("ops"))];
    let refused = writer.call::<api::Plan>(&api::PlanRequest { steps }, CallContext::default()).await;
    assert_eq!(refused.expect_err("only admins may").code, Code::PermissionDenied);
    node.stop().await;
}

#[tokio::test]
async fn a_rejected_entry_does_not_publish_a_misplaced_password() {
    let directory = directory();
    let node = Node::start(directory.path());
    let written = node.create(Kind::Registry, "own", json!({"host": "r.example"})).await.expect("valid");
    let location = json!({"location": "rest:http://u:hush@127.0.0.1:9/x"});
    node.create(Kind::Repository, "nas", location).await.expect_err("it contains a password");
    let patch = json!({"host": "u:hush@r.example"});
    let update = api::UpdateRequest { kind: Kind::Registry, uid: written.uid, patch, runtime: None, if_version: None };
    node.service().call::<api::Update>(update).await.expect_err("it is no host");
    let log = api::ReadLogRequest { from: written.index, follow: false, cursor: None, describe: true };
    let answer = said::<api::ReadLog>(&mut acting(&node, Scope::Read).await, log).await;
    assert!(answer.contains("host r.example -> ***") && !answer.contains("hush"), "{answer}");
    node.stop().await;
}
