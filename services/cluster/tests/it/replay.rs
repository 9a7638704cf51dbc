//! Tests of a start with a log that other rules have written.

use std::path::Path;

use acp_base::{Code, Uid, WallTime};
use acp_core_cdb::{Hash, decode, encode};
use acp_dev_wait::wait_for_async;
use acp_io_daemon::Fatal;
use acp_io_log_store::{Row, Store};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    ruling::{Admission, Ruling},
};
use serde_json::json;

use crate::node::{LIMIT, Node, directory, system, valid};

/// Maximum number of entries in a batch from a hub.
const BATCH_MAX: u64 = 512;

/// Writes a log in which the node has created a cluster.
async fn init_cluster(directory: &Path) {
    let node = Node::start(directory);
    let status = node.status().await;
    let member = json!({"uid": status.node_uid, "name": "test", "address": "192.0.2.1:9932", "key": "ab".repeat(32)});
    let command = json!({"type": "init", "cluster": status.cluster, "name": "lab", "authority": "ab", "node": member});
    let ordered = node.hub().order("test", "", Action::Membership { command }).expect("ordered");
    assert_eq!(ordered.refused, None);
    let is_applied = async || if node.status().await.index >= ordered.index { Ok(()) } else { Err("not yet") };
    wait_for_async("the cluster", LIMIT, is_applied).await.expect("it is created");
    node.stop().await;
}

/// Appends entries that their ruling refuses, each with this note.
async fn append_refused(directory: &Path, count: u64, note: Option<&str>) {
    let (store, last) = open(directory);
    let stored = store.read(last, last).await.expect("read").rows.remove(0);
    let previous = decode(&stored.bytes, last).expect("an entry");
    let ruling = Some(Ruling::Refused { code: Code::InvalidArgument, message: "invalid".to_owned() });
    let (mut hash, mut rows) = (stored.hash, Vec::new());
    for index in last + 1..=last + count {
        let bytes = encode(&Entry { index, ruling: ruling.clone(), ..previous.clone() });
        hash = chain(&hash, &bytes);
        rows.push(Row { index, hash, time_ms: stored.time_ms, bytes, refused: note.map(str::to_owned) });
    }
    store.append(rows).await.expect("stored");
}

/// Writes a log that ends with a network, which today's rules refuse, without a note. Returns the index of that entry.
async fn write_log(directory: &Path, ruling: Option<Ruling>) -> u64 {
    let node = Node::start(directory);
    node.create(Kind::System, "a", system()).await.expect("free");
    node.stop().await;
    let (store, last) = open(directory);
    let previous = decode(&store.read(last, last).await.expect("read").rows[0].bytes, last).expect("an entry");
    let spec = json!({"address": "10.9.0.1/24", "notes": {"description": "bell \u{7}"}});
    let action = Action::Create { kind: Kind::Network, name: valid("old"), uid: Uid::from_u128(0x900), spec };
    let entry = Entry { index: last + 1, action, ruling, ..previous };
    let (bytes, WallTime(time_ms)) = (encode(&entry), entry.time);
    let hash = chain(&store.read(last, last).await.expect("read").rows[0].hash, &bytes);
    store.append(vec![Row { index: entry.index, hash, time_ms, bytes, refused: None }]).await.expect("stored");
    entry.index
}

fn chain(before: &[u8; 32], bytes: &[u8]) -> [u8; 32] {
    Hash::from_bytes(*before).link(bytes).bytes()
}

fn open(directory: &Path) -> (Store, u64) {
    let (store, recovered) = Store::open(&directory.join("state/cluster"), chain).expect("stopped");
    (store, recovered.last.index)
}

#[tokio::test]
async fn a_start_keeps_an_object_that_the_rules_now_refuse() {
    let directory = directory();
    write_log(directory.path(), Some(Ruling::Accepted(vec![Some(Admission::default())]))).await;
    let node = Node::start(directory.path());
    assert_eq!(node.get(Kind::Network, "old").await.expect("kept").spec["address"], "10.9.0.1/24");
    node.stop().await;
}

async fn assert_start_fails_and_changes_nothing(directory: &Path, index: u64) {
    let failure = Node::start(directory).failure().await;
    assert!(matches!(failure, Fatal::Config(_)), "{failure:?}");
    assert!(failure.to_string().contains(&format!("entry {index} was accepted")), "{failure}");
    let (store, _last) = open(directory);
    assert_eq!(store.read(index, index).await.expect("read").rows[0].refused, None);
}

#[tokio::test]
async fn a_single_node_never_drops_an_entry_without_a_ruling() {
    let directory = directory();
    let index = write_log(directory.path(), None).await;
    assert_start_fails_and_changes_nothing(directory.path(), index).await;
}

#[tokio::test]
async fn a_member_never_drops_an_entry_before_its_last_batch() {
    for (count, note) in [(BATCH_MAX, None), (1, Some("invalid"))] {
        let directory = directory();
        init_cluster(directory.path()).await;
        let index = write_log(directory.path(), None).await;
        append_refused(directory.path(), count, note).await;
        assert_start_fails_and_changes_nothing(directory.path(), index).await;
    }
}

#[tokio::test]
async fn a_member_notes_the_refusals_of_its_last_batch() {
    let directory = directory();
    init_cluster(directory.path()).await;
    let index = write_log(directory.path(), None).await;
    append_refused(directory.path(), BATCH_MAX - 1, None).await;
    let node = Node::start(directory.path());
    assert_eq!(node.status().await.index, index + BATCH_MAX - 1);
    node.stop().await;
    let (store, _last) = open(directory.path());
    assert!(store.read(index, index).await.expect("read").rows[0].refused.is_some());
}
