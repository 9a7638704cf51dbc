//! Tests of a start with a log that other rules have written.

use std::path::Path;

use acp_base::{Uid, WallTime};
use acp_core_cdb::{Hash, decode, encode};
use acp_io_daemon::Fatal;
use acp_io_log_store::{Row, Store};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    ruling::{Admission, Ruling},
};
use serde_json::json;

use crate::node::{Node, directory, system, valid};

/// Writes a log that ends with an acknowledged network, which today's rules refuse. Returns the index of that entry.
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

#[tokio::test]
async fn a_start_that_would_drop_an_entry_without_a_ruling_fails_and_changes_nothing() {
    let directory = directory();
    let index = write_log(directory.path(), None).await;
    let failure = Node::start(directory.path()).failure().await;
    assert!(matches!(failure, Fatal::Config(_)), "{failure:?}");
    assert!(failure.to_string().contains(&format!("entry {index} was accepted")), "{failure}");
    let (store, _last) = open(directory.path());
    assert_eq!(store.read(index, index).await.expect("read").rows[0].refused, None);
}
