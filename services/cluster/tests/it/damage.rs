//! Tests of restarts, crashes and damaged databases.

use std::{fs, path::Path};

use acp_base::{Change, Code, Uid};
use acp_cluster::Config;
use acp_core_cdb::Hash;
use acp_dev_wait::wait_for_async;
use acp_io_daemon::Fatal;
use acp_io_log_store::{Row, Store};
use acp_wire_api::cluster as api;
use acp_wire_model::{Kind, object::Facet};
use serde_json::json;

use crate::node::{LIMIT, Node, all, directory, system};

fn database(directory: &Path) -> std::path::PathBuf {
    directory.join("state/cluster/cdb.sqlite")
}

/// Copies the files as a power failure would leave them, without closing anything. The hub's log is copied first,
/// because the replica is never ahead of it.
fn power_failure(directory: &Path) -> tempfile::TempDir {
    let copy = crate::node::directory();
    for service in ["hub", "cluster"] {
        let (from, to) = (directory.join("state").join(service), copy.path().join("state").join(service));
        fs::create_dir_all(&to).expect("created");
        for file in fs::read_dir(from).expect("there") {
            let file = file.expect("readable");
            // The shared memory of the write-ahead log does not survive a power failure.
            if !file.file_name().to_string_lossy().ends_with("-shm") {
                fs::copy(file.path(), to.join(file.file_name())).expect("copied");
            }
        }
    }
    copy
}

#[tokio::test]
async fn a_restart_keeps_everything_acknowledged() {
    let directory = directory();
    let node = Node::start(directory.path());
    for number in 0..20 {
        node.create(Kind::System, &format!("s{number}"), system()).await.expect("free");
    }
    node.create(Kind::System, "s0", system()).await.expect_err("taken");
    let (status, objects) = (node.status().await, node.list(all(Kind::System)).await.expect("listed"));
    node.stop().await;
    let node = Node::start(directory.path());
    let again = node.status().await;
    assert_eq!(
        (again.cluster, again.index, again.hash, again.epoch),
        (status.cluster, status.index, status.hash, status.epoch)
    );
    assert_eq!(node.list(all(Kind::System)).await.expect("listed"), objects);
    node.stop().await;
}

#[tokio::test]
async fn a_power_failure_loses_nothing_acknowledged() {
    let directory = directory();
    let config = Config { snapshot_entries: 16, ..Config::default() };
    let node = Node::start_with(directory.path(), config.clone());
    let mut acknowledged: Vec<Uid> = Vec::new();
    for round in 0..6 {
        for number in 0..7 {
            let written = node.create(Kind::System, &format!("s{round}-{number}"), system()).await.expect("free");
            acknowledged.push(written.uid);
        }
        // The files are copied one after the other. This is safe while SQLite does not move pages between them, which
        // it does after 1,000 pages of write-ahead log, far more than this test writes.
        let status = node.status().await;
        let copy = power_failure(directory.path());
        let survivor = Node::start_with(copy.path(), config.clone());
        let recovered = survivor.status().await;
        assert_eq!((recovered.index, recovered.hash), (status.index, status.hash));
        let there: Vec<Uid> =
            survivor.list(all(Kind::System)).await.expect("listed").iter().map(|object| object.uid).collect();
        for uid in &acknowledged {
            assert!(there.contains(uid), "{uid} was acknowledged and is gone");
        }
        survivor.stop().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_changed_byte_is_rejected_with_the_entry_index() {
    let directory = directory();
    let node = Node::start(directory.path());
    for number in 0..10 {
        node.create(Kind::System, &format!("system-{number}"), system()).await.expect("free");
    }
    node.stop().await;
    let path = database(directory.path());
    let mut bytes = fs::read(&path).expect("closed, so all is in one file");
    let at = bytes.windows(8).position(|window| window == b"system-4").expect("stored as it is");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("written");
    let fatal = Node::start(directory.path()).failure().await;
    assert!(matches!(fatal, Fatal::Config(_)), "{fatal:?}");
    assert!(fatal.to_string().contains("the verification of the log failed at entry 6"), "{fatal}");
}

#[tokio::test]
async fn a_database_of_another_node_is_not_changed() {
    let directory = directory();
    Node::start(directory.path()).stop().await;
    let path = database(directory.path());
    let before = fs::read(&path).expect("readable");
    let mut context =
        acp_io_daemon::Context::for_test("cluster", directory.path(), vec![acp_wire_api::cluster::interface()]);
    context.node_file = acp_io_daemon::NodeFile::for_test(acp_io_daemon::new_uid(), "other".parse().expect("valid"));
    let run = <acp_cluster::Cluster as acp_io_daemon::Daemon>::run(Config::default(), context);
    let fatal = run.await.expect_err("not ours");
    assert!(matches!(fatal, Fatal::Config(_)), "{fatal:?}");
    assert!(fatal.to_string().contains("belongs to node test, but this node is called other"), "{fatal}");
    assert_eq!(fs::read(&path).expect("readable"), before);
}

/// Appends an entry of a kind that a newer version might write.
async fn append_unknown(directory: &Path) {
    let chain = |before: &[u8; 32], bytes: &[u8]| Hash::from_bytes(*before).link(bytes).bytes();
    let (store, recovered) = Store::open(&directory.join("state/cluster"), chain).expect("stopped");
    let index = recovered.last.index + 1;
    // MessagePack of `{"index": n, "action": {"type": "from_tomorrow"}}`.
    let mut bytes = vec![0x82, 0xa5];
    bytes.extend(b"index");
    bytes.push(u8::try_from(index).expect("small"));
    bytes.push(0xa6);
    bytes.extend(b"action");
    bytes.extend([0x81, 0xa4]);
    bytes.extend(b"type");
    bytes.push(0xad);
    bytes.extend(b"from_tomorrow");
    let hash = chain(&recovered.last.hash, &bytes);
    store.append(vec![Row { index, hash, time_ms: 1, bytes, refused: None }]).await.expect("stored");
}

#[tokio::test]
async fn an_entry_of_a_newer_version_only_stops_writes() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::System, "a", system()).await.expect("free");
    let before = node.status().await;
    node.stop().await;
    append_unknown(directory.path()).await;
    let node = Node::start(directory.path());
    let status = node.status().await;
    assert_eq!((status.index, &status.hash), (before.index, &before.hash));
    assert!(
        status.stalled.contains("\"from_tomorrow\"") && status.stalled.contains("upgrade ACP"),
        "{}",
        status.stalled
    );
    assert_eq!(node.health(), status.stalled);
    node.get(Kind::System, "a").await.expect("reads go on");
    let refused = node.create(Kind::System, "b", system()).await.expect_err("writes do not");
    assert!(refused.code == Code::Unavailable && refused.message.contains("from_tomorrow"), "{refused}");
    let uid = node.get(Kind::System, "a").await.expect("there").uid;
    let data = Some(json!({"state": "running"}));
    let status = api::Report { kind: Kind::System, uid, name: None, facet: Facet::Status, data };
    let publish = api::PublishRequest { incarnation: 1, sequence: 1, reports: vec![status], replace: false };
    assert!(node.service().call::<api::Publish>(publish).await.expect("slots go on").unknown.is_empty());
    node.stop().await;
}

