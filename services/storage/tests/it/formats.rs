//! The mark of a pool, the migration from format 1, and owners and labels that cannot be read.

use std::{collections::BTreeMap, fs, path::Path};

use acp_base::{Code, Failure, Uid};
use acp_dev_fakes::ClusterStandIn;
use acp_storage::worker::Pool;
use acp_wire_api::worker as api;
use acp_wire_model::{Kind, snapshot::Label, system::VolumeOwner};
use serde_json::{Value, json};

use crate::{
    rig::{Rig, volume},
    space::small_file_system,
};

const MARK: &str = ".acp-pool.newest-format";
const CONTAINER: Uid = Uid::from_u128(11);
const MACHINE: Uid = Uid::from_u128(12);
const IMAGE: Uid = Uid::from_u128(13);

/// Starts the cluster service of a node, with a container and a virtual machine.
fn cluster(rig: &Rig) -> ClusterStandIn {
    let cluster = rig.cluster();
    cluster.declare(Kind::Pool, "default", json!({}));
    let image = json!({ "pool": "default", "format": "oci", "size_bytes": 1, "virtual_size_bytes": 1, "sha256": "a".repeat(64) });
    cluster.declare_as(IMAGE, Kind::Image, "box", image);
    let container = json!({ "node": "test", "type": "container", "disks": { "root": { "image": "box" } } });
    cluster.declare_as(CONTAINER, Kind::System, "app", container);
    cluster.declare_as(MACHINE, Kind::System, "web", json!({ "node": "test" }));
    cluster
}

/// Writes a pool without a format's mark, with an empty raw disk for each of these owners and labels.
fn unmarked_pool(path: &Path, sidecars: &[(&str, Value)]) {
    ["images", "staging", "volumes"].iter().for_each(|name| fs::create_dir_all(path.join(name)).expect("made"));
    fs::write(path.join(".acp-pool"), format!("{}\n", Pool::for_test(path.into()).uid)).expect("written");
    for (name, content) in sidecars {
        let file = path.join("volumes").join(name);
        fs::write(file.with_extension("raw"), [0; 512]).expect("written");
        fs::write(file, content.to_string()).expect("written");
    }
}

fn label(field: &str) -> Value {
    let mut label = json!(Label { system: CONTAINER, ..Label::for_test("one") });
    label[field] = json!(4);
    label
}

