//! Snapshots that stay on a node when their system continues on another one.

use std::collections::BTreeSet;

use acp_base::Uid;
use acp_dev_fakes::name;
use acp_wire_api::storage as api;
use acp_wire_model::{Kind, snapshot::Label};
use serde_json::json;

use super::Node;
use crate::layers::{holds, write};

const THERE: Uid = Uid::from_u128(9);

/// Creates a node with the volumes `root` and `spare` of the system `web`, which is on another node and has only `root`. In the
/// snapshot `one`, they have the pattern 1, in `two` the pattern 2, and now 3. With `is_replicated`, the other node has `one`.
async fn left_node(is_replicated: bool) -> (Node, Uid) {
    let node = Node::with_pool().await;
    node.cluster.declare_as(THERE, Kind::Node, "n2", json!({}));
    let disks = json!({"root": {"pool": "default", "volume": "root", "size_bytes": 8 << 20}});
    let system = node.cluster.declare(Kind::System, "web", json!({"node": "n2", "disks": disks})).uid;
    for volume in ["root", "spare"] {
        let request = json!({"pool": "default", "volume": volume, "size_bytes": 8 << 20, "system": system});
        let request = serde_json::from_value(request).expect("a request");
        node.client().call::<api::CreateVolume>(request).await.expect("created");
        let file = node.pool_file(&format!("volumes/{volume}.qcow2"));
        for (layer, snapshot) in [(1, "one"), (2, "two")] {
            write(&file, layer);
            let base_for = BTreeSet::from_iter((is_replicated && layer == 1).then_some(THERE));
            let label = Label { system, base_for, ..Label::for_test(snapshot) };
            let request =
                json!({"pool": "default", "volume": volume, "layer": layer, "label": label, "is_running": false});
            let request = serde_json::from_value(request).expect("a request");
            node.client().call_fds::<api::FreezeVolume>(request, Vec::new()).await.expect("frozen");
        }
        write(&file, 3);
    }
    (node, system)
}

async fn leave(node: &Node, system: Uid, superseded: &[&str]) {
    let place =
        |volume: &&str| api::VolumeRequest { pool: name(&node.uid("default").to_string()), volume: name(volume) };
    let request = api::LeaveReplicaRequest { system, superseded: superseded.iter().map(place).collect() };
    node.client().call::<api::LeaveReplica>(request).await.expect("it has left");
}

/// Waits until the snapshots of a kind are `one` and `two`, checks their content, and returns their volume.
async fn kept_volume(node: &Node, beginning: &str) -> String {
    let is_its = |snapshot: &&String| snapshot.starts_with(beginning);
    let all = node.wait_statuses(Kind::Snapshot, |all| all.keys().filter(is_its).count() == 2).await;
    let status = &all[all.keys().find(is_its).expect("there")];
    let volume = status["volumes"][0].as_str().and_then(|place| place.strip_prefix("default/")).expect("a volume");
    for (pattern, snapshot) in [(1, "one"), (2, "two")] {
        let request = json!({"pool": "default", "volume": "copy", "snapshot": format!("{volume}@{snapshot}")});
        let request = serde_json::from_value(request).expect("a request");
        node.client().call::<api::CreateVolume>(request).await.expect("created");
        holds(&node.pool_file("volumes/copy.qcow2"), pattern);
        node.delete_volume("copy", false).await.expect("deleted");
    }
    volume.to_owned()
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn superseded_volumes_keep_their_snapshots_until_they_are_deleted() {
    for is_replicated in [false, true] {
        let (node, system) = left_node(is_replicated).await;
        leave(&node, system, &["root"]).await;
        let layers = node.client().call::<api::ListLayers>(api::ListLayersRequest { system }).await.expect("listed");
        assert_eq!(
            layers.layers.len(),
            if is_replicated { 2 } else { 0 },
            "only a replica still belongs to the system"
        );
        let request = api::TrimReplicaRequest { system, keep: None };
        node.client().call::<api::TrimReplica>(request).await.expect("the replica is deleted");

        assert_eq!(kept_volume(&node, "web-detached-").await, "spare");
        let volume = kept_volume(&node, "web-superseded-").await;
        assert!(volume.starts_with("root-superseded-"), "{volume}");
        holds(&node.pool_file(&format!("volumes/{volume}.qcow2")), 3);
        node.delete_volume(&volume, false).await.expect("deleted");
        node.wait_statuses(Kind::Snapshot, |all| all.keys().all(|snapshot| snapshot.starts_with("web-detached-")))
            .await;
    }
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_detached_disk_keeps_its_snapshots_when_its_system_migrates() {
    let (node, system) = left_node(true).await;
    leave(&node, system, &[]).await;
    assert_eq!(kept_volume(&node, "web-detached-").await, "spare");
}