/// Makes all inserts into the database fail, or succeed again. This stands for any write error except a full disk.
fn refuse_inserts(directory: &Path, refuse: bool) {
    let connection = rusqlite::Connection::open(database(directory)).expect("there");
    let sentence = if refuse {
        "CREATE TRIGGER fail BEFORE INSERT ON log BEGIN SELECT RAISE(ABORT, 'the disk fails'); END"
    } else {
        "DROP TRIGGER fail"
    };
    connection.execute_batch(sentence).expect("done");
}

/// Waits until the replica's own store has the entry. Entries of the hub are applied before that.
async fn stored(directory: &Path, index: u64) {
    let connection = rusqlite::Connection::open(database(directory)).expect("there");
    let held = async || {
        let held = connection.query_row("SELECT coalesce(max(idx), 0) FROM log", [], |row| row.get::<_, i64>(0));
        if held == Ok(index.cast_signed()) { Ok(()) } else { Err(format!("{held:?}")) }
    };
    wait_for_async("the entry to be stored", LIMIT, held).await.expect("it is stored");
}

#[tokio::test]
async fn writes_do_not_wait_for_the_second_copy_of_the_log() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::System, "first", system()).await.expect("free");
    stored(directory.path(), node.status().await.index).await;
    let slow = rusqlite::Connection::open(database(directory.path())).expect("there");
    slow.execute_batch("BEGIN IMMEDIATE").expect("the replica's store has to wait now");
    for number in 0..20 {
        node.create(Kind::System, &format!("s{number}"), system()).await.expect("this node's hub holds it");
    }
    let held: i64 = slow.query_row("SELECT count(*) FROM log", [], |row| row.get(0)).expect("readable");
    slow.execute_batch("ROLLBACK").expect("let go");
    let index = node.status().await.index;
    assert!(held.cast_unsigned() <= index - 20, "{held} of {index} were stored");
    stored(directory.path(), index).await;
    node.stop().await;
}

#[tokio::test]
async fn a_failed_write_is_retried() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::System, "a", system()).await.expect("free");
    let before = node.status().await;
    stored(directory.path(), before.index).await;
    refuse_inserts(directory.path(), true);
    node.create(Kind::System, "b", system()).await.expect("this node's hub holds it");
    let told = async || {
        let health = node.health();
        if health.contains("the last write to the cluster database failed") { Ok(()) } else { Err(health) }
    };
    wait_for_async("the failure to be told", LIMIT, told).await.expect("it is said");
    for name in ["c", "d"] {
        let failure = node.create(Kind::System, name, system()).await.expect_err("not stored");
        assert_eq!((failure.code, failure.changed), (Code::Unavailable, Change::Unknown), "{failure}");
        assert!(failure.message.contains("cannot store entries: the disk fails"), "{failure}");
        assert!(node.health().contains("the last write to the cluster database failed"), "{}", node.health());
        node.get(Kind::System, "a").await.expect("reads go on");
    }
    refuse_inserts(directory.path(), false);
    let written = node.create(Kind::System, "e", system()).await.expect("tried as if nothing had been");
    assert_eq!(written.index, before.index + 4, "what was ordered is there, and no gap");
    assert_eq!(node.health(), "");
    node.stop().await;
    let node = Node::start(directory.path());
    assert_eq!(node.list(all(Kind::System)).await.expect("listed").len(), 5);
    node.stop().await;
}
