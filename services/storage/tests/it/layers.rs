//! Frozen layers: their content, the removal of unused layers, and the priority of other operations over merges.

use std::{
    fs::File,
    os::{fd::AsRawFd, unix::fs::FileExt as _},
    path::Path,
};

use acp_base::{ByteSize, Code, Failure, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    storage::{DeleteSnapshot, DeleteSnapshotRequest, FreezeVolume, FreezeVolumeRequest},
    worker as api,
};
use acp_wire_model::{Kind, image::DiskFormat, job::SYSTEM_MOVE, object::Facet, snapshot::Label};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use serde_json::{Value, json};

use crate::{
    daemon::Node,
    rig::{LIMIT, Rig, Source, image_path, make_image, run, volume},
};

const SIZE: ByteSize = ByteSize::mib(8);

fn label(name: &str, until_ms: Option<u64>) -> Label {
    Label { until_ms, ..Label::for_test(name) }
}

pub(crate) fn freeze(layer: u32, onto: Option<u32>, kept: Option<&str>) -> api::FreezeRequest {
    let label = kept.map(|name| label(name, None));
    api::FreezeRequest {
        volume: "a".into(),
        layer,
        onto,
        label,
        layers_free: 0,
        is_running: false,
        memory_bytes: None,
        until_ms: None,
    }
}

/// Writes a pattern to the first MiB of the volume, like a guest.
pub(crate) fn write(path: &Path, pattern: u8) {
    run("qemu-io", &["-f", "qcow2", "-c", &format!("write -P {pattern} 0 1M"), path.to_str().expect("a path")]);
}

pub(crate) fn holds(path: &Path, pattern: u8) {
    let said =
        run("qemu-io", &["-f", "qcow2", "-c", &format!("read -P {pattern} 0 1M"), path.to_str().expect("a path")]);
    assert!(!said.contains("verification failed"), "{} holds no {pattern}: {said}", path.display());
}

pub(crate) async fn forget(rig: &Rig, layer: u32) {
    let request = api::KeepRequest { volume: "a".into(), layer, label: None, if_label: None };
    rig.client().call::<api::Keep>(request).await.expect("not kept any more");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_volume_is_reverted_and_unneeded_layers_are_merged() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    for (layer, name) in [(1, "one"), (2, "two"), (3, "three")] {
        write(&top, u8::try_from(layer).expect("small"));
        rig.client().call::<api::Freeze>(freeze(layer, None, Some(name))).await.expect("frozen");
    }
    write(&top, 9);
    // Revert to the first snapshot and keep the current state. The later snapshots stay.
    rig.client().call::<api::Freeze>(freeze(4, Some(1), Some("before"))).await.expect("back");
    holds(&top, 1);
    for (layer, pattern) in [(1, 1), (2, 2), (3, 3), (4, 9)] {
        holds(&rig.file(&format!("volumes/a@{layer:08x}.qcow2")), pattern);
    }
    let info = rig.info(&volume("a@00000002")).await.expect("there");
    assert_eq!(info.label, Some(label("two", None)));
    assert_eq!(rig.scan().await.expect("scans").stats.volumes, 1, "layers are no volumes");

    // Delete the second snapshot. Its data is merged into an unused layer, because the third snapshot depends on it.
    forget(&rig, 2).await;
    let is_gone = |files: &Vec<String>| !files.iter().any(|file| file.contains("a@00000002"));
    rig.wait_files("two layers to become one", is_gone).await;
    holds(&rig.file("volumes/a@00000003.qcow2"), 3);
    holds(&rig.file("volumes/a@00000001.qcow2"), 1);
    // Layers without dependent files are removed: first the state before the revert, then the third snapshot below it.
    forget(&rig, 4).await;
    forget(&rig, 3).await;
    let is_small =
        |files: &Vec<String>| *files == ["volumes/a.qcow2", "volumes/a@00000001.label", "volumes/a@00000001.qcow2"];
    rig.wait_files("the layers above the first to go", is_small).await;
    holds(&top, 1);

    rig.remove(volume("a")).await.expect("removed");
    rig.wait_files("its layers to go with it", Vec::is_empty).await;
}

