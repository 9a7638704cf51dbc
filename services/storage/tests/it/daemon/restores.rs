//! Volumes and pools that restores and recoveries create.

use std::{fs, process::Command};

use acp_base::{ByteSize, Uid};
use acp_dev_fakes::name;
use acp_wire_api::storage as api;
use acp_wire_model::{Kind, snapshot::Label};
use serde_json::json;

use super::Node;
use crate::rig::run;

fn volume(volume: &str, system: Uid) -> api::CreateVolumeRequest {
    let request = json!({"pool": "default", "volume": volume, "size_bytes": ByteSize::mib(8), "system": system});
    serde_json::from_value(request).expect("a request")
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn qemu_can_stream_a_backup_into_a_disk_that_its_guest_has_written_to() {
    let node = Node::with_pool().await;
    node.cluster.declare(Kind::Repository, "nas", json!({"location": "/srv/backup", "key": "the key of a test"}));
    let disks = json!({"root": {"size_bytes": 8 << 20, "restoring": "nas"}, "data": {"size_bytes": 8 << 20}});
    let system = node.cluster.declare(Kind::System, "web", json!({"node": "test", "disks": disks})).uid;
    let has_subclusters = async |name: &str| {
        node.client().call::<api::CreateVolume>(volume(name, system)).await.expect("created");
        let file = node.pool_file(&format!("volumes/{name}.qcow2"));
        let info = Command::new("qemu-img").args(["info", "--output=json"]).arg(file).output().expect("it runs");
        let info: serde_json::Value = serde_json::from_slice(&info.stdout).expect("JSON");
        info["format-specific"]["data"]["extended-l2"].as_bool().expect("a qcow2 file")
    };
    assert!(has_subclusters("web-data").await);
    assert!(!has_subclusters("web-root").await);
    // `block-stream` copies on read, like `-C`.
    let (top, backup) = (node.pool_file("volumes/web-root.qcow2"), node.directory.path().join("backup"));
    fs::write(&backup, vec![7; 8 << 20]).expect("written");
    let (top, backup) = (top.to_str().expect("UTF-8"), backup.to_str().expect("UTF-8"));
    run("qemu-img", &["rebase", "-u", "-F", "raw", "-b", backup, top]);
    run("qemu-io", &["-C", "-c", "write 1M 4k", "-c", "read -P 7 1028k 124k", top]);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_pool_begins_empty_on_a_new_disk_only_when_it_is_reset() {
    let node = Node::with_pool().await;
    node.create_volume("old", None).await.expect("created");
    let (path, request) = (node.pool_file(""), api::PoolRequest { name: name("default") });
    let volumes = async || node.client().call::<api::ListVolumes>(request.clone()).await.map(|reply| reply.volumes);
    let reset = async || node.client().call::<api::ResetPool>(request.clone()).await;
    reset().await.expect("a pool that works stays as it is");
    assert_eq!(volumes().await.expect("listed"), [name("old")]);

    // A disk disappears at once. During a deletion, the worker would write a missing mark again.
    fs::rename(&path, path.components().as_path().with_extension("dead")).expect("removed");
    fs::create_dir(&path).expect("a new disk");
    fs::write(path.join("photos"), "").expect("written");
    let failure = volumes().await.expect_err("it has failed");
    assert!(failure.message.ends_with("acpctl recover pool default --on test"), "{failure}");
    let failure = reset().await.expect_err("this is another disk");
    assert!(failure.message.contains("is not empty"), "{failure}");
    fs::remove_file(path.join("photos")).expect("removed");
    assert!(node.pool_state("default", "failed").await.contains("mount its file system"));

    reset().await.expect("it begins again");
    assert_eq!(volumes().await.expect("listed"), []);
    node.delete_volume("old", true).await.expect("a deletion can end");
    node.create_volume("old", None).await.expect("created");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_image_stays_while_a_snapshot_returns_to_it() {
    let node = Node::with_pool().await;
    node.end_of(node.import("app", None).await.expect("it begins")).await;
    node.create_volume("web-own", None).await.expect("created");
    let label = Label { image: Some(node.cluster.object(Kind::Image, "app").uid), ..Label::for_test("then") };
    node.cluster.declare_as(label.system, Kind::System, "web", json!({"node": "test"}));
    let request = json!({"pool": "default", "volume": "web-own", "layer": 1, "label": label});
    let request = serde_json::from_value(request).expect("a request");
    node.client().call_fds::<api::FreezeVolume>(request, Vec::new()).await.expect("frozen");
    let failure = node.delete_image("app").await.expect_err("it is needed");
    assert!(failure.message.ends_with("acpctl snapshot delete web/then"), "{failure}");
    let request = api::DeleteSnapshotRequest { system: name("web"), snapshot: name("then") };
    node.client().call::<api::DeleteSnapshot>(request).await.expect("deleted");
    node.delete_image("app").await.expect("deleted");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_container_gets_a_file_system_for_a_disk_that_its_backup_has_left_out() {
    let node = Node::with_pool().await;
    let label = Label::for_test("restored");
    let request =
        json!({"pool": "default", "volume": "web-cache", "label": label, "has_files": true, "size_bytes": 8 << 20});
    let request = serde_json::from_value(request).expect("a request");
    let (_empty, layer) = node.client().upgrade::<api::WriteLayer>(request).await.expect("it begins");
    let end = acp_io_sparse_transfer::ChangeHeader::END.to_bytes();
    let send = |to| acp_io_sparse_transfer::pass_changes(&end[..], to, crate::rig::LIMIT);
    let said = acp_io_sparse_transfer::deliver(layer, crate::rig::LIMIT, send).await.expect("sent");
    api::WriteVolumeEnd::read(&said).expect("written");
    let snapshot = Some("web-cache@restored".parse().expect("a frozen volume"));
    let request = api::CreateVolumeRequest { snapshot, has_files: true, ..volume("web-cache", label.system) };
    node.client().call::<api::CreateVolume>(request).await.expect("created");
    run("e2fsck", &["-n", node.pool_file("volumes/web-cache.raw").to_str().expect("UTF-8")]);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_start_of_a_system_whose_volume_is_lost_names_the_remedies() {
    let node = Node::with_pool().await;
    let spec = json!({"node": "test", "disks": {"data": {"size_bytes": 8 << 20}}});
    let system = node.cluster.declare(Kind::System, "web", spec).uid;
    let owner = Some(acp_wire_model::system::VolumeOwner::new(system, None, None));
    let (pool, volume) = (name("default"), name("web-data"));
    let request = api::OpenVolumeRequest { pool, volume, is_incoming: false, created_for: None, owner };
    let failure = node.client().call_fds::<api::OpenVolume>(request, Vec::new()).await.expect_err("it is lost");
    assert!(failure.message.ends_with("acpctl system set web --unset disk.data"), "{failure}");
}
