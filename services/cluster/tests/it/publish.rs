//! Tests of slots over the socket.

use acp_base::{Code, Uid};
use acp_wire_api::cluster::{self as api, PublishRequest, Report};
use acp_wire_model::{Kind, object::Facet};
use serde_json::{Value, json};

use crate::node::{Node, all, directory, system};

pub(crate) fn job(number: u128, data: Value) -> Report {
    let name = Some(format!("job-{number}"));
    Report { kind: Kind::Job, uid: Uid::from_u128(number), name, facet: Facet::Status, data: Some(data) }
}

#[tokio::test]
async fn a_slot_contains_its_reporter_and_age() {
    let directory = directory();
    let node = Node::start(directory.path());
    let uid = node.create(Kind::System, "a", system()).await.expect("free").uid;
    let status =
        Report { kind: Kind::System, uid, name: None, facet: Facet::Status, data: Some(json!({"state": "stopped"})) };
    let nobody = Report { uid: Uid::from_u128(77), ..status.clone() };
    let request = PublishRequest {
        incarnation: 5,
        sequence: 1,
        reports: vec![status, nobody, job(9, json!({}))],
        replace: false,
    };
    let reply = node.service().call::<api::Publish>(request.clone()).await.expect("taken");
    assert_eq!(reply.unknown, [Uid::from_u128(77)]);
    let slots = node.get(Kind::System, "a").await.expect("there").slots;
    assert_eq!((slots[0].reporter.as_str(), slots[0].incarnation, slots[0].sequence), ("root@test", 5, 1));
    assert!(slots[0].age_ms < 20_000);
    let found = node.get(Kind::Job, "job-9").await.expect("reported");
    assert_eq!((found.version, found.spec), (0, json!({})));
    let stale = node.service().call::<api::Publish>(request).await.expect_err("the same sequence again");
    assert_eq!(stale.code, Code::Conflict);
    assert_eq!(node.status().await.slots, 2);
    let empty = PublishRequest { incarnation: 6, sequence: 1, reports: vec![], replace: true };
    node.service().call::<api::Publish>(empty).await.expect("taken back");
    assert!(node.list(all(Kind::Job)).await.expect("listed").is_empty());
    assert_eq!(node.status().await.slots, 0);
    node.stop().await;
}

#[tokio::test]
async fn only_specs_survive_a_restart_of_the_daemon() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::System, "a", system()).await.expect("free");
    let request = PublishRequest { incarnation: 5, sequence: 9, reports: vec![job(9, json!({}))], replace: false };
    node.service().call::<api::Publish>(request.clone()).await.expect("taken");
    node.stop().await;
    let node = Node::start(directory.path());
    assert_eq!((node.status().await.slots, node.list(all(Kind::System)).await.expect("listed").len()), (0, 1));
    node.service().call::<api::Publish>(request).await.expect("the reporter says it again");
    node.stop().await;
}

#[tokio::test]
async fn a_system_cannot_exceed_the_resources_of_its_node() {
    let directory = directory();
    let node = Node::start(directory.path());
    let uid = node.status().await.node_uid;
    let data = json!({
        "cpus": 2, "memory_bytes": 4_u64 << 30, "accelerator": "tcg", "accelerator_reason": "", "kernel": "", "qemu": "", "cgroups": ""
    });
    let status = Report { kind: Kind::Node, uid, name: None, facet: Facet::Status, data: Some(data) };
    let request = PublishRequest { incarnation: 5, sequence: 1, reports: vec![status], replace: false };
    node.service().call::<api::Publish>(request).await.expect("taken");
    let with = |cpus: u32| {
        let mut spec = system();
        spec["cpus"] = json!(cpus);
        spec
    };
    let many = node.create(Kind::System, "a", with(3)).await.expect_err("it would never start");
    assert_eq!((many.code, many.message.as_str()), (Code::InvalidArgument, "cpus is 3, but node test has only 2"));
    let uid = node.create(Kind::System, "a", with(2)).await.expect("as many as there are").uid;
    for (patch, reason) in [
        (json!({"cpus": 3}), "cpus is 3, but node test has only 2"),
        (json!({"memory_bytes": 8_u64 << 30}), "memory is 8GiB, but node test has only 4GiB"),
    ] {
        let more = api::UpdateRequest { kind: Kind::System, uid, patch, runtime: None, if_version: None };
        let refused = node.service().call::<api::Update>(more).await.expect_err("nor later");
        assert_eq!((refused.code, refused.message.as_str()), (Code::InvalidArgument, reason));
    }
    assert_eq!(node.status().await.index, 2, "refusals leave no entry");
    node.stop().await;
}

#[tokio::test]
async fn a_new_system_waits_for_the_probe_of_its_node() {
    let directory = directory();
    let node = Node::start(directory.path());
    let uid = node.status().await.node_uid;
    let publish = async |sequence, accelerator: &str, cpu_model: Option<&str>| {
        let data = json!({
            "cpus": 2, "memory_bytes": 4_u64 << 30, "accelerator": accelerator, "cpu_model": cpu_model,
            "accelerator_reason": "", "kernel": "", "qemu": "", "cgroups": ""
        });
        let status = Report { kind: Kind::Node, uid, name: None, facet: Facet::Status, data: Some(data) };
        let request = PublishRequest { incarnation: 5, sequence, reports: vec![status], replace: false };
        node.service().call::<api::Publish>(request).await.expect("taken");
    };
    publish(1, "", None).await;
    let mut creating = Box::pin(node.create(Kind::System, "a", system()));
    let early = tokio::time::timeout(std::time::Duration::from_millis(300), &mut creating).await;
    assert!(early.is_err(), "it has not waited: {early:?}");
    publish(2, "tcg", Some("x86-64-v3")).await;
    assert_eq!(creating.await.expect("free").spec["vm"]["cpu_model"], "x86-64-v3");
    node.stop().await;
}

#[tokio::test]
async fn the_boot_disk_of_a_running_guest_cannot_be_detached() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::Pool, "default", json!({"driver": "directory"})).await.expect("free");
    let mut spec = system();
    spec["disks"] = json!({"root": {"size_bytes": 1 << 20}, "data": {"size_bytes": 1 << 20}});
    let uid = node.create(Kind::System, "a", spec).await.expect("free").uid;
    let say = async |sequence, state: &str| {
        let data = Some(json!({ "state": state }));
        let status = Report { kind: Kind::System, uid, name: None, facet: Facet::Status, data };
        let request = PublishRequest { incarnation: 5, sequence, reports: vec![status], replace: false };
        node.service().call::<api::Publish>(request).await.expect("taken");
    };
    let take = async |disk: &str| {
        let patch = json!({ "disks": { disk: null } });
        let request = api::UpdateRequest { kind: Kind::System, uid, patch, runtime: None, if_version: None };
        node.service().call::<api::Update>(request).await
    };
    say(1, "running").await;
    let refused = take("root").await.expect_err("its guest runs from it");
    assert!(refused.message.ends_with("acpctl system stop a"), "{refused}");
    let index = take("data").await.expect("a guest can do without it").index;
    say(2, "stopped").await;
    let taken = take("root").await.expect("it is off").index;
    say(3, "running").await;
    node.service().call::<api::Undo>(api::UndoRequest { index: taken }).await.expect("it is there again");
    node.service().call::<api::Undo>(api::UndoRequest { index }).await.expect("so is this one");
    node.stop().await;
}
