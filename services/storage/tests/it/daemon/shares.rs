//! The files of shares in reports and in exports.

use std::fs;

use acp_dev_fakes::name;
use acp_wire_api::{
    hypervisor::SystemRequest,
    storage::{CheckExport, ExportVolume, ExportVolumeRequest, OpenShare, ShareRequest},
};
use acp_wire_model::Kind;
use serde_json::json;

use super::Node;

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_container_without_a_disk_for_its_files_is_not_exported() {
    let node = Node::with_pool().await;
    let image = json!({"pool": "default", "format": "oci", "size_bytes": 1000, "virtual_size_bytes": 1000, "sha256": "0".repeat(64)});
    node.cluster.declare(Kind::Image, "box", image);
    for (system, tags, is_exported) in [("db", json!({}), false), ("cache", json!({"no-backup": ""}), true)] {
        let spec =
            json!({"node": "test", "type": "container", "disks": {"root": {"image": "box"}}, "notes": {"tags": tags}});
        node.cluster.declare(Kind::System, system, spec);
        match node.client().call::<CheckExport>(SystemRequest { name: name(system) }).await {
            Ok(_notes) => assert!(is_exported, "the archive would lack the files of {system}"),
            Err(failure) => assert!(!is_exported && failure.message.contains("no disk at /"), "{failure}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_written_share_prevents_an_export_and_is_reported_when_its_system_is_gone() {
    let node = Node::with_pool().await;
    let share = node.cluster.declare(Kind::Share, "docs", json!({})).uid;
    let spec = json!({"node": "test", "disks": {"root": {"size_bytes": 1 << 20}}, "shares": {"docs": {}}});
    node.cluster.declare(Kind::System, "web", spec);
    let checked = node.client().call::<CheckExport>(SystemRequest { name: name("web") }).await.map(drop);
    let request = ExportVolumeRequest { pool: name("default"), volume: name("web-root"), snapshot: name("any") };
    for result in [checked, node.client().upgrade::<ExportVolume>(request).await.map(drop)] {
        let failure = result.expect_err("the archive would lack the files");
        assert!(failure.message.starts_with("web writes to share docs"), "{failure}");
    }

    let statuses = node.wait_statuses(Kind::Share, |all| all.contains_key("docs")).await;
    assert!(statuses["docs"]["has_files"].is_null(), "{statuses:?}");
    fs::write(node.pool_file(&format!("shares/{share}/note")), "kept").expect("written");
    node.cluster.delete(Kind::System, "web");
    node.wait_statuses(Kind::Share, |all| all["docs"]["has_files"] == true).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn no_guest_gets_a_share_that_has_lost_its_files_until_an_operator_accepts_it() {
    let node = Node::with_pool().await;
    node.cluster.declare(Kind::Share, "docs", json!({"notes": {"tags": {"must-exist": ""}}}));
    let open = async || node.client().call_fds::<OpenShare>(ShareRequest { share: name("docs") }, Vec::new()).await;
    let failure = open().await.expect_err("it would be empty");
    assert!(failure.message.ends_with("acpctl share set docs --unset tag.must-exist"), "{failure}");
    node.cluster.change(Kind::Share, "docs", |spec| spec["notes"]["tags"] = json!({}));
    open().await.expect("it may be empty");
}
