//! Workers of several nodes in one shared directory.

use std::{fs, io, os::unix::fs::FileExt as _};

use acp_base::{ByteSize, Code, Uid};
use acp_wire_api::storage::{FirmwareContent, FirmwareFile, OpenFirmwareRequest};
use acp_wire_api::worker::{Create, CreateRequest, Open, OpenFirmware, OpenRequest};
use acp_wire_model::{Kind, image::DiskFormat, system::VolumeOwner};
use serde_json::json;

use crate::{
    daemon::Node,
    rig::{Rig, volume},
};

const SIZE: ByteSize = ByteSize::mib(1);

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn shared_volumes_are_visible_to_all_nodes_and_opened_exclusively() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (one, other) = (Rig::sharing(directory.path()), Rig::sharing(directory.path()));
    let seen = tokio::join!(one.scan(), other.scan());
    let identities = [seen.0, seen.1].map(|scan| scan.expect("scans").identity);
    assert!(!identities[0].is_empty());
    one.create("a", Some(SIZE)).await.expect("made");
    assert_eq!(other.scan().await.expect("scans").identity, one.scan().await.expect("scans").identity);
    assert!(other.info(&volume("a")).await.is_some(), "it is one pool");
    let opened = one.open("a").await.expect("free");
    assert_eq!(other.open("a").await.expect_err("in use").code, Code::FailedPrecondition);
    assert_eq!(other.remove(volume("a")).await.expect_err("in use").code, Code::FailedPrecondition);
    drop(opened);
    other.open("a").await.expect("free again");

    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let stray = Rig::sharing(elsewhere.path()).scan().await.expect("scans");
    assert_ne!(stray.identity, one.scan().await.expect("scans").identity, "another directory is told from it");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn staged_files_belong_to_their_node_until_it_ends() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let one = Rig::sharing(directory.path());
    one.scan().await.expect("scans");
    let places = || {
        let entries = fs::read_dir(directory.path().join("staging"))
            .expect("readable")
            .map(|entry| entry.expect("an entry").path());
        entries.filter(|path| path.is_dir()).collect::<Vec<_>>()
    };
    let made = places();
    let [place] = made.as_slice() else { panic!("one worker has one place: {made:?}") };
    fs::write(place.join("half"), "half").expect("written");
    let mut other = Rig::sharing(directory.path());
    other.scan().await.expect("scans");
    assert!(place.join("half").exists(), "it is being made");
    // A node was suspended, its staging directory was removed by another node, and it continues.
    fs::remove_dir_all(place).expect("removed");
    one.scan().await.expect("scans");
    one.create("a", Some(SIZE)).await.expect("it has another place");

    one.context.drain.cancel();
    assert!(one.context.tasks.join(crate::rig::LIMIT).await, "the worker drains");
    drop(one);
    other.restart(other.pool.clone()).await;
    other.scan().await.expect("scans");
    assert_eq!(places().len(), 1, "what was left is gone");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_existing_volume_is_reused_only_by_its_system() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (dead, next) = (Rig::sharing(directory.path()), Rig::sharing(directory.path()));
    let owner = |system: u128, origin: &str| {
        Some(VolumeOwner { system: Uid::from_u128(system), origin: origin.to_owned(), has_files: false })
    };
    let [own, foreign, otherwise] = [owner(7, ""), owner(8, ""), owner(7, "debian")];
    let make = async |rig: &Rig, owner: &Option<VolumeOwner>| {
        let owner = owner.clone();
        let size_bytes = Some(SIZE);
        let (name, format) = ("a".to_owned(), DiskFormat::Qcow2);
        let request = CreateRequest {
            name,
            format,
            size_bytes,
            backing: None,
            owner,
            has_files: false,
            reserve: false,
            is_restoring: false,
        };
        rig.client().call::<Create>(request).await.map_err(|failure| failure.code)
    };
    let look = async |created_for: &Option<VolumeOwner>| {
        let created_for = created_for.clone();
        let request = OpenRequest { file: volume("a"), is_incoming: false, is_shared: false, created_for, owner: None };
        next.client().call_fds::<Open>(request, Vec::new()).await.map(drop).map_err(|failure| failure.code)
    };
    assert_eq!(look(&own).await, Err(Code::NotFound));
    let made = make(&dead, &own).await.expect("made");
    assert_eq!((look(&foreign).await, look(&own).await), (Err(Code::AlreadyExists), Ok(())));
    assert_eq!(look(&otherwise).await, Err(Code::AlreadyExists), "that is to be made of an image");
    assert_eq!(make(&next, &foreign).await, Err(Code::AlreadyExists));
    assert_eq!(make(&next, &own).await.expect("found").identity, made.identity);

    let open = async |owner: &Option<VolumeOwner>| {
        let request = OpenRequest {
            file: volume("a"),
            is_incoming: false,
            is_shared: false,
            created_for: None,
            owner: owner.clone(),
        };
        next.client().call_fds::<Open>(request, Vec::new()).await.map(drop).expect("a guest has it");
    };
    open(&own).await;
    assert_eq!(look(&own).await, Ok(()), "it is its disk also when it was taken away");
    open(&foreign).await;
    assert_eq!((look(&own).await, look(&foreign).await), (Err(Code::AlreadyExists), Ok(())), "it was handed over");
    next.remove(volume("a")).await.expect("removed");
    dead.create("a", Some(SIZE)).await.expect("made for nobody");
    assert_eq!(look(&foreign).await, Err(Code::AlreadyExists), "an operator's is nobody's to take");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn firmware_settings_follow_the_volume_to_the_next_node() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (one, other) = (Rig::sharing(directory.path()), Rig::sharing(directory.path()));
    let open = async |rig: &Rig| {
        let [pool, volume] = ["default", "a"].map(|name| name.parse().expect("a name"));
        let request = OpenFirmwareRequest { pool, volume, initial: FirmwareContent::new(FirmwareFile::Uefi, b"fresh") };
        let opened = rig.client().call_fds::<OpenFirmware>(request, Vec::new()).await;
        opened.map(|(_empty, fds)| fs::File::from(fds.into_iter().next().expect("one"))).map_err(|failure| failure.code)
    };
    one.create("a", Some(SIZE)).await.expect("made");
    open(&one).await.expect("made").write_all_at(b"boot!", 0).expect("written");
    assert_eq!(io::read_to_string(open(&other).await.expect("there")).expect("readable"), "boot!");
    other.remove(volume("a")).await.expect("removed");
    assert_eq!(open(&one).await.expect_err("gone with it"), Code::NotFound);
    one.create("a", Some(SIZE)).await.expect("made anew");
    assert_eq!(io::read_to_string(open(&one).await.expect("made")).expect("readable"), "fresh");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_shared_pool_without_shared_locks_is_rejected() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let one = Rig::sharing(directory.path());
    one.create("a", Some(SIZE)).await.expect("made");
    // Signs of life of a running worker whose locks are not visible here. A worker that has exited writes none.
    let sign = |name: &str, said: u64| {
        fs::write(directory.path().join("staging").join(name), said.to_le_bytes()).expect("written");
    };
    sign("ended.lock", 7);
    for said in 1..=2 {
        sign("lives.lock", said);
        one.scan().await.expect("it may have ended since");
    }
    sign("lives.lock", 3);
    let refused = one.scan().await.expect_err("it lives, and its lock is not there");
    assert!(
        refused.code == Code::FailedPrecondition && refused.message.contains("two nodes could write to the same disk"),
        "{refused}"
    );
    one.open("a").await.expect_err("nobody writes to it");
    fs::remove_file(directory.path().join("staging/lives.lock")).expect("removed");
    one.scan().await.expect("those that are left are seen");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_disconnected_node_keeps_the_disks_of_unknown_systems() {
    let (node, directory) = (Node::start(), tempfile::tempdir().expect("a temporary directory"));
    node.cluster.declare(Kind::Pool, "default", json!({ "source": directory.path(), "shared": true }));
    node.pool_state("default", "ready").await;
    node.create_volume("a", None).await.expect("made");
    node.cluster.declare(Kind::Node, "elsewhere", json!({}));
    node.cluster.cut_off();
    let disks = json!({ "root": { "pool": "default", "volume": "a" } });
    let spec = json!({ "node": "elsewhere", "cpus": 1, "memory_bytes": 64 << 20, "disks": disks });
    node.cluster.declare(Kind::System, "web", spec);
    let used = node.delete_volume("a", false).await.expect_err("it is off, and has its disk");
    assert!(used.message.contains("is a disk of system web"), "{used}");
}
