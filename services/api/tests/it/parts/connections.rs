//! Tests the limit of open connections.

use std::sync::Arc;

use acp_api::parts::{Connection, OpenConnections};

#[test]
fn idle_connections_are_evicted_and_busy_ones_are_kept() {
    let mut open = OpenConnections::new(2);
    let (one, two, three) = (Arc::default(), Arc::default(), Arc::default());
    let working = Connection::work(&one);
    assert_eq!((open.admit(&one), open.admit(&two)), (Some(0), Some(1)));
    assert_eq!(open.admit(&three), Some(2), "the second was idle");
    assert_eq!(open.connections.keys().copied().collect::<Vec<_>>(), [0, 2]);
    let also = Connection::work(&three);
    assert_eq!(open.admit(&Arc::default()), None, "all work");
    drop(also);
    assert_eq!(open.admit(&Arc::default()), Some(3));
    drop(working);
    assert_eq!(open.admit(&Arc::default()), Some(4), "the oldest gives way first");
    assert_eq!(open.connections.keys().copied().collect::<Vec<_>>(), [3, 4]);
}
