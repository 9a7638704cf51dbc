//! Tests of interrupted operations, which a new process continues or undoes from the record of the system.

use acp_base::{Code, Uid};
use acp_wire_api::hypervisor::StartSystem;
use acp_wire_model::{Kind, Object, system::SystemState};
use serde_json::{Value, json};

use crate::{
    fakes::{HERE, POOL, THERE},
    node::{Node, other_spec, spec},
};

const VOLUME: &str = "default/demo-root";

/// Declares a system on the other node, and writes the record that this node keeps while the system comes here.
fn write_arrival(node: &Node, mut spec: Value, power: &str, progress: &str) -> Uid {
    spec["node"] = "there".into();
    let Object { uid, version, .. } = node.world.cluster.declare(Kind::System, "comer", spec.clone());
    let volume = format!("{POOL}/{}", spec["disks"]["root"]["volume"].as_str().expect("a name"));
    let (made, comes) = (json!({ volume: null }), json!({ "version": version, "progress": progress }));
    let record = json!({ "uid": uid, "name": "comer", "spec": spec, "power": power, "made": made, "comes": comes });
    std::fs::write(node.record(uid), record.to_string()).expect("written");
    uid
}

#[tokio::test]
async fn memory_is_reserved_for_an_incoming_guest() {
    let mut node = Node::start().await;
    node.create().await;
    node.die().await;
    let mut large = other_spec("comer");
    large["memory_bytes"] = json!(4_u64 << 40);
    write_arrival(&node, large, "on", "whole");
    node.revive().await;
    node.wait_for_accelerator().await;
    let failure = node.begin::<StartSystem>().await.expect_err("all memory is reserved");
    assert_eq!(failure.code, Code::ResourceExhausted);
}

#[tokio::test]
async fn received_data_is_used_or_deleted_according_to_the_log() {
    let cases = [
        ("partial", Some(THERE), false),
        ("whole", Some(THERE), false),
        // The system was deleted, or its node is lost. Then this is the only copy of its disk.
        ("whole", None, true),
        ("whole", Some(HERE), true),
        ("taken", Some(HERE), true),
    ];
    for (progress, home, has_disk) in cases {
        let mut node = Node::start().await;
        node.die().await;
        let uid = write_arrival(&node, spec(), "off", progress);
        node.world.change(|state| state.volumes.insert(VOLUME.to_owned()));
        match home {
            Some(home) => node.assign(uid, THERE, home),
            None => node.world.cluster.delete(Kind::System, "comer"),
        }
        node.revive().await;
        let what = format!("{progress}, and the system is on {home:?}");
        if home == Some(HERE) {
            node.wait_for_state(uid, SystemState::Stopped).await;
            node.wait(&what, |node| node.read_record(uid)["comes"].is_null()).await;
        } else {
            node.wait(&what, |node| !node.record(uid).exists()).await;
        }
        assert_eq!(node.world.lock().volumes.contains(VOLUME), has_disk, "{what}");
    }
}

#[tokio::test]
async fn a_system_with_inconsistent_disks_does_not_start() {
    let mut node = Node::start().await;
    let uid: Uid = node.create().await;
    node.die().await;
    let mut record = node.read_record(uid);
    record["reverts"] = "early".into();
    std::fs::write(node.record(uid), record.to_string()).expect("written");
    node.revive().await;
    let failure = node.act::<StartSystem>().await.expect_err("its guest would see both");
    assert!(failure.message.contains("acpctl snapshot restore demo early"), "{failure}");
}
