//! Fake agent and hub of a cluster with two further members: the controller `boss`, and the offline node `lost`.

use std::{future::ready, path::Path};

use acp_base::Uid;
use acp_io_daemon::{Context, Router};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    agent::{ListMembers, ListMembersReply, Open, OpenReply},
    hub::{ListNodes, ListNodesReply},
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

fn member(number: u128, name: &str, is_controller: bool) -> Value {
    let uid = Uid::from_u128(number);
    json!({"uid": uid, "name": name, "address": "", "fingerprint": "", "controller": is_controller, "joined_ms": 0})
}

/// Starts both. The controller reports this feature level.
pub(crate) fn start(run: &Path, level: u32) -> [Context; 2] {
    let (mut agent, mut hub) = (Router::new(), Router::new());
    agent.once::<ListMembers, _, _>(|_call| {
        let reply = json!({"revision": 1, "nodes": [member(2, "boss", true), member(3, "lost", false)]});
        ready(Ok(serde_json::from_value::<ListMembersReply>(reply).expect("a reply")))
    });
    agent.upgrade::<Open, _, _, _, _>(move |call| {
        let local = call.request.node.is_none_or(|node| node.as_str() != "boss");
        let node = if local { "test" } else { "boss" }.to_owned();
        let reply = OpenReply { node, local, hops: Vec::new(), user: None };
        ready(Ok((reply, move |stream: UpgradedStream| report_health(stream, level))))
    });
    hub.once::<ListNodes, _, _>(|_call| {
        let reply =
            json!({"revision": 1, "nodes": [{"node": member(3, "lost", false), "online": false, "for_ms": 60_000}]});
        ready(Ok(serde_json::from_value::<ListNodesReply>(reply).expect("a reply")))
    });
    [("agent", agent), ("hub", hub)].map(|(noun, router)| {
        let context = Context::for_test(noun, run, Vec::new());
        context.serve(router).expect("a free socket");
        context
    })
}

/// Answers each call like `GetHealth`. A fake daemon would report the feature level of this version.
async fn report_health(stream: UpgradedStream, level: u32) {
    let reply = json!({"parameters": {
        "service": "cluster", "version": "", "node": "boss", "pid": 1, "uptime_ms": 1, "ready": true, "reason": "",
        "connections": 1, "calls": 1, "feature_level": level,
    }});
    let (mut stream, reply) = (BufReader::new(stream), format!("{reply}\0"));
    while stream.read_until(0, &mut Vec::new()).await.is_ok_and(|bytes| bytes > 0) {
        // The caller may be gone.
        drop(stream.write_all(reply.as_bytes()).await);
    }
}
