//! Pools that the node has used under format 1.

use std::fs;

use acp_base::Uid;
use acp_core_formats::one::pool::{PREPARED_DIRECTORY, PREPARED_NOTE};
use acp_wire_model::Kind;
use serde_json::json;

use super::Node;

#[tokio::test]
async fn the_worker_learns_that_its_node_has_used_the_pool_under_format_1() {
    let (node, [uid, app]) = (Node::start(), [21, 22].map(Uid::from_u128));
    let (state, image) = (node.directory.path().join("state"), "a".repeat(64));
    node.create_pool("default", None).await.expect("made");
    let image = json!({"pool": "default", "format": "oci", "size_bytes": 1, "virtual_size_bytes": 1, "sha256": image});
    node.cluster.declare(Kind::Image, "box", image);
    let container = json!({"node": "test", "type": "container", "disks": {"root": {"image": "box"}}});
    node.cluster.declare_as(app, Kind::System, "app", container);
    let pool = state.join("storage/pools").join(uid.to_string());
    let owner = pool.join("volumes/app-files.owner");
    fs::create_dir_all(pool.join("volumes")).expect("made");
    fs::write(pool.join(".acp-pool"), uid.to_string()).expect("written");
    fs::write(&owner, json!({ "system": app }).to_string()).expect("written");
    fs::write(state.join(PREPARED_DIRECTORY).join(uid.to_string()), PREPARED_NOTE).expect("written");

    node.cluster.declare_as(uid, Kind::Pool, "old", json!({}));
    node.pool_state("old", "ready").await;
    assert!(fs::read_to_string(owner).expect("there").contains(r#""has_files":true"#));
}