fn format_1() -> [(&'static str, Value); 3] {
    [
        ("app-files.owner", json!({ "system": CONTAINER })),
        ("app-files@00000001.label", label("begun_ms")),
        ("web-root.owner", json!({ "system": MACHINE, "made_from": "debian" })),
    ]
}

/// Returns the content of all files below a directory.
fn content(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(directory).expect("readable").map(|entry| entry.expect("an entry").path()) {
        files.insert(path.display().to_string(), fs::read(&path).unwrap_or_default());
        if path.is_dir() {
            files.extend(content(&path));
        }
    }
    files
}

fn mark(rig: &Rig) -> Option<String> {
    fs::read_to_string(rig.file(MARK)).ok()
}

/// Opens a volume for the container, or checks that it was created for this owner.
async fn open(rig: &Rig, name: &str, created_for: Option<VolumeOwner>) -> Result<(), Failure> {
    let owner = Some(VolumeOwner { system: CONTAINER, origin: String::new(), has_files: true });
    let request = api::OpenRequest { file: volume(name), is_incoming: false, is_shared: false, created_for, owner };
    rig.client().call_fds::<api::Open>(request, Vec::new()).await.map(drop)
}

async fn check_migrated(rig: &Rig) {
    let layer = rig.info(&volume("app-files@00000001")).await.expect("there");
    let mut converted = label("started_ms");
    converted["image"] = json!(IMAGE);
    assert_eq!((json!(layer.label), mark(rig).as_deref()), (converted, Some("3\n")));
    let machine = VolumeOwner { system: MACHINE, origin: "debian".into(), has_files: false };
    open(rig, "web-root", Some(machine)).await.expect("it is still the disk of its system");
    let refusal = open(rig, "web-root", None).await.expect_err("a virtual machine has written it");
    assert!(refusal.message.contains("cannot be the disk of a container"), "{refusal}");
    open(rig, "app-files", None).await.expect("the container has had it");
}

#[tokio::test]
async fn a_new_pool_and_one_of_format_2_only_get_a_mark() {
    let (new, old) = (Rig::start(), Rig::start());
    unmarked_pool(&old.pool.path, &[("uploaded.owner", json!({ "system": CONTAINER }))]);
    let (_cluster, before) = (cluster(&old), content(&old.file("volumes")));
    for rig in [&new, &old] {
        rig.scan().await.expect("scans");
        assert_eq!(mark(rig).as_deref(), Some("3\n"));
    }
    open(&old, "uploaded", None).await.expect_err("format 2 has refused it, too");
    assert_eq!(content(&old.file("volumes")), before);
}

#[tokio::test]
async fn a_pool_of_an_unknown_format_is_refused_and_stays_unchanged() {
    let newer = "the pool has format 4, and this version of ACP reads formats 1 to 3: install a newer version";
    for (text, reason) in [("4\n", newer), ("four", "contains \"four\" instead of a format")] {
        let directory = tempfile::tempdir().expect("a directory");
        fs::create_dir(directory.path().join("staging")).expect("made");
        fs::write(directory.path().join("staging/incomplete"), "x").expect("written");
        fs::write(directory.path().join(MARK), text).expect("written");
        let (before, mut rig) = (content(directory.path()), Rig::sharing(directory.path()));
        for shared in [true, false] {
            rig.restart(Pool { shared, ..rig.pool.clone() }).await;
            for failure in [rig.scan().await.expect_err(text), rig.remove(volume("a")).await.expect_err(text)] {
                assert!(failure.code == Code::FailedPrecondition && failure.message.contains(reason), "{failure}");
            }
        }
        assert_eq!(content(directory.path()), before);
    }
}

#[tokio::test]
async fn all_nodes_open_a_shared_pool_of_format_1_at_once() {
    let directory = tempfile::tempdir().expect("a directory");
    unmarked_pool(directory.path(), &format_1());
    let nodes = [(); 3].map(|()| Rig::sharing(directory.path()));
    let _clusters = nodes.each_ref().map(cluster);
    tokio::try_join!(nodes[0].scan(), nodes[1].scan(), nodes[2].scan()).expect("all scan");
    check_migrated(&nodes[1]).await;
}

#[tokio::test]
async fn the_node_decides_if_no_file_shows_the_format_and_only_once() {
    let mut rig = Rig::start();
    rig.restart(Pool { was_format_1: true, ..rig.pool.clone() }).await;
    unmarked_pool(&rig.pool.path, &format_1()[..1]);
    let _cluster = cluster(&rig);
    open(&rig, "app-files", None).await.expect("the container has had it");

    unmarked_pool(&rig.pool.path, &format_1()[..1]);
    rig.restart(rig.pool.clone()).await;
    open(&rig, "app-files", None).await.expect_err("it was uploaded after the migration");
}

#[tokio::test]
async fn a_pool_that_format_2_has_taken_over_gives_containers_no_further_volume() {
    let rig = Rig::start();
    unmarked_pool(&rig.pool.path, &format_1());
    unmarked_pool(&rig.pool.path, &[("db-root.owner", json!({ "system": MACHINE, "origin": "debian" }))]);
    let _cluster = cluster(&rig);
    assert_eq!(rig.scan().await.expect("scans").warning, "");
    open(&rig, "app-files", None).await.expect_err("it may have been uploaded");
}

#[tokio::test]
async fn a_damaged_pool_of_format_1_stays_unchanged() {
    let rig = Rig::start();
    unmarked_pool(&rig.pool.path, &format_1());
    unmarked_pool(&rig.pool.path, &[("x.owner", json!({ "system": MACHINE, "colour": "red" }))]);
    let (_cluster, before) = (cluster(&rig), content(&rig.pool.path));
    let failure = rig.scan().await.expect_err("refused");
    let reason = "the file volumes/x.owner cannot be converted from format 1: unknown field `colour`";
    assert!(failure.message.starts_with(reason), "{failure}");
    assert_eq!(content(&rig.pool.path), before);
    fs::remove_file(rig.file("volumes/x.owner")).expect("the remedy");
    check_migrated(&rig).await;
}

#[tokio::test]
async fn an_interrupted_migration_continues() {
    let rig = Rig::start();
    unmarked_pool(&rig.pool.path, &format_1());
    unmarked_pool(&rig.pool.path, &[("app-files@00000001.label", label("started_ms"))]);
    fs::write(rig.file(MARK), "1\n").expect("written");
    let _cluster = cluster(&rig);
    check_migrated(&rig).await;
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_full_pool_loses_nothing_and_is_marked_when_it_has_space() {
    let (one, two) = (Rig::start(), Rig::start());
    for (rig, sidecars) in [(&one, &format_1()[..]), (&two, &[])] {
        small_file_system(&rig.pool.path).expect("root may mount a file system");
        unmarked_pool(&rig.pool.path, sidecars);
        fs::write(rig.file("filler"), vec![1; 16 << 20]).expect_err("it is full");
    }
    let (_cluster, before) = (cluster(&one), content(&one.file("volumes")));
    two.scan().await.expect("a pool of format 2 opens without its mark");
    assert_eq!(mark(&two), None);
    // With one free page, the migration ends after its first mark.
    for (pages, marked) in [(0, None), (1, Some("1\n"))] {
        let filler = fs::File::options().write(true).open(one.file("filler")).expect("there");
        filler.set_len(filler.metadata().expect("there").len() - pages * 4_096).expect("shortened");
        let failure = one.scan().await.expect_err("no space");
        assert!(failure.code == Code::FailedPrecondition && failure.message.contains("No space left"), "{failure}");
        assert_eq!((mark(&one).as_deref(), &content(&one.file("volumes"))), (marked, &before));
    }
    for rig in [&one, &two] {
        fs::remove_file(rig.file("filler")).expect("removed");
        rig.scan().await.expect("scans");
        assert_eq!(mark(rig).as_deref(), Some("3\n"));
    }
    check_migrated(&one).await;
}

#[tokio::test]
async fn an_owner_or_a_label_that_cannot_be_read_is_named_and_stays() {
    let unknown_owner = json!({ "system": CONTAINER, "has_files": true, "colour": "red" });
    for (name, text) in [("a.owner", json!("text")), ("a.owner", unknown_owner), ("a@00000001.label", label("colour"))]
    {
        let rig = Rig::start();
        unmarked_pool(&rig.pool.path, &[("a.owner", json!({ "system": CONTAINER })), (name, text)]);
        let (before, named) = (content(&rig.file("volumes")), format!("the file volumes/{name} cannot be read: "));
        let warning = rig.scan().await.expect("other volumes stay usable").warning;
        assert!(warning.starts_with(&named), "{warning}");
        let mut results = vec![rig.remove(volume("a")).await];
        if name == "a.owner" {
            results.push(open(&rig, "a", None).await);
            results.push(open(&rig, "a", Some(VolumeOwner::new(CONTAINER, None, None))).await);
            results.push(rig.client().call::<api::Trust>(api::FileRequest { file: volume("a") }).await.map(drop));
        } else {
            let forget = api::KeepRequest { volume: "a".into(), layer: 1, label: None, if_label: None };
            results.push(rig.client().call::<api::Keep>(forget).await.map(drop));
        }
        for failure in results.into_iter().map(|result| result.expect_err(name)) {
            assert!(failure.code == Code::DataLoss && failure.message.starts_with(&named), "{failure}");
        }
        assert_eq!(content(&rig.file("volumes")), before);
    }
}
