//! Tests of the maximum number of open connections.

use acp_base::{Code, Retry};
use acp_wire_api::Scope;

use crate::world::{LIMIT, cluster, wanted};

#[tokio::test]
async fn one_connection_too_many_is_rejected_without_affecting_others() {
    let (n1, others) = cluster(&["n2"]).await;
    let n2 = &others[0];
    let key = n1.hub.key("ops", Scope::Admin, None);
    n1.knows(&n1.hub).await;
    n2.knows(&n1.hub).await;
    let max = acp_io_node_link::limits::CONVERSATIONS_MAX;
    let mut open = Vec::new();
    for number in 0..max {
        let opened = n1.open(wanted("network", Some(n2), Some(&key))).await;
        open.push(opened.unwrap_or_else(|failure| panic!("conversation {number}: {failure}")));
    }
    let full = n1.open(wanted("network", Some(n2), Some(&key))).await.expect_err("one more");
    assert_eq!((full.code, full.retry), (Code::ResourceExhausted, Retry::Later));
    assert!(full.message.contains(&max.to_string()), "{full}");
    n2.has_links("all of them", |links| links.iter().any(|link| link.streams == u64::from(max))).await;
    // Open connections are not affected, and a free place can be used again.
    drop(open.pop());
    let free = async || n1.open(wanted("network", Some(n2), Some(&key))).await.map_err(|failure| failure.to_string());
    acp_dev_wait::wait_for_async("a free place", LIMIT, free).await.expect("it is found");
    drop(open);
    n2.has_links("none", |links| links.iter().all(|link| link.class != "calls" || link.streams <= 1)).await;
}