async fn wait_warning(rig: &Rig, is_wanted: impl Fn(&String) -> bool) {
    let look = async || seen(rig.scan().await.expect("scans").warning, &is_wanted);
    wait_for_async("the warning of the pool", LIMIT, look).await.expect("it changes");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_merge_or_a_removal_that_keeps_failing_is_a_problem_of_the_pool() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    for (layer, name) in [(1, "one"), (2, "two")] {
        run("qemu-io", &["-f", "qcow2", "-c", "write -c -P 1 0 1M", top.to_str().expect("a path")]);
        rig.client().call::<api::Freeze>(freeze(layer, None, Some(name))).await.expect("frozen");
    }
    // The last cluster of the upper layer has the compressed data, which becomes unreadable.
    let upper = File::options().write(true).open(rig.file("volumes/a@00000002.qcow2")).expect("there");
    let last = upper.metadata().expect("there").len() - 1;
    upper.write_all_at(&[0xff; 64], last - last % (64 << 10)).expect("written");
    drop(upper);
    forget(&rig, 1).await;
    wait_warning(&rig, |warning| warning.contains("layer 00000001 of volume \"a\" cannot be merged")).await;
    rig.remove(volume("a")).await.expect("removed");
    wait_warning(&rig, String::is_empty).await;

    let stuck = rig.file("volumes/b@00000001.memory");
    std::fs::create_dir(&stuck).expect("made");
    wait_warning(&rig, |warning| warning.contains("cannot be removed or merged")).await;
    std::fs::remove_dir(stuck).expect("removed");
    wait_warning(&rig, String::is_empty).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_revert_continues_after_its_first_half() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    for (layer, name) in [(1, "one"), (2, "before")] {
        write(&top, u8::try_from(layer).expect("small"));
        rig.client().call::<api::Freeze>(freeze(layer, None, Some(name))).await.expect("frozen");
    }
    rig.client().call::<api::Freeze>(freeze(2, Some(1), Some("other"))).await.expect_err("it is another revert");
    rig.client().call::<api::Freeze>(freeze(2, Some(1), Some("before"))).await.expect("reverted");
    holds(&top, 1);
    holds(&rig.file("volumes/a@00000002.qcow2"), 2);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_volume_is_unchanged_after_a_failed_revert() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    write(&top, 1);
    rig.client().call::<api::Freeze>(freeze(1, None, Some("one"))).await.expect("frozen");
    write(&top, 9);
    // After the volume has its new file, the label of the frozen layer cannot be written.
    std::fs::create_dir(rig.file("volumes/a@00000002.label")).expect("made");
    rig.client().call::<api::Freeze>(freeze(2, Some(1), Some("before"))).await.expect_err("it has no label");
    rig.scan().await.expect("scans");
    holds(&top, 9);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_running_machine_gets_a_new_layer_and_blocks_merges() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let (_layers, running) = rig.open("a").await.expect("a machine has it");
    let refused = rig.client().call::<api::Freeze>(freeze(1, None, None)).await.expect_err("in use");
    assert_eq!(refused.code, Code::FailedPrecondition);
    let request = api::FreezeRequest { is_running: true, ..freeze(1, None, None) };
    let (reply, fds) = rig.client().call_fds::<api::Freeze>(request, Vec::new()).await.expect("frozen");
    assert_eq!(reply.layers.iter().map(|layer| layer.writable).collect::<Vec<_>>(), [true, false]);
    let inode = |file: &str| std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(file).expect("there"));
    let given = |fd: &std::os::fd::OwnedFd| inode(&format!("/proc/self/fd/{}", fd.as_raw_fd()));
    let at = |path: &str| inode(rig.file(path).to_str().expect("a path"));
    assert_eq!([given(&fds[0]), given(&fds[1])], [at("volumes/a.qcow2"), at("volumes/a@00000001.qcow2")]);
    assert_eq!(given(&running[0]), given(&fds[1]), "what was written is the layer now");
    // Add another layer, so that the first one could be merged if it were not in use.
    let request = api::FreezeRequest { is_running: true, ..freeze(2, None, Some("two")) };
    let (_reply, newest) = rig.client().call_fds::<api::Freeze>(request, Vec::new()).await.expect("frozen");
    rig.scan().await.expect("scans");
    assert!(rig.files().contains(&"volumes/a@00000001.qcow2".into()));
    drop((running, fds, newest));
    rig.scan().await.expect("scans");
    rig.wait_files("the first to be merged once the machine has ended", |files| files.len() == 3).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn deleting_snapshots_frees_space_while_a_machine_runs() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    let io = |command: &str| {
        run("qemu-io", &["-f", "qcow2", "-d", "unmap", "-c", command, top.to_str().expect("a path")]);
    };
    let taken = |file: &str| {
        let metadata = std::fs::metadata(rig.file(file)).expect("there");
        std::os::unix::fs::MetadataExt::blocks(&metadata) * 512
    };
    for (layer, name) in [(1, "one"), (2, "two")] {
        io("write -P 1 0 6M");
        rig.client().call::<api::Freeze>(freeze(layer, None, Some(name))).await.expect("frozen");
    }
    io("write -P 3 0 4M");
    io("discard 4M 1M");
    rig.scan().await.expect("scans");
    assert!(taken("volumes/a@00000001.qcow2") >= 6 << 20, "it is the first snapshot's");
    let (_layers, running) = rig.open("a").await.expect("a machine has it");
    forget(&rig, 1).await;
    forget(&rig, 2).await;
    // A read of the guest may still be in progress, so the data is freed only by a later scan.
    let looked_at = async |file: &str| {
        rig.scan().await.expect("scans");
        taken(file)
    };
    let is_small = async || seen(looked_at("volumes/a@00000001.qcow2").await, |taken| *taken < 1 << 20);
    wait_for_async("the first to give back what the second has", LIMIT, is_small).await.expect("the worker acts");
    let is_small = async || seen(looked_at("volumes/a@00000002.qcow2").await, |taken| *taken < 2 << 20);
    wait_for_async("the second to give back what the volume has", LIMIT, is_small).await.expect("the worker acts");
    let stats = rig.scan().await.expect("scans").stats;
    assert!(stats.snapshots_bytes == 0 && stats.volumes_bytes < 7 << 20, "{stats:?}");
    // The incomplete layer cannot become a snapshot again.
    let request = api::KeepRequest { volume: "a".into(), layer: 1, label: Some(label("late", None)), if_label: None };
    rig.client().call::<api::Keep>(request).await.expect_err("it is not whole");

    let reads = |pattern: u8, range: &str| {
        let command = format!("read -P {pattern} {range}");
        let said = run("qemu-io", &["-r", "-f", "qcow2", "-c", &command, top.to_str().expect("a path")]);
        assert!(!said.contains("verification failed"), "{range}: {said}");
    };
    let is_as_before =
        || [(3, "0 4M"), (0, "4M 1M"), (1, "5M 1M"), (0, "6M 2M")].map(|(byte, range)| reads(byte, range));
    drop(running);
    is_as_before();
    rig.scan().await.expect("scans");
    rig.wait_files("the two to be merged once the machine has ended", |files| files.len() == 2).await;
    is_as_before();
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn busy_or_damaged_volume_does_not_block_merges_of_other_volumes() {
    let rig = Rig::start();
    for name in ["a", "b", "c"] {
        rig.create(name, Some(SIZE)).await.expect("made");
        for layer in [1, 2] {
            let request = api::FreezeRequest { volume: name.into(), ..freeze(layer, None, Some("kept")) };
            rig.client().call::<api::Freeze>(request).await.expect("frozen");
        }
    }
    let (_layers, _running) = rig.open("a").await.expect("a machine has it");
    // Only the header of this file can be read.
    File::options().write(true).open(rig.file("volumes/b@00000001.qcow2")).expect("there").set_len(4096).expect("cut");
    for name in ["a", "b", "c"] {
        let request = api::KeepRequest { volume: name.into(), layer: 1, label: None, if_label: None };
        rig.client().call::<api::Keep>(request).await.expect("not kept any more");
    }
    rig.wait_files("the last to be merged", |files| !files.contains(&"volumes/c@00000001.qcow2".into())).await;
    assert!(rig.files().contains(&"volumes/a@00000001.qcow2".into()));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn freeze_is_rejected_after_the_lease_expires() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let (_layers, _running) = rig.open("a").await.expect("a machine has it");
    let before = std::fs::read(rig.file("volumes/a.qcow2")).expect("there");
    let until = |until_ms| api::FreezeRequest { is_running: true, until_ms: Some(until_ms), ..freeze(1, None, None) };
    let late = rig.client().call_fds::<api::Freeze>(until(1), Vec::new()).await.expect_err("the lease is over");
    assert_eq!((late.code, late.changed), (Code::DeadlineExceeded, acp_base::Change::None));
    assert_eq!(rig.files(), ["volumes/a.qcow2"]);
    assert!(std::fs::read(rig.file("volumes/a.qcow2")).expect("there") == before, "it is the same file");
    let now_ms = acp_io_daemon::boot_now().as_nanos() / 1_000_000;
    let frozen = rig.client().call_fds::<api::Freeze>(until(now_ms + 60_000), Vec::new()).await;
    frozen.expect("this node has the lease for another minute");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_machine_that_did_not_switch_layers_is_frozen_at_its_current_file() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let (_layers, running) = rig.open("a").await.expect("a machine has it");
    let inode = |fd: &std::os::fd::OwnedFd| {
        let metadata = std::fs::metadata(format!("/proc/self/fd/{}", fd.as_raw_fd())).expect("there");
        std::os::unix::fs::MetadataExt::ino(&metadata)
    };
    for layer in [1, 2] {
        let request = api::FreezeRequest { is_running: true, ..freeze(layer, None, None) };
        let (_reply, fds) = rig.client().call_fds::<api::Freeze>(request, Vec::new()).await.expect("frozen");
        assert_eq!(inode(&fds[1]), inode(&running[0]), "it reads on from the file that it wrote");
    }
    let refused = rig.copy("a", "b").await.expect_err("its machine writes to what is below");
    assert!(refused.message.starts_with("volume \"a\" is in use"), "{refused}");
    assert_eq!(rig.files(), ["volumes/a.qcow2", "volumes/a@00000002.qcow2"]);
    drop(running);
    rig.copy("a", "b").await.expect("free");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn freeze_errors_are_reported_and_labels_expire() {
    let rig = Rig::start();
    let missing = rig.client().call::<api::Freeze>(freeze(1, None, None)).await.expect_err("none");
    assert_eq!(missing.code, Code::NotFound);
    rig.create("a", Some(SIZE)).await.expect("made");
    let none = rig.client().call::<api::Freeze>(freeze(1, Some(5), None)).await.expect_err("no such layer");
    assert_eq!(none.code, Code::NotFound);
    assert_eq!(rig.files(), ["volumes/a.qcow2"]);
    // A crash between the two steps leaves one file with two names.
    let linked = rig.file("volumes/a@00000008.qcow2");
    std::fs::hard_link(rig.file("volumes/a.qcow2"), &linked).expect("linked");
    File::open(&linked).expect("there");
    let request = api::FreezeRequest { label: Some(label("old", Some(1))), ..freeze(1, None, None) };
    rig.client().call::<api::Freeze>(request).await.expect("frozen");
    rig.scan().await.expect("scans");
    let is_left = |files: &Vec<String>| *files == ["volumes/a.qcow2", "volumes/a@00000001.qcow2"];
    rig.wait_files("what nobody needs to go", is_left).await;

    // The label of a newer version, and the memory that it may refer to, are kept. Everything else continues.
    let unclear = ["label", "memory", "qcow2"].map(|ending| format!("volumes/a@00000001.{ending}"));
    std::fs::write(rig.file(&unclear[0]), "{\"later\":1}").expect("written");
    rig.client().call::<api::Freeze>(freeze(2, None, Some("two"))).await.expect("frozen");
    std::fs::write(rig.file(&unclear[1]), "memory").expect("written");
    assert_eq!(rig.info(&volume("a@00000001")).await.expect("there").label, None);
    drop(rig.open("a").await.expect("opened"));
    let refusal = rig.remove(volume("a")).await.expect_err("it may have a snapshot");
    assert!(refusal.message.contains(&unclear[0]), "{refusal}");
    for file in ["volumes/a.qcow2", "volumes/a@00000002.label"] {
        std::fs::remove_file(rig.file(file)).expect("removed");
    }
    rig.scan().await.expect("scans");
    rig.wait_files("the layer above it to go", |files| *files == unclear).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_base_of_an_unusable_volume_is_kept() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    write(&rig.file("volumes/a.qcow2"), 5);
    rig.client().call::<api::Freeze>(freeze(1, None, None)).await.expect("frozen");
    // With a second file of the same name, the volume cannot be used.
    std::fs::write(rig.file("volumes/a.raw"), [0; 512]).expect("written");
    // Of two unused layers, the one of `a` would be removed first.
    make_image(&rig.file("volumes/b@00000001.qcow2"));
    rig.scan().await.expect("scans");
    rig.wait_files("what nobody needs to go", |files| files.iter().all(|file| !file.contains("b@"))).await;
    std::fs::remove_file(rig.file("volumes/a.raw")).expect("removed");
    holds(&rig.file("volumes/a.qcow2"), 5);
}

/// Locks a file like a QEMU that writes to it on another node.
pub(crate) fn lock_as_qemu(file: &File) {
    let (kind, whence) = (libc::F_RDLCK, libc::SEEK_SET);
    let (l_type, l_whence) = (kind.try_into().expect("small"), whence.try_into().expect("small"));
    let lock = libc::flock { l_type, l_whence, l_start: 101, l_len: 1, l_pid: 0 };
    fcntl(file, FcntlArg::F_OFD_SETLK(&lock)).expect("locked");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_guest_that_starts_during_a_merge_keeps_its_layers() {
    let rig = Rig::start();
    rig.create("a", Some(ByteSize::mib(64))).await.expect("made");
    let (top, lower) = (rig.file("volumes/a.qcow2"), rig.file("volumes/a@00000001.qcow2"));
    write(&top, 1);
    rig.client().call::<api::Freeze>(freeze(1, None, Some("one"))).await.expect("frozen");
    run("qemu-io", &["-f", "qcow2", "-c", "write -P 2 0 48M", top.to_str().expect("a path")]);
    rig.client().call::<api::Freeze>(freeze(2, None, Some("two"))).await.expect("frozen");
    let length = || std::fs::metadata(&lower).expect("the merge takes longer").len();
    let before = length();
    forget(&rig, 1).await;
    let begun = async {
        while length() == before {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LIMIT, begun).await.expect("the merge begins");
    let guest = File::open(&top).expect("there");
    lock_as_qemu(&guest);
    // The worker runs in this process, and has the lower layer open as long as it merges.
    let is_merging = || {
        let open = std::fs::read_dir("/proc/self/fd").expect("readable").filter_map(Result::ok);
        open.filter_map(|fd| std::fs::read_link(fd.path()).ok()).any(|path| path == lower)
    };
    let look = async || seen(is_merging(), |is_merging| !is_merging);
    wait_for_async("the end of the merge", LIMIT, look).await.expect("it ends");
    assert!(lower.exists(), "the guest reads the layer that would be replaced");
    holds(&rig.file("volumes/a@00000002.qcow2"), 2);
}

/// Starts a node with the snapshot `one` of the system `web`, which has the volume `a`.
pub(crate) async fn node_with_snapshot() -> Node {
    let name = |text: &str| text.parse().expect("a name");
    let node = Node::start();
    node.cluster.declare(Kind::Pool, "default", json!({}));
    node.pool_state("default", "ready").await;
    node.create_volume("a", None).await.expect("made");
    let request = FreezeVolumeRequest {
        has_files: false,
        pool: name("default"),
        volume: name("a"),
        layer: 1,
        revert_to: None,
        label: Some(label("one", None)),
        layers_free: 0,
        is_running: false,
        memory_bytes: None,
        until_ms: None,
    };
    node.client().call_fds::<FreezeVolume>(request, Vec::new()).await.expect("frozen");
    node.cluster.declare(Kind::System, "web", spec("default", "a"));
    node
}

fn spec(pool: &str, volume: &str) -> Value {
    let disks = json!({ "root": { "pool": pool, "volume": volume } });
    json!({ "node": "test", "cpus": 1, "memory_bytes": 64 << 20, "disks": disks })
}

pub(crate) async fn delete_snapshot(node: &Node) -> Result<(), Failure> {
    let name = |text: &str| text.parse().expect("a name");
    let request = DeleteSnapshotRequest { system: name("web"), snapshot: name("one") };
    node.client().call::<DeleteSnapshot>(request).await.map(drop)
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_snapshot_stays_while_its_system_moves_to_another_node() {
    let node = node_with_snapshot().await;
    let report = |object, data| node.cluster.publish_as("hypervisor@test", object, Facet::Status, data);
    let (web, job) = ((Kind::System, "web", node.cluster.object(Kind::System, "web").uid), Uid::from_u128(7));
    let (verb, owner) = (SYSTEM_MOVE, "hypervisor");
    let moving = json!({
        "id": job, "verb": verb, "owner": owner, "object_kind": "system", "object_name": "web", "state": "running",
        "started_ms": 1,
    });
    report((Kind::Job, "move", job), moving);
    let status =
        |job: Option<Uid>| json!({ "state": "running", "intent": "on", "node": "test", "since_ms": 1, "job": job });
    report(web, status(Some(job)));
    let refused = delete_snapshot(&node).await.expect_err("it would be back on the other node");
    assert!(refused.message.ends_with(&format!("acpctl job cancel {job}")), "{refused}");
    report(web, status(None));
    delete_snapshot(&node).await.expect("it is deleted");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn failed_pool_blocks_deletion_only_of_snapshots_that_may_use_it() {
    let node = node_with_snapshot().await;
    node.cluster.declare(Kind::Pool, "lost", json!({ "source": "/dev/null/pool" }));
    node.pool_state("lost", "failed").await;
    node.cluster.declare(Kind::System, "web", spec("lost", "b"));
    let refused = delete_snapshot(&node).await.expect_err("a part of it may be there");
    assert!(refused.message.starts_with("the pool lost cannot be used"), "{refused}");
    node.cluster.declare(Kind::System, "web", spec("default", "a"));
    delete_snapshot(&node).await.expect("the other pool has nothing to do with it");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn copies_of_a_layer_are_identical_and_survive_the_volume() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    let top = rig.file("volumes/a.qcow2");
    write(&top, 5);
    rig.client().call::<api::Freeze>(freeze(1, None, Some("then"))).await.expect("frozen");
    write(&top, 6);
    let clone = rig.create_as("b", DiskFormat::Qcow2, None, Some(volume("a@00000001"))).await.expect("cloned");
    assert_eq!(clone.virtual_size_bytes, SIZE);
    let reply = rig.import(1, Source::Layer("a@00000001")).await.expect("packed");
    let info = reply.done.expect("done");
    assert_eq!((info.format, info.virtual_size_bytes, info.backing), (DiskFormat::Qcow2, SIZE, None));

    rig.client().call::<api::Freeze>(freeze(2, None, None)).await.expect("frozen for nobody");
    let deleted = rig.create_as("c", DiskFormat::Qcow2, None, Some(volume("a@00000002"))).await.expect_err("nobody's");
    assert!(deleted.code == Code::NotFound && deleted.message.contains("was deleted meanwhile"), "{deleted}");

    rig.remove(volume("a")).await.expect("removed");
    rig.scan().await.expect("scans");
    let left = [image_path(1, "qcow2"), "volumes/a@00000001.qcow2".into(), "volumes/b.qcow2".into()];
    rig.wait_files("its label to go", |files| *files == left).await;
    holds(&rig.file("volumes/b.qcow2"), 5);
    holds(&rig.file(&image_path(1, "qcow2")), 5);
    rig.remove(volume("b")).await.expect("removed");
    rig.wait_files("the layer to go with the last that stood on it", |files| files.len() == 1).await;
}
