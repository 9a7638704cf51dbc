//! Tests of the events that a migration has taken out of the store.

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_base::{Code, Failure, Uid, WallTime};
use acp_core_cdb::Hash;
use acp_core_formats::event_archive::{ArchiveHeader, FILE};
use acp_dev_wait::wait_for_async;
use acp_io_log_store::{Anchor, Snapshot, Store};
use acp_io_varlink::CallContext;
use acp_wire_api::{
    cluster::{self as api, LogEntry, ReadLogRequest},
    daemon::{ActFor, ActForRequest},
};
use acp_wire_model::{Kind, entry::Action};
use serde_json::json;

use crate::{
    node::{LIMIT, Node, directory, next, system, valid},
    secrets::said,
};

/// Index of the last archived entry.
const LAST: u64 = 150;

fn from(index: u64) -> ReadLogRequest {
    ReadLogRequest { from: index, cursor: None, follow: false, describe: true }
}

async fn read(node: &Node, request: ReadLogRequest) -> Result<Vec<LogEntry>, Failure> {
    let (mut replies, mut entries) = (node.service().stream::<api::ReadLog>(request).await?, Vec::new());
    while let Some(reply) = next(&mut replies).await {
        entries.extend(reply?.entries);
    }
    Ok(entries)
}

fn file(directory: &Path) -> PathBuf {
    directory.join("state/cluster").join(FILE)
}

/// Moves a log into an archive, as a migration does. Returns its entries.
async fn migrate(directory: &Path, change: impl FnOnce(&mut ArchiveHeader)) -> Vec<LogEntry> {
    let node = Node::start(directory);
    for number in 1..LAST {
        node.create(Kind::System, &format!("s{number}"), system()).await.expect("free");
    }
    let (entries, state) = (read(&node, from(1)).await.expect("stored"), node.hub().state());
    node.stop().await;
    let mut header = ArchiveHeader { time: acp_io_daemon::wall_now(), ..ArchiveHeader::new(1, &state).expect("a log") };
    change(&mut header);
    let lines = [json!(header)].into_iter().chain(entries.iter().map(|entry| json!(entry)));
    fs::write(file(directory), lines.map(|line| format!("{line}\n")).collect::<String>()).expect("written");
    let chain = |before: &[u8; 32], bytes: &[u8]| Hash::from_bytes(*before).link(bytes).bytes();
    let (store, _recovered) = Store::open(&directory.join("state/cluster"), chain).expect("stopped");
    let at = Anchor { index: state.index(), hash: state.hash().bytes(), time_ms: state.time().0 };
    store.reset(Snapshot { at, bytes: state.image().expect("a state").encode() }).await.expect("reset");
    entries
}

#[tokio::test]
async fn archived_events_come_before_the_stored_ones() {
    let directory = directory();
    let old = migrate(directory.path(), |_header| {}).await;
    let node = Node::start(directory.path());
    assert_eq!(node.status().await.anchor, 0, "clients list the events after it");
    for (skipped, index) in (0..).zip(1..=LAST) {
        assert_eq!(read(&node, from(index)).await.expect("archived"), old[skipped..]);
    }
    node.create(Kind::System, "later", system()).await.expect("free");
    let after = |cursor: &str| ReadLogRequest { cursor: Some(cursor.to_owned()), ..from(0) };
    let entries = read(&node, after(&old[148].cursor)).await.expect("a cursor");
    assert_eq!((entries.len(), &entries[0], &entries[1].entry["action"]["name"]), (2, &old[149], &json!("later")));
    assert_eq!(read(&node, after("9-0a:7")).await.expect_err("another epoch").code, Code::FailedPrecondition);
    let plain = read(&node, ReadLogRequest { describe: false, ..from(LAST) }).await.expect("archived");
    assert_eq!(plain[0].summary, None);
    let refusal = node.service().call::<api::Undo>(api::UndoRequest { index: LAST }).await.expect_err("archived");
    assert!(refusal.message.contains("before the upgrade"), "{refusal}");

    for (rights, is_shown) in [(json!({"cluster": "read"}), true), (json!({"projects": {"shop": "write"}}), false)] {
        let principal = json!({"kind": "key", "name": "ci", "scope": "read", "rights": rights});
        let request = ActForRequest { principal: serde_json::from_value(principal).expect("a principal") };
        let mut key = node.service().conversation().await.expect("it listens");
        key.call::<ActFor>(&request, CallContext::default()).await.expect("root may");
        let mut reply = said::<api::GetStatus>(&mut key, acp_wire_api::Empty {}).await;
        assert_eq!(reply.contains("\"anchor\":0"), is_shown, "{reply}");
        reply = said::<api::ReadLog>(&mut key, from(LAST)).await;
        assert!(is_shown || reply.contains("another node may have them"), "{reply}");
    }

    let text = fs::read_to_string(file(directory.path())).expect("kept");
    fs::write(file(directory.path()), &text[..text.len() / 2]).expect("written");
    assert_eq!(read(&node, from(1)).await.expect_err("cut off").code, Code::DataLoss);
    node.stop().await;
}

#[tokio::test]
async fn a_replica_that_skips_entries_keeps_its_archive_and_reports_the_gap() {
    let directory = directory();
    let old = migrate(directory.path(), |_header| {}).await;
    let node = Node::start(directory.path());
    let hub = node.hub().clone();
    node.stop().await;
    let (name, uid) = (valid("missed"), Uid::from_u128(1_000));
    hub.order("test", "", Action::Create { kind: Kind::System, name, uid, spec: system() }).expect("ordered");
    hub.compact();
    let node = Node::start(directory.path());
    let skipped = async || Some(node.status().await.anchor).filter(|anchor| *anchor == LAST + 1).ok_or("not yet");
    wait_for_async("the snapshot", LIMIT, skipped).await.expect("it comes");
    let mut replies = node.service().stream::<api::ReadLog>(from(LAST)).await.expect("open");
    assert_eq!(next(&mut replies).await.expect("a reply").expect("archived").entries, old[149..]);
    assert_eq!(next(&mut replies).await.expect("a reply").expect_err("a gap").code, Code::FailedPrecondition);
    node.stop().await;
}

#[tokio::test]
async fn an_archive_ends_with_the_retention_or_with_its_log() {
    let changes: [fn(&mut ArchiveHeader); 3] = [
        |header| header.time = WallTime(1),
        |header| header.cluster = Uid::from_u128(9),
        |header| header.hash = Hash::ZERO,
    ];
    for change in changes {
        let directory = directory();
        migrate(directory.path(), change).await;
        let node = Node::start(directory.path());
        let is_gone = async || match (file(directory.path()).exists(), node.status().await.anchor) {
            (false, LAST) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for_async("the deletion", LIMIT, is_gone).await.expect("it is deleted");
        assert_eq!(read(&node, from(1)).await.expect_err("deleted").code, Code::FailedPrecondition);
        node.stop().await;
    }
}
